//! Builds and validates location, system and module records from the JSON fields of a command.

use core::ops::RangeInclusive;
use std::net::SocketAddr;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value};
use zerocopy::FromZeros;

use quorate_base::frame::locations::LedgerRecord;
use quorate_base::frame::locations::{
    Body, ClientsRecord, LocationRecord, ModuleRecord, Ordered, Record, RecordError, RecordId,
    RecordKind, STAGES, SecretRecord, SystemRecord, Text, is_id,
};
use quorate_base::frame::members::MemberAddress;
use quorate_base::limits::MODULE_SETTINGS_BYTES_MAX;
use quorate_base::text::escape;
use quorate_base::types::Nanos;
use quorate_handoff::Change;
use quorate_handoff::{Profile, TIMEOUT_MIN_NS, Window, WindowError};
use quorate_io::net::peer::{group_number, user_number};

/// Values of `neither_has_control`, indexed by their stored number.
pub(super) const NEITHER: [&str; 2] = ["edge", "master"];
/// The default time for which an edge may be silent before the cluster takes over.
const TIMEOUT_MS_DEFAULT: u32 = 20_000;
/// The valid values of that timeout.
const TIMEOUT_MS: RangeInclusive<u32> = 10_000..=24 * 3_600_000;

/// The deepest nesting of objects and arrays in a module's settings.
const SETTINGS_DEPTH_MAX: usize = 16;

/// How an operator shortens a location's list of revoked clients.
pub const FREE_REVOCATIONS: &str = "rotate the secret with `quorate location secret next` and `use`, \
    which needs a new file for every client, and then run `quorate location client allow` for the old names";

/// Why the fields of a command do not make a record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FieldError {
    #[error("unknown {0} field {1:?}")]
    Unknown(&'static str, String),
    #[error("{0} must be {1}")]
    Rule(String, &'static str),
    #[error("{0} must be {1}, not {2}")]
    Type(String, &'static str, Value),
    #[error("{key} must be {expected}, not {found:?}")]
    Text { key: String, expected: String, found: String },
    #[error("{0} must consist of lowercase letters, digits, `-`, `_` or `.`, not {1}")]
    NotAnId(String, Value),
    #[error("{0} is empty")]
    Empty(String),
    #[error("{0} takes at most {1} items, not {2}")]
    TooMany(String, usize, usize),
    #[error("a location can have at most {0} revoked clients; {FREE_REVOCATIONS}")]
    TooManyRevoked(usize),
    #[error("invalid client name {0:?}")]
    ClientName(String),
    #[error("window {0:?}: {1}")]
    Window(String, #[source] WindowError),
    #[error(
        "settings take at most {MODULE_SETTINGS_BYTES_MAX} bytes as compact JSON, not {0}; \
         put larger data in a file"
    )]
    SettingsSize(usize),
    #[error("settings must not be nested more than {SETTINGS_DEPTH_MAX} levels deep")]
    SettingsDepth,
    #[error(
        "with failover and no guard, both sides can drive a device while the link is down. Add --guards or \
         --profile strict, or accept that with --profile seed"
    )]
    UnguardedFailover,
    #[error("window_start requires window_length")]
    NoWindowLength,
    #[error("a module needs a system: pass --system")]
    NoSystem,
    #[error("a secret record takes exactly one field, `verifier`")]
    SecretFields,
    #[error("assignment and ledger records are written only by the leader")]
    LeaderOnly,
    #[error("a change must set at least one module field, and cannot set `system`")]
    BadChange,
    #[error(transparent)]
    Record(#[from] RecordError),
}

impl FieldError {
    fn must(key: &str, expected: &'static str) -> Self {
        Self::Rule(key.into(), expected)
    }

    fn text(key: &str, expected: &str, found: &str) -> Self {
        Self::Text { key: key.into(), expected: expected.into(), found: found.into() }
    }
}

