//! Requests to modules and to a location's Git repository, wherever they run. Each request has
//! exactly one outcome.

use core::fmt;
use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::admin::{LocationCaller, LocationError, TRIES_MAX};
use super::views::{
    EdgeStatus, LocationList, Lookup, Module, ModuleReport, ModuleStatus, OutputPage, Stored,
    to_json, view,
};
use crate::net::secret::random_id;
use crate::supervisor::{FILE_BYTES_MAX, is_file_name};
use quorate_admin::client::decode;
use quorate_admin::protocol::response::TaskResult;
use quorate_admin::protocol::views::read_or_default;
use quorate_admin::protocol::{Refusal, Request, Route};
use quorate_base::frame::crc::crc32c;
use quorate_base::frame::locations::STAGES;
use quorate_handoff::{Act, CANCELLED, Ownership, TASK_TEXT_BYTES_MAX, TaskEnd, TaskReport};

/// The interval between checks for the result of a request.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// The leader times a request out. The caller waits this much longer for the leader's answer.
const GRACE: Duration = Duration::from_secs(2);
/// The longest command that surely fits into a line of the admin protocol.
const ORDER_BYTES_MAX: usize = 4000;
/// Bytes of a file in one request: in hexadecimal, with its name, they fit.
const PART_BYTES: usize = 900;
const _: () = assert!(2 * PART_BYTES + 100 < TASK_TEXT_BYTES_MAX);
/// The most parts of a file that are in flight at once.
const PARTS_MAX: usize = 64;
/// How long to wait for a module's status.
const STATUS_PATIENCE: Duration = Duration::from_secs(1);

/// The outcome of a request to a module.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RequestEnd {
    /// The request succeeded. Holds the module's reply.
    Done(String),
    /// The request was executed and failed. Holds the reason.
    Failed(String),
    /// The request was not executed and is safe to retry. Holds the reason.
    NotDone(String),
    /// The request was not executed because the owner is unreachable. The text gives its last known
    /// address.
    Offline(String),
    /// The request may have been executed, or may still be. Retry only if it is idempotent.
    Unknown(String),
}

impl RequestEnd {
    /// The reply or the reason.
    #[must_use]
    pub fn text(&self) -> &str {
        match self {
            Self::Done(text)
            | Self::Failed(text)
            | Self::NotDone(text)
            | Self::Offline(text)
            | Self::Unknown(text) => text,
        }
    }

    /// Whether the request succeeded.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        matches!(self, Self::Done(_))
    }

    const fn name(&self) -> &'static str {
        match self {
            Self::Done(_) => "done",
            Self::Failed(_) => "failed",
            Self::NotDone(_) => "not_done",
            Self::Offline(_) => "offline",
            Self::Unknown(_) => "unknown",
        }
    }

    /// The outcome as `{"end": …, "text": …}`.
    #[must_use]
    pub fn json(&self) -> Value {
        json!({"end": self.name(), "text": self.text()})
    }

    fn from_name(name: &str, text: String) -> Self {
        match name {
            "done" => Self::Done(text),
            "failed" => Self::Failed(text),
            "not_done" => Self::NotDone(text),
            "offline" => Self::Offline(text),
            _ => Self::Unknown(text),
        }
    }
}

/// What [`ClientEnd::json`] writes, as a caller reads it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ReportedEnd {
    end: String,
    text: Option<String>,
    token: Option<String>,
    age_ms: Option<u64>,
}

impl fmt::Display for RequestEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done(text) => f.write_str(text),
            other => write!(f, "{}: {}", other.name().replace('_', " "), other.text()),
        }
    }
}

impl From<Option<TaskEnd>> for RequestEnd {
    fn from(end: Option<TaskEnd>) -> Self {
        match end {
            Some(TaskEnd::Done(text)) => Self::Done(text),
            Some(TaskEnd::Failed(text)) => Self::Failed(text),
            Some(TaskEnd::Untaken(text)) => Self::NotDone(text),
            None => Self::Unknown("the request may have been executed, or may still be".into()),
        }
    }
}

