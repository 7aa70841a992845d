//! Applies the records of the kind `GroupSetting`.
//!
//! A record that the cluster's feature level lacks has no effect, as in the releases that do not know it.

use zerocopy::FromBytes;

use super::{Outcome, State};
use crate::service::Service;
use crate::session::table::Order;
use quorate_base::frame::controls::{InForce, Who};
use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::fix_operation::Operation;
use quorate_base::frame::held_calls::Decision;
use quorate_base::frame::holder::HolderRecord;
use quorate_base::frame::identities::{Change, ChangeRecord};
use quorate_base::frame::levels::Capability;
use quorate_base::frame::names::NameChange;
use quorate_base::frame::output::LevelRecord;
use quorate_base::frame::payload::GroupSetting;
use quorate_base::frame::schema::SchemaPart;
use quorate_base::frame::setting_key::SettingKey;
use quorate_base::types::{Generation, SessionId};

pub(super) fn apply<S: Service>(state: &mut State<S>, payload: &[u8], skip: bool) -> Outcome {
    let Ok((setting, who)) = GroupSetting::ref_from_prefix(payload) else {
        return Outcome::Malformed;
    };
    let level = state.feature_level;
    let key = SettingKey::of(setting.key.get());
    let Some(key) = key.filter(|key| level >= first_level(*key)) else { return Outcome::None };
    let value = setting.value.get();
    match key {
        SettingKey::Control(control) => {
            // A repeat of the current value keeps the operator and the time of the first entry.
            if state.control(control).is_none_or(|before| before.value != value) {
                let by = Who::new(who);
                let in_force = InForce { value, by, sequence: state.sequence, time: state.time };
                state.controls[control.index()] = Some(in_force);
            }
        }
        SettingKey::RaiseLimit(limit) => return state.raise_limit(limit, value),
        // The core acts on these, and the state stays as it is.
        SettingKey::StopCluster | SettingKey::Resume => {}
        SettingKey::Skip => state.panics.offenders.note_record(state.time),
        SettingKey::ServiceVersion => {
            let Ok(version) = u32::try_from(value) else { return Outcome::Malformed };
            state.raise_version(version);
        }
        SettingKey::FeatureLevel => {
            let Ok((record, _)) = LevelRecord::ref_from_prefix(payload) else {
                return Outcome::Malformed;
            };
            state.raise_level(value, Generation::from_u64(record.generation.get()));
        }
        SettingKey::Issue | SettingKey::Revoke | SettingKey::Grant | SettingKey::Withdraw => {
            if let Some((change, _)) = Change::read(payload) {
                state.change_identity(&change, ChangeRecord::holds_names(payload));
            }
        }
        SettingKey::Schema => {
            if let Some(part) = SchemaPart::read(payload) {
                state.stopped = state.stopped.or(state.schema.apply(part, state.sequence));
                state.update_type_rules();
            }
        }
        SettingKey::Takeover => {
            if let Some(record) = HolderRecord::read(payload) {
                return take_over(state, &record);
            }
        }
        SettingKey::StrictOrder => {
            let session = SessionId(value);
            if !state.sessions.is_strict(session) {
                state.sessions.set_order(session, Order::Strict);
            }
        }
        SettingKey::Expiry => {
            if let Some(expiry) = Expiry::read(payload) {
                state.expire_commands(expiry);
            }
        }
        SettingKey::ExpireKeys => super::keyed::expire_keys(state, value),
        SettingKey::FixOperation => {
            if let Some(operation) = Operation::read(payload).filter(|_| !skip) {
                state.operate_fix_session(&operation);
            }
        }
        SettingKey::ReleaseCalls | SettingKey::DropCalls | SettingKey::EndHold => {
            if let Some((decision, _)) = Decision::read(payload) {
                state.effects.get_mut().outbox.decide(decision);
            }
        }
        SettingKey::KeepName | SettingKey::EndName | SettingKey::ExpiredNames => {
            if let Some((change, by)) = NameChange::read(payload) {
                state.change_names(change, by);
            }
        }
    }
    Outcome::None
}

/// The lowest level of the state at which a record has an effect. The state does not record levels 1 and 2.
const fn first_level(key: SettingKey) -> u64 {
    match key {
        SettingKey::Control(_)
        | SettingKey::StopCluster
        | SettingKey::ServiceVersion
        | SettingKey::Skip
        | SettingKey::Resume
        | SettingKey::FeatureLevel => 0,
        SettingKey::RaiseLimit(limit) => limit.level(),
        SettingKey::Issue | SettingKey::Revoke | SettingKey::Grant | SettingKey::Withdraw => {
            Capability::Identities.level()
        }
        SettingKey::Schema => Capability::Schemas.level(),
        SettingKey::Takeover => Capability::SessionTakeover.level(),
        SettingKey::StrictOrder => Capability::StrictOrder.level(),
        SettingKey::Expiry => Capability::Deadlines.level(),
        SettingKey::ExpireKeys => Capability::IdempotencyKeys.level(),
        SettingKey::FixOperation => Capability::FixTerms.level(),
        SettingKey::ReleaseCalls | SettingKey::DropCalls | SettingKey::EndHold => {
            Capability::HeldCalls.level()
        }
        SettingKey::KeepName | SettingKey::EndName | SettingKey::ExpiredNames => {
            Capability::OwnedNames.level()
        }
    }
}

fn take_over<S: Service>(state: &mut State<S>, record: &HolderRecord) -> Outcome {
    let id = record.session();
    // A client that is only recorded again stays halted.
    let is_other = state.sessions.holder(id).is_none_or(|it| it.client != record.client());
    if is_other && record.resets_order() {
        state.sessions.set_order(id, Order::Loose);
    }
    if record.is_named() && Capability::KeptNames.is_enabled_at(state.feature_level) {
        state.note_name(id);
    }
    let nonce = state.sessions.set_holder(id, record.holder());
    nonce.map_or(Outcome::None, |nonce| Outcome::SessionOpened { id, nonce })
}