/// Applies the fields in `set` to the record `id`, or to a new record.
///
/// # Errors
/// A field is unknown or invalid.
pub(crate) fn record(
    kind: RecordKind,
    id: RecordId,
    ordered: Ordered,
    now: Option<&Record>,
    set: &Map<String, Value>,
) -> Result<Record, FieldError> {
    let old_settings = now.and_then(Record::module_settings);
    let now = now.and_then(Record::body);
    let made = match kind {
        RecordKind::Location => {
            let mut location = match now {
                Some(Body::Location(now)) => *now,
                _ => new_location(id),
            };
            let before = location;
            set.iter().try_for_each(|(key, value)| set_location(&mut location, key, value))?;
            choose_failover(&before, &mut location, set)?;
            check_window(&mut location)?;
            Record::new(id, ordered, &Body::Location(&location))
        }
        RecordKind::System => {
            let mut system = match now {
                Some(Body::System(now)) => *now,
                _ => SystemRecord { name: named(id), ..SystemRecord::new_zeroed() },
            };
            set.iter().try_for_each(|(key, value)| set_system(&mut system, key, value))?;
            Record::new(id, ordered, &Body::System(&system))
        }
        RecordKind::Module => {
            let mut module = match now {
                Some(Body::Module(now)) => *now,
                _ => new_module(id),
            };
            let mut settings = old_settings.map(str::to_owned);
            for (key, value) in set {
                match key.as_str() {
                    "settings" => settings = settings_text(value)?,
                    _ => set_module(&mut module, key, value)?,
                }
            }
            if module.system.is_empty() {
                return Err(FieldError::NoSystem);
            }
            let record = Record::new(id, ordered, &Body::Module(&module))?;
            settings.map_or(Ok(record), |settings| record.with_module_settings(&settings))
        }
        RecordKind::Clients => {
            let mut clients = match now {
                Some(Body::Clients(now)) => *now,
                _ => ClientsRecord::new_zeroed(),
            };
            set.iter().try_for_each(|(key, value)| set_clients(&mut clients, key, value))?;
            Record::new(id, ordered, &Body::Clients(&clients))
        }
        RecordKind::Secret => {
            let given = set.get("verifier").filter(|_| set.len() == 1);
            let given = words("verifier", given.ok_or(FieldError::SecretFields)?)?;
            Record::new(id, ordered, &Body::Secret(&SecretRecord { verifier: verifier(&given)? }))
        }
        RecordKind::Assignment | RecordKind::Ledger => {
            return Err(FieldError::LeaderOnly);
        }
    };
    Ok(made?)
}

fn new_location(id: RecordId) -> LocationRecord {
    let (name, timeout) = (named(id), TIMEOUT_MS_DEFAULT.into());
    LocationRecord { name, timeout, ..LocationRecord::new_zeroed() }
}

/// Whether the cluster may take over while a cut-off edge still drives the same devices.
fn may_overlap(location: &LocationRecord) -> bool {
    let has_lease = Profile::of(location.profile, location.timeout.get()).lease_ns().is_some();
    !has_lease && location.guards().next().is_none()
}

/// Turns failover on with the first profile or guard, and refuses an overlap that nobody has chosen.
fn choose_failover(
    before: &LocationRecord,
    after: &mut LocationRecord,
    set: &Map<String, Value>,
) -> Result<(), FieldError> {
    let names_profile = set.contains_key("profile");
    let was_open = may_overlap(before) && before.profile == 0;
    if was_open && !set.contains_key("failover") && (names_profile || !may_overlap(after)) {
        after.failover = 1;
    }
    let overlaps = |location: &LocationRecord| location.failover == 1 && may_overlap(location);
    if overlaps(after) && !overlaps(before) && !names_profile {
        return Err(FieldError::UnguardedFailover);
    }
    Ok(())
}

fn new_module(id: RecordId) -> ModuleRecord {
    let (name, index, stage) = (named(id), 1.into(), 1);
    ModuleRecord { name, index, stage, ..ModuleRecord::new_zeroed() }
}

/// The default name of a record is its ID.
fn named<const N: usize>(id: RecordId) -> Text<N> {
    Text::new(id.as_str()).unwrap_or_default()
}