/// The outcome of a request, and the authority under which it ran.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientEnd {
    pub end: RequestEnd,
    /// The executing side's fencing token. `None` if the request was not executed or its outcome is
    /// unknown.
    pub charge: Option<Ownership>,
}

impl ClientEnd {
    /// The object that `--json` prints: `end`, `text`, `token`, `authority` and `age_ms`.
    #[must_use]
    pub fn json(&self) -> Value {
        let mut reported = self.end.json();
        reported["token"] = self.charge.map(|charge| charge.token.to_string()).into();
        reported["authority"] = self.charge.map(|charge| charge.token.claim.name()).into();
        reported["age_ms"] = self.charge.map(|charge| charge.age_ms).into();
        reported
    }

    fn of(reported: &Value) -> Self {
        let ReportedEnd { end, text, token, age_ms } = read_or_default(reported);
        let charge = token.and_then(|token| token.parse().ok()).zip(age_ms);
        let charge = charge.map(|(token, age_ms)| Ownership { token, age_ms });
        Self { end: RequestEnd::from_name(&end, text.unwrap_or_default()), charge }
    }

    pub(crate) const fn without_charge(end: RequestEnd) -> Self {
        Self { end, charge: None }
    }
}

impl From<Option<TaskReport>> for ClientEnd {
    fn from(reported: Option<TaskReport>) -> Self {
        let charge = reported.as_ref().and_then(|reported| reported.charge);
        Self { end: reported.map(|reported| reported.end).into(), charge }
    }
}

/// A request for [`LocationCaller::request`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocationRequest {
    pub act: Act,
    /// The module ID, or the location ID for repository operations.
    pub target: String,
    /// The module's method, for [`Act::Exec`].
    pub method: String,
    /// The argument: one line of at most 2,048 bytes.
    pub text: String,
}

impl LocationRequest {
    /// A request without a method.
    #[must_use]
    pub fn new(act: Act, target: &str, text: &str) -> Self {
        Self { act, target: target.into(), method: String::new(), text: text.into() }
    }

    /// A request to run `method` of `module`.
    #[must_use]
    pub fn exec(module: &str, method: &str, text: &str) -> Self {
        Self { method: method.into(), ..Self::new(Act::Exec, module, text) }
    }

    /// The admin request that starts this one with its own `act`, or cancels it with [`Act::Cancel`].
    fn order(&self, act: Act, number: u64, within: Duration) -> Request {
        let Self { target, method, text, .. } = self;
        let kind = if self.act.is_of_location() { "location" } else { "module" };
        let within = u64::try_from(within.as_millis()).unwrap_or(u64::MAX).max(1);
        let mut order = json!({"act": act.name(), "text": text, "order": number});
        order[kind] = (&**target).into();
        order["within_ms"] = within.into();
        if act.has_method() {
            order["method"] = (&**method).into();
        }
        match act {
            Act::Part => Request::Part(order),
            act if act.only_tells() => Request::Look(order),
            _ => Request::Task(order),
        }
    }
}

impl LocationCaller {
    /// Sends one request and waits for its outcome, for at most `within` plus two seconds.
    ///
    /// # Errors
    /// The node does not respond. Nothing was executed.
    pub fn request(
        &self,
        request: &LocationRequest,
        within: Duration,
    ) -> Result<ClientEnd, LocationError> {
        let ends = self.requests(std::slice::from_ref(request), within)?;
        Ok(ends.into_iter().next().expect("one request has one end"))
    }

