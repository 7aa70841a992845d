//! Messages between the supervisor process and its parent, a node or an edge. Each is one line of
//! JSON; variant and field names are part of that protocol.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::output_buffer::cut;
use super::states::Publisher;
use quorate_base::frame::locations::{Body, Record};
use quorate_base::frame::locations::{ModuleRecord, RecordId};
use quorate_base::text::escape;
use quorate_handoff::{Act, ModuleCall, TASK_TEXT_BYTES_MAX, Task, TaskEnd, is_task_text};
use quorate_handoff::{CallId, Checkout, Commit, End, ModuleStart, Response, TaskReport, Token};

/// Ends a text that did not fit into a frame.
const CUT_MARK: &str = " [cut at 2,048 bytes]";

/// The configuration of a module that should run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ModuleSpec {
    pub(super) id: String,
    pub(super) system: String,
    pub(super) name: String,
    pub(super) index: u16,
    pub(super) address: String,
    pub(super) driver: String,
    pub(super) stage: u8,
    /// A JSON object. It is omitted if absent, because the supervisor may be of another release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) settings: Option<String>,
}

impl ModuleSpec {
    /// Returns `None` if the module has no driver, or has been stopped.
    pub(crate) fn new(
        id: &RecordId,
        record: &ModuleRecord,
        settings: Option<&str>,
    ) -> Option<Self> {
        (!record.driver.is_empty() && record.stopped == 0).then(|| Self {
            id: id.to_string(),
            system: record.system.to_string(),
            name: record.name.to_string(),
            index: record.index.get(),
            address: record.address.to_string(),
            driver: record.driver.to_string(),
            stage: record.stage,
            settings: settings.map(str::to_owned),
        })
    }

    /// The JSON that a module receives in an update.
    pub(super) fn data(&self) -> String {
        let Self { name, index, address, .. } = self;
        let mut data = json!({"name": name, "index": index, "address": address});
        if self.settings.is_some() {
            data["settings"] = self.parsed_settings().into();
        }
        escape::json(&data.to_string()).into_owned()
    }

    /// The settings as JSON text; `{}` if there are none.
    pub(super) fn settings_text(&self) -> &str {
        self.settings.as_deref().unwrap_or("{}")
    }

    pub(super) fn parsed_settings(&self) -> Map<String, Value> {
        serde_json::from_str(self.settings_text()).unwrap_or_default()
    }

    /// Whether `other` differs at most in the fields that an update can change.
    pub(super) fn differs_in_data(&self, other: &Self) -> bool {
        let Self { name, index, address, settings, .. } = other.clone();
        Self { name, index, address, settings, ..self.clone() } == *other
    }
}

/// A command from the parent to the supervisor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum SupervisorCommand {
    /// Replaces the desired state of a location.
    Want(DesiredState),
    /// Asks a location's guards to fence its edge, if that has been silent for them too.
    Speak { place: usize, location: String, epoch: u64, silence_ns: u64, guards: Vec<SocketAddr> },
    /// Starts a task for a module or the repository. `act` is the number of an `Act`.
    Task { place: usize, number: u64, act: u8, target: String, method: String, text: String },
    /// Cancels a task. The task is still answered, with its actual outcome.
    Cancel { number: u64 },
    /// Delivers the result of a call to a module that runs elsewhere.
    Called { number: u64, end: Answer },
    /// Keeps the recorded commit of each of these locations checked out. The parent does that itself.
    Prepare(BTreeMap<String, String>),
    /// Stops all modules, and then the supervisor.
    End,
}

impl SupervisorCommand {
    pub(crate) fn prepare<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        let commit = |record: &Record| match record.body()? {
            Body::Location(location) if !location.commit.is_empty() => {
                Some((record.head().id.to_string(), location.commit.to_string()))
            }
            _ => None,
        };
        Self::Prepare(records.into_iter().filter_map(commit).collect())
    }

    pub(crate) fn task(place: usize, number: u64, task: &Task) -> Self {
        if task.act == Act::Cancel {
            return Self::Cancel { number };
        }
        let [target, method] = [task.target, task.method].map(|id| id.to_string());
        let (act, text) = (task.act as u8, task.text.clone());
        Self::Task { place, number, act, target, method, text }
    }
}

