//! The answer to the admin command `status`. `docs/reference/status.md` describes every key.
//!
//! Fields serialize in declaration order, and scripts rely on their names. Keys that an older node does not send take their
//! defaults.

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

pub use super::sites::Site;
use super::upgrade::UpgradeState;

#[doc(hidden)]
pub use self::VoterStatus as Standing;

/// Counts by reason, in a fixed order.
pub type Counts = Map<String, Value>;

/// Declares structs with public fields that serialize as JSON objects.
macro_rules! objects {
    ($(
        $(#[$about:meta])*
        struct $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty,)* }
    )*) => {$(
        $(#[$about])*
        #[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
        #[serde(default)]
        #[non_exhaustive]
        pub struct $name {
            $($(#[$attribute])* pub $field: $type,)*
        }
    )*};
}

/// The status of a running node.
#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Status {
    #[serde(flatten)]
    pub identity: Identity,
    pub role: Role,
    pub generation: String,
    pub term: u64,
    pub handing_to: Option<u16>,
    pub standing: VoterStatus,
    pub durability: Durability,
    pub sequence: u64,
    pub positions: Positions,
    pub state_hash: String,
    pub present: Vec<u16>,
    pub sites: Vec<Site>,
    /// The page of counters, which describes its own layout: see `counters::describe`.
    #[serde(flatten)]
    pub counters: Map<String, Value>,
    pub control_dropped: ControlDropped,
    pub leader: Option<u16>,
    pub quorum: bool,
    pub since: String,
    pub since_ms: u64,
    pub last_transfer: Option<String>,
    pub diverged: Option<Divergence>,
    pub histories: Histories,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_before: Option<String>,
    pub snapshot: Snapshots,
    pub catch_up: CatchUp,
    pub retention: Retention,
    pub memory_bytes: Option<u64>,
    pub disk: Disk,
    pub event_outputs: EventOutputs,
    pub clock: Clock,
    pub controls: Controls,
    pub service_version: ServiceVersion,
    pub group_stop: GroupStop,
    pub scrub: Scrub,
    pub keys: Keys,
    pub subscribers: Option<Subscribers>,
    /// `None` from an older node.
    pub output_history: Option<OutputHistory>,
    pub member_transports: Vec<MemberTransport>,
    pub send_error: Option<String>,
    pub elections: Elections,
    pub latency: Latency,
    /// `None` from an older node.
    pub health: Option<Health>,
    /// `None` from an older node.
    pub upgrade: Option<Upgrade>,
    /// Empty from an older node.
    pub capacities: Vec<Capacity>,
}

// Not derived: the derived visitor holds all fields at once and drops them on each of its error
// paths. The compiler needs many minutes to optimise that function.
impl<'de> Deserialize<'de> for Status {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_keys(Map::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

objects! {
    /// Totals since the node started.
    struct Elections {
        terms: u64,
        leaders: u64,
    }

    struct Latency {
        commit: Histogram,
        sync: Histogram,
    }

    /// Totals since the node started. `counts` has one entry for each upper bound, and one for longer times.
    struct Histogram {
        count: u64,
        sum_ns: u64,
        bounds_ns: Vec<u64>,
        counts: Vec<u64>,
    }

    /// The answers of `/healthz` and `/readyz`.
    struct Health {
        alive: bool,
        ready: bool,
        problems: Vec<String>,
        core_cycle_age_ms: Option<u64>,
        apply_lag_ms: Option<u64>,
    }

    /// The part of the status that is known at start.
    struct Identity {
        node: u16,
        name: String,
        group: String,
        group_name: String,
        service: String,
        transport: String,
        process: u32,
        version: String,
    }

    /// Whether the cluster uses everything that this node's release supports.
    struct Upgrade {
        state: UpgradeState,
        feature_level: u64,
        newest_level: u64,
    }

    /// A limit that can be raised, this node's room for it, and its use if that is measured.
    struct Capacity {
        name: String,
        limit: u64,
        room: u64,
        used: Option<u64>,
    }

    /// The service version in force, and the range that this node's build can run.
    struct ServiceVersion {
        in_force: u32,
        oldest: u32,
        newest: u32,
    }

    struct Durability {
        leader: String,
        follower: String,
    }

    struct Positions {
        tail: u64,
        durable: u64,
        commit: u64,
        applied: u64,
    }

    /// Datagrams dropped at the control port, by reason.
    struct ControlDropped {
        garbage: u64,
        version: u64,
        group: u64,
        stranger: u64,
    }

    /// The event that reported a diverged log.
    struct Divergence {
        code: String,
        text: String,
    }

    /// The running members that do not share this node's history.
    struct Histories {
        diverged: Vec<u16>,
        other_generation: Vec<u16>,
        /// A node of another generation that also has a leader.
        split_brain: Option<u16>,
        /// Why this node serves nothing, if another history has superseded its own.
        superseded: Option<String>,
    }

    struct Snapshots {
        newest: Option<Snapshot>,
        answered: u64,
        failure: Option<String>,
        backlog_bytes: u64,
        slowed_by: Option<u16>,
    }

    struct Snapshot {
        position: u64,
        sequence: u64,
        state_hash: String,
        bytes: u64,
    }

    struct CatchUp {
        behind: bool,
        taking: Option<Transfer>,
        /// The totals are absent if the node's environment has no catch-up transport.
        #[serde(skip_serializing_if = "Option::is_none")]
        taken_bytes: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        served_bytes: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        refused: Option<Counts>,
    }

    /// A catch-up in progress.
    struct Transfer {
        from: u16,
        #[serde(rename = "for")]
        purpose: String,
        snapshot: Option<u64>,
        position: u64,
        goal: u64,
        bytes_per_second: u64,
    }

    struct Retention {
        first: u64,
        snapshots: Vec<u64>,
        pinned_by: Option<PinnedBy>,
        member: Option<u16>,
        failure: Option<String>,
        members: Vec<MemberProgress>,
    }

    struct MemberProgress {
        node: u16,
        durable: Option<u64>,
    }

    struct Disk {
        state: String,
        free_bytes: Option<u64>,
        segments_blocked: bool,
        recycled_segments: u64,
        write_mode: String,
        write_mode_reason: Option<String>,
        io_uring_batches: u64,
        free_inodes: Option<u64>,
        allocation_error: Option<String>,
        probed: u64,
    }

    /// The output server. All but `connected` and `stalled` are totals since the node started.
    struct Subscribers {
        connected: u64,
        limit: u64,
        stalled: u64,
        logins: u64,
        refusals: u64,
        messages: u64,
        mold: Mold,
    }

    /// Whether the node stores every output message within its retention. The numbers count messages.
    struct OutputHistory {
        state: String,
        missing: u64,
        lost: u64,
        filled: u64,
    }

    struct Mold {
        datagrams: u64,
        requests_answered: u64,
        requests_ignored: u64,
        failures: u64,
    }

    struct EventOutputs {
        file: EventOutput,
        stderr: Option<EventOutput>,
    }

    struct EventOutput {
        pending: u64,
        dropped: u64,
    }

    /// Clock problems, which are `None` while there are none, and the kernel's view of the clock.
    struct Clock {
        skew_ms: Option<i64>,
        cluster_time_ahead_ms: Option<i64>,
        /// `synchronised`, `unsynchronised` or `unknown`. Release 0.1.2 does not report it.
        sync: Option<String>,
        /// Why `sync` is `unknown`.
        sync_failure: Option<String>,
        max_error_us: Option<u64>,
        estimated_error_us: Option<u64>,
    }

    /// The cluster settings.
    struct Controls {
        durability: Control,
        takeover: Control,
        #[serde(rename = "start-wait")]
        start_wait: Control,
    }

    /// One cluster setting. `by`, `entry` and `since` are present if `from` is `log`.
    struct Control {
        value: String,
        from: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        entry: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        since: Option<String>,
    }

    struct GroupStop {
        under_way: bool,
        failure: Option<String>,
        end: Option<GroupEnd>,
        left_out: Vec<u16>,
    }

    /// The last entry of a group that has stopped.
    struct GroupEnd {
        position: u64,
        entry: u64,
    }

    struct Scrub {
        position: Option<u64>,
        round: Option<ScrubRound>,
        last_round: Option<ScrubRound>,
        rounds: u64,
        found: u64,
        flawed_files: usize,
        flaws: Vec<String>,
        repaired: u64,
        taken_bytes: u64,
    }

    struct ScrubRound {
        bytes: u64,
        segments: u64,
        snapshots: u64,
        flaws: u64,
        took_ms: u64,
    }

    struct Keys {
        keyed: bool,
        group: Vec<u8>,
        client: Vec<u8>,
        refused: KeyRefusals,
        certificate_until: Option<String>,
        encryption: String,
        rotation: Option<String>,
    }

    /// Datagrams that failed authentication, by port and reason.
    struct KeyRefusals {
        data: Counts,
        control: Counts,
    }

    /// How the leader sends the log to one member.
    struct MemberTransport {
        node: u16,
        transport: String,
        datagram_bytes: u64,
    }
}

/// A node's role in the current term.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Role {
    Follower,
    Leader,
    #[default]
    None,
}

/// A node's voter status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum VoterStatus {
    Voter,
    Observer,
    Provisional,
    Stateless,
    Diverged,
    Removed,
    /// A value of a newer version.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Why retention keeps the oldest segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum PinnedBy {
    Limits,
    Snapshots,
    Member,
    /// A value of a newer version.
    #[serde(other)]
    Unknown,
}

impl Histories {
    /// Describes a split brain.
    pub(crate) fn problem(&self) -> Option<String> {
        let node = self.split_brain?;
        Some(format!("split brain: the generation of node {node} has its own leader (Q-1420)"))
    }
}

impl Status {
    /// One of the node's counters, or 0 if the node does not have it.
    #[must_use]
    pub fn counter(&self, name: &str) -> u64 {
        self.counters.get("words").and_then(|words| words[name].as_u64()).unwrap_or(0)
    }

    fn from_keys(mut object: Map<String, Value>) -> Result<Self, String> {
        /// The flattened fields, which share the keys that no other field has taken.
        #[derive(Deserialize)]
        struct Rest {
            #[serde(flatten)]
            identity: Identity,
            #[serde(flatten)]
            counters: Map<String, Value>,
        }

        let mut status = Self::default();
        // The pattern has no `..`, so a new field does not compile until it is listed here.
        macro_rules! read {
            ($($field:ident)*) => {
                let Self { identity: _, counters: _, $($field,)* } = &mut status;
                $(take(&mut object, stringify!($field), $field)?;)*
            };
        }
        read! {
            role generation term handing_to standing durability sequence positions state_hash sites
            present control_dropped leader quorum since since_ms last_transfer diverged histories
            paused_before snapshot catch_up retention memory_bytes disk event_outputs clock
            controls service_version group_stop scrub keys subscribers output_history
            member_transports send_error elections latency health upgrade capacities
        }
        let rest = Rest::deserialize(Value::Object(object)).map_err(|error| error.to_string())?;
        (status.identity, status.counters) = (rest.identity, rest.counters);
        Ok(status)
    }
}

/// Moves the value of `key`, if there is one, into `field`.
#[inline(never)]
fn take<T: DeserializeOwned>(
    keys: &mut Map<String, Value>,
    key: &str,
    field: &mut T,
) -> Result<(), String> {
    if let Some(value) = keys.shift_remove(key) {
        *field = T::deserialize(value).map_err(|error| format!("status key `{key}`: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_go_to_their_field_the_identity_or_the_counters() {
        let sent = json!({
            "words": {"commits": 7}, "node": 2, "term": 5, "role": "leader", "started": null,
            "snapshot": {"answered": 3}, "paused_before": "entry 9", "followers": [],
        });
        let status = Status::deserialize(sent).unwrap();
        assert_eq!((status.identity.node, status.term, status.role), (2, 5, Role::Leader));
        assert_eq!((status.snapshot.answered, status.counter("commits")), (3, 7));
        assert_eq!(status.health, None, "a missing key takes its default");
        assert_eq!(status.counters.keys().collect::<Vec<_>>(), ["words", "started", "followers"]);
        let text = serde_json::to_string(&status).unwrap();
        assert_eq!(serde_json::from_str::<Status>(&text).unwrap(), status);
    }

    #[test]
    fn value_of_the_wrong_type_is_an_error_that_names_its_key() {
        let error = Status::deserialize(json!({"term": "five"})).unwrap_err().to_string();
        assert!(error.starts_with("status key `term`: invalid type"), "{error}");
    }
}
