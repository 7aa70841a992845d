//! The answer to the admin command `status`. The comments on the fields become the rows of
//! `docs/reference/status.md` and `docs/internals/status.md`.
//!
//! Fields serialize in declaration order, and scripts rely on their names. Keys that an older node does not send take their
//! defaults, so `output_history`, `health`, `upgrade` and `clock.sync` may be `None`.

use crate::counted::counted;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

pub use super::sites::Site;
use super::upgrade::UpgradeState;

/// Ends the health problem of a node whose snapshots keep failing.
pub const SNAPSHOTS_FAILED: &str = "snapshots have failed (Q-1132)";

/// Counts by reason, in a fixed order.
pub type Counts = Map<String, Value>;

/// Declares structs with public fields that serialize as JSON objects.
macro_rules! objects {
    ($(
        $(#[$about:meta])*
        struct $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty,)* }
    )*) => {$(counted! {
        $(#[$about])*
        #[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
        #[serde(default)]
        #[non_exhaustive]
        pub struct $name {
            $($(#[$attribute])* pub $field: $type,)*
        }
    })*};
}

counted! {
    /// The status of a running node.
    #[derive(Clone, PartialEq, Debug, Default, Serialize)]
    #[non_exhaustive]
    pub struct Status {
        #[serde(flatten)]
        pub identity: Identity,
        /// `leader`, `follower`, or `none` while the node waits for an election or has diverged.
        pub role: Role,
        /// The current generation.
        pub generation: String,
        /// The current term. Metric: `quorate_term`.
        pub term: u64,
        /// The target of the running leadership transfer.
        pub handing_to: Option<u16>,
        /// `voter`, `observer`, `provisional` (may have lost acknowledged entries), `stateless` (has no stored state),
        /// `diverged` or `removed`.
        pub standing: VoterStatus,
        /// The current durability levels.
        pub durability: Durability,
        /// The last applied entry. Metric: `quorate_applied_sequence`.
        pub sequence: u64,
        /// Positions in the log.
        pub positions: Positions,
        /// The last computed state hash.
        pub state_hash: String,
        /// The members that respond.
        pub present: Vec<u16>,
        /// One object for each site.
        pub sites: Vec<Site>,
        /// The page of counters, which describes its own layout: see `counters::describe`.
        #[serde(flatten)]
        pub counters: Map<String, Value>,
        /// Datagrams dropped at the control port, by reason.
        pub control_dropped: ControlDropped,
        /// The leader's id, or null if none is heard.
        pub leader: Option<u16>,
        /// On a leader, whether it hears a quorum. Elsewhere, whether the node hears a leader.
        /// Metric: `quorate_has_quorum`.
        pub quorum: bool,
        /// When `quorum`, `leader` or `term` last changed.
        pub since: String,
        /// How long ago that was.
        pub since_ms: u64,
        /// The result of the last leadership transfer.
        pub last_transfer: Option<String>,
        /// The event that reported a diverged log, if there was one. The text output then starts with `DIVERGED`.
        pub diverged: Option<Divergence>,
        /// The running members that do not share this node's history.
        pub histories: Histories,
        /// The entry before which applying is paused. The key is present only during a pause.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub paused_before: Option<String>,
        /// The number of entries that the cluster has skipped because the service panicked.
        pub skipped_entries: u64,
        /// The last command before which this process has paused because the service panicked.
        pub last_panic: Option<LastPanic>,
        /// Why this node's state may be outdated; null if it is current.
        pub stale: Option<String>,
        /// The state of snapshots.
        pub snapshot: Snapshots,
        /// Transfers of the log and of snapshots between nodes.
        pub catch_up: CatchUp,
        /// What the node keeps of its log.
        pub retention: Retention,
        /// The resident memory of the process. Metric: `quorate_resident_memory_bytes`.
        pub memory_bytes: Option<u64>,
        /// The disk of the data directory.
        pub disk: Disk,
        /// The outputs to which the node writes its events.
        pub event_outputs: EventOutputs,
        /// The wall clock.
        pub clock: Clock,
        /// The cluster settings that `quorate set` changes.
        pub controls: Controls,
        /// The service version.
        pub service_version: ServiceVersion,
        /// The progress of `quorate stop --cluster`.
        pub group_stop: GroupStop,
        /// The progress of `quorate restart`.
        pub restart: Option<Restart>,
        /// The background search for corruption.
        pub scrub: Scrub,
        /// The keys and the certificate.
        pub keys: Keys,
        /// The server of the output streams. Null without an output port.
        pub subscribers: Option<Subscribers>,
        /// Whether the node stores every output message within its retention.
        pub output_history: Option<OutputHistory>,
        /// On a leader, how it sends the log to each member.
        pub member_transports: Vec<MemberTransport>,
        /// The data socket's last send error.
        pub send_error: Option<String>,
        /// Elections since the node started.
        pub elections: Elections,
        /// The histograms of the metrics page, since the node started.
        pub latency: Latency,
        /// The answers of `/healthz` and `/readyz`.
        pub health: Option<Health>,
        /// The progress of an upgrade.
        pub upgrade: Option<Upgrade>,
        /// The session names that need an operator's attention.
        pub session_names: SessionNames,
        /// The commands and queries that took 100 ms or more (Q-1506).
        pub slow_requests: SlowRequests,
        /// The limits that can be raised.
        pub capacities: Vec<Capacity>,
        /// A message for each location whose recorded commit this node cannot check out. Absent if there is none.
        /// Their number: `quorate_locations_without_code`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub missing_code: Vec<String>,
    }
}

// Not derived: the derived visitor holds all fields at once and drops them on each of its error
// paths. The compiler needs many minutes to optimise that function.
impl<'de> Deserialize<'de> for Status {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_keys(Map::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

objects! {
    struct LastPanic {
        /// The command's entry, as `SEQUENCE:POSITION:CHECKSUM`.
        entry: String,
        /// The start of the panic's message.
        message: String,
    }

    /// Totals since the node started.
    struct Elections {
        /// New terms that the node took part in. Metric: `quorate_elections_total`.
        terms: u64,
        /// Terms in which it saw a leader. Metric: `quorate_leader_changes_total`.
        leaders: u64,
    }

    struct Latency {
        /// On the leader, the time from receiving a sampled entry to committing it. Histogram: `quorate_commit_duration_seconds`.
        commit: Histogram,
        /// The time to write and sync one batch of the log. Histogram: `quorate_sync_duration_seconds`.
        sync: Histogram,
    }

    /// Totals since the node started. `counts` has one entry for each upper bound, and one for longer times.
    struct Histogram {
        /// The number of samples.
        count: u64,
        /// Their sum.
        sum_ns: u64,
        /// The upper bounds of the buckets.
        bounds_ns: Vec<u64>,
        /// The samples in each bucket, with one more count for longer times.
        counts: Vec<u64>,
    }

    /// The answers of `/healthz` and `/readyz`.
    struct Health {
        /// Whether `/healthz` succeeds.
        alive: bool,
        /// Whether `/readyz` succeeds. Metric: `quorate_ready`.
        ready: bool,
        /// Why the node is not alive or not ready.
        problems: Vec<String>,
        /// The time since the core thread's last cycle. As a metric: `quorate_core_cycle_age_seconds`.
        core_cycle_age_ms: Option<u64>,
        /// The time since the applied state was last known to be current. As a metric: `quorate_apply_lag_seconds`.
        apply_lag_ms: Option<u64>,
    }

    /// The part of the status that is known at start.
    struct Identity {
        /// The node's id.
        node: u16,
        /// The node's name.
        name: String,
        /// The cluster's id.
        group: String,
        /// The cluster's name.
        group_name: String,
        /// Whether the cluster is a copy that `quorate drill start` has made.
        drill: bool,
        /// The name of the service.
        service: String,
        /// `multicast` or `unicast`.
        transport: String,
        /// The process id.
        process: u32,
        /// The version of Quorate.
        version: String,
    }

    /// Whether the cluster uses everything that this node's release supports.
    struct Upgrade {
        /// `not_finalized`, `finalizing`, `finalized`, or `unknown` before the first entry is applied.
        state: UpgradeState,
        /// The feature level that the log uses. Metric: `quorate_feature_level`.
        feature_level: u64,
        /// The highest feature level of this release.
        newest_level: u64,
    }

    /// A limit that can be raised, this node's room for it, and its use if that is measured.
    struct Capacity {
        /// The limit's name, such as `sessions_max`.
        name: String,
        /// The value in force. Metric by `limit`: `quorate_capacity_limit`.
        limit: u64,
        /// The highest value for which this node has memory. Metric by `limit`: `quorate_capacity_room`.
        room: u64,
        /// The amount in use, or null if it is not measured. Metric by `limit`: `quorate_capacity_used`.
        used: Option<u64>,
    }

    /// The service version in force, and the range that this node's build can run.
    struct ServiceVersion {
        /// The version whose rules apply.
        in_force: u32,
        /// The oldest version that this node's build can run.
        oldest: u32,
        /// The newest version that it can run.
        newest: u32,
    }

    struct Durability {
        /// The leader's level: `memory` or `disk`.
        leader: String,
        /// The level of each follower.
        follower: String,
    }

    struct Positions {
        /// The end of the log.
        tail: u64,
        /// The end of the part that is on disk.
        durable: u64,
        /// The end of the committed part.
        commit: u64,
        /// The end of the applied part.
        applied: u64,
    }

    /// Datagrams dropped at the control port, by reason.
    struct ControlDropped {
        /// Malformed datagrams.
        garbage: u64,
        /// Datagrams of another protocol version.
        version: u64,
        /// Datagrams of another cluster.
        group: u64,
        /// Datagrams from a node that is not a member.
        stranger: u64,
    }

    /// The event that reported a diverged log.
    struct Divergence {
        /// The event's code.
        code: String,
        /// The event's text.
        text: String,
    }

    /// The running members that do not share this node's history.
    struct Histories {
        /// The members whose log has diverged.
        diverged: Vec<u16>,
        /// The members that are in another generation.
        other_generation: Vec<u16>,
        /// A node of a second history that also has a leader. The text output then has a line `SPLIT`.
        split_brain: Option<u16>,
        /// While this history serves, a node of another one with commands that no recovery has given up.
        rival: Option<u16>,
        /// Why this node has stopped serving its history. Unless the node has diverged, the text output then starts
        /// with `SUPERSEDED`.
        superseded: Option<String>,
        /// What is missing, if too few voters have a complete log. The text output has it as `INCOMPLETE`.
        incomplete: Option<String>,
        /// What an operator should do next about a lost quorum or another history.
        next: Option<String>,
        /// One comparison for each other history that this node hears. If `next` would give up a history whose
        /// nodes are silent, this has the last comparison with it.
        forks: Vec<Fork>,
        /// One sentence for each other history: how many commands only this node has, and how many only that history
        /// has, or that the logs could not be compared. Giving up a side loses its commands, so read this before you
        /// follow `next`.
        since_fork: Vec<String>,
        /// `quorate rejoin` would make this node follow a leader that it hears.
        can_rejoin: bool,
        /// The node can restart itself, so `recover` and `rejoin` work while it runs.
        can_restart: bool,
    }

    /// The commands that only one of two histories has.
    struct Fork {
        /// A node of the other history.
        node: u16,
        /// The generation of that node's log.
        generation: String,
        /// At most this many commands are only in this node's log.
        own_commands: u64,
        /// When this node's last command was written.
        own_last_time: String,
        /// A recovery in the other history has given up this node's commands.
        own_given_up: bool,
        /// At most this many commands are only in the other node's log.
        other_commands: u64,
        /// When the other node's last command was written.
        other_last_time: String,
        /// A recovery in this history has given up the other node's commands.
        other_given_up: bool,
        /// The other node still answers. Otherwise either side may have taken more commands since.
        is_current: bool,
    }

    struct SlowRequests {
        /// How many have ended since the node started. Metric: `quorate_slow_requests_total`.
        count: u64,
        /// The last one.
        last: Option<SlowRequest>,
    }

    struct SlowRequest {
        /// `query`, or `entry` for a command or a timer.
        kind: String,
        /// The entry's number, or the name of the query's variant. Without a name, its first 8 bytes.
        name: String,
        /// The session that asked a query. Null for a local read.
        session: Option<u64>,
        /// How long it took.
        duration_ms: u64,
        /// It had not ended after that time.
        is_running: bool,
    }

    struct SnapshotProgress {
        /// `restoring` the previous snapshot, `replaying` the log, `writing`, `verifying` the file, or `checking` that the
        /// service restores it.
        step: String,
        /// The bytes that this step has handled.
        done_bytes: u64,
        /// Its bytes in all. Null while writing.
        total_bytes: Option<u64>,
    }

    struct Snapshots {
        /// The snapshot that is being taken.
        progress: Option<SnapshotProgress>,
        /// The newest snapshot.
        newest: Option<Snapshot>,
        /// The number of the last request for a snapshot that was answered.
        answered: u64,
        /// The last failure.
        failure: Option<String>,
        /// The log that the snapshot thread has yet to replay.
        /// Metric: `quorate_snapshot_backlog_bytes`.
        backlog_bytes: u64,
        /// On a leader, the member for whose snapshots it has slowed commands in the last 5 s.
        slowed_by: Option<u16>,
    }

    struct Snapshot {
        /// Its position in the log. Metric: `quorate_snapshot_position_bytes`.
        position: u64,
        /// Its last entry.
        sequence: u64,
        /// The state hash at that entry.
        state_hash: String,
        /// Its size. Metric: `quorate_snapshot_size_bytes`.
        bytes: u64,
    }

    struct CatchUp {
        /// Whether the node needs to catch up.
        behind: bool,
        /// The transfer that this node is receiving.
        taking: Option<Transfer>,
        /// Bytes received in all. This and the next two keys are absent if the node has no catch-up transport.
        #[serde(skip_serializing_if = "Option::is_none")]
        taken_bytes: Option<u64>,
        /// Bytes sent in all.
        #[serde(skip_serializing_if = "Option::is_none")]
        served_bytes: Option<u64>,
        /// Rejected connections and frames, by reason: `stranger`, `garbage`, `oversize`, `checksum`, `version`,
        /// `group`, `generation`, `misdirected`, `too_many`, `tls`, `certificate`, `timed_out` and `no_room`.
        #[serde(skip_serializing_if = "Option::is_none")]
        refused: Option<Counts>,
    }

    /// A catch-up in progress.
    struct Transfer {
        /// The node that sends it.
        from: u16,
        /// `catch-up`, `snapshot` or `leader-sync`.
        #[serde(rename = "for")]
        purpose: String,
        /// The position of the snapshot, if one is transferred.
        snapshot: Option<u64>,
        /// How far the transfer has come.
        position: u64,
        /// Where it ends.
        goal: u64,
        /// Its rate.
        bytes_per_second: u64,
    }

    struct Retention {
        /// The first position of the log.
        first: u64,
        /// The positions of the snapshots. Their number: `quorate_snapshots`.
        snapshots: Vec<u64>,
        /// What keeps the oldest segment: `limits`, `snapshots` or `member`.
        pinned_by: Option<PinnedBy>,
        /// The node that keeps it, if a member does.
        member: Option<u16>,
        /// The last failure to archive or delete a segment.
        failure: Option<String>,
        /// The progress of the other members.
        members: Vec<MemberProgress>,
    }

    struct MemberProgress {
        /// The member's id.
        node: u16,
        /// Its durable position, if that is known.
        durable: Option<u64>,
    }

    struct Disk {
        /// `good`, `low`, `full` or `stalled`.
        state: String,
        /// The free space of the file system. Metric: `quorate_disk_free_bytes`.
        free_bytes: Option<u64>,
        /// True while no segment can be allocated.
        segments_blocked: bool,
        /// Segment files that were reused.
        recycled_segments: u64,
        /// How the log is written: always `pwrite`.
        write_mode: String,
        /// Why the node uses `pwrite`.
        write_mode_reason: Option<String>,
        /// Always 0.
        io_uring_batches: u64,
        /// The free inodes of the file system, if it has a fixed number.
        /// Metric: `quorate_disk_free_inodes`.
        free_inodes: Option<u64>,
        /// Why no segment can be allocated.
        allocation_error: Option<String>,
        /// The last `probe-disk` request that was answered.
        probed: u64,
        /// The node's `disk.full_bytes`.
        full_bytes: Option<u64>,
    }

    /// The output server. All but `connected` and `stalled` are totals since the node started.
    struct Subscribers {
        /// Subscribers that are connected now. Metric: `quorate_subscribers`.
        connected: u64,
        /// The most subscribers that the node accepts.
        limit: u64,
        /// Connected subscribers that do not read. Metric: `quorate_subscribers_stalled`.
        stalled: u64,
        /// Logins since the node started.
        logins: u64,
        /// Refusals since the node started.
        refusals: u64,
        /// Messages sent since the node started. Metric: `quorate_subscriber_messages_total`.
        messages: u64,
        /// The totals of the `MoldUDP64` publisher.
        mold: Mold,
    }

    /// Whether the node stores every output message within its retention. The numbers count messages.
    struct OutputHistory {
        /// `complete`, `filling`, or `lost` if no member has the rest.
        state: String,
        /// Messages that the node lacks. Metric: `quorate_output_missing_messages`.
        missing: u64,
        /// Missing messages that no member has. Metric: `quorate_output_lost_messages`.
        lost: u64,
        /// Missing messages that the node has restored.
        /// Metric: `quorate_output_filled_messages_total`.
        filled: u64,
    }

    struct Mold {
        /// Datagrams sent.
        datagrams: u64,
        /// Retransmission requests that were answered.
        requests_answered: u64,
        /// Retransmission requests that were ignored.
        requests_ignored: u64,
        /// Failures of the publisher.
        failures: u64,
    }

    struct EventOutputs {
        /// The event file.
        file: EventOutput,
        /// Standard error, if the node writes events to it.
        stderr: Option<EventOutput>,
    }

    struct EventOutput {
        /// Lines that wait to be written.
        pending: u64,
        /// Lines that were dropped.
        dropped: u64,
    }

    /// Clock problems, which are `None` while there are none, and the kernel's view of the clock.
    struct Clock {
        /// The clock's difference from the cluster's, while it is reported as Q-1250.
        skew_ms: Option<i64>,
        /// How far cluster time is ahead of the clock, while it is reported as Q-1252.
        cluster_time_ahead_ms: Option<i64>,
        /// The kernel's state of the clock: `synchronised`, `unsynchronised` or `unknown`.
        sync: Option<String>,
        /// Why `sync` is `unknown`.
        sync_failure: Option<String>,
        /// The kernel's upper bound on the clock's error. As a metric: `quorate_clock_max_error_seconds`.
        max_error_us: Option<u64>,
        /// The kernel's estimate of that error. As a metric: `quorate_clock_estimated_error_seconds`.
        estimated_error_us: Option<u64>,
    }

    /// The cluster settings.
    struct Controls {
        /// The durability policy.
        durability: Control,
        /// Whether a member with a higher priority takes the leadership.
        takeover: Control,
        /// How long a starting cluster waits for its preferred leader.
        #[serde(rename = "start-wait")]
        start_wait: Control,
        /// Whether a session name keeps its last number after an expiry. Absent until an upgrade to it is finalized.
        #[serde(skip_serializing_if = "Option::is_none")]
        expired_names: Option<Control>,
    }

    /// Counts of the rows that `quorate names list` shows.
    struct SessionNames {
        /// The rows that wait for `quorate names keep` or `quorate names end`.
        /// Metric: `quorate_names_suspended`.
        suspended: u64,
        /// The rows whose owner is unknown, because they have not been opened since an upgrade.
        unowned: u64,
    }

    /// One cluster setting. `by`, `entry` and `since` are present if `from` is `log`.
    struct Control {
        /// The value in force.
        value: String,
        /// `default`, `configuration`, `log`, or `upgrade` for a value that preserves the behaviour from before an upgrade.
        from: String,
        /// Who changed it. This and the next two keys are present only for a value from the log.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
        /// The entry that changed it.
        #[serde(skip_serializing_if = "Option::is_none")]
        entry: Option<u64>,
        /// When it was changed.
        #[serde(skip_serializing_if = "Option::is_none")]
        since: Option<String>,
    }

    struct GroupStop {
        /// Whether the cluster is stopping.
        under_way: bool,
        /// Why the stop failed.
        failure: Option<String>,
        /// Where the log ends.
        end: Option<GroupEnd>,
        /// The members that the stop leaves out.
        left_out: Vec<u16>,
    }

    #[allow(clippy::struct_excessive_bools)] // independent facts
    struct Restart {
        /// Changes with each start of the program. Null in an embedded node, which cannot restart itself.
        instance: Option<String>,
        /// Whether the node is about to restart or stop.
        under_way: bool,
        /// Whether a `quorate restart` has chosen this node as the next. Other such commands wait.
        claimed: bool,
        /// Whether the node runs a new build that has not served yet.
        on_trial: bool,
        /// Why the node's last start or its last new build has failed, or null.
        failure: Option<String>,
        /// Whether the node runs with `DELTACONTROL_ALWAYS_SLAVE=YES`, so that no build can lead there.
        never_leads: bool,
        /// The node's builds. All values are null in an embedded node.
        build: Build,
    }

    struct Build {
        /// A checksum of the running program.
        running: Option<String>,
        /// The version that the program has given with `Program::version`, or null.
        version: Option<String>,
        /// The checksum of another installed build, which the next restart takes, or null.
        staged: Option<String>,
        /// The checksum of the installed build if the node has gone back from it, or null.
        declined: Option<String>,
    }

    /// The last entry of a cluster that has stopped.
    struct GroupEnd {
        /// The last position.
        position: u64,
        /// The last entry.
        entry: u64,
    }

    struct Scrub {
        /// The position that is being checked.
        position: Option<u64>,
        /// The current round.
        round: Option<ScrubRound>,
        /// The last completed round.
        last_round: Option<ScrubRound>,
        /// Completed rounds.
        rounds: u64,
        /// Corruptions found. Metric: `quorate_corruptions_total`.
        found: u64,
        /// Files that are corrupt now. Metric: `quorate_corrupt_files`.
        flawed_files: usize,
        /// Descriptions of up to 16 of them.
        flaws: Vec<String>,
        /// Segments that were repaired. Metric: `quorate_segment_repairs_total`.
        repaired: u64,
        /// Bytes fetched from other members for those repairs.
        taken_bytes: u64,
    }

    struct ScrubRound {
        /// Bytes checked.
        bytes: u64,
        /// Segments checked.
        segments: u64,
        /// Snapshots checked.
        snapshots: u64,
        /// Corruptions found.
        flaws: u64,
        /// The round's duration.
        took_ms: u64,
    }

    struct Keys {
        /// Whether the cluster authenticates datagrams.
        keyed: bool,
        /// The ids of the group keys, signing key first.
        group: Vec<u8>,
        /// The ids of the client keys, signing key first.
        client: Vec<u8>,
        /// Datagrams that failed authentication.
        refused: KeyRefusals,
        /// When the certificate chain expires.
        certificate_until: Option<String>,
        /// The encryption mode.
        encryption: String,
        /// The phase of a rotation, or null outside one.
        rotation: Option<String>,
    }

    /// Datagrams that failed authentication, by port and reason.
    struct KeyRefusals {
        /// At the data port, by reason: `untagged`, `unknown_key`, `wrong_tag` and `replayed`.
        data: Counts,
        /// At the control port, by the same reasons.
        control: Counts,
    }

    /// How the leader sends the log to one member.
    struct MemberTransport {
        /// The member's id.
        node: u16,
        /// `multicast` or `unicast`.
        transport: String,
        /// The largest datagram that it gets.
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
    #[must_use]
    pub fn problem(&self) -> Option<String> {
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

    /// Describes the timers that wait for room in the event queue. Only a leader knows of them.
    #[must_use]
    pub fn waiting_timers(&self) -> Option<String> {
        let waited_ms = self.counter("timers_waiting_ms");
        let events = self.counter("events_waiting");
        (waited_ms > 0).then(|| format!("{waited_ms} ms late, behind {events} unfinished events"))
    }

    /// Describes the hold on calls, even if it has caught none yet.
    #[must_use]
    pub fn held_calls(&self) -> Option<String> {
        let held = self.counter("calls_held");
        let holds = held > 0 || self.counter("holds_calls") != 0;
        holds.then(|| format!("{held} held after a recovery, and new calls are held too"))
    }

    /// Why another node should not be stopped yet, apart from the problems in `health`.
    #[doc(hidden)]
    #[must_use]
    pub fn sync_problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if matches!(self.standing, VoterStatus::Provisional | VoterStatus::Stateless) {
            problems.push("the node cannot vote yet".to_owned());
        }
        if let Some(history) = self.output_history.as_ref().filter(|it| it.state == "filling") {
            problems.push(format!("{} output messages are still missing", history.missing));
        }
        if matches!(self.disk.state.as_str(), "full" | "stalled") {
            let cause = self.disk.allocation_error.as_ref().map(|why| format!(" ({why})"));
            problems.push(format!("the disk is {}{}", self.disk.state, cause.unwrap_or_default()));
        }
        if self.restart.as_ref().is_some_and(|restart| restart.under_way) {
            problems.push("the node is about to stop".to_owned());
        }
        problems
    }

    fn from_keys(mut object: Map<String, Value>) -> Result<Self, serde_json::Error> {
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
            paused_before skipped_entries last_panic stale
            snapshot catch_up retention memory_bytes disk event_outputs clock
            controls service_version group_stop restart scrub keys subscribers output_history
            member_transports send_error elections latency health upgrade capacities slow_requests
            missing_code session_names
        }
        let rest = Rest::deserialize(Value::Object(object))?;
        (status.identity, status.counters) = (rest.identity, rest.counters);
        Ok(status)
    }
}

impl Control {
    pub const FROM_UPGRADE: &str = "upgrade";

    /// Whether an upgrade has set the value, and no operator has confirmed it.
    #[doc(hidden)]
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.from == Self::FROM_UPGRADE
    }
}

/// Moves the value of `key`, if there is one, into `field`.
#[inline(never)]
fn take<T: DeserializeOwned>(
    keys: &mut Map<String, Value>,
    key: &str,
    field: &mut T,
) -> Result<(), serde_json::Error> {
    if let Some(value) = keys.shift_remove(key) {
        let at_key = |error| serde_json::Error::custom(format_args!("status key `{key}`: {error}"));
        *field = T::deserialize(value).map_err(at_key)?;
    }
    Ok(())
}

impl std::fmt::Display for SnapshotProgress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (step, done) = (quorate_base::text::escape::text(&self.step), self.done_bytes);
        match self.total_bytes.filter(|total| *total > 0) {
            Some(total) => {
                write!(f, "{step}, {}% ({done} of {total} bytes)", done.saturating_mul(100) / total)
            }
            None => write!(f, "{step}, {done} bytes"),
        }
    }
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
