//! Decodes an entry's payload into named fields.

use serde_json::{Value, json};
use zerocopy::FromBytes;

use quorate_base::frame::Kind;
use quorate_base::frame::controls::Who;
use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::fix_operation::{self, Operation};
use quorate_base::frame::held_calls::Decision;
use quorate_base::frame::history::Plan;
use quorate_base::frame::holder::HolderRecord;
use quorate_base::frame::identities::{Action, Change, ChangeRecord, SessionCredential};
use quorate_base::frame::keyed::KeyItem;
use quorate_base::frame::locations::Record;
use quorate_base::frame::members::MemberList;
use quorate_base::frame::names::NameChange;
use quorate_base::frame::payload::{
    CommandPrefix, EventCursor, GroupSetting, SessionClose, SessionOpen, TermStart, TimerFired,
    batch_items, call_result,
};
use quorate_base::frame::schema::SchemaPart;
use quorate_base::frame::setting_key::SettingKey;
use quorate_base::frame::skip::Resolution;
use quorate_base::frame::versions::SERVICE_VERSION_NAME;
use quorate_base::text::escape;
use quorate_base::types::Generation;
use quorate_edge::api::views::record_json;
use quorate_journal::segment::reader::Found;
use quorate_machine::service::{CloseReason, ServiceKind};
use quorate_runtime::members_json;

use crate::log::decoder::Decoder;
use crate::log::render::{hex, time_text};

/// The number of bytes of a command that are shown without `--whole`.
const SHOWN_BYTES: usize = 32;

/// How commands are shown.
#[derive(Clone, Copy)]
pub struct Commands<'a> {
    /// The built-in service that decodes commands, if any.
    pub service: Option<ServiceKind>,
    /// All bytes, not the first ones only.
    pub whole: bool,
    /// Print a hex dump below each entry.
    pub hexdump: bool,
    /// Decode commands into JSON fields instead of one line of text.
    pub json: bool,
    /// A schema or program that decodes commands instead of a built-in service.
    pub decoder: Option<&'a Decoder>,
}

impl Commands<'_> {
    /// Shows commands as undecoded bytes, in text form.
    pub const PLAIN: Self =
        Self { service: None, whole: false, hexdump: false, json: false, decoder: None };

    /// Whether a service, schema or program decodes commands.
    pub fn decodes(self) -> bool {
        self.service.is_some() || self.decoder.is_some()
    }

    /// Whether commands are decoded by the recorded schema, which no flag has asked for.
    pub fn is_typed(self) -> bool {
        matches!(self.decoder, Some(Decoder::Typed(_)))
    }

    /// A command's decoded text. `None` if nothing decodes commands, or the decoder program has failed.
    ///
    /// Call it once per command, because a decoder program may keep state.
    pub fn text(self, command: &[u8]) -> Option<String> {
        match self.decoder {
            Some(decoder) => decoder.text(command),
            None => Some(self.service?.describe_command(command).text),
        }
    }

    /// The value to print for a command, given its [`Commands::text`].
    pub fn value(self, command: &[u8], text: Option<String>) -> Value {
        let Some(text) = text else { return bytes(command, self.whole) };
        let fields = match (self.decoder, self.service) {
            _ if !self.json => None,
            (Some(Decoder::Schema(schema)), _) => Some(schema.command_json(command)),
            (None, Some(service)) => {
                serde_json::from_str(&service.describe_command(command).to_json()).ok()
            }
            _ => serde_json::from_str(&text).ok(),
        };
        fields.unwrap_or(Value::String(text))
    }
}