fn set_location(record: &mut LocationRecord, key: &str, value: &Value) -> Result<(), FieldError> {
    match key {
        "name" => record.name = name(key, value)?,
        "description" => record.description = text(key, value)?,
        "failover" => record.failover = flag(key, value)?,
        "held" => record.held = flag(key, value)?,
        "profile" => record.profile = one_of(key, value, &Profile::NAMES)?,
        "neither_has_control" => record.neither = one_of(key, value, &NEITHER)?,
        "timeout" => record.timeout = timeout(&words(key, value)?)?.into(),
        "window_start" => record.window_start = text(key, value)?,
        "window_zone" => record.window_zone = text(key, value)?,
        "window_length" => {
            let seconds = duration(key, &words(key, value)?)?.as_secs();
            let seconds = u32::try_from(seconds).ok().filter(|seconds| *seconds > 0);
            record.window_length = seconds
                .ok_or_else(|| FieldError::must("window_length", "at least one second"))?
                .into();
        }
        "commit" => record.commit = text(key, value)?,
        "verifier" => record.verifier = verifier(&words(key, value)?)?,
        "admins" => fill(&mut record.admins, key, value, admin)?,
        "guards" => fill(&mut record.guards, key, value, |words| host_address(key, words))?,
        _ => return Err(FieldError::Unknown("location", key.into())),
    }
    Ok(())
}

fn set_system(record: &mut SystemRecord, key: &str, value: &Value) -> Result<(), FieldError> {
    match key {
        "name" => record.name = name(key, value)?,
        "description" => record.description = text(key, value)?,
        "location" => record.location = text(key, value)?,
        _ => return Err(FieldError::Unknown("system", key.into())),
    }
    Ok(())
}

fn set_module(record: &mut ModuleRecord, key: &str, value: &Value) -> Result<(), FieldError> {
    match key {
        "system" => record.system = text(key, value)?,
        "name" => record.name = name(key, value)?,
        "address" => record.address = address(key, value)?,
        "driver" => record.driver = driver(key, value)?,
        "index" => {
            let index = value.as_u64().and_then(|index| u16::try_from(index).ok());
            let index = index.filter(|index| *index > 0);
            record.index =
                index.ok_or_else(|| FieldError::must(key, "a number from 1 to 65535"))?.into();
        }
        "stage" => record.stage = one_of(key, value, &STAGES)? + 1,
        "stopped" => record.stopped = flag(key, value)?,
        "always" => record.always = flag(key, value)?,
        _ => return Err(FieldError::Unknown("module", key.into())),
    }
    Ok(())
}