    /// Sends several requests at once and returns their outcomes in the same order. Requests to one
    /// module are delivered in order.
    ///
    /// # Errors
    /// The node does not respond. Nothing was executed.
    pub fn requests(
        &self,
        requests: &[LocationRequest],
        within: Duration,
    ) -> Result<Vec<ClientEnd>, LocationError> {
        let mut open = Vec::new();
        for request in requests {
            let (number, until) = (random_id(), Instant::now() + within + GRACE);
            let order = request.order(request.act, number, within);
            let refused = |why: &str| Err(RequestEnd::NotDone(why.to_owned()));
            open.push(if self.is_cancelled() {
                refused(CANCELLED)
            } else if order.to_string().len() > ORDER_BYTES_MAX {
                refused("the argument is too long for one request; pass large data in a file")
            } else {
                match self.node().ask(&order, Route::Leader) {
                    Ok(Ok(_)) => Ok((number, until)),
                    Ok(Err(refusal)) => refused(&self.node().explain(&refusal)),
                    Err(error) if open.is_empty() => return Err(error.into()),
                    Err(error) => Err(RequestEnd::Unknown(error.to_string())),
                }
            });
        }
        let mut cancellations: Vec<_> = requests
            .iter()
            .zip(&open)
            .filter_map(|(request, one)| {
                Some(request.order(Act::Cancel, one.as_ref().ok()?.0, within))
            })
            .collect();
        let mut wait = |(number, until)| self.wait(number, until, &mut cancellations);
        Ok(open
            .into_iter()
            .map(|one| one.map_or_else(ClientEnd::without_charge, &mut wait))
            .collect())
    }

    /// Waits for the result of a task. Sends `cancellations` as soon as the caller cancels.
    fn wait(&self, number: u64, until: Instant, cancellations: &mut Vec<Request>) -> ClientEnd {
        loop {
            if self.is_cancelled() {
                for cancellation in cancellations.drain(..) {
                    // The task's result shows whether it was cancelled.
                    let _ = self.node().ask(&cancellation, Route::Leader);
                }
            }
            match self.node().ask(&Request::TaskResult(number), Route::Leader) {
                Ok(Ok(answer)) => {
                    if let Ok(TaskResult { end: Some(end) }) = decode(&answer) {
                        return ClientEnd::of(&end);
                    }
                }
                Ok(Err(Refusal::NoAnswer(_) | Refusal::Invalid(_))) => {}
                _ => return unknown("the leader changed; the request may have been executed"),
            }
            if Instant::now() >= until {
                return unknown("the request may have been executed, or may still be");
            }
            sleep(LOOK_INTERVAL);
        }
    }

    /// Returns the modules of a location or system that have a driver, in start order. An empty
    /// location ID selects the systems that have no location.
    ///
    /// # Errors
    /// The location or system does not exist, or the node does not respond.
    pub fn modules(&self, kind: &str, id: &str) -> Result<Vec<Value>, LocationError> {
        Ok(self.modules_of(kind, id)?.iter().map(to_json).collect())
    }

    fn modules_of(&self, kind: &str, id: &str) -> Result<Vec<Stored<Module>>, LocationError> {
        if (kind, id) != ("location", "") {
            self.entry(kind, id)?;
        }
        let LocationList { systems, mut modules, .. } = view(&self.locations("")?);
        let is_selected = |system: &str| {
            if kind == "system" {
                return system == id;
            }
            systems
                .iter()
                .any(|one| one.id == system && one.fields.location.as_deref().unwrap_or("") == id)
        };
        modules.retain(|module| {
            is_selected(&module.fields.system) && !module.fields.driver.is_empty()
        });
        modules.sort_by_key(|module| (stage(module), module.id.clone()));
        Ok(modules)
    }

    /// The state of a location's link, or `None` if no leader answers.
    #[doc(hidden)]
    pub fn edge_status(&self, location: &str) -> Result<Option<EdgeStatus>, LocationError> {
        let request = Request::Locations(Some("location".into()), Some(location.into()));
        let reply = self.node().ask(&request, Route::Leader)?.unwrap_or_default();
        Ok(view::<Lookup<()>>(&reply).edge)
    }

