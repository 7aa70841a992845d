//! Runs the modules of the locations that this side owns. This file is the parent's end: it starts
//! the supervisor process on demand, relays messages, and restarts it if it dies.

mod calls;
mod checkouts;
mod drivers;
mod edits;
mod embedded;
mod files;
mod guards;
mod line;
mod location;
mod message;
mod module;
mod output_buffer;
mod process;
mod repository;
mod requests;
mod runner;
mod schedule;
mod states;

use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use mio::unix::pipe;
use mio::{Events, Interest, Poll, Token as PollToken, Waker};

use self::checkouts::{Checkouts, Job};
#[cfg(feature = "main")]
pub use self::drivers::{DriverPaths, check_drivers};
pub use self::embedded::{LocationModule, ModuleContext, OwnModules};
pub(crate) use self::files::{FILE_BYTES_MAX, is_file_name};
pub(crate) use self::message::{
    Answer, CallRequest, DesiredState, LastStart, SupervisorCommand, SupervisorEvent, called,
    response, want,
};
pub use self::process::{SupervisorOptions, run_crew};
pub(crate) use self::repository::withdraw_edits;
pub use self::runner::{SupervisorRunner, open_supervisor};
pub use self::states::ModuleStates;
use self::states::StateCell;
use quorate_base::link::Wake;
use quorate_base::types::Nanos;
use quorate_handoff::Act;
use quorate_io::clock::SystemClock;
use quorate_io::process::{end_group, running};

const INPUT: PollToken = PollToken(0);
const OUTPUT: PollToken = PollToken(1);
const WAKER: PollToken = PollToken(2);
/// The longest sleep, and so the longest delay in noticing that the owner has ended.
const SLEEP: Duration = Duration::from_millis(50);
/// The delay before a supervisor process that has exited is restarted.
const RESTART_NS: u64 = Nanos::SECOND;
/// How long modules get to stop when their owner ends.
const END_NS: u64 = 30 * Nanos::SECOND;
/// How long the process gets to exit after its input is closed.
const LEAVE_NS: u64 = 2 * Nanos::SECOND;
/// The capacity of each queue. It exceeds the number of tasks, so the two ends cannot deadlock.
const QUEUE: usize = 2 * TASKS_MAX;
/// Tasks that a leader tracks at most, including those that finished recently.
pub(crate) const TASKS_MAX: usize = 8192;

/// How the process is started.
#[derive(Clone, Debug)]
pub(crate) struct SupervisorProgram {
    /// The program `quorate`.
    pub(crate) program: PathBuf,
    pub(crate) options: SupervisorOptions,
}

/// The owner's end.
#[derive(Debug)]
pub struct SupervisorHandle {
    pub news: Receiver<SupervisorEvent>,
    pub(crate) states: ModuleStates,
    orders: Sender<SupervisorCommand>,
    waker: Arc<Waker>,
}

impl SupervisorHandle {
    /// Queues a command. It blocks while the queue is full, which can happen while the process starts.
    pub fn order(&self, order: SupervisorCommand) {
        // This fails only if the thread has ended, and its modules with it.
        let _ = self.orders.send(order);
        // This fails only if the eventfd counter is full, and then the thread is already awake.
        let _ = self.waker.wake();
    }
}

/// The thread that keeps the supervisor process running, and relays its commands and events.
pub(crate) struct SupervisorMonitor {
    program: SupervisorProgram,
    poll: Poll,
    orders: Receiver<SupervisorCommand>,
    news: Sender<SupervisorEvent>,
    owner: Arc<dyn Wake>,
    ended: Arc<AtomicBool>,
    /// The desired state of each location, which a restarted process is sent again.
    wanted: BTreeMap<usize, DesiredState>,
    process: Option<Process>,
    checkouts: Checkouts,
    start_at: Nanos,
    states: ModuleStates,
}

struct Process {
    child: Child,
    input: pipe::Sender,
    output: pipe::Receiver,
    waiting: Vec<u8>,
    heard: Vec<u8>,
    /// The process groups of the modules that it has started, each with its published state.
    groups: HashMap<u32, Option<Arc<StateCell>>>,
}