/// Validates a module's settings and returns them as they are stored. `None`: they are empty.
pub(super) fn settings_text(value: &Value) -> Result<Option<String>, FieldError> {
    let wrong_type = || FieldError::Type("settings".into(), "a JSON object", value.clone());
    if value.as_object().ok_or_else(wrong_type)?.is_empty() {
        return Ok(None);
    }
    if depth(value) > SETTINGS_DEPTH_MAX {
        return Err(FieldError::SettingsDepth);
    }
    let text = escape::json(&value.to_string()).into_owned();
    if text.len() > MODULE_SETTINGS_BYTES_MAX {
        return Err(FieldError::SettingsSize(text.len()));
    }
    Ok(Some(text))
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

fn set_clients(record: &mut ClientsRecord, key: &str, value: &Value) -> Result<(), FieldError> {
    match key {
        "edge" => record.edge = host_address(key, &words(key, value)?)?,
        "revoked" if value.as_array().is_some_and(|names| names.len() > record.revoked.len()) => {
            return Err(FieldError::TooManyRevoked(record.revoked.len()));
        }
        "revoked" => fill(&mut record.revoked, key, value, |words| {
            let name = RecordId::new(words).filter(is_id);
            name.ok_or_else(|| FieldError::ClientName(words.into()))
        })?,
        _ => return Err(FieldError::Unknown("clients", key.into())),
    }
    Ok(())
}

fn words(key: &str, value: &Value) -> Result<String, FieldError> {
    value
        .as_str()
        .map(ToOwned::to_owned)
        .ok_or_else(|| FieldError::Type(key.into(), "a string", value.clone()))
}

fn flag(key: &str, value: &Value) -> Result<u8, FieldError> {
    value
        .as_bool()
        .map(u8::from)
        .ok_or_else(|| FieldError::Type(key.into(), "true or false", value.clone()))
}

/// The index of the value in `names`.
fn one_of(key: &str, value: &Value, names: &[&str]) -> Result<u8, FieldError> {
    let words = words(key, value)?;
    let place = names.iter().position(|name| *name == words);
    let place = place
        .ok_or_else(|| FieldError::text(key, &format!("one of {}", names.join(", ")), &words))?;
    Ok(place as u8)
}

fn text<const N: usize>(key: &str, value: &Value) -> Result<Text<N>, FieldError> {
    let words = words(key, value)?;
    Text::new(&words)
        .ok_or_else(|| FieldError::text(key, &format!("one line of at most {N} bytes"), &words))
}

fn name<const N: usize>(key: &str, value: &Value) -> Result<Text<N>, FieldError> {
    let name: Text<N> = text(key, value)?;
    if name.as_str().trim().is_empty() { Err(FieldError::Empty(key.into())) } else { Ok(name) }
}

fn duration(key: &str, words: &str) -> Result<SignedDuration, FieldError> {
    let duration = words.parse();
    duration.map_err(|_| FieldError::text(key, "a duration such as 30s, 2h or 1h 30m", words))
}

fn timeout(words: &str) -> Result<u32, FieldError> {
    let milliseconds = duration("timeout", words)?.as_millis();
    let allowed = u32::try_from(milliseconds).ok().filter(|ms| TIMEOUT_MS.contains(ms));
    allowed.ok_or_else(|| FieldError::text("timeout", "between 10s and 24h", words))
}

fn verifier(words: &str) -> Result<[u8; 32], FieldError> {
    let digits = |at: usize| words.get(2 * at..2 * at + 2);
    let mut bytes = [0; 32];
    for (at, byte) in bytes.iter_mut().enumerate() {
        let read = digits(at).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        *byte = read
            .filter(|_| words.len() == 64)
            .ok_or_else(|| FieldError::must("verifier", "64 hexadecimal digits"))?;
    }
    Ok(bytes)
}

/// Replaces the whole list.
fn fill<T: FromZeros + Copy, const N: usize>(
    list: &mut [T; N],
    key: &str,
    value: &Value,
    one: impl Fn(&str) -> Result<T, FieldError>,
) -> Result<(), FieldError> {
    let values = value.as_array().ok_or_else(|| FieldError::must(key, "a list"))?;
    if values.len() > N {
        return Err(FieldError::TooMany(key.into(), N, values.len()));
    }
    *list = [T::new_zeroed(); N];
    for (place, value) in list.iter_mut().zip(values) {
        *place = one(&words(key, value)?)?;
    }
    Ok(())
}

fn admin(words: &str) -> Result<Text<32>, FieldError> {
    let name = words.strip_prefix('@').unwrap_or(words);
    let good = !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c == '@');
    let admin = Text::new(words).filter(|_| good);
    admin.ok_or_else(|| FieldError::text("admins", "user names or @group names", words))
}

fn host_address(key: &str, words: &str) -> Result<MemberAddress, FieldError> {
    let address: Option<SocketAddr> = words.parse().ok();
    let reachable = |address: &SocketAddr| address.port() != 0 && !address.ip().is_unspecified();
    let address = address.filter(reachable);
    address.map(Into::into).ok_or_else(|| FieldError::text(key, "given as IP:PORT", words))
}

/// `HOST:PORT`, or a URI.
fn address<const N: usize>(key: &str, value: &Value) -> Result<Text<N>, FieldError> {
    let address: Text<N> = text(key, value)?;
    let words = address.as_str();
    let port = |port: &str| port.parse::<u16>().is_ok_and(|port| port != 0);
    let good = !words.contains(char::is_whitespace)
        && match (words.split_once("://"), words.rsplit_once(':')) {
            (Some((scheme, rest)), _) => !scheme.is_empty() && !rest.is_empty(),
            (None, Some((host, rest))) => !host.is_empty() && port(rest),
            (None, None) => words.is_empty(),
        };
    if good { Ok(address) } else { Err(FieldError::text(key, "HOST:PORT or a URI", words)) }
}

/// Parses a driver name. An empty name means no driver.
fn driver(key: &str, value: &Value) -> Result<RecordId, FieldError> {
    let driver: RecordId = text(key, value)?;
    let good = driver.is_empty() || is_id(&driver);
    good.then_some(driver).ok_or_else(|| FieldError::NotAnId(key.into(), value.clone()))
}

