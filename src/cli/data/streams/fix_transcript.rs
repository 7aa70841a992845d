//! Turns log entries and the records of a counterparty's stream into lines of FIX text.

use std::collections::HashSet;

use quorate_base::frame::Kind;
use quorate_base::frame::fix_operation::{Action, Operation};
use quorate_base::frame::identities::SessionCredential;
use quorate_base::frame::payload::{CommandPrefix, SessionOpen};
use quorate_base::text::escape;
use quorate_journal::segment::reader::Found;
use quorate_machine::service::IdentityName;
use serde_json::Value;
use zerocopy::FromBytes;

/// One message, or a note on what happened to the session.
pub struct Line {
    pub entry: u64,
    /// Cluster time.
    pub time_ns: u64,
    /// `in`, `out` or `note`.
    pub direction: &'static str,
    /// Safe to print.
    pub text: String,
}

pub struct Transcript {
    pub party: IdentityName,
    /// The client sessions that gateways have opened for the counterparty.
    sessions: HashSet<u64>,
    /// The ticket of the last operation. An operator's program may send it several times.
    ticket: Option<u64>,
}

impl Transcript {
    pub fn new(party: IdentityName) -> Self {
        Self { party, sessions: HashSet::new(), ticket: None }
    }

    /// Describes a record of the stream: a message, or an instruction such as `#open SESSION`.
    pub fn outbound(&mut self, entry: u64, time_ns: u64, record: &[u8]) -> Line {
        let fields = record.split(|&byte| byte == 1).map(|field| field.escape_ascii().to_string());
        let text = fields.collect::<Vec<_>>().join("|");
        // The log may no longer have the entry that opened the session.
        let session = text.strip_prefix("#open ").and_then(|rest| rest.split(' ').next());
        self.sessions.extend(session.and_then(|session| session.parse::<u64>().ok()));
        let direction = if record.starts_with(b"35=") { "out" } else { "note" };
        Line { entry, time_ns, direction, text }
    }

    /// Describes an entry of the log, if it concerns the counterparty. `describe` turns a command
    /// into JSON.
    pub fn inbound(
        &mut self,
        found: &Found<'_>,
        describe: &dyn Fn(&[u8]) -> Option<String>,
    ) -> Option<Line> {
        let (entry, time_ns) = (found.header.sequence().0, found.header.timestamp().0);
        let (direction, text) = match found.header.kind()? {
            Kind::SessionOpen => {
                let (_, credential) = SessionOpen::ref_from_prefix(found.payload).ok()?;
                let (name, _) = SessionCredential::read(credential)?;
                self.sessions.extend((name == self.party).then_some(entry));
                return None;
            }
            Kind::GroupSetting => {
                let operation =
                    Operation::read(found.payload).filter(|it| it.party == self.party)?;
                if self.ticket.replace(operation.ticket.id) == Some(operation.ticket.id) {
                    return None;
                }
                ("note", operation_text(&operation))
            }
            Kind::Command => {
                let (prefix, command) = CommandPrefix::ref_from_prefix(found.payload).ok()?;
                self.sessions.get(&prefix.session.get())?;
                let command: Value = serde_json::from_str(&describe(command)?).ok()?;
                ("in", received(&command)?.to_owned())
            }
            _ => return None,
        };
        Some(Line { entry, time_ns, direction, text })
    }
}

fn operation_text(Operation { action, by, .. }: &Operation) -> String {
    let numbers = match action {
        Action::SetNumbers { inbound, outbound } if *action != Action::RECONCILED => {
            format!(" {inbound} {outbound}")
        }
        _ => String::new(),
    };
    format!("fix {}{numbers} by {}", action.name(), escape::text(by.bytes()))
}

/// Finds the message in a service's command, which may wrap its `fix::Input` in any way. The names
/// of the keys are part of the released schema.
fn received(command: &Value) -> Option<&str> {
    let input = find(command, &|it| it.get("transmitted").and(it.get("request")).is_some())?;
    // This request repeats a message whose first command was rolled back.
    let request = Some(&input["request"]).filter(|request| request.get("Failed").is_none())?;
    find(request, &|it| it["fields"].is_string())?["fields"].as_str()
}

fn find<'a>(value: &'a Value, is_wanted: &dyn Fn(&Value) -> bool) -> Option<&'a Value> {
    match value {
        _ if is_wanted(value) => Some(value),
        Value::Array(items) => items.iter().find_map(|item| find(item, is_wanted)),
        Value::Object(members) => members.values().find_map(|member| find(member, is_wanted)),
        _ => None,
    }
}