impl SupervisorMonitor {
    /// `owner` is woken for each event, and sets `ended` when it shuts down.
    pub(crate) fn open(
        program: SupervisorProgram,
        owner: Arc<dyn Wake>,
        ended: Arc<AtomicBool>,
    ) -> io::Result<(Self, SupervisorHandle)> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let (to_runner, orders) = bounded(QUEUE);
        let (news, from_runner) = bounded(QUEUE);
        let (wanted, process, start_at) = (BTreeMap::new(), None, Nanos(0));
        let checkouts = Checkouts::start(
            program.options.clone(),
            news.clone(),
            Arc::clone(&owner),
            Arc::clone(&ended),
        )?;
        let states = ModuleStates::default();
        let runner = Self {
            program,
            poll,
            orders,
            news,
            owner,
            ended,
            wanted,
            process,
            checkouts,
            start_at,
            states: states.clone(),
        };
        Ok((runner, SupervisorHandle { news: from_runner, states, orders: to_runner, waker }))
    }

    /// Runs until the owner ends and no module runs any more.
    pub(crate) fn run(mut self) {
        let mut polled = Events::with_capacity(8);
        let mut end_by = None;
        loop {
            // After a failed poll, the loop does its work anyway.
            let _ = self.poll.poll(&mut polled, Some(SLEEP));
            let now = SystemClock.now();
            if self.ended.load(Ordering::Acquire) && end_by.is_none() {
                end_by = Some(now.plus(END_NS));
                self.wanted.clear();
                self.say(&SupervisorCommand::End);
            }
            while let Ok(order) = self.orders.try_recv() {
                if end_by.is_none() {
                    self.take(now, &order);
                }
            }
            let lives = self.process.as_mut().is_some_and(Process::turn);
            self.pass_on();
            if !lives && let Some(process) = self.process.take() {
                process.bury();
                self.start_at = now.plus(RESTART_NS);
                self.settle();
            }
            match end_by {
                Some(_) if self.process.is_none() => return self.checkouts.finish(),
                Some(by) if now >= by => {
                    if let Some(process) = self.process.take() {
                        process.bury();
                    }
                    return self.checkouts.finish();
                }
                _ => {}
            }
            if self.process.is_none() && now >= self.start_at && self.wants_something() {
                self.start(now);
            }
        }
    }

    fn wants_something(&self) -> bool {
        self.wanted.values().any(|want| want.token.is_some())
    }

    fn take(&mut self, now: Nanos, order: &SupervisorCommand) {
        match order {
            SupervisorCommand::Want(want) => {
                self.wanted.insert(want.place, want.clone());
                if self.process.is_none() {
                    return self.settle();
                }
            }
            SupervisorCommand::Speak { .. } if self.process.is_none() && now >= self.start_at => {
                self.start(now);
            }
            SupervisorCommand::Prepare(commits) => return self.checkouts.keep(commits),
            SupervisorCommand::Task { number, act, target, text, .. } => {
                if let Some(act) = Act::of(*act).filter(|act| act.is_of_location()) {
                    let job =
                        Job { number: *number, act, location: target.clone(), text: text.clone() };
                    if !self.checkouts.ask(job) {
                        self.refuse(*number, "too many queued repository jobs; retry later");
                    }
                    return;
                }
                if self.process.is_none() {
                    self.refuse(*number, "no modules are running here");
                }
            }
            SupervisorCommand::Cancel { .. }
            | SupervisorCommand::Called { .. }
            | SupervisorCommand::Speak { .. }
            | SupervisorCommand::End => {}
        }
        self.say(order);
    }

    fn refuse(&self, number: u64, why: &str) {
        // This fails only if the owner has ended.
        let _ = self.news.send(SupervisorEvent::Answered { number, end: Answer::untaken(why) });
        self.owner.wake();
    }

    /// Reports each location that should stop as stopped, because no module runs without the process.
    fn settle(&mut self) {
        let news = &self.news;
        self.wanted.retain(|place, want| {
            if want.token.is_none() {
                let (place, number) = (*place, want.number);
                // This fails only if the owner has ended.
                let _ = news.send(SupervisorEvent::Stopped { place, number });
            }
            want.token.is_some()
        });
        self.owner.wake();
    }

    fn start(&mut self, now: Nanos) {
        match Process::start(&self.program, &self.poll) {
            Ok(process) => {
                self.process = Some(process);
                for want in self.wanted.clone().into_values() {
                    self.say(&SupervisorCommand::Want(want));
                }
            }
            Err(error) => {
                self.start_at = now.plus(RESTART_NS);
                let program = self.program.program.display();
                let text = format!("cannot start the module supervisor {program}: {error}");
                let _ = self.news.send(SupervisorEvent::Told { text }); // as above
                self.owner.wake();
            }
        }
    }

    fn say(&mut self, order: &SupervisorCommand) {
        if let Some(process) = &mut self.process
            && let Ok(line) = serde_json::to_vec(order)
        {
            process.waiting.extend_from_slice(&line);
            process.waiting.push(b'\n');
            process.turn();
        }
    }

    /// Forwards the process's events to the owner.
    fn pass_on(&mut self) {
        let Some(process) = &mut self.process else { return };
        let mut heard = false;
        while let Some(end) = process.heard.iter().position(|byte| *byte == b'\n') {
            let line: Vec<_> = process.heard.drain(..=end).collect();
            // The process is this program, so its lines are valid.
            let Ok(news) = serde_json::from_slice(&line) else { continue };
            match news {
                SupervisorEvent::Began { group } => drop(process.groups.insert(group, None)),
                SupervisorEvent::State { group, publisher, text } => {
                    if let Some(cell) = process.groups.get_mut(&group) {
                        let cell = cell.get_or_insert_with(|| self.states.register(publisher));
                        // The process has written any error to the module's output.
                        let _ = cell.set(SystemClock.now(), &text);
                    }
                }
                SupervisorEvent::Gone { group } => drop(process.groups.remove(&group)),
                SupervisorEvent::Stopped { place, number } => {
                    let is_last =
                        |want: &mut DesiredState| want.number == number && want.token.is_none();
                    if self.wanted.get_mut(&place).is_some_and(is_last) {
                        self.wanted.remove(&place);
                        let _ = self.news.send(news); // as above
                    }
                }
                // A message for the operator is dropped if the queue is full.
                reported @ SupervisorEvent::Told { .. } => drop(self.news.try_send(reported)),
                other => drop(self.news.send(other)),
            }
            heard = true;
        }
        if heard {
            self.owner.wake();
        }
    }
}

