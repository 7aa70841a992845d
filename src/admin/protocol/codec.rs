//! Turns requests into lines and answers into JSON, and back.

use core::fmt;
use core::str::FromStr;

use serde::Serialize;
use serde_json::{Value, json};

use super::argument::Words;
use super::request::{FORMS, Form, Request, Route};
use super::response::{Answer, Refusal, Reply, Response};
use crate::authorization::Condition;
use quorate_base::frame::versions::SERVICE_VERSION_NAME;
use quorate_base::text::escape;
use quorate_base::types::NodeId;

impl Route {
    /// The line that sends `request` this way.
    pub fn line(self, request: &dyn fmt::Display) -> String {
        match self {
            Self::Direct => request.to_string(),
            Self::Leader => format!("lead {request}"),
        }
    }

    /// Splits a line into its route and its request.
    pub fn split(line: &str) -> (Self, &str) {
        line.strip_prefix("lead ").map_or((Self::Direct, line), |request| (Self::Leader, request))
    }
}

impl Form {
    /// The form that a line is meant to have, even if its arguments are invalid.
    pub fn of(line: &str) -> Option<Self> {
        let named = || forms_named(line).next();
        forms_named(line).find(|form| form.arguments(line).is_some()).or_else(named)
    }

    pub fn name(self) -> &'static str {
        first_word(self.usage)
    }

    fn keywords(self) -> impl Iterator<Item = &'static str> {
        self.usage.split(' ').take_while(|word| word.starts_with(|c: char| c.is_ascii_lowercase()))
    }

    /// The rest of a line that starts with this form's keywords.
    fn arguments(self, line: &str) -> Option<Words<'_>> {
        let mut words = Words(line.trim());
        self.keywords().all(|keyword| words.word().ok() == Some(keyword)).then_some(words)
    }

    /// Released nodes ignore what follows a command of one word, apart from `stop`.
    fn ignores_rest(self) -> bool {
        self.usage == self.name() && self.usage != Request::Stop.form().usage
    }
}

fn first_word(line: &str) -> &str {
    line.split_whitespace().next().unwrap_or_default()
}

fn forms_named(line: &str) -> impl Iterator<Item = Form> {
    FORMS.iter().map(|(form, _)| *form).filter(move |form| form.name() == first_word(line))
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.form().keywords().map(str::to_owned).chain(self.arguments());
        f.write_str(&words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" "))
    }
}

impl FromStr for Request {
    type Err = Refusal;

    fn from_str(line: &str) -> Result<Self, Refusal> {
        let mut cause = None;
        for (form, read) in FORMS {
            let Some(mut words) = form.arguments(line) else { continue };
            match read(&mut words) {
                Ok(request) if words.0.is_empty() || form.ignores_rest() => return Ok(request),
                Ok(_) => {}
                Err(why) => cause = cause.or(Some(format!(": {why}"))),
            }
        }
        let name = first_word(line);
        let usages: Vec<_> = forms_named(line).map(|form| format!("`{}`", form.usage)).collect();
        if usages.is_empty() {
            let mut names: Vec<_> = FORMS.iter().map(|(form, _)| form.name()).collect();
            names.dedup();
            let (name, names) = (escape::quoted(name), names.join(", "));
            let text = format!("unknown command {name}; the commands are {names}");
            return Err(Refusal::UnknownCommand(text));
        }
        let argument = escape::quoted(line.trim()[name.len()..].trim_start());
        let (cause, usages) = (cause.unwrap_or_default(), usages.join(" or "));
        Err(Refusal::Invalid(format!("invalid argument {argument}{cause}; expected {usages}")))
    }
}

/// An authorized request of `who`. It is run on this node, or encoded and passed to another.
pub struct Forward<'a> {
    pub who: &'a str,
    /// The request as the caller wrote it, for the audit trail.
    pub line: &'a str,
    /// The part of the authorization that the other node must check.
    pub condition: Option<Condition>,
}

impl<'a> Forward<'a> {
    pub fn encode(&self) -> String {
        let Self { who, line, condition } = self;
        match condition {
            Some(condition) => format!("{who}\n{line}\n{}", json!(condition)),
            None => format!("{who}\n{line}"),
        }
    }

    pub fn decode(text: &'a str) -> Result<Self, Refusal> {
        let (who, rest) = text.split_once('\n').unwrap_or(("somebody", text));
        let (line, condition) = rest.split_once('\n').unwrap_or((rest, "null"));
        let wrong = |error| Refusal::Invalid(format!("invalid forwarded condition: {error}"));
        Ok(Self { who, line, condition: serde_json::from_str(condition).map_err(wrong)? })
    }
}

pub fn encode(answer: &Answer) -> Value {
    answer.as_ref().map_or_else(encode_refusal, encode_response)
}

pub fn to_json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_else(|error| encode_refusal(&Refusal::invalid(error)))
}

