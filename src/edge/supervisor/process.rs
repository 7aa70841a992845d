//! The supervisor process (`quorate crew`), which runs the modules of a node or an edge. When its
//! parent exits for any reason, it kills all modules and exits.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mio::unix::pipe;
use mio::{Events, Interest, Poll, Token as PollToken, Waker};

use super::calls::{Caller, OpenCalls};
use super::guards::Guards;
use super::location::LocationState;
use super::message::{Answer, CallRequest, SupervisorCommand, SupervisorEvent};
use super::module::Requester;
use super::requests::ModuleRequest;
use crate::guard::GuardKey;
use quorate_base::types::Nanos;
use quorate_handoff::{Act, Epoch, Token};
use quorate_io::clock::SystemClock;
use quorate_io::process::{adopt_orphans, end_group, ended_child, kill, reap, running};

const INPUT: PollToken = PollToken(0);
const OUTPUT: PollToken = PollToken(1);
const WAKER: PollToken = PollToken(2);
/// The longest sleep: normally, and while a module is ending.
const SLEEP_NS: (u64, u64) = (50 * Nanos::MILLISECOND, 2 * Nanos::MILLISECOND);
/// With this many bytes waiting for the owner, messages for the operator are dropped.
const WAITING_BYTES_MAX: usize = 1024 * 1024;

/// Settings for [`run_crew`].
#[derive(Clone, Debug)]
pub struct SupervisorOptions {
    /// Directory for token files and module logs.
    pub folder: PathBuf,
    /// The drivers file of this host.
    pub drivers: Option<PathBuf>,
    /// File with the key for querying guards.
    pub guard_key: Option<PathBuf>,
}

/// The state that all locations share.
pub(super) struct SharedState {
    pub(super) options: SupervisorOptions,
    pub(super) guards: Guards,
    /// Results of tasks that have yet to be passed on.
    pub(super) answers: Vec<(Requester, Answer)>,
    /// Calls from modules that have yet to be started.
    pub(super) calls: Vec<(Caller, Result<CallRequest, String>)>,
    output: Vec<u8>,
}

pub(super) struct Supervisor {
    pub(super) common: SharedState,
    poll: Poll,
    input: (pipe::Receiver, Vec<u8>),
    output: pipe::Sender,
    pub(super) places: BTreeMap<usize, LocationState>,
    pub(super) calls: OpenCalls,
    ends: bool,
}

/// Runs the module supervisor, reading commands from stdin until told to stop or until stdin
/// closes.
///
/// # Errors
/// The directory, the guard key or the standard streams are unusable.
pub fn run_crew(options: SupervisorOptions) -> Result<(), String> {
    let text = |error: io::Error| error.to_string();
    adopt_orphans().map_err(text)?;
    let named = |error: io::Error| format!("{}: {error}", options.folder.display());
    fs::create_dir_all(&options.folder).map_err(named)?;
    let key = options.guard_key.as_deref().map(GuardKey::read).transpose()?;
    let own = |descriptor: io::Result<OwnedFd>| descriptor.map_err(text);
    let mut input = pipe::Receiver::from(own(io::stdin().as_fd().try_clone_to_owned())?);
    let mut output = pipe::Sender::from(own(io::stdout().as_fd().try_clone_to_owned())?);
    input.set_nonblocking(true).and_then(|()| output.set_nonblocking(true)).map_err(text)?;
    let poll = Poll::new().map_err(text)?;
    let registry = poll.registry();
    registry.register(&mut input, INPUT, Interest::READABLE).map_err(text)?;
    registry.register(&mut output, OUTPUT, Interest::WRITABLE).map_err(text)?;
    let waker = Arc::new(Waker::new(registry, WAKER).map_err(text)?);
    let guards = Guards::new(key, waker);
    let common =
        SharedState { options, guards, answers: Vec::new(), calls: Vec::new(), output: Vec::new() };
    let mut process = Supervisor {
        common,
        poll,
        input: (input, Vec::new()),
        output,
        places: BTreeMap::new(),
        calls: OpenCalls::default(),
        ends: false,
    };
    let ended = process.run();
    process.kill_all();
    ended.map_err(text)
}