    /// Returns a location's modules. The key `how` holds each one's state, restart count, last exit
    /// status and last output line, or null if the owner is unreachable. An empty `location`
    /// selects the systems that have no location.
    ///
    /// # Errors
    /// The location does not exist, or the node does not respond.
    pub fn status(&self, location: &str) -> Result<Vec<Value>, LocationError> {
        let modules = self.modules_of("location", location)?;
        let reachable = location.is_empty() || {
            let edge = self.edge_status(location)?.unwrap_or_default();
            edge.connected || edge.group_acts_with.is_some()
        };
        let requests: Vec<_> = modules
            .iter()
            .filter(|module| reachable && !module.fields.stopped)
            .map(|module| LocationRequest::new(Act::Status, &module.id, ""))
            .collect();
        let mut ends = self.requests(&requests, STATUS_PATIENCE)?.into_iter();
        let report = |module: Stored<Module>| {
            let how = if module.fields.stopped {
                Some(json!({"state": "stopped"}))
            } else {
                ends.next().and_then(|reported| how(&reported))
            };
            to_json(&ModuleReport { module, how })
        };
        Ok(modules.into_iter().map(report).collect())
    }

    /// Restarts a module after replacing `files`, at most 256 KiB each, in its driver's `files`
    /// directory.
    ///
    /// # Errors
    /// The node does not respond, or a file cannot be read or is too large.
    pub fn reload(
        &self,
        module: &str,
        files: &[PathBuf],
        within: Duration,
    ) -> Result<ClientEnd, LocationError> {
        let until = Instant::now() + within;
        let mut names = Vec::new();
        for path in files {
            let refused = |why: &str| LocationError::Refused(format!("{}: {why}", path.display()));
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if !is_file_name(name) {
                return Err(refused(
                    "file names take up to 64 letters, digits, `-`, `_` or `.`, and no \
                     leading `.`",
                ));
            }
            let bytes = fs::read(path).map_err(|error| refused(&error.to_string()))?;
            if bytes.len() as u64 > FILE_BYTES_MAX {
                return Err(refused("larger than 256 KiB; deploy it through the repository"));
            }
            names.push(format!("{name} {} {:08x}", bytes.len(), crc32c(0, &bytes)));
            let part = |(at, part): (usize, &[u8])| {
                let text = format!("{} {name} {}", at * PART_BYTES, hex::encode(part));
                LocationRequest::new(Act::Part, module, &text)
            };
            let mut parts: Vec<_> = bytes.chunks(PART_BYTES).enumerate().map(part).collect();
            if parts.is_empty() {
                parts.push(part((0, &[])));
            }
            for some in parts.chunks(PARTS_MAX) {
                let ends = self.requests(some, until.saturating_duration_since(Instant::now()))?;
                if let Some(end) =
                    ends.into_iter().map(|reported| reported.end).find(|end| !end.is_done())
                {
                    // Parts alone change nothing.
                    let end = RequestEnd::NotDone(format!("{name}: {end}"));
                    return Ok(ClientEnd::without_charge(end));
                }
            }
        }
        let left = until.saturating_duration_since(Instant::now());
        self.request(&LocationRequest::new(Act::Reload, module, &names.join(" ")), left)
    }

    /// Starts or stops a system's modules stage by stage, except those marked `always`. The setting
    /// is stored in the log, so it survives restarts and handoffs. Returns each module's ID and
    /// outcome.
    ///
    /// # Errors
    /// The system does not exist, the node does not respond, or the change does not commit.
    pub fn run_system(
        &self,
        system: &str,
        runs: bool,
        within: Duration,
    ) -> Result<Vec<(String, ClientEnd)>, LocationError> {
        let until = Instant::now() + within;
        let mut modules = self.modules_of("system", system)?;
        modules.retain(|module| !module.fields.always);
        if !runs {
            modules.reverse();
        }
        let mut ends = Vec::new();
        for stage in modules.chunk_by(|one, next| stage(one) == stage(next)) {
            let ids = stage.iter().map(|module| module.id.as_str());
            ids.clone().try_for_each(|id| self.let_run(id, runs))?;
            ends.extend(ids.map(|id| (id.to_owned(), self.settle(id, runs, until))));
        }
        Ok(ends)
    }

