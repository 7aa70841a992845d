//! The JSON that nodes report about locations, as typed structs.
//!
//! Field names and order are the JSON keys that scripts rely on. Readers ignore unknown keys and
//! default missing ones, so they work with older and newer nodes.
#![allow(missing_docs)] // not in the documented API; most fields are the flags of the same name

use std::num::NonZeroU32;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::fields::{NEITHER, settings_text};
pub use quorate_admin::protocol::locations::{
    Clients, EdgeStatus, Fields, Ledger, Location, LocationList, LogProgress, Lookup, Module,
    Ownership, Rejections, Secret, Span, Stored, System, Window,
};
use quorate_base::frame::locations::{
    Assigned, Body, Kept, LedgerRecord, LocationRecord, ModuleRecord, Record, RecordKind, STAGES,
    SpanRecord, SystemRecord,
};
use quorate_base::types::{Nanos, Timestamp};
use quorate_handoff::{Profile, Side, spans};
use quorate_machine::session::Locations;

/// Owners of a location, indexed by their stored number.
const OWNERS: [&str; 3] = ["nobody", "edge", "group"];

/// Reads a view from JSON. Null, or JSON of another shape, gives the default.
#[must_use]
pub fn view<T: DeserializeOwned + Default>(value: &Value) -> T {
    T::deserialize(value).unwrap_or_default()
}

/// Parses and validates a module's settings.
///
/// # Errors
/// `text` is not a JSON object within the limits.
pub fn parse_module_settings(text: &str) -> Result<Value, String> {
    let settings = serde_json::from_str(text)
        .map_err(|error| format!("expected a JSON object such as {{\"volume\": 40}}: {error}"))?;
    settings_text(&settings).map_err(|error| error.to_string())?;
    Ok(settings)
}

pub(crate) fn to_json(view: &impl Serialize) -> Value {
    serde_json::to_value(view).expect("views have only string keys")
}

/// One location in `quorate location incidents`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Incidents {
    pub id: String,
    pub incidents: u32,
    pub spans: Vec<Span>,
}

/// One module in `quorate location status`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ModuleReport<S> {
    #[serde(flatten)]
    pub module: Stored<Module>,
    /// `None` if the owner is unreachable.
    pub how: Option<S>,
}

/// A supervisor's reply to a status request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ModuleStatus {
    pub state: String,
    pub restarts: u64,
    pub for_ms: Option<u64>,
    pub exit: String,
    /// The last line of output.
    pub line: String,
    /// The last `quorate: status` text.
    pub says: String,
}

/// The status of a module that is a process, with the origin of its code.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ProcessStatus {
    #[serde(flatten)]
    pub module: ModuleStatus,
    /// The location has a recorded commit, but the process was started without a `repository`.
    pub unmanaged_code: bool,
    /// The commit, while the process runs from a checkout.
    pub commit: Option<String>,
    /// The process was started after `reload --file` had changed that checkout.
    pub edited: bool,
}

/// A supervisor's reply to an output request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OutputPage {
    /// The cursor for the next request.
    pub at: String,
    pub missed: u64,
    pub lines: Vec<String>,
}

/// Returns a record as JSON: `kind`, `id` and its fields, or `removed` for a removal.
#[must_use]
pub fn record_json(record: &Record) -> Value {
    #[derive(Serialize)]
    struct Named<'a> {
        kind: Option<&'a str>,
        id: &'a str,
        #[serde(flatten)]
        fields: Fields,
        #[serde(skip_serializing_if = "Option::is_none")]
        reload_id: Option<NonZeroU32>,
    }
    let (kind, id) = (record.kind().map(RecordKind::name), record.head().id.as_str());
    to_json(&Named {
        kind,
        id,
        fields: fields_of(record),
        reload_id: NonZeroU32::new(record.reload_id()),
    })
}

/// Returns all locations, systems and modules as `quorate location list --json` prints them.
#[must_use]
pub fn locations_json(locations: &Locations) -> Value {
    to_json(&location_list(locations))
}

pub(crate) fn location_list(locations: &Locations) -> LocationList {
    let mut all: Vec<_> = locations.all().collect();
    all.sort_by_key(|kept| kept.record.head().id.as_str());
    let mut list = LocationList::default();
    for kept in all {
        match fields_of(&kept.record) {
            Fields::Location(fields) => list.locations.push(stored(kept, *fields)),
            Fields::System(fields) => list.systems.push(stored(kept, fields)),
            Fields::Module(fields) => list.modules.push(stored(kept, fields)),
            _ => {}
        }
    }
    list
}

