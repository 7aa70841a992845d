//! In the runs with supervised modules, an operator gives the edges tasks of all kinds through the leader, and
//! cancels some.
//!
//! # Invariants
//!
//! * `task_once`: an edge executes a task at most once, and never one that ends as not sent or not taken.
//! * `task_target`: the Git repository gets the tasks that name a location, and the modules get the others.
//! * `task_result`: an answer is that of its own task. After the faults, every new task gets one.

use std::collections::{BTreeMap, BTreeSet};

use super::links::{Direction, Item};
use super::world::{EdgeWorld, Event, HEALED_NS};
use quorate_base::frame::locations::RecordId;
use quorate_base::types::Nanos;
use quorate_handoff::{
    Act, CANCELLED, CallId, Calls, Dispatch, EdgeFrame, End, Instance, LinkId, Ownership, Response,
    Task, TaskEnd, TaskReport,
};

/// The interval between two steps of the operator and the edges, ns.
const STEP_NS: u64 = 200 * Nanos::MILLISECOND;
/// The time that the operator gives a task, ns.
const TIMEOUT_NS: u64 = 8 * Nanos::SECOND;

/// What the operator names in a command.
#[derive(Clone, Copy)]
enum Names {
    Location,
    Module,
    Method,
}

/// The operator's commands.
const COMMANDS: [(Act, Names); 11] = [
    (Act::Commit, Names::Location),
    (Act::Pull, Names::Location),
    (Act::Reset, Names::Location),
    (Act::Status, Names::Module),
    (Act::Output, Names::Module),
    (Act::Part, Names::Module),
    (Act::Reload, Names::Module),
    (Act::Update, Names::Module),
    (Act::Expire, Names::Module),
    (Act::Exec, Names::Method),
    (Act::Call, Names::Method),
];

/// A task that has not ended for the operator. Its text is unique in the run.
struct Asked {
    task: Task,
    must_be_answered: bool,
}

/// The tasks of one leadership for one location.
#[derive(Default)]
struct Caller {
    calls: Calls<Task>,
    link: Option<LinkId>,
    open: BTreeMap<CallId, Asked>,
}

/// A task that an edge has given to its supervisor.
struct Running {
    life: Instance,
    leadership: Instance,
    /// The edge's number for it.
    number: u64,
    task: Task,
    charge: Ownership,
    is_cancelled: bool,
}

#[derive(Default)]
pub(super) struct Tasks {
    /// The term of the callers.
    term: u32,
    /// By location.
    callers: BTreeMap<usize, Caller>,
    running: BTreeMap<usize, Vec<Running>>,
    /// Every frame so far. A connection carries its index.
    frames: Vec<EdgeFrame>,
    count: u64,
    /// By text: the tasks that a supervisor has got, each with its result once it has one.
    executed: BTreeMap<String, Option<TaskReport>>,
    /// The texts of the tasks whose outcome the operator knows, so that they must not start any more.
    settled: BTreeSet<String>,
}

fn id(text: &str) -> RecordId {
    RecordId::new(text).expect("a short one")
}

impl EdgeWorld {
    pub(super) fn step_tasks(&mut self) {
        for site in 0..self.sites.len() {
            self.step_caller(site);
            if self.sites[site].stands_until <= self.now {
                self.finish_task(site);
            }
        }
        self.schedule(self.now.plus(STEP_NS), Event::Tasks);
    }

    fn post_task(&mut self, link: LinkId, way: Direction, frame: EdgeFrame) {
        self.check_wire(&frame);
        self.send(link, way, Item::Task(self.tasks.frames.len()));
        self.tasks.frames.push(frame);
    }

    fn caller(&mut self, site: usize) -> &mut Caller {
        self.tasks.callers.entry(site).or_default()
    }

    fn step_caller(&mut self, site: usize) {
        if core::mem::replace(&mut self.tasks.term, self.term) != self.term {
            self.tasks.callers.clear();
        }
        let link = self.nodes[self.leader].masters.link(site).filter(|_| self.opened);
        let life = link.and_then(|id| self.links.get(&id)).map(|link| link.life);
        let caller = self.caller(site);
        if core::mem::replace(&mut caller.link, link) != link {
            caller.calls.broken();
            if let Some(life) = life {
                caller.calls.connected(life);
            }
        }
        match self.random.below(32) {
            0..4 => self.ask_task(site),
            4 => self.cancel_task(site),
            _ => {}
        }
        while let Some(request) = self.caller(site).calls.send() {
            let link = link.expect("requests are sent only while connected");
            let frame = EdgeFrame::Task(self.term.into(), Box::new(request));
            self.post_task(link, Direction::ToEdge, frame);
        }
        let now = self.now;
        let calls = &mut self.caller(site).calls;
        if now >= calls.deadline()
            && let Some((id, end)) = calls.expired(now)
        {
            self.end_task(site, id, &end);
        }
    }

    fn ask_task(&mut self, site: usize) {
        let (act, names) = COMMANDS[self.random.below(COMMANDS.len() as u64) as usize];
        let target =
            if matches!(names, Names::Location) { self.sites[site].id } else { id("lamp") };
        let method = if matches!(names, Names::Method) { id("dim") } else { RecordId::default() };
        self.tasks.count += 1;
        let task = Task { act, target, method, text: self.tasks.count.to_string() };
        let healed_at = Nanos(self.plan.faults_s * Nanos::SECOND).plus(HEALED_NS);
        // A task may outlast the pause between two phases.
        let must_be_answered = self.now >= healed_at && !self.plan.has_releases();
        let until = self.now.plus(TIMEOUT_NS);
        let caller = self.caller(site);
        if let Some(id) = caller.calls.ask(task.clone(), until) {
            caller.open.insert(id, Asked { task, must_be_answered });
        }
    }

