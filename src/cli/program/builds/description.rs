//! What a program says about itself, and whether a node could continue with it.

use std::collections::BTreeMap;

use quorate_admin::upgrade::UpgradeState;
use quorate_base::frame::capacity::SERVICE_LIMITS_MAX;
use quorate_base::frame::levels::{Capability, NEWEST_LEVEL};
use quorate_machine::service::Service;
use quorate_runtime::node::process::{Running, stored_level};
use quorate_sdk::config::{Settings, Value};
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use quorate_runtime::node::{UNCHECKED_OVERFLOW, wraps_in_silence};
use quorate_sdk::config::durability::FOLLOWER_LEVEL;

/// What a program would run with a configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Description {
    service: String,
    service_versions: (u32, u32),
    feature_level: u64,
    /// The values of the keys that a restart may not be able to change.
    keys: BTreeMap<String, String>,
    /// The room for each limit.
    room: BTreeMap<String, u64>,
    /// Its service was built without overflow checks.
    #[serde(default)]
    wraps_in_silence: bool,
    /// Always true. A node of release 0.1.8 reads it from its next program.
    #[serde(skip_deserializing)]
    keeps_builds: bool,
}

impl Description {
    pub(crate) fn new(settings: &Settings, service: &impl Service) -> Self {
        let own = (0..SERVICE_LIMITS_MAX).filter_map(|index| service.capacity(index));
        let mut room: BTreeMap<_, _> = own.map(|it| (it.name.to_owned(), it.room)).collect();
        for (key, assigned) in settings.effective() {
            if let Some(("group" | "capacity", name)) = key.split_once('.')
                && let Some(Value::Number(number)) = assigned.as_ref().map(|it| &it.value)
            {
                let most = room.entry(name.to_owned()).or_default();
                *most = (*most).max(*number);
            }
        }
        Self {
            service: service.name().to_owned(),
            service_versions: service.versions().into_inner(),
            feature_level: NEWEST_LEVEL,
            keys: fixed_keys(settings),
            room,
            wraps_in_silence: wraps_in_silence(service),
            keeps_builds: true,
        }
    }

    /// Fails if a node that started with `keys` could not continue as this description says.
    pub(super) fn continues(
        &self,
        keys: &BTreeMap<String, String>,
        running: &Running,
    ) -> Result<(), String> {
        let status = &running.status;
        if self.service != status.identity.service {
            let next = &self.service;
            let own = &status.identity.service;
            return Err(format!("it runs the service {next:?}, but the cluster runs {own:?}"));
        }
        let version = status.service_version.in_force;
        let (oldest, newest) = self.service_versions;
        if !(oldest..=newest).contains(&version) {
            return Err(format!(
                "it runs service versions {oldest} to {newest}, but version {version} is in force"
            ));
        }
        check_level(self.feature_level, running)?;
        if self.wraps_in_silence && status.counter("unchecked_overflow") == 0 {
            return Err(UNCHECKED_OVERFLOW.to_owned());
        }
        for (key, before) in keys {
            let is_overridden = (key.starts_with("members.") && running.has_logged_members)
                || (key.starts_with("group.durability.")
                    && status.controls.durability.from == "log");
            if let Some(after) = self.keys.get(key).filter(|it| *it != before && !is_overridden) {
                let advice = how_to_change(key, running);
                return Err(format!("{key} has changed from {before} to {after}; {advice}"));
            }
        }
        // Without its key, the followers' level depends on the log.
        let is_new = status
            .upgrade
            .as_ref()
            .is_some_and(|it| Capability::DiskByDefault.is_enabled_at(it.feature_level));
        let [before, after] = [keys, &self.keys].map(|keys| {
            let default = keys.get("group.durability.leader").filter(|_| is_new);
            keys.get(FOLLOWER_LEVEL).or(default).map_or("memory", |level| level.trim_matches('"'))
        });
        if before != after && status.controls.durability.from != "log" {
            let advice = how_to_change(FOLLOWER_LEVEL, running);
            return Err(format!("{FOLLOWER_LEVEL} has changed from {before} to {after}; {advice}"));
        }
        for limit in &status.capacities {
            if let Some(room) = self.room.get(&limit.name).filter(|room| **room < limit.limit) {
                let name = &limit.name;
                let limit = limit.limit;
                return Err(format!("it has room for {room}, but the limit {name} is {limit}"));
            }
        }
        Ok(())
    }
}

/// The keys on which the members must agree, and those that locate the node's data.
pub(super) fn fixed_keys(settings: &Settings) -> BTreeMap<String, String> {
    let is_fixed = |key: &str| match key.split_once('.') {
        Some(("group", name)) => !["name", "service"].contains(&name),
        Some(("members", field)) => !field.ends_with("name"),
        _ => ["node.id", "node.data_dir"].contains(&key),
    };
    let fixed = settings.effective().iter().filter(|(key, _)| is_fixed(key));
    fixed.filter_map(|(key, it)| Some((key.clone(), it.as_ref()?.value.to_string()))).collect()
}

fn how_to_change(key: &str, running: &Running) -> String {
    let name = key.strip_prefix("group.").unwrap_or(key);
    if running.status.capacities.iter().any(|limit| limit.name == name) {
        format!("undo that, and set {name} under [capacity] to raise the limit")
    } else if name.starts_with("durability.") {
        "undo that, and run `quorate set durability`".to_owned()
    } else if name.starts_with("members.") {
        "undo that, and use `quorate member`".to_owned()
    } else {
        "a restart cannot change that key while the cluster serves".to_owned()
    }
}

/// Fails if the cluster needs a higher feature level than `supported`.
fn check_level(supported: u64, running: &Running) -> Result<(), String> {
    let needed = running.status.upgrade.as_ref().map_or(0, |upgrade| {
        let is_finalizing = upgrade.state == UpgradeState::Finalizing;
        if is_finalizing { upgrade.newest_level } else { upgrade.feature_level }
    });
    require_level(supported, needed)
}

/// The same for the data of a node that may be down.
pub(crate) fn check_stored_level(next: &Description, settings: &Settings) -> Result<(), Failure> {
    require_level(next.feature_level, stored_level(settings)).map_err(Failure::refused)
}

fn require_level(supported: u64, needed: u64) -> Result<(), String> {
    if needed > supported {
        return Err(format!("its release is too old for the cluster's feature level {needed}"));
    }
    Ok(())
}