/// A call to another module, in the JSON form that the calling module writes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CallRequest {
    pub(super) system: String,
    pub(super) name: String,
    #[serde(default = "first")]
    pub(super) index: u16,
    pub(super) method: String,
    #[serde(default)]
    pub(super) text: String,
    #[serde(default = "ten_seconds")]
    pub(super) within_ms: u32,
}

const fn first() -> u16 {
    1
}

const fn ten_seconds() -> u32 {
    10_000
}

impl CallRequest {
    pub(super) fn new(call: &ModuleCall) -> Self {
        let ModuleCall { system, name, index, method, text, within_ms } = call.clone();
        let [system, name, method] = [system, name, method].map(|text| text.to_string());
        Self { system, name, index, method, text, within_ms }
    }

    /// Validates the request, and converts it.
    pub fn read(&self) -> Result<ModuleCall, String> {
        let text = |text: &str| RecordId::new(text).unwrap_or_default();
        let [system, name, method] = [&self.system, &self.name, &self.method].map(|of| text(of));
        let (index, within_ms) = (self.index, self.within_ms);
        let call = ModuleCall { system, name, index, method, text: self.text.clone(), within_ms };
        let fault = call.fault().or_else(|| (!is_task_text(&self.text)).then_some("text"));
        fault.map_or(Ok(call), |field| Err(format!("invalid call: bad value for `{field}`")))
    }
}

/// The outcome of a task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    Done(String),
    Failed(String),
    Untaken(String),
    /// The module exited without answering.
    Unknown,
}

impl Answer {
    /// The task was not executed, for this reason.
    pub(super) fn untaken(why: impl Into<String>) -> Self {
        Self::Untaken(why.into())
    }

    /// Converts the result of a task that was executed.
    pub(super) fn of(result: Result<String, String>) -> Self {
        result.map_or_else(Self::Failed, Self::Done)
    }

    /// As [`Answer::fitted`], but a reply that does not fit is a failure. Embedded modules do not use
    /// this, because their trait promises that a long reply is cut.
    pub(super) fn whole(self) -> Self {
        match self {
            Self::Done(text) if text.len() > TASK_TEXT_BYTES_MAX => Self::Failed(
                "the method ran, but its reply is longer than the limit of 2,048 bytes; \
                 make the module reply in parts"
                    .into(),
            ),
            other => other.fitted(),
        }
    }

    /// Shortens the text to one line that fits into a frame, and marks a cut.
    pub(super) fn fitted(self) -> Self {
        let fit = |text: String| {
            if is_task_text(&text) {
                text
            } else if text.trim_end().len() <= TASK_TEXT_BYTES_MAX {
                cut(&text, TASK_TEXT_BYTES_MAX)
            } else {
                cut(&text, TASK_TEXT_BYTES_MAX - CUT_MARK.len()) + CUT_MARK
            }
        };
        match self {
            Self::Done(text) => Self::Done(fit(text)),
            Self::Failed(text) => Self::Failed(fit(text)),
            Self::Untaken(text) => Self::Untaken(fit(text)),
            Self::Unknown => Self::Unknown,
        }
    }
}

impl From<Answer> for Option<TaskEnd> {
    fn from(answer: Answer) -> Self {
        match answer {
            Answer::Done(text) => Some(TaskEnd::Done(text)),
            Answer::Failed(text) => Some(TaskEnd::Failed(text)),
            Answer::Untaken(text) => Some(TaskEnd::Untaken(text)),
            Answer::Unknown => None,
        }
    }
}

/// What should run at a location.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DesiredState {
    /// The location's slot in the parent's record table.
    pub(crate) place: usize,
    /// The number of this command. A later command has a higher number.
    pub number: u64,
    pub location: String,
    /// The fencing token for the modules. `None` stops them all.
    pub token: Option<String>,
    pub(crate) guards: Vec<SocketAddr>,
    /// The Git commit that the log names for the location. Empty if none is set.
    pub commit: String,
    pub modules: Vec<ModuleSpec>,
    /// The delay before any module starts, so that the previous leader can stop its own.
    pub(crate) pause_ms: u64,
    /// Stop the modules at once, because another host is about to start them.
    pub(crate) hurry: bool,
    /// A node runs the location, and not its edge.
    #[serde(default)]
    pub(crate) is_on_node: bool,
}