pub(crate) fn stored<T>(kept: &Kept, fields: T) -> Stored<T> {
    let (kind, head) = (kept.record.kind(), kept.record.head());
    Stored {
        kind: kind.map_or("", RecordKind::name).into(),
        id: head.id.to_string(),
        fields,
        entry: kept.sequence.0,
        since: time_text(kept.time),
        by: kept.record.by().to_string(),
        after: head.after.get(),
        order: head.order.get(),
        in_charge: (kind == Some(RecordKind::Location)).then(|| ownership(&kept.assigned)),
    }
}

pub(crate) fn fields_of(record: &Record) -> Fields {
    match record.body() {
        None => Fields::Removed { removed: true },
        Some(Body::Location(record)) => Fields::Location(Box::new(location(record))),
        Some(Body::System(record)) => Fields::System(system(record)),
        Some(Body::Module(fields)) => Fields::Module(module(fields, record.module_settings())),
        Some(Body::Assignment(record)) => Fields::Assignment {
            epoch: record.epoch.get(),
            offered: record.offered.get(),
            owner: name_of(&OWNERS, record.owner),
            alone: record.alone == 1,
            incidents: record.incidents.get(),
            profile: Profile::numbered(record.profile.get()).name().into(),
        },
        Some(Body::Ledger(record)) => Fields::Ledger(ledger(record)),
        Some(Body::Secret(record)) => {
            Fields::Secret(Secret { verifier: hex::encode(record.verifier) })
        }
        Some(Body::Clients(record)) => Fields::Clients(Clients {
            edge: record.edge().map(|edge| edge.to_string()),
            revoked: record.revoked().map(ToString::to_string).collect(),
        }),
    }
}

fn location(record: &LocationRecord) -> Location {
    Location {
        name: record.name.to_string(),
        description: record.description.to_string(),
        failover: record.failover == 1,
        held: record.held == 1,
        profile: name_of(&Profile::NAMES, record.profile),
        neither_has_control: name_of(&NEITHER, record.neither),
        timeout_ms: record.timeout.get(),
        window: (!record.window_start.is_empty()).then(|| Window {
            start: record.window_start.to_string(),
            zone: record.window_zone.to_string(),
            length_s: record.window_length.get(),
        }),
        commit: record.commit.to_string(),
        admins: record.admins().map(str::to_owned).collect(),
        guards: record.guards().map(|guard| guard.to_string()).collect(),
        verifier: (record.verifier != [0; 32]).then(|| hex::encode(record.verifier)),
    }
}

fn system(record: &SystemRecord) -> System {
    System {
        name: record.name.to_string(),
        description: record.description.to_string(),
        location: (!record.location.is_empty()).then(|| record.location.to_string()),
    }
}

fn module(record: &ModuleRecord, settings: Option<&str>) -> Module {
    Module {
        system: record.system.to_string(),
        name: record.name.to_string(),
        index: record.index.get(),
        address: record.address.to_string(),
        driver: record.driver.to_string(),
        stage: name_of(&STAGES, record.stage.wrapping_sub(1)),
        stopped: record.stopped == 1,
        always: record.always == 1,
        settings: settings.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default(),
    }
}

fn ledger(record: &LedgerRecord) -> Ledger {
    let of = |side| spans(record, side).map(move |(token, span)| (side, token, span));
    let mut all: Vec<_> = of(Side::Edge).chain(of(Side::Master)).collect();
    all.sort_by_key(|(_, token, span)| (token.epoch, span.began.get()));
    let spans = all.into_iter().map(|(side, token, span)| Span {
        side: side.name().into(),
        token: token.to_string(),
        began: time_text(Timestamp(span.began.get())),
        until: time_text(Timestamp(span.until.get())),
        state: String::from(match span.state {
            SpanRecord::GOES_ON => "goes_on",
            SpanRecord::INTERRUPTED => "interrupted",
            _ => "ended",
        }),
        tasks: span.tasks.get(),
    });
    Ledger { spans: spans.collect() }
}

pub fn ownership(assigned: &Assigned) -> Ownership {
    let record = &assigned.record;
    let (alone, profile) = (record.alone == 1, Profile::numbered(record.profile.get()));
    Ownership {
        who: if alone { Side::Master.name().into() } else { name_of(&OWNERS, record.owner) },
        alone,
        epoch: record.epoch.get(),
        since: time_text(assigned.since),
        by: assigned.by.to_string(),
        incidents: record.incidents.get(),
        offer: (record.offered != record.epoch).then(|| record.offered.get()),
        profile: profile.name().into(),
        lease_s: profile.lease_ns().map(|ns| ns / Nanos::SECOND),
    }
}

/// The name of a stored enum value. Records are validated when read, so it is in range.
fn name_of(names: &[&str], number: u8) -> String {
    names.get(usize::from(number)).copied().unwrap_or_default().into()
}

/// RFC 3339 in UTC, with milliseconds.
fn time_text(time: Timestamp) -> String {
    format!("{:.3}", jiff::Timestamp::UNIX_EPOCH + Duration::from_nanos(time.0))
}