fn encode_response(response: &Response) -> Value {
    match response {
        Response::Status(status) => to_json(status),
        Response::Members(members) => to_json(members),
        Response::Group(table) => to_json(table),
        Response::Sites(sites) => to_json(sites),
        Response::Upgrade(status) => to_json(status),
        Response::Relayed(number) => json!({"relayed": number}),
        Response::Waiting => json!({"waits": true}),
        Response::Exported(file) => to_json(file),
        Response::Queued(request) => to_json(request),
        Response::KeysReloaded(keys) => to_json(keys),
        Response::Spread(spread) => to_json(spread),
        Response::Stopping => json!({"stopping": true}),
        Response::StoppingCluster => json!({"stopping": "group"}),
        Response::RestartCheck(check) => to_json(check),
        Response::Transferring(transfer) => to_json(transfer),
        Response::ChangeAccepted(change) => to_json(change),
        Response::SettingAccepted(setting) => {
            json!({"control": setting.control.name(), "asked": setting.control.text(setting.value)})
        }
        Response::ServiceVersionAccepted(version) => {
            json!({"control": SERVICE_VERSION_NAME, "asked": version.to_string()})
        }
        Response::LimitAccepted(name, value) => json!({"limit": name, "asked": value}),
        Response::Finalizing { feature_level } => json!({"feature_level": feature_level}),
        Response::Resolving(state) => to_json(state),
        Response::CheckingSite(site) => json!({"checking": site}),
        Response::Plan(plan) => to_json(plan),
        Response::Recovering => json!({"recovering": true}),
        Response::RecoveryResult(progress) => to_json(progress),
        Response::Surplus(surplus) => to_json(surplus),
        Response::Discarding => json!({"discarding": true}),
        Response::Identities(page) => to_json(page),
        Response::Identity(state) => to_json(state),
        Response::Credential(credential) => to_json(credential),
        Response::IdentityAccepted(change) => to_json(change),
        Response::Names(answer) => to_json(answer),
        Response::FixSessions(page) => to_json(page),
        Response::Calls(answer) => to_json(answer),
        Response::MemberKeys(keys) => to_json(keys),
        Response::TaskResult(result) => to_json(result),
        Response::Started => json!({"asked": true}),
        Response::LocationProposed { warnings } => json!({"asked": true, "warnings": warnings}),
        Response::LocationChanged(entry) => json!({"entry": entry.0}),
        Response::Edges(edges) => to_json(edges),
        Response::Locations(list) => to_json(list),
        Response::LocationRecord(lookup) => to_json(lookup),
        Response::Frame(frame) => to_json(frame),
        Response::Stages(trace) => to_json(trace),
        Response::RotationProgress(progress) => to_json(progress),
        Response::RelayedAnswer(answer) => answer.clone(),
    }
}

/// The code says what the flags, which released programs read, leave open.
pub fn encode_refusal(refusal: &Refusal) -> Value {
    let mut answer = with_flags(refusal);
    let (code, node) = match refusal {
        Refusal::UnknownCommand(_) => ("unknown_command", None),
        Refusal::Invalid(_) => ("invalid", None),
        Refusal::Declined(_) => ("declined", None),
        Refusal::NotLeader => ("not_leader", None),
        Refusal::NoAnswer(node) => ("no_answer", Some(node)),
        Refusal::AlwaysFollows(node) => ("always_follows", Some(node)),
        Refusal::NoQuorum
        | Refusal::CannotSkip { .. }
        | Refusal::CannotFinalize { .. }
        | Refusal::Unavailable { .. } => return answer,
    };
    answer["refusal"] = code.into();
    if let Some(node) = node {
        answer["refusal_node"] = node.0.into();
    }
    answer
}

fn with_flags(refusal: &Refusal) -> Value {
    let error = refusal.to_string();
    match refusal {
        Refusal::UnknownCommand(_) | Refusal::Invalid(_) | Refusal::NoAnswer(_) => {
            json!({"error": error})
        }
        Refusal::Declined(_) | Refusal::AlwaysFollows(_) | Refusal::NotLeader => {
            json!({"error": error, "refused": true})
        }
        Refusal::NoQuorum => json!({"error": error, "refused": true, "no_quorum": true}),
        Refusal::CannotSkip { is_temporary, .. } => {
            json!({"error": error, "refused": true, "retry": is_temporary})
        }
        Refusal::CannotFinalize { is_temporary, .. } => {
            json!({"error": error, "refused": true, "temporary": is_temporary})
        }
        Refusal::Unavailable { may_have_run, .. } => {
            json!({"error": error, "not_run": !may_have_run})
        }
    }
}

/// Separates a refusal from a response, whose type only the request determines.
pub fn decode(answer: Value) -> Reply<Value> {
    let Some(text) = refusal_text(&answer) else { return Ok(answer) };
    let why = text.to_owned();
    let flag = |key: &str| answer[key].as_bool();
    let is_declined = flag("refused") == Some(true);
    Err(if flag("no_quorum") == Some(true) {
        Refusal::NoQuorum
    } else if let Some(is_temporary) = flag("retry") {
        Refusal::CannotSkip { why, is_temporary }
    } else if let Some(is_temporary) = flag("temporary") {
        Refusal::CannotFinalize { why, is_temporary }
    } else if let Some(not_run) = flag("not_run") {
        Refusal::Unavailable { why, may_have_run: !not_run }
    } else {
        let code = answer["refusal"].as_str().unwrap_or_default();
        let node = answer["refusal_node"].as_u64().and_then(|node| node.try_into().ok());
        match (code, node.map(NodeId)) {
            ("unknown_command", _) => Refusal::UnknownCommand(why),
            ("not_leader", _) => Refusal::NotLeader,
            ("no_answer", Some(node)) => Refusal::NoAnswer(node),
            ("always_follows", Some(node)) => Refusal::AlwaysFollows(node),
            _ if is_declined => Refusal::Declined(why),
            _ => Refusal::Invalid(why),
        }
    })
}

/// The text of an answer that is a [`Refusal`].
pub(crate) fn refusal_text(answer: &Value) -> Option<&str> {
    answer["error"].as_str()
}

/// The number in a [`Response::Relayed`].
pub fn relay_number(answer: &Value) -> Option<u64> {
    answer["relayed"].as_u64()
}

/// Whether this is a [`Response::Waiting`].
pub fn is_waiting(answer: &Value) -> bool {
    answer["waits"] == true
}
