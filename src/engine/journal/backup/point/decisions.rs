//! Describes the log entries that record an operator's decision.

use std::collections::BTreeSet;

use zerocopy::FromBytes;

use crate::segment::reader::Found;
use quorate_base::frame::Kind;
use quorate_base::frame::controls::{GroupControl, Who};
use quorate_base::frame::fix_operation::{self, Operation};
use quorate_base::frame::identities::{Action, Change};
use quorate_base::frame::locations::Record;
use quorate_base::frame::names::NameChange;
use quorate_base::frame::output::IdentityName;
use quorate_base::frame::payload::GroupSetting;
use quorate_base::frame::setting_key::SettingKey;
use quorate_base::text::escape;
use quorate_base::types::{Generation, Sequence};

/// The most decisions of one kind that are kept, so that a frequent kind cannot hide a rare one.
const OF_A_KIND_MAX: usize = 100;
/// A restore repeats revocations, so it keeps all of them up to this many decisions.
const WITH_REVOCATIONS_MAX: usize = 1 << 20;
pub(super) const REVOCATION: &str = "revocation";
pub(super) const LOCATION: &str = "location";
const GENERATION: &str = "generation";

/// An operator's decision, such as a revocation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub struct Decision {
    pub sequence: Sequence,
    /// A word for scripts, such as `fix`.
    pub kind: &'static str,
    pub what: String,
    /// The operator, or empty.
    pub by: String,
    /// The entry that repeats a revocation. Of several in one location record, only one has it.
    pub(super) repeat: Option<Repeat>,
}

/// The payload of an entry that takes rights away.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Repeat {
    Identity(Vec<u8>),
    Location(Vec<u8>),
}

impl Decision {
    pub(super) fn new(sequence: Sequence, kind: &'static str, what: &str, by: Who) -> Self {
        let [what, by] = [what.as_bytes(), by.bytes()].map(|text| escape::text(text).into_owned());
        Self { sequence, kind, what, by, repeat: None }
    }

    /// `sequence` is the first entry of the generation that is at hand.
    pub(super) fn generation(sequence: Sequence, generation: Generation) -> Self {
        let what = format!("the recovery, take-over or restore that began generation {generation}");
        Self::new(sequence, GENERATION, &what, Who::default())
    }

    pub(super) fn read(found: &Found<'_>) -> Option<Self> {
        let (kind, what, by) = match found.header.kind() {
            Some(Kind::GroupSetting) => setting(found.payload)?,
            Some(Kind::Location) => location(found.payload)?,
            _ => return None,
        };
        let repeat = (kind == REVOCATION).then(|| Repeat::Identity(found.payload.to_vec()));
        Some(Self { repeat, ..Self::new(found.header.sequence(), kind, &what, by) })
    }
}

fn setting(payload: &[u8]) -> Option<(&'static str, String, Who)> {
    if let Some((Change { name, action, .. }, by)) = Change::read(payload) {
        let streams = |owner: Option<IdentityName>| {
            owner.map_or("all private streams".to_owned(), |owner| format!("the stream of {owner}"))
        };
        let what = match action {
            Action::Issue { replaces: 0, .. } => format!("the credential of {name}"),
            Action::Issue { .. } => {
                format!("the replacement of the credential of {name}, which revoked the old one")
            }
            Action::Revoke => format!("the revocation of {name}"),
            Action::Grant(owner) => format!("the grant of {} to {name}", streams(owner)),
            Action::Withdraw(owner) => format!("the withdrawal of {} from {name}", streams(owner)),
        };
        let only_allows = matches!(action, Action::Issue { replaces: 0, .. } | Action::Grant(_));
        return Some((if only_allows { "identity" } else { REVOCATION }, what, Who::new(by)));
    }
    if let Some((change, by)) = NameChange::read(payload) {
        let kind = if matches!(change, NameChange::SetExpired(_)) { "setting" } else { "names" };
        return Some((kind, change.to_string(), by));
    }
    if let Some(Operation { party, action, by, .. }) = Operation::read(payload) {
        let suspends =
            matches!(action, fix_operation::Action::Suspend | fix_operation::Action::Kill);
        let effect = if suspends { ", which suspended that FIX session" } else { "" };
        return Some(("fix", format!("`fix {} {party}`{effect}", action.name()), by));
    }
    let (setting, by) = GroupSetting::ref_from_prefix(payload).ok()?;
    let (key, value, by) = (setting.key.get(), setting.value.get(), Who::new(by));
    match SettingKey::of(key)? {
        SettingKey::RaiseLimit(limit) => {
            Some(("limit", format!("raising the limit {} to {value}", limit.name()), by))
        }
        // A new leader records the configured durability, and names no operator.
        SettingKey::Control(GroupControl::Durability) if by.bytes().is_empty() => None,
        SettingKey::Control(control) => {
            Some(("setting", format!("setting {} to {}", control.name(), control.text(value)), by))
        }
        SettingKey::ServiceVersion => {
            Some(("service-version", format!("the switch to service version {value}"), by))
        }
        SettingKey::FeatureLevel => {
            let what = format!("the upgrade to feature level {value}");
            Some(("feature-level", what, Who::default()))
        }
        _ => None,
    }
}

/// The leader writes location records of its own too, which name no operator.
fn location(payload: &[u8]) -> Option<(&'static str, String, Who)> {
    let record = Record::read(payload).ok().filter(|record| !record.by().bytes().is_empty())?;
    let change = if record.head().removes == 0 { "a change" } else { "the removal" };
    let (kind, id) = (record.kind()?.name(), record.head().id.as_str());
    Some((LOCATION, format!("{change} of the {kind} record {id}"), record.by()))
}

/// A bounded set of decisions, in log order.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Decisions {
    pub listed: BTreeSet<Decision>,
    /// The kinds of which there are more than are listed.
    pub omitted: BTreeSet<&'static str>,
}

impl Decisions {
    pub(super) fn add(&mut self, mut new: Decision) {
        if new.kind == REVOCATION && self.listed.len() < WITH_REVOCATIONS_MAX {
            self.listed.insert(new);
            return;
        }
        let is_same_generation = |it: &&Decision| it.kind == GENERATION && it.what == new.what;
        if let Some(known) = self.listed.iter().find(is_same_generation).cloned() {
            self.listed.remove(&known);
            new = new.min(known);
        }
        let of_kind = self.listed.iter().filter(|known| known.kind == new.kind && **known != new);
        if of_kind.count() < OF_A_KIND_MAX {
            self.listed.insert(new);
        } else {
            self.omitted.insert(new.kind);
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.omitted.extend(other.omitted);
        for decision in other.listed {
            self.add(decision);
        }
    }
}