/// Names and values, in output order.
pub type Fields = Vec<(&'static str, Value)>;

/// The fields of an entry's payload. A payload that does not fit its kind is shown as bytes.
pub fn fields(found: &Found<'_>, show: Commands<'_>) -> Fields {
    fields_with(found, show, |command| show.value(command, show.text(command)))
}

/// As [`fields`], with `decode` giving the value of each command.
pub fn fields_with(
    found: &Found<'_>,
    show: Commands<'_>,
    decode: impl FnMut(&[u8]) -> Value,
) -> Fields {
    let mut fields = decoded_fields(found, show, decode);
    let (true, Some(Decoder::Typed(printer))) = (show.json, show.decoder) else { return fields };
    // Scripts expect the bytes under the usual key, and under `decoded` the form that `send` takes.
    let mut all = self::fields(found, Commands { decoder: None, ..show });
    let mut exact = decoded_fields(found, show, |command| {
        printer.exact_command(command).unwrap_or_else(|| bytes(command, show.whole))
    });
    fields.retain(|field| !exact.contains(field));
    exact.retain(|field| !all.contains(field));
    all.extend(exact.pop().map(|(_, value)| ("decoded", value)));
    all.extend(fields.pop().map(|(_, value)| ("readable", value)));
    all
}

fn decoded_fields(
    found: &Found<'_>,
    show: Commands<'_>,
    decode: impl FnMut(&[u8]) -> Value,
) -> Fields {
    let payload = found.payload;
    let fields = match found.header.kind() {
        Some(Kind::Padding) => Some(Vec::new()),
        Some(Kind::TermStart) => term_start(payload),
        Some(Kind::SessionOpen) => session_open(found),
        Some(Kind::SessionClose) => session_close(payload),
        Some(Kind::Command) => command(payload, decode),
        Some(Kind::CommandBatch) => batch(payload, decode),
        Some(Kind::Timer) => timer(payload),
        Some(Kind::EventCursor) => event_cursor(payload, show.is_typed().then_some(decode)),
        Some(Kind::Membership) => Some(membership(payload)),
        Some(Kind::Location) => location(payload),
        Some(Kind::GroupSetting) => group_setting(payload),
        _ => None,
    };
    fields.unwrap_or_else(|| vec![("payload", bytes(payload, show.whole))])
}

fn term_start(payload: &[u8]) -> Option<Fields> {
    let (start, _) = TermStart::read_from_prefix(payload).ok()?;
    let mut fields = vec![
        ("leader", json!(start.leader.get())),
        ("generation", json!(Generation::from_u64(start.generation.get()).to_string())),
        ("base", json!(start.base.get())),
        ("service_version", json!(start.service_version.get())),
    ];
    if start.reserved.get() != 0 {
        fields.push(("feature_level", json!(start.reserved.get())));
    }
    Some(fields)
}

fn session_open(found: &Found<'_>) -> Option<Fields> {
    let (open, name) = SessionOpen::read_from_prefix(found.payload).ok()?;
    let mut fields = vec![
        ("session", json!(found.header.sequence().0)),
        ("name", json!(client_name(name))),
        ("timeout_ns", json!(open.timeout.get())),
        ("nonce", json!(format!("{:016x}", open.nonce.get()))),
    ];
    if let Some((_, id)) = SessionCredential::read(name) {
        fields.push(("credential", json!(format!("{id:016x}"))));
    }
    Some(fields)
}

/// The name in a session-open entry: an identity, or what an anonymous client calls itself.
pub fn client_name(bytes: &[u8]) -> String {
    let identity = SessionCredential::read(bytes).map(|(name, _)| name.to_string());
    identity.unwrap_or_else(|| String::from_utf8_lossy(bytes).into_owned())
}

fn identity_change(Change { name, id, action }: Change, who: &[u8]) -> Fields {
    let (key, owner) = match action {
        Action::Issue { .. } => ("identity-issue", None),
        Action::Revoke => ("identity-revoke", None),
        Action::Grant(owner) => ("identity-grant", Some(owner)),
        Action::Withdraw(owner) => ("identity-withdraw", Some(owner)),
    };
    let mut fields = vec![
        ("key", json!(key)),
        ("value", json!(name.as_str())),
        ("credential", json!(format!("{id:016x}"))),
    ];
    if let Some(owner) = owner {
        fields.push(("owner", json!(owner.as_ref().map_or("*", |owner| owner.as_str()))));
    }
    fields.push(("by", json!(Who::new(who).to_string())));
    fields
}

fn session_close(payload: &[u8]) -> Option<Fields> {
    let (close, _) = SessionClose::read_from_prefix(payload).ok()?;
    let reason = match CloseReason::from_u8(close.reason) {
        Some(CloseReason::Asked) => json!("asked"),
        Some(CloseReason::Silent) => json!("silent"),
        Some(CloseReason::Operator) => json!("operator"),
        Some(CloseReason::Protocol) => json!("protocol"),
        Some(CloseReason::GivenUp) => json!("given up"),
        None => json!(close.reason),
    };
    Some(vec![("session", json!(close.session.get())), ("reason", reason)])
}

fn timer(payload: &[u8]) -> Option<Fields> {
    let (timer, _) = TimerFired::read_from_prefix(payload).ok()?;
    Some(vec![("timer", json!(timer.id.get())), ("schedule", json!(timer.schedule.get()))])
}

fn event_cursor(payload: &[u8], decode: Option<impl FnOnce(&[u8]) -> Value>) -> Option<Fields> {
    let (cursor, _) = EventCursor::read_from_prefix(payload).ok()?;
    let mut fields = vec![("events_through", json!(cursor.through.get()))];
    if let Some((number, command)) = call_result(payload) {
        fields.extend([("result_of_event", json!(number)), ("result_bytes", json!(command.len()))]);
        fields.extend(decode.map(|decode| ("result", decode(command))));
    }
    Some(fields)
}

fn prefix(payload: &[u8]) -> Option<(Fields, &[u8])> {
    let (prefix, rest) = CommandPrefix::read_from_prefix(payload).ok()?;
    let fields = vec![
        ("session", json!(prefix.session.get())),
        ("client_sequence", json!(prefix.client_sequence.get())),
        ("received_through", json!(prefix.received_through.get())),
    ];
    Some((fields, rest))
}

fn command(payload: &[u8], mut decode: impl FnMut(&[u8]) -> Value) -> Option<Fields> {
    let (mut fields, command) = prefix(payload)?;
    fields.push(("command", decode(command)));
    Some(fields)
}

fn batch(payload: &[u8], mut decode: impl FnMut(&[u8]) -> Value) -> Option<Fields> {
    let (mut fields, commands) = prefix(payload)?;
    if let Some((_, item)) = KeyItem::split(commands) {
        fields.push(("idempotency_key", json!(hex::encode(item.key))));
    }
    let commands: Vec<_> = batch_items(commands)
        .map(|item| item.map_or_else(|_| json!("malformed"), &mut decode))
        .collect();
    fields.push(("commands", json!(commands)));
    Some(fields)
}

fn membership(payload: &[u8]) -> Fields {
    let members = members_json(&MemberList::read(payload));
    let plan = Plan::read(payload).map(|Plan { scope, seen }| {
        let generations: Vec<_> = seen.generations().map(|it| it.to_string()).collect();
        ("plan", json!({ "scope": scope.name(), "generations": generations }))
    });
    [("members", json!(members))].into_iter().chain(plan).collect()
}

fn location(payload: &[u8]) -> Option<Fields> {
    let record = Record::read(payload).ok()?;
    let mut fields =
        vec![("record", record_json(&record)), ("after", json!(record.head().after.get()))];
    if !record.by().bytes().is_empty() {
        fields.push(("by", json!(record.by().to_string())));
    }
    Some(fields)
}

fn group_setting(payload: &[u8]) -> Option<Fields> {
    let (setting, who) = GroupSetting::read_from_prefix(payload).ok()?;
    let number = setting.key.get();
    let value = setting.value.get();
    let known = SettingKey::of(number).and_then(|key| known_setting(key, value, payload, who));
    // An unknown or malformed record shows its numbers.
    known
        .or_else(|| Some(with_operator(vec![("key", json!(number)), ("value", json!(value))], who)))
}

fn with_operator(mut fields: Fields, who: &[u8]) -> Fields {
    if !who.is_empty() {
        fields.push(("by", json!(Who::new(who).to_string())));
    }
    fields
}

fn known_setting(key: SettingKey, value: u64, payload: &[u8], who: &[u8]) -> Option<Fields> {
    let pair = |name: &str, value: Value| vec![("key", json!(name)), ("value", value)];
    let decided = |name: &str, what: String, by: Who| {
        vec![("key", json!(name)), ("value", json!(what)), ("by", json!(by.to_string()))]
    };
    Some(match key {
        SettingKey::Control(control) => {
            with_operator(pair(control.name(), json!(control.text(value))), who)
        }
        SettingKey::RaiseLimit(limit) => with_operator(pair(limit.name(), json!(value)), who),
        SettingKey::StopCluster => with_operator(vec![("key", json!("group-stops"))], who),
        SettingKey::ServiceVersion => with_operator(pair(SERVICE_VERSION_NAME, json!(value)), who),
        SettingKey::Skip | SettingKey::Resume => {
            let Resolution { entry, skip } = Resolution::of_setting(payload)?;
            let mut fields =
                decided(if skip { "skip" } else { "resume" }, entry.to_string(), Who::new(who));
            fields.extend(Resolution::cause(payload).map(|cause| ("panic", json!(cause.as_str()))));
            fields
        }
        SettingKey::FeatureLevel => pair("feature-level", json!(value)),
        SettingKey::Issue | SettingKey::Revoke | SettingKey::Grant | SettingKey::Withdraw => {
            let (change, who) = Change::read(payload)?;
            let mut fields = identity_change(change, who);
            fields.extend(ChangeRecord::holds_names(payload).then(|| ("hold_names", json!(true))));
            fields
        }
        SettingKey::Schema => {
            let SchemaPart { total, offset, bytes, .. } = SchemaPart::read(payload)?;
            pair("schema", json!(format!("bytes {offset}..{} of {total}", offset + bytes.len())))
        }
        SettingKey::Takeover => {
            let record = HolderRecord::read(payload)?;
            vec![
                ("key", json!("session-takeover")),
                ("session", json!(record.session().0)),
                ("client", json!(format!("{:x}", record.client()))),
            ]
        }
        SettingKey::StrictOrder => vec![("key", json!("strict-order")), ("session", json!(value))],
        SettingKey::Expiry => {
            let expiry = Expiry::read(payload)?;
            vec![
                ("key", json!("commands-expired")),
                ("session", json!(expiry.session.0)),
                ("first", json!(expiry.first.0)),
                ("last", json!(expiry.last.0)),
                ("deadline", json!(time_text(expiry.deadline))),
            ]
        }
        SettingKey::ExpireKeys => {
            vec![("key", json!("expire-keys")), ("lifetime_s", json!(value / 1_000_000_000))]
        }
        SettingKey::FixOperation => fix_session_change(&Operation::read(payload)?),
        SettingKey::ReleaseCalls | SettingKey::DropCalls | SettingKey::EndHold => {
            let (decision, by) = Decision::read(payload)?;
            decided("calls", decision.to_string(), by)
        }
        SettingKey::KeepName | SettingKey::EndName | SettingKey::ExpiredNames => {
            let (change, by) = NameChange::read(payload)?;
            decided("names", change.to_string(), by)
        }
    })
}

fn fix_session_change(Operation { party, action, ticket, by }: &Operation) -> Fields {
    let mut fields = vec![
        ("key", json!(format!("fix-{}", action.name()))),
        ("identity", json!(party.as_str())),
        ("revision", json!(ticket.revision)),
    ];
    if let fix_operation::Action::SetNumbers { inbound, outbound } = action
        && *action != fix_operation::Action::RECONCILED
    {
        fields.extend([("inbound", json!(inbound)), ("outbound", json!(outbound))]);
    }
    fields.push(("by", json!(by.to_string())));
    fields
}

/// Bytes as text if they are printable, else as hexadecimal digits.
fn bytes(bytes: &[u8], whole: bool) -> Value {
    let shown = if whole { bytes.len() } else { bytes.len().min(SHOWN_BYTES) };
    let more = match bytes.len() - shown {
        0 => String::new(),
        more => format!("…(+{more} bytes)"),
    };
    if let Some(text) = escape::printable(&bytes[..shown]).filter(|text| !text.is_empty()) {
        return json!(format!("{text:?}{more}"));
    }
    json!(format!("{}{more}", hex(&bytes[..shown])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_shown_as_its_service_reads_it() {
        let mut command = Vec::new();
        let line = b"new buy 100 @ 585.33 id 7";
        assert_eq!(ServiceKind::Book.encode(1, line, &mut command), Ok(true));
        let show = |service, json| {
            let show = Commands { service, json, ..Commands::PLAIN };
            show.value(&command, show.text(&command))
        };
        assert_eq!(show(Some(ServiceKind::Book), false), json!("new buy 100 @ 585.33 id 7"));
        assert_eq!(show(Some(ServiceKind::Book), true)["order"], 7);
        assert!(show(None, true).as_str().is_some_and(|text| text.starts_with("0101")));
    }

    #[test]
    fn bytes_are_text_or_digits_and_say_what_is_left_out() {
        assert_eq!(bytes(b"hello", false), json!("\"hello\""));
        assert_eq!(bytes(&[0, 255], false), json!("00ff"));
        assert_eq!(bytes(b"", false), json!(""));
        let long = bytes(&[b'x'; 40], false);
        assert_eq!(long.as_str().map(|text| text.ends_with("x\"…(+8 bytes)")), Some(true));
        assert_eq!(bytes(&[1; 40], true), json!("01".repeat(40)));
    }
}
