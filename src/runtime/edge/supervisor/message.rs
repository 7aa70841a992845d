//! Messages between the supervisor process and its parent, a node or an edge. Each is one line of
//! JSON; variant and field names are part of that protocol.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::output_buffer::cut;
use crate::edge::{Act, ModuleCall, TASK_TEXT_BYTES_MAX, Task, TaskEnd, is_task_text};
use crate::edge::{CallId, End, Response, TaskReport, Token};
use crate::frame::locations::{Body, Record};
use crate::frame::locations::{ModuleRecord, RecordId};
use crate::text::escape;

/// Why a task is not done that was wanted no more before a module had it.
pub(crate) const CANCELLED: &str = "cancelled before a module received it";

/// A module that is to run, as its record says.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ModuleSpec {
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
    /// None: it is none that this program starts, or it is to rest.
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

    /// What a module that takes updates is told when it changes, as JSON.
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

    /// Whether the other one differs in nothing else.
    pub(super) fn differs_in_data(&self, other: &Self) -> bool {
        let Self { name, index, address, settings, .. } = other.clone();
        Self { name, index, address, settings, ..self.clone() } == *other
    }
}

/// From the owner.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum SupervisorCommand {
    /// This is to be so at a location, whatever was wanted there before.
    Want(DesiredState),
    /// Its guards are to speak for an edge that is silent.
    Speak { place: usize, location: String, epoch: u64, silence_ns: u64, guards: Vec<SocketAddr> },
    /// Something is wanted of a module, or of the repository; `act` is the number of that.
    Task { place: usize, number: u64, act: u8, target: String, method: String, text: String },
    /// The task of that number is wanted no more. It is answered as ever, by what came of it.
    Cancel { number: u64 },
    /// What came of a call to a module elsewhere.
    Called { number: u64, end: Answer },
    /// All modules are to stop, and then this process.
    End,
}

impl SupervisorCommand {
    pub(crate) fn task(place: usize, number: u64, task: &Task) -> Self {
        if task.act == Act::Cancel {
            return Self::Cancel { number };
        }
        let [target, method] = [task.target, task.method].map(|id| id.to_string());
        let (act, text) = (task.act as u8, task.text.clone());
        Self::Task { place, number, act, target, method, text }
    }
}

/// What a module wants of another one, as it writes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CallRequest {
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

    /// What it says, if that can be.
    pub(crate) fn read(&self) -> Result<ModuleCall, String> {
        let text = |text: &str| RecordId::new(text).unwrap_or_default();
        let [system, name, method] = [&self.system, &self.name, &self.method].map(|of| text(of));
        let (index, within_ms) = (self.index, self.within_ms);
        let call = ModuleCall { system, name, index, method, text: self.text.clone(), within_ms };
        let fault = call.fault().or_else(|| (!is_task_text(&self.text)).then_some("text"));
        fault.map_or(Ok(call), |field| Err(format!("invalid call: bad value for `{field}`")))
    }
}

/// What came of a task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    Done(String),
    Failed(String),
    Untaken(String),
    /// The module has ended before it said anything.
    Unknown,
}

impl Answer {
    /// Nothing was done, for this reason.
    pub(super) fn untaken(why: impl Into<String>) -> Self {
        Self::Untaken(why.into())
    }

    /// Done, or why not.
    pub(super) fn of(result: Result<String, String>) -> Self {
        result.map_or_else(Self::Failed, Self::Done)
    }

    /// As it fits into a frame, whatever a host's error says.
    pub(super) fn fitted(self) -> Self {
        let fit = |text: String| {
            if is_task_text(&text) { text } else { cut(&text, TASK_TEXT_BYTES_MAX) }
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

/// What is to run at a location.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DesiredState {
    /// What the owner calls the location.
    pub(crate) place: usize,
    /// Of this order: a later one is higher.
    pub(crate) number: u64,
    pub(crate) location: String,
    /// With this token; none: nothing is to run.
    pub(crate) token: Option<String>,
    pub(crate) guards: Vec<SocketAddr>,
    /// The version of the code there, as the log has it; empty: nobody has said any.
    pub(crate) commit: String,
    pub(crate) modules: Vec<ModuleSpec>,
    /// Nothing starts before, ms: whoever ran them until now makes room.
    pub(crate) pause_ms: u64,
    /// Another one is about to start them: they are to end at once.
    pub(crate) hurry: bool,
}

impl DesiredState {
    /// The module that is called so.
    pub(super) fn find(&self, call: &ModuleCall) -> Option<RecordId> {
        let meant = (call.system.as_str(), call.name.as_str(), call.index);
        let is_meant = |order: &&ModuleSpec| (&*order.system, &*order.name, order.index) == meant;
        RecordId::new(&self.modules.iter().find(is_meant)?.id)
    }
}

/// To the owner.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum SupervisorEvent {
    /// Since that order nothing of the location runs any more.
    Stopped { place: usize, number: u64 },
    /// A guard refuses this token: it has seen another one.
    Refused { place: usize, token: String, seen: String },
    /// A guard speaks for the edge.
    Spoke { place: usize, guard: usize, epoch: u64 },
    /// What came of the task of that number.
    Answered { number: u64, end: Answer },
    /// A module calls one that does not run here.
    Call { number: u64, call: CallRequest },
    /// The processes of a module have this group.
    Began { group: u32 },
    /// All of that group have ended.
    Gone { group: u32 },
    /// Something that people want to know.
    Told { text: String },
}

/// What came of one, for the module that called.
pub(crate) fn called(number: u64, end: End<TaskReport>) -> SupervisorCommand {
    let end = match response(0, end).result.map(|reported| reported.end) {
        Some(TaskEnd::Done(text)) => Answer::Done(text),
        Some(TaskEnd::Failed(text)) => Answer::Failed(text),
        Some(TaskEnd::Untaken(text)) => Answer::Untaken(text),
        None => Answer::Unknown,
    };
    SupervisorCommand::Called { number, end }
}

/// The same for who called over a connection.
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

/// What is to run at a location, as its records say.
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
