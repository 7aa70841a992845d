//! The device states that the modules on this host have published for panels.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::message::ModuleSpec;
use quorate_base::types::Nanos;
use quorate_handoff::TASK_TEXT_BYTES_MAX;

/// The module that a state belongs to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Publisher {
    location: String,
    system: String,
    module: String,
}

impl Publisher {
    pub(super) fn new(location: &str, spec: &ModuleSpec) -> Self {
        Self { location: location.into(), system: spec.system.clone(), module: spec.id.clone() }
    }
}

/// The last state of one run of a module, and its time. Panels see it until it is dropped.
#[derive(Debug, Default)]
pub(super) struct StateCell(Mutex<Option<(Value, Nanos)>>);

impl StateCell {
    /// An invalid state withdraws the previous one, which no longer describes the device.
    pub(super) fn set(&self, now: Nanos, text: &str) -> Result<(), String> {
        let parsed = parse_state(text);
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *state = None;
        *state = Some((parsed?, now));
        Ok(())
    }
}

pub(super) fn parse_state(text: &str) -> Result<Value, String> {
    if text.len() > TASK_TEXT_BYTES_MAX {
        return Err("the state is longer than 2,048 bytes".into());
    }
    serde_json::from_str(text).map_err(|why| format!("the state is not JSON: {why}"))
}

/// Shared between a supervisor and the HTTP thread.
#[derive(Clone, Debug, Default)]
pub struct ModuleStates(Arc<Mutex<BTreeMap<Publisher, Weak<StateCell>>>>);

impl ModuleStates {
    pub(super) fn register(&self, publisher: Publisher) -> Arc<StateCell> {
        let cell = Arc::default();
        let mut cells = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        cells.retain(|_, cell| cell.strong_count() > 0);
        cells.insert(publisher, Arc::downgrade(&cell));
        cell
    }

    /// The `value` and `age_ms` of each module that has a state, by its ID.
    #[cfg_attr(not(feature = "http"), allow(dead_code))]
    pub fn of_system(&self, now: Nanos, location: &str, system: &str) -> Map<String, Value> {
        let cells = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let own = cells.iter().filter(|(of, _)| of.location == location && of.system == system);
        let states = own.filter_map(|(of, cell)| {
            let cell = cell.upgrade()?;
            let state = cell.0.lock().unwrap_or_else(PoisonError::into_inner);
            let (value, at) = state.as_ref()?;
            let age_ms = now.since(*at) / Nanos::MILLISECOND;
            Some((of.module.clone(), json!({"value": value, "age_ms": age_ms})))
        });
        states.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_is_shown_in_its_own_system_until_it_is_invalid_or_its_module_ends() {
        let states = ModuleStates::default();
        let [location, system, module] = ["london", "room", "light"].map(String::from);
        let cell = states.register(Publisher { location, system, module });
        let read = |location, system| states.of_system(Nanos(Nanos::SECOND), location, system);
        for invalid in ["on".to_owned(), json!("x".repeat(2047)).to_string()] {
            cell.set(Nanos(0), "true").unwrap();
            assert_eq!(read("london", "room")["light"], json!({"value": true, "age_ms": 1000}));
            assert!(read("paris", "room").is_empty() && read("london", "hall").is_empty());
            cell.set(Nanos(0), &invalid).unwrap_err();
            assert!(read("london", "room").is_empty());
        }
        cell.set(Nanos(0), &json!("x".repeat(2046)).to_string()).unwrap();
        drop(cell);
        assert!(read("london", "room").is_empty());
    }
}
