//! The answer to the admin command `status`. `docs/reference/status.md` describes every key.
//!
//! Fields serialize in declaration order, and scripts rely on their names. Keys that an older node does not send take their
//! defaults.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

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

objects! {
    /// The status of a running node.
    struct Status {
        #[serde(flatten)]
        identity: Identity,
        role: Role,
        generation: String,
        term: u64,
        handing_to: Option<u16>,
        standing: Standing,
        durability: Durability,
        sequence: u64,
        positions: Positions,
        state_hash: String,
        present: Vec<u16>,
        /// The page of counters, which describes its own layout: see `counters::describe`.
        #[serde(flatten)]
        counters: Map<String, Value>,
        control_dropped: ControlDropped,
        leader: Option<u16>,
        quorum: bool,
        since: String,
        since_ms: u64,
        last_transfer: Option<String>,
        diverged: Option<Divergence>,
        #[serde(skip_serializing_if = "Option::is_none")]
        paused_before: Option<String>,
        snapshot: Snapshots,
        catch_up: CatchUp,
        retention: Retention,
        memory_bytes: Option<u64>,
        disk: Disk,
        event_outputs: EventOutputs,
        clock: Clock,
        controls: Controls,
        service_version: ServiceVersion,
        group_stop: GroupStop,
        scrub: Scrub,
        keys: Keys,
        subscribers: Option<Subscribers>,
        member_transports: Vec<MemberTransport>,
        send_error: Option<String>,
        elections: Elections,
        latency: Latency,
        /// `None` from an older node.
        health: Option<Health>,
    }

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
    }

    /// The output server. All but `connected` and `stalled` are totals since the node started.
    struct Subscribers {
        connected: u64,
        stalled: u64,
        logins: u64,
        refusals: u64,
        messages: u64,
        mold: Mold,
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

    /// Clock problems. A value is `None` while there is no such problem.
    struct Clock {
        skew_ms: Option<i64>,
        cluster_time_ahead_ms: Option<i64>,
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
pub enum Standing {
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

impl Status {
    /// One of the node's counters, or 0 if the node does not have it.
    #[must_use]
    pub fn counter(&self, name: &str) -> u64 {
        self.counters.get("words").and_then(|words| words[name].as_u64()).unwrap_or(0)
    }
}
