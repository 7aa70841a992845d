//! Parts of answers, for callers that need only a few keys.
//!
//! Each type ignores the keys that it does not name, and accepts the answers of older releases, which
//! lack some. Unlike `Status`, it can distinguish a missing key from its default.

use core::ops::Deref;

use serde::de::{DeserializeOwned, Error, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

use super::codec;
use crate::status::{Control, ServiceVersion};

/// A `T` that serializes as the node sent it, so that `--json` prints the keys of a newer node.
#[derive(Clone, Debug)]
pub struct Verbatim<T> {
    known: T,
    /// `None` in the node that has built the value.
    received: Option<Value>,
}

impl<T> From<T> for Verbatim<T> {
    fn from(known: T) -> Self {
        Self { known, received: None }
    }
}

impl<T> Deref for Verbatim<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.known
    }
}

impl<T: Serialize> Serialize for Verbatim<T> {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        match &self.received {
            Some(json) => json.serialize(output),
            None => self.known.serialize(output),
        }
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Verbatim<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(input)?;
        let known = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(Self { known, received: Some(json) })
    }
}

/// A response `T`, or `None` while the node answers with `Response::Waiting`.
#[derive(Debug)]
pub struct Awaited<T>(pub Option<T>);

impl<'de, T: DeserializeOwned> Deserialize<'de> for Awaited<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(input)?;
        let response = (!codec::is_waiting(&json)).then(|| T::deserialize(&json));
        response.transpose().map(Self).map_err(D::Error::custom)
    }
}

/// A response whose content the caller does not need.
pub type Accepted = IgnoredAny;

/// The part of a status that `quorate set` changes.
#[derive(Debug, Deserialize)]
pub struct SettingsStatus {
    pub controls: Option<Verbatim<SettingList>>,
    pub service_version: Option<Verbatim<ServiceVersion>>,
}

impl SettingsStatus {
    /// Each cluster setting and its name, in the node's order. A newer node may add some.
    pub fn settings(&self) -> impl Iterator<Item = &(String, Control)> {
        self.controls.iter().flat_map(|list| &list.0)
    }
}

/// A JSON object with one key for each cluster setting.
#[derive(Debug)]
pub struct SettingList(Vec<(String, Control)>);

impl Serialize for SettingList {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.collect_map(self.0.iter().map(|(name, setting)| (name, setting)))
    }
}

impl<'de> Deserialize<'de> for SettingList {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        // A newer node's setting of another shape must not make the whole status unreadable.
        let read = |(name, json): (String, Value)| (name, read_or_default(&json));
        Ok(Self(Map::deserialize(input)?.into_iter().map(read).collect()))
    }
}

/// The part of a status that shows whether the node can reach the leader.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct QuorumStatus {
    quorum: bool,
    diverged: Option<IgnoredAny>,
}

impl QuorumStatus {
    /// Whether the node has a quorum, and its log has not diverged.
    #[must_use]
    pub fn is_in_quorum(&self) -> bool {
        self.quorum && self.diverged.is_none()
    }
}

/// The part of a status that shows whether the node's release confirms a stop of the cluster.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct StopStatus {
    group_stop: StopKeys,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct StopKeys {
    #[serde(rename = "end", deserialize_with = "is_present")]
    has_end: bool,
}

impl StopStatus {
    /// A release that confirms a stop always sends the key `end`, which is null until then.
    #[must_use]
    pub fn can_confirm(&self) -> bool {
        self.group_stop.has_end
    }
}

fn is_present<'de, D: Deserializer<'de>>(input: D) -> Result<bool, D::Error> {
    IgnoredAny::deserialize(input).map(|_| true)
}

/// The part of a status with the counters that callers need.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct CounterStatus {
    #[serde(rename = "words")]
    pub counters: Counters,
}

/// A counter is `None` if the node's release does not have it.
#[derive(Debug, Default, Deserialize)]
pub struct Counters {
    pub feature_level: Option<u64>,
    /// The node's monotonic clock, ns.
    pub clock: Option<u64>,
    pub commands_applied: Option<u64>,
}

/// The answer to `locations KIND ID`. Its parts stay JSON, because released functions return them so.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct RecordAnswer {
    /// Null if the record does not exist.
    pub record: Value,
    pub edge: Value,
    pub refusals: Value,
}

/// The keys of a location's records that callers read, whatever the kind of record.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct RecordKeys {
    /// The log entry that last changed the record.
    pub entry: Option<u64>,
    /// The public half of a location's secret.
    pub verifier: Option<String>,
    /// A location's restore window, or null.
    pub window: Value,
    /// The spans of a ledger, or null.
    pub spans: Value,
}

/// The part of the answer to `location` that an operator should read.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Warnings {
    pub warnings: Vec<String>,
}

/// Reads a view. JSON of another shape, such as null or a refusal, gives the default.
#[must_use]
pub fn read_or_default<T: DeserializeOwned + Default>(json: &Value) -> T {
    T::deserialize(json).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn settings_and_keys_of_a_newer_node_are_kept_in_order() {
        let controls = json!({"new": {"unit": "s", "value": "1"}, "durability": {"value": "2"}});
        let status = SettingsStatus::deserialize(json!({"controls": controls})).unwrap();
        let names: Vec<_> = status.settings().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["new", "durability"]);
        assert_eq!(json!(status.controls).to_string(), controls.to_string());
        assert!(status.service_version.is_none());
    }

    #[test]
    fn setting_of_an_unknown_shape_is_kept() {
        let controls = json!({"new": {"value": 1}});
        let status = SettingsStatus::deserialize(json!({"controls": controls})).unwrap();
        assert_eq!(status.settings().count(), 1);
        assert_eq!(json!(status.controls), controls);
    }

    #[test]
    fn waiting_differs_from_a_response_and_from_a_malformed_one() {
        let read = |json: Value| Awaited::<Vec<u8>>::deserialize(json).map(|it| it.0).ok();
        assert_eq!(read(json!({"waits": true})), Some(None));
        assert_eq!(read(json!([1])), Some(Some(vec![1])));
        assert_eq!(read(json!({"waits": false})), None);
    }

    #[test]
    fn null_end_of_a_stop_differs_from_a_missing_one() {
        let can_confirm = |status: Value| StopStatus::deserialize(status).unwrap().can_confirm();
        assert!(can_confirm(json!({"group_stop": {"end": null}})));
        assert!(!can_confirm(json!({"group_stop": {"under_way": false}})));
        assert!(!can_confirm(json!({})));
    }
}