impl Supervisor {
    fn run(&mut self) -> io::Result<()> {
        let mut polled = Events::with_capacity(16);
        loop {
            let now = SystemClock.now();
            let due = self.places.values().map(LocationState::deadline).min();
            let ending = self.places.values().any(LocationState::is_clearing);
            let most = if ending { SLEEP_NS.1 } else { SLEEP_NS.0 };
            let sleep = due.map_or(most, |due| due.since(now).clamp(SLEEP_NS.1, most));
            match self.poll.poll(&mut polled, Some(Duration::from_nanos(sleep))) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
            if !self.listen()? {
                return Ok(());
            }
            self.take_answers();
            let now = SystemClock.now();
            self.take_ends(now)?;
            for place in self.places.values_mut() {
                place.turn(now, &mut self.common);
            }
            self.take_calls(now);
            self.pass_on(now);
            self.flush()?;
            let rests = self.places.values().all(LocationState::rests);
            if self.ends && rests && self.common.output.is_empty() {
                return Ok(());
            }
        }
    }

    /// Reads and carries out the owner's commands. Returns false once the owner has gone.
    fn listen(&mut self) -> io::Result<bool> {
        let mut bytes = [0; 4096];
        loop {
            match self.input.0.read(&mut bytes) {
                Ok(0) => return Ok(false),
                Ok(count) => self.input.1.extend_from_slice(&bytes[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        while let Some(end) = self.input.1.iter().position(|byte| *byte == b'\n') {
            let line: Vec<_> = self.input.1.drain(..=end).collect();
            self.obey(serde_json::from_slice(&line)?);
        }
        Ok(true)
    }

    fn obey(&mut self, order: SupervisorCommand) {
        let now = SystemClock.now();
        match order {
            SupervisorCommand::Want(want) if !self.ends => {
                self.places.entry(want.place).or_default().take(now, want);
            }
            SupervisorCommand::Prepare(_) | SupervisorCommand::Want(_) => {}
            SupervisorCommand::Speak { place, location, epoch, silence_ns, guards } => {
                self.common.guards.speak(place, &location, &guards, Epoch(epoch), silence_ns);
            }
            SupervisorCommand::Task { place, number, act, target, method, text } => {
                let asker = Requester::Owner(number);
                let answer = match (Act::of(act), self.places.get_mut(&place)) {
                    (Some(act), Some(place)) => {
                        let (target, method, text) = (&*target, &*method, &*text);
                        let wanted = ModuleRequest { asker, act, target, method, text };
                        place.request(now, &wanted, &self.common)
                    }
                    _ => Some(Answer::untaken("no modules of this location are running here")),
                };
                self.common.answers.extend(answer.map(|answer| (asker, answer)));
            }
            SupervisorCommand::Cancel { number } => {
                let modules = self.places.values_mut().flat_map(|place| place.modules.values_mut());
                modules.for_each(|module| module.cancel(Requester::Owner(number)));
            }
            SupervisorCommand::Called { number, end } => {
                self.common.answers.push((Requester::Call(number), end));
            }
            SupervisorCommand::End => {
                self.ends = true;
                for place in self.places.values_mut() {
                    place.stop(now);
                }
            }
        }
    }

    /// Passes each result to its requester.
    fn pass_on(&mut self, now: Nanos) {
        for (asker, answer) in std::mem::take(&mut self.common.answers) {
            match asker {
                Requester::Owner(number) => {
                    self.common.tell(&SupervisorEvent::Answered { number, end: answer.whole() });
                }
                Requester::Place(place, id) => {
                    if let Some(place) = self.places.get_mut(&place) {
                        place.updated(now, &id, &answer);
                    }
                }
                Requester::Call(number) => self.end_call(number, answer),
            }
        }
    }

    fn take_answers(&mut self) {
        while let Some(reply) = self.common.guards.next_reply() {
            if let Some(event) = reply.event() {
                self.common.tell(&event);
            }
            if let Some(place) = self.places.get_mut(&reply.place) {
                place.schedule.on_reply(&reply);
            }
        }
    }

    /// Reaps the processes that have exited, and kills their children. A module has ended only when none is left.
    fn take_ends(&mut self, now: Nanos) -> io::Result<()> {
        while let Some(pid) = ended_child() {
            let place = self.places.values_mut().find(|place| place.has(pid));
            if place.is_some() {
                // It has not been reaped yet, so no other process group can have this id.
                end_group(pid, true);
            }
            if let (Some(place), Some(status)) = (place, reap(pid)) {
                place.process_ended(now, pid, status, &mut self.common);
            }
        }
        // Search twice, because a process whose parent exits during a search can be missed.
        while self.places.values().any(LocationState::is_clearing) {
            let is_clean = self.clear()?;
            let mut done = true;
            for place in self.places.values_mut() {
                done &= place.cleared(now, &is_clean, &mut self.common);
            }
            if !done {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Kills the orphans that have left their module's process group and were adopted by this process.
    /// Returns a test for whether a process group is gone.
    fn clear(&self) -> io::Result<impl Fn(u32) -> bool + use<>> {
        let all = running()?;
        let own = std::process::id();
        let is_live = |group| self.places.values().any(|place| place.has(group));
        let strays: Vec<_> = all
            .iter()
            .filter(|of| of.parent == own && !is_live(of.pid) && !is_live(of.group))
            .collect();
        for stray in &strays {
            kill(stray.pid);
        }
        let none = strays.is_empty();
        Ok(move |group| none && all.iter().all(|of| of.group != group))
    }

    /// Kills every child process, and waits until all are gone.
    fn kill_all(&mut self) {
        loop {
            for group in self.places.values().flat_map(LocationState::groups) {
                end_group(group, true);
            }
            while let Some(pid) = ended_child() {
                let _ = reap(pid); // the exit status does not matter
                for place in self.places.values_mut() {
                    place.forget(pid);
                }
            }
            let own = std::process::id();
            let Ok(all) = running() else { return };
            let mut left = all.iter().filter(|of| of.parent == own).peekable();
            if left.peek().is_none() {
                return;
            }
            left.for_each(|of| kill(of.pid));
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.common.output.is_empty() {
            match self.output.write(&self.common.output) {
                Ok(count) => drop(self.common.output.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl SharedState {
    /// Whether the owner is far behind in reading events.
    pub(super) fn is_congested(&self) -> bool {
        self.output.len() > WAITING_BYTES_MAX
    }

    pub(super) fn tell(&mut self, news: &SupervisorEvent) {
        if matches!(news, SupervisorEvent::Told { .. }) && self.is_congested() {
            return;
        }
        if let Ok(line) = serde_json::to_vec(news) {
            self.output.extend_from_slice(&line);
            self.output.push(b'\n');
        }
    }

    /// Writes the current token to the file that the location's modules read.
    pub(super) fn write_token(&self, location: &str, token: Token) -> io::Result<()> {
        let path = self.options.folder.join(format!("{location}.token"));
        let fresh = path.with_extension("new");
        fs::write(&fresh, format!("{token}\n"))?;
        fs::rename(fresh, &path)
    }

    /// The key of a location's guards, in a file for its modules.
    pub(super) fn write_key(&self, location: &str) -> Option<PathBuf> {
        let key = self.guards.key(location).filter(|_| !location.is_empty())?;
        let path = self.options.folder.join(format!("{location}.guard"));
        let written = key.write(&path);
        written.is_ok().then_some(path)
    }
}

/// Removes a location's token file.
pub(super) fn remove_token(folder: &Path, location: &str) {
    // There may have been none.
    let _ = fs::remove_file(folder.join(format!("{location}.token")));
}