impl Process {
    fn start(program: &SupervisorProgram, poll: &Poll) -> io::Result<Self> {
        let SupervisorProgram { program, options } = program;
        let mut command = Command::new(program);
        // Without a `pre_exec` hook, spawning does not copy the node's page tables.
        command.arg0("quorate").args(["crew", "--folder"]).arg(&options.folder);
        let files = [("--drivers", &options.drivers), ("--guard-key", &options.guard_key)];
        for (flag, path) in files {
            if let Some(path) = path {
                command.arg(flag).arg(path);
            }
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let input = child.stdin.take().ok_or(ErrorKind::BrokenPipe)?;
        let output = child.stdout.take().ok_or(ErrorKind::BrokenPipe)?;
        let (mut input, mut output) = (pipe::Sender::from(input), pipe::Receiver::from(output));
        input.set_nonblocking(true)?;
        output.set_nonblocking(true)?;
        poll.registry().register(&mut input, INPUT, Interest::WRITABLE)?;
        poll.registry().register(&mut output, OUTPUT, Interest::READABLE)?;
        let waiting = Vec::new();
        let heard = Vec::new();
        let groups = HashMap::new();
        Ok(Self { child, input, output, waiting, heard, groups })
    }

    /// Writes and reads what the pipes allow. Returns false once the process has closed its output.
    fn turn(&mut self) -> bool {
        while !self.waiting.is_empty() {
            match self.input.write(&self.waiting) {
                Ok(count) => drop(self.waiting.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                // The process has gone, but its earlier output must still be read.
                Err(_) => self.waiting.clear(),
            }
        }
        let mut bytes = [0; 4096];
        loop {
            match self.output.read(&mut bytes) {
                Ok(count @ 1..) => self.heard.extend_from_slice(&bytes[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                Ok(0) | Err(_) => return false,
            }
        }
    }

    /// Ends the process, and waits until everything that it has started is gone.
    fn bury(mut self) {
        // When its input closes, it kills its modules and exits. If it is killed instead, the kernel kills them.
        drop(self.input);
        let until = SystemClock.now().plus(LEAVE_NS);
        while matches!(self.child.try_wait(), Ok(None)) && SystemClock.now() < until {
            std::thread::sleep(Duration::from_millis(1));
        }
        // Both calls fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
        let left = |all: Vec<quorate_io::process::Relative>| {
            all.iter().any(|of| self.groups.contains_key(&of.group))
        };
        while running().is_ok_and(left) {
            self.groups.keys().for_each(|group| end_group(*group, true));
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
