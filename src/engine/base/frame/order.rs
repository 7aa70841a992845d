//! The log record that makes a session's order strict. It needs feature level 6.

use zerocopy::FromBytes;

use super::payload::GroupSetting;
use super::setting_key::SettingKey;
use crate::types::SessionId;

/// The [`GroupSetting::key`] of the record. Its value is the session id.
const SETTING_STRICT_ORDER: u32 = SettingKey::StrictOrder.number();

/// After this record, no command of `session` is applied after one that the engine has rejected.
#[must_use]
pub fn strict_order_record(session: SessionId) -> GroupSetting {
    GroupSetting { key: SETTING_STRICT_ORDER.into(), reserved: 0.into(), value: session.0.into() }
}

/// The session in the payload of a cluster setting, if that is a [`strict_order_record`].
#[must_use]
pub fn strict_order_in(payload: &[u8]) -> Option<SessionId> {
    let (setting, _) = GroupSetting::ref_from_prefix(payload).ok()?;
    (setting.key.get() == SETTING_STRICT_ORDER).then(|| SessionId(setting.value.get()))
}