/// Validates the restore window. Without a start it is cleared, and its zone defaults to UTC.
fn check_window(record: &mut LocationRecord) -> Result<(), FieldError> {
    if record.window_start.is_empty() {
        (record.window_zone, record.window_length) = (Text::default(), 0.into());
        return Ok(());
    }
    if record.window_zone.is_empty() {
        record.window_zone = Text::new("UTC").unwrap_or_default();
    }
    if record.window_length.get() == 0 {
        return Err(FieldError::NoWindowLength);
    }
    window(record).transpose().map(drop)
}

/// The restore window of a location, if it has one.
fn window(record: &LocationRecord) -> Option<Result<Window, FieldError>> {
    let length = SignedDuration::from_secs(record.window_length.get().into());
    let (start, zone) = (record.window_start.as_str(), record.window_zone.as_str());
    let of =
        |window: Result<Window, _>| window.map_err(|why| FieldError::Window(start.into(), why));
    (!start.is_empty()).then(|| of(Window::new(start, zone, length, Timestamp::now())))
}

/// Warnings about values that are valid but probably unintended.
pub(crate) fn warnings(record: &Record) -> Vec<String> {
    let Some(Body::Location(location)) = record.body() else { return Vec::new() };
    let mut warnings = Vec::new();
    if let Some(Ok(window)) = window(location)
        && window.is_always_open(Timestamp::now())
    {
        warnings.push(
            "the window never closes: each one starts before the previous one ends".to_owned(),
        );
    }
    let unknown = |admin: &&str| match admin.strip_prefix('@') {
        Some(group) => group_number(group).is_none(),
        None => user_number(admin).is_none(),
    };
    let unknown = location.admins().filter(unknown);
    warnings.extend(
        unknown.map(|admin| format!("admin {admin:?} is not a user or group on this host")),
    );
    warnings
}

const _: () = assert!(TIMEOUT_MIN_NS == *TIMEOUT_MS.start() as u64 * Nanos::MILLISECOND);

/// The body of a ledger record. `None` for any other kind.
pub(crate) fn ledger_in(record: &Record) -> Option<&LedgerRecord> {
    match record.body() {
        Some(Body::Ledger(ledger)) => Some(ledger),
        _ => None,
    }
}

/// Finds the clients record among a location's records.
pub(crate) fn clients_in<'a>(
    records: impl IntoIterator<Item = &'a Record>,
) -> Option<&'a ClientsRecord> {
    records.into_iter().find_map(|record| match record.body() {
        Some(Body::Clients(clients)) => Some(clients),
        _ => None,
    })
}

/// The fields that a change sets. It may not set the system, because another system may belong to
/// another location.
pub(crate) fn fields_of(change: &Change) -> Result<Map<String, Value>, FieldError> {
    let fields: Option<Map<_, _>> = serde_json::from_str(&change.fields).ok();
    let fields = fields.filter(|fields| !fields.is_empty() && !fields.contains_key("system"));
    fields.ok_or(FieldError::BadChange)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_without_a_guard_must_be_chosen() {
        use quorate_base::frame::controls::Who;
        use quorate_base::types::Sequence;
        let fails_over = |edits: &[Value]| {
            let id = RecordId::new("london").unwrap();
            let ordered = Ordered { after: Sequence(0), order: 1, by: Who::default() };
            let mut now = None;
            for set in edits {
                now = Some(
                    record(
                        RecordKind::Location,
                        id,
                        ordered,
                        now.as_ref(),
                        set.as_object().unwrap(),
                    )
                    .ok()?,
                );
            }
            let Body::Location(location) = now.as_ref()?.body()? else { return None };
            Some(location.failover == 1)
        };
        let guarded = serde_json::json!({"guards": ["10.0.0.1:7000"]});
        for (edits, expected) in [
            (serde_json::json!([{}, {"timeout": "30s"}]), Some(false)),
            (serde_json::json!([{"failover": true}]), None),
            (serde_json::json!([{}, {"profile": "seed"}, {"timeout": "30s"}]), Some(true)),
            (serde_json::json!([{"profile": "strict"}]), Some(true)),
            (serde_json::json!([{"profile": "strict", "failover": false}, guarded]), Some(false)),
            (serde_json::json!([{}, guarded]), Some(true)),
            (serde_json::json!([guarded, {"guards": []}]), None),
            (serde_json::json!([guarded, {"guards": [], "failover": false}]), Some(false)),
        ] {
            assert_eq!(fails_over(edits.as_array().unwrap()), expected, "{edits}");
        }
    }
}