    fn cancel_task(&mut self, site: usize) {
        let caller = self.caller(site);
        let Some((&id, asked)) = caller.open.last_key_value() else { return };
        let recall = Task { act: Act::Cancel, method: RecordId::default(), ..asked.task.clone() };
        if let Some(end) = caller.calls.cancel(id, recall) {
            self.end_task(site, id, &end);
        }
    }

    fn end_task(&mut self, site: usize, id: CallId, end: &End<TaskReport>) {
        let Asked { task, must_be_answered } =
            self.caller(site).open.remove(&id).expect("a task ends once");
        let is_right = match (end, self.tasks.executed.get(&task.text)) {
            (End::Unknown, _) => !must_be_answered,
            (End::NotSent, executed) => !must_be_answered && executed.is_none(),
            (End::Answered(report), Some(result)) => result.as_ref() == Some(report),
            (End::Answered(report), None) => {
                matches!(report, TaskReport { end: TaskEnd::Untaken(_), charge: None })
            }
        };
        self.coverage.hit("task-answered", matches!(end, End::Answered(_)).into());
        if !is_right {
            self.broken("task_result", format!("{task:?} ends as {end:?}"));
        }
        if *end != End::Unknown {
            self.tasks.settled.insert(task.text);
        }
    }

    pub(super) fn node_receives_task(&mut self, link: LinkId, index: usize) {
        let EdgeFrame::Answer(response) = self.tasks.frames[index].clone() else { return };
        let mut callers = self.tasks.callers.iter_mut();
        let Some((&site, caller)) = callers.find(|(_, it)| it.link == Some(link)) else { return };
        if let Some((id, end)) = caller.calls.answered(response) {
            self.end_task(site, id, &end);
        }
    }

    pub(super) fn edge_receives_task(&mut self, site: usize, index: usize) {
        let EdgeFrame::Task(leadership, request) = self.tasks.frames[index].clone() else { return };
        let local = self.sites[site].clock.local(self.now);
        let edge = self.sites[site].edge.as_mut().expect("it has received the frame");
        let life = edge.life;
        let age_ms = edge.agent.silent_ns(local) / Nanos::MILLISECOND;
        let charge = edge.modules.token.map(|token| Ownership { token, age_ms });
        let number = match edge.tasks.take(leadership, &request, charge.ok_or("not the owner")) {
            Dispatch::Order(number) => number,
            Dispatch::Say(response) => return self.answer_task(site, response),
            Dispatch::Wait | Dispatch::Void => return,
        };
        let task = request.body;
        let running = self.tasks.running.entry(site).or_default();
        if task.act == Act::Cancel {
            let cancelled = running.iter_mut().find(|it| it.life == life && it.number == number);
            match cancelled.filter(|it| it.task.text == task.text) {
                Some(cancelled) => cancelled.is_cancelled = true,
                None => self.broken("task_target", format!("{task:?} cancels another task")),
            }
            return;
        }
        let is_new = self.tasks.executed.insert(task.text.clone(), None).is_none()
            && !self.tasks.settled.contains(&task.text);
        let Some(charge) = charge.filter(|_| is_new) else {
            return self.broken("task_once", format!("edge {site} must not execute {task:?}"));
        };
        running.push(Running { life, leadership, number, task, charge, is_cancelled: false });
    }

    fn answer_task(&mut self, site: usize, response: Response<TaskReport>) {
        if let Some(link) = self.sites[site].edge.as_ref().and_then(|edge| edge.link) {
            self.post_task(link, Direction::ToGroup, EdgeFrame::Answer(response));
        }
    }

    /// Ends one of the edge's tasks. During the faults, a module may take long, or end without an answer.
    fn finish_task(&mut self, site: usize) {
        let fate = if self.calm { 1 } else { self.random.below(20) };
        let location = self.sites[site].id;
        let Some(edge) = &mut self.sites[site].edge else { return };
        let running = self.tasks.running.entry(site).or_default();
        running.retain(|it| it.life == edge.life);
        if running.is_empty() || fate > 2 {
            return;
        }
        let Running { leadership, number, task, charge, is_cancelled, .. } = running.remove(0);
        let end = match fate {
            0 => None,
            _ if is_cancelled => Some(TaskEnd::Untaken(CANCELLED.into())),
            1 => Some(TaskEnd::Done(task.text.clone())),
            _ => Some(TaskEnd::Failed(task.text.clone())),
        };
        let response = edge.tasks.done(number, end.clone());
        if task.act.is_of_location() != (task.target == location) {
            self.broken("task_target", format!("{task:?} goes to the wrong part of edge {site}"));
        }
        self.coverage.hit("task-cancelled", is_cancelled.into());
        self.coverage.hit("task-outlived-its-leader", (leadership != u64::from(self.term)).into());
        let result = end.map(|end| TaskReport { end, charge: Some(charge) });
        self.tasks.executed.insert(task.text, result);
        if let Some(response) = response {
            self.answer_task(site, response);
        }
    }
}
