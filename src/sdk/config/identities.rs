//! The limits on the sessions of client identities.

use std::collections::BTreeMap;

use super::error::Rule;
use super::settings::Settings;
use super::value::Value;
use quorate_base::frame::output::IdentityName;
use quorate_base::limits::SESSIONS_MAX;
use quorate_base::quotas::SessionQuotas;

const NAMED: &str = "node.identity_sessions_max_of";

impl Settings {
    #[doc(hidden)]
    #[must_use]
    pub fn session_quotas(&self) -> SessionQuotas {
        read(&|key| self.value(key).cloned()).expect("the settings were validated")
    }
}

/// Reads and validates the keys. `value` returns a key's effective value.
pub(super) fn read(
    value: &dyn Fn(&str) -> Option<Value>,
) -> Result<SessionQuotas, (&'static str, Rule)> {
    let limit = |key: &str| match value(key)? {
        Value::Number(number) => u16::try_from(number).ok(),
        _ => None,
    };
    let named = match value(NAMED) {
        Some(Value::Text(text)) => named(&text),
        _ => Ok(BTreeMap::new()),
    };
    Ok(SessionQuotas {
        each: limit("node.identity_sessions_max"),
        named: named.map_err(|message| (NAMED, Rule::Syntax { message }))?,
        anonymous: limit("node.anonymous_sessions_max"),
    })
}

fn named(text: &str) -> Result<BTreeMap<IdentityName, u16>, String> {
    let mut limits = BTreeMap::new();
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let (name, limit) = item.split_once('=').ok_or_else(|| {
            format!("{item:?}: expected an identity and its limit, such as \"gateway=500\"")
        })?;
        let name = IdentityName::parse(name.trim().as_bytes())
            .map_err(|error| format!("{item:?}: {error}"))?;
        let limit = limit.trim().parse::<u16>().ok();
        let limit = limit
            .filter(|limit| (1..=SESSIONS_MAX).contains(&usize::from(*limit)))
            .ok_or_else(|| format!("{item:?}: expected 1 to {SESSIONS_MAX} sessions"))?;
        if limits.insert(name, limit).is_some() {
            return Err(format!("{item:?}: {name} is listed twice"));
        }
    }
    Ok(limits)
}