impl DesiredState {
    /// The ID of the module that `call` addresses.
    pub(super) fn find(&self, call: &ModuleCall) -> Option<RecordId> {
        let meant = (call.system.as_str(), call.name.as_str(), call.index);
        let is_meant = |order: &&ModuleSpec| (&*order.system, &*order.name, order.index) == meant;
        RecordId::new(&self.modules.iter().find(is_meant)?.id)
    }
}

/// The last attempt to start a module. [`ModuleStart`] describes the fields.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LastStart {
    pub(super) id: String,
    pub(super) command: u64,
    pub(super) running: Option<String>,
    pub(super) lacks_code: bool,
}

impl LastStart {
    pub fn read(&self) -> Option<ModuleStart> {
        Some(ModuleStart {
            id: RecordId::new(&self.id)?,
            command: self.command,
            running: self.running.as_deref().and_then(Commit::new),
            lacks_code: self.lacks_code,
        })
    }
}

/// The result for each location's recorded commit, once there is one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CheckoutResults(pub(crate) BTreeMap<String, Checkout>);

impl CheckoutResults {
    /// A message for each location whose recorded commit this host cannot check out.
    pub(crate) fn problems(&self) -> Vec<String> {
        let failed = self.0.iter().filter(|(_, checkout)| !checkout.error.is_empty());
        failed
            .map(|(location, Checkout { commit, error, .. })| {
                format!("cannot check out commit {commit} of location {location:?}: {error}")
            })
            .collect()
    }
}

/// An event from the supervisor to its parent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum SupervisorEvent {
    /// All modules of the location have stopped, as the command of this number asked.
    Stopped { place: usize, number: u64 },
    /// A guard has rejected `token`, because it has seen `seen`.
    Refused { place: usize, token: String, seen: String },
    /// A guard has fenced the silent edge: it now rejects tokens below this epoch.
    Spoke { place: usize, guard: usize, epoch: u64 },
    /// The result of a task.
    Answered { number: u64, end: Answer },
    /// A module calls one that does not run here.
    Call { number: u64, call: CallRequest },
    /// A module has started in this process group.
    Began { group: u32 },
    /// The module of this process group has published a state.
    State { group: u32, publisher: Publisher, text: String },
    /// All processes of this group have exited.
    Gone { group: u32 },
    /// The state of the recorded commits on this host. It comes from a thread of the parent.
    #[serde(skip)]
    Checkouts(CheckoutResults),
    /// The modules of an edge that run, or that the supervisor has tried to start.
    Starts { modules: Vec<LastStart> },
    /// The counts of a location's modules have changed. [`quorate_handoff::ModuleCounts`] describes them.
    Counts { place: usize, failing: u16, edited: u16 },
    /// A message for the operator.
    Told { text: String },
}

/// The command that delivers the outcome of a call to the calling module.
pub(crate) fn called(number: u64, end: End<TaskReport>) -> SupervisorCommand {
    let end = match response(0, end).result.map(|reported| reported.end) {
        Some(TaskEnd::Done(text)) => Answer::Done(text),
        Some(TaskEnd::Failed(text)) => Answer::Failed(text),
        Some(TaskEnd::Untaken(text)) => Answer::Untaken(text),
        None => Answer::Unknown,
    };
    SupervisorCommand::Called { number, end }
}

/// The response that delivers the outcome of a call to a remote caller.
pub(crate) fn response(id: CallId, end: End<TaskReport>) -> Response<TaskReport> {
    let result = match end {
        End::Answered(reported) => Some(reported),
        End::NotSent => Some(TaskReport::untaken(
            "the owner of the location was not reachable before the timeout",
        )),
        End::Unknown => None,
    };
    Response { id, result }
}

/// Builds a location's desired state from its records.
pub(crate) fn want(
    place: usize,
    number: u64,
    id: RecordId,
    token: Option<Token>,
    records: &[Record],
) -> DesiredState {
    let mut want =
        DesiredState { place, number, location: id.to_string(), ..DesiredState::default() };
    want.token = token.map(|token| token.to_string());
    for record in records {
        match record.body() {
            Some(Body::Location(location)) => {
                (want.guards, want.commit) =
                    (location.guards().collect(), location.commit.to_string());
            }
            Some(Body::Module(module)) => {
                let settings = record.module_settings();
                want.modules.extend(ModuleSpec::new(&record.head().id, module, settings));
            }
            _ => {}
        }
    }
    want
}