    /// Records in the log whether a module is to run, and retries after a conflict.
    fn let_run(&self, module: &str, runs: bool) -> Result<(), LocationError> {
        let is_so = || {
            let found = self.lookup::<Module>("module", module);
            found.map(|found| found.is_some_and(|found| found.fields.stopped != runs))
        };
        for tries in 1.. {
            if is_so()? {
                break;
            }
            match self.edit(("module", module), json!({"stopped": !runs})) {
                Err(LocationError::Refused(_)) if tries < TRIES_MAX => {}
                // It does not matter who made the change.
                Err(LocationError::Unsure(_)) if is_so().unwrap_or(false) => break,
                done => return done.map(drop),
            }
        }
        Ok(())
    }

    /// Waits until a module has started, or has stopped completely.
    fn settle(&self, module: &str, runs: bool, until: Instant) -> ClientEnd {
        let ask = LocationRequest::new(Act::Status, module, "");
        loop {
            let reported = self.request(&ask, STATUS_PATIENCE);
            let ClientEnd { end, charge } =
                reported.unwrap_or_else(|why| unknown(&why.to_string()));
            let ModuleStatus { state, .. } = serde_json::from_str(end.text()).unwrap_or_default();
            if end.is_done() && state == if runs { "up" } else { "none" } {
                let end = RequestEnd::Done(if runs { "started" } else { "stopped" }.into());
                return ClientEnd { end, charge };
            }
            if Instant::now() >= until || self.is_cancelled() {
                let why =
                    if end.is_done() { format!("its state is {state}") } else { end.to_string() };
                return unknown(&format!(
                    "the change is stored, but the module has not followed yet: {why}"
                ));
            }
            sleep(LOOK_INTERVAL);
        }
    }

    /// Follows a module's output, starting at the oldest buffered line.
    #[must_use]
    pub fn listen(&self, module: &str) -> ModuleListener<'_> {
        ModuleListener { caller: self, module: module.into(), at: String::new() }
    }
}

fn unknown(why: &str) -> ClientEnd {
    ClientEnd::without_charge(RequestEnd::Unknown(why.to_owned()))
}

/// A module's status, with the authority of the side that reported it.
fn how(reported: &ClientEnd) -> Option<Value> {
    let RequestEnd::Done(text) = &reported.end else { return None };
    let (mut how, reported): (Map<_, _>, _) = (serde_json::from_str(text).ok()?, reported.json());
    how.extend(["authority", "token", "age_ms"].map(|key| (key.to_owned(), reported[key].clone())));
    Some(how.into())
}

fn stage(module: &Stored<Module>) -> usize {
    STAGES.iter().position(|known| *known == module.fields.stage).unwrap_or_default()
}

/// A cursor over a module's output. It resumes at the same line after a lost connection.
#[derive(Debug)]
pub struct ModuleListener<'a> {
    caller: &'a LocationCaller,
    module: String,
    at: String,
}

impl ModuleListener<'_> {
    /// Returns the new lines, possibly none, and the number of lines lost before them.
    ///
    /// # Errors
    /// The outcome of the failed poll. Call again later.
    pub fn hear(&mut self) -> Result<(Vec<String>, u64), RequestEnd> {
        let request = LocationRequest::new(Act::Output, &self.module, &self.at);
        let end = self.caller.request(&request, STATUS_PATIENCE);
        let end = end
            .map_or_else(|error| RequestEnd::NotDone(error.to_string()), |reported| reported.end);
        if !end.is_done() {
            return Err(end);
        }
        let OutputPage { at, missed, lines } = serde_json::from_str(end.text()).unwrap_or_default();
        self.at = at;
        Ok((lines, missed))
    }
}
