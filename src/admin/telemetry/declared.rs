//! The code, the fields and the text of each event that the runtime reports.
//!
//! Each row becomes a method of [`EventSink`]. The events of the decision code are in
//! `control/event/describe.rs`, and `control/event/code.rs` explains each code to operators.

use core::fmt::Display;
use core::net::{IpAddr, SocketAddr};

use serde_json::Value;

use super::event_sink::{EventCode, EventSink, Severity};
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::locations::RecordId;
use quorate_base::frame::versions::{ApplyStop, VersionRange};
use quorate_base::text::counted;
use quorate_base::types::{Generation, NodeId, Position, Sequence};
use quorate_control::event::fields::object;
use quorate_journal::snapshot::Stamp;
use quorate_machine::service::Rejection;
use quorate_transport::stream::path_mtu::setting_for;

/// A field that holds the text of a value.
type Text<'a> = &'a dyn Display;

/// Each row is `method(fields; other arguments) => CODE as Severity [object with more fields]
/// { computed fields } "text", arguments;`, of which only the method, the code and the text are
/// required. The name of a field is its JSON key, which never changes.
macro_rules! events {
    ($(
        $name:ident($($field:ident: $type:ty),* $(; $($other:ident: $other_type:ty),+)?)
            => $code:ident $(as $severity:ident)? $([$base:expr])?
            $({ $($key:ident: $value:expr),+ })? $text:literal $(, $argument:expr)*;
    )*) => {
        #[allow(clippy::too_many_arguments)] // one for each field
        impl EventSink {$(
            #[doc(hidden)]
            pub fn $name(&mut self $(, $field: $type)* $($(, $other: $other_type)+)?) {
                let text = format!($text $(, $argument)*);
                let fields = object(
                    &[$($base)?],
                    &[$((stringify!($field), &$field),)* $($((stringify!($key), &$value),)+)?],
                );
                let severity: &[Severity] = &[$(Severity::$severity)?];
                self.publish(severity.first().copied(), EventCode::$code, text, fields);
            }
        )*}
    };
}

// Start, stop and administration.
events! {
    node_created() => NODE_CREATED "created a new node: the data directory had no node state";
    node_started(tail: Position, entry: Sequence; report: Text<'_>) => NODE_STARTED
        "started: the log ends at entry {entry} (diagnostics: {report})";
    started_from_peer_snapshot(position: Position) => NODE_STARTED
        "installed another node's snapshot; the log continues at {position}";
    snapshot_restored(; stamp: &Stamp) => NODE_STARTED [snapshot_fields(stamp)]
        "restored the snapshot {}", snapshot_text(stamp);
    loopback_replaced(host: &str, loopback: IpAddr, address: IpAddr) => NODE_STARTED
        "{host} resolves to {loopback} on this host, so the node uses {address}";
    node_stopped(restart: bool; why: &str) => NODE_STOPPED { synced: true } "stopped: {why}";
    node_failed(; why: &str) => NODE_STOPPED as Error { synced: false, restart: false }
        "stopped: {why}";
    restart_failed(; why: &str) => RESTART_FAILED "{why}";
    poll_failed(error: Text<'_>) => POLL_FAILED "the control thread cannot poll its sockets: {error}";
    host_refused(; what: impl Display) => HOST_REFUSED "{what}";
    events_dropped(output: &str, dropped: u64) => EVENTS_DROPPED
        "dropped {} because {output} was blocked or failing", counted(dropped, "event");
    admin_command(who: &str, order: &str, outcome: &str; result: &str) => ADMIN_COMMAND
        "caller {who} sent admin command {order:?}: {result}";
    admin_denied(who: &str, order: &str, role: Text<'_>, count: u64; why: &str) => ADMIN_DENIED
        "{why} ({count} denied so far)";
    group_stopped(position: Position, entry: Sequence) => GROUP_STOPPED
        "the cluster stops after entry {entry}, at position {position}";
    group_stop_failed(peers: &[NodeId]; why: &str) => GROUP_STOP_FAILED "{why}";
}

// Members, sites and upgrades.
events! {
    member_list(members: &Value; list: &str) => MEMBER_LIST "the members are {list}";
    member_added(peer: u16, name: &str, data: &str) => MEMBER_ADDED
        "node {peer} ({name:?}) was added to the cluster at {data}";
    member_removed(peer: u16, name: &str) => MEMBER_REMOVED
        "node {peer} ({name:?}) was removed from the cluster";
    node_removed() => NODE_REMOVED "this node was removed from the cluster";
    removal_reported(peer: NodeId) => NODE_REMOVED
        "this node was removed from the cluster, according to node {peer}";
    priority_changed(peer: u16, priority: u8, before: u8) => PRIORITY_CHANGED
        "the priority of node {peer} changed from {before} to {priority}";
    catch_up_too_slow(received_per_second: u64, growth_per_second: u64) => CATCH_UP_TOO_SLOW
        "this node cannot catch up: it receives {received_per_second} bytes a second, and the \
         log grows by {growth_per_second}";
    few_voters(voters: usize, configured: usize) => FEW_VOTERS
        "only {voters} of {configured} voters can vote, so committed entries have fewer copies \
         than intended; run `quorate member promote` for the others. After a site take-over, only \
         start this site's other members, which vote as soon as they have caught up";
    members_disagree(differences: &[String]) => MEMBERS_DISAGREE
        "the configuration file and the log disagree about members, and the log is used: {}. \
         Update the file; or, if all addresses have changed, stop the nodes and run `quorate \
         readdress` on each", differences.join("; ");
    readdressing() => READDRESSED { committed: false }
        "using the member addresses of the configuration file until the log has them";
    readdressed() => READDRESSED { committed: true } "the new member addresses are committed";
    name_resolved(peer: NodeId, host: &str, address: IpAddr) => NAME_RESOLVED
        "node {peer}: {host} resolves to {address}";
    name_unresolved(peer: NodeId, host: &str, error: &str) => NAME_UNRESOLVED
        "node {peer}: cannot resolve {host}, retrying: {error}";
    member_misplaced(peer: NodeId, sender: SocketAddr, address: SocketAddr) => NAME_UNRESOLVED
        "node {peer} sends from {sender}, but its name resolves to {address} on this host; \
         ignoring its messages. Check DNS and /etc/hosts on both hosts, and node.bind on that one";
    member_sends_from_elsewhere(peer: NodeId, sender: SocketAddr, address: SocketAddr)
        => PEER_REJECTED
        "node {peer} sends from {sender}, but the member list has {address}. If its host has both \
         addresses, set node.bind = \"{}\" there, and restart it", address.ip();
    leader_process_gone(peer: NodeId) => LEADER_PROCESS_GONE
        "the leader, node {peer}, refused a connection and does not answer; not waiting for the \
         leader timeout";
    site_switch_begun(site: &str) => SITE_SWITCH_BEGUN "the switch to site {site} has begun";
    site_switch_done(site: &str) => SITE_SWITCH_DONE "the switch to site {site} is complete";
    site_switch_stalled(site: &str) => SITE_SWITCH_STALLED
        "the switch to site {site} makes no progress; check `quorate site list`";
    peer_too_old(peer: NodeId, feature_level: u64, in_use: u64) => PEER_REJECTED
        "ignoring node {peer}: its release supports feature level {feature_level}, but the log \
         uses level {in_use}. Stop it, move its data directory aside, and start it with this release";
    feature_level_raised(level: u64) => FEATURE_LEVEL_RAISED
        "feature level {level} is in force: releases without it cannot join";
    upgrade_finalizing(level: u64) => UPGRADE_FINALIZING
        "the upgrade is being finalized: this node cannot go back to an older release";
}

// Forced recovery.
events! {
    new_cluster_forced(by: &str, generation: Generation, entry: Sequence) => NEW_CLUSTER_FORCED
        "{by} forced a new cluster: this node is the only voter of generation {generation}, which \
         continues after entry {entry}";
    recovery_interrupted(generation: Generation) => RECOVERY_INTERRUPTED
        "forcing generation {generation} on this node was interrupted, so it follows no leader. \
         Run `quorate recover` again; a designated primary does so automatically";
    interrupted_recovery_settled(generation: Generation, finished: bool)
        => RECOVERY_INTERRUPTED as Warning
        "a forced recovery on this node was interrupted. This start has {} generation {generation}",
        if finished { "finished it, and the node is the only voter of" }
        else { "undone it, and the node is still in" };
    recovery_failed(error: Text<'_>; action: &str) => RECOVERY_FAILED "{action} failed: {error}";
    solo_started(generation: Generation, entry: Sequence) => SOLO_STARTED
        "the other voter is unreachable: this node, the designated primary, continues alone after \
         entry {entry} in generation {generation}";
    solo_refused() => SOLO_REFUSED
        "this node does not continue alone: its log no longer shows it as the designated primary, \
         or it is provisional";
    log_discarded(by: &str, all: bool, entry: Sequence) => LOG_DISCARDED
        "{by} discarded {} of this node, after entry {entry}",
        if all { "the whole log" } else { "the divergent entries" };
    log_overwritten(peer: NodeId) => LOG_OVERWRITTEN
        "an operator's decision replaces this node's history: it discards the \
         entries that the leader, node {peer}, lacks";
    state_reset(by: &str, entry: Sequence) => STATE_RESET
        "{by} reset the diverged state to entry {entry}; the log is replayed";
    split_brain(peer: NodeId, generation: Generation) => SPLIT_BRAIN
        "split brain: node {peer} is in generation {generation}, which has its own leader; run \
         `quorate stop --cluster` on one side, and choose a history";
    split_brain_ended() => SPLIT_BRAIN_ENDED "this node no longer hears two leaders";
    rival_history(peer: NodeId, generation: Generation; since_fork: Text<'_>) => RIVAL_HISTORY
        "another history has commands that no recovery has given up, and may be the real one. \
         Since the fork, {since_fork}";
    history_superseded(generation: Generation; why: Text<'_>) => HISTORY_SUPERSEDED "{why}";
    logs_incomplete(; what: Text<'_>) => LOGS_INCOMPLETE
        "{what}; `quorate status` names the next command";
    member_discarded(
        peer: NodeId, generation: Generation, first: Sequence, last: Sequence, commands: u64,
        all: bool
    ) => MEMBER_DISCARDED
        "node {peer} has discarded entries {first} to {last}, with {}, to leave generation \
         {generation}. {}. Its Q-1122 names the file that holds them", counted(commands, "command"),
        if all { "That was its whole log, and the part after the histories diverged is lost" }
        else { "They are lost, and clients may have had replies for them" };
    always_follower() => ALWAYS_FOLLOWER
        "DELTACONTROL_ALWAYS_SLAVE=YES: this process never leads. It votes \
         only while the nodes without this mode are a majority";
    overwrite_used(peer: NodeId, generation: Generation) => STARTUP_OVERWRITE_USED
        "DELTACONTROL_SLAVE_STARTUPOVERWRITE=YES: this node cannot join generation {generation}, \
         led by node {peer}, and overwrites it with its own log";
    overwrite_ignored(; why: &str) => STARTUP_OVERWRITE_IGNORED
        "ignoring DELTACONTROL_SLAVE_STARTUPOVERWRITE=YES: {why}";
}

// The log and the snapshots on disk.
events! {
    disk_failed(error: &str) => DISK_FAILED "{error}";
    write_failed(error: Text<'_>; what: &str) => DISK_FAILED "cannot write {what}: {error}";
    divergence_not_recorded(error: Text<'_>) => DISK_FAILED
        "cannot record the divergence: {error}; do not restart this node";
    data_rolled_back(; how: Text<'_>) => DATA_ROLLED_BACK "{how}";
    synced_entries_lost(entry: Sequence, position: Position; why: Text<'_>) => SYNCED_ENTRIES_LOST
        "{why}";
    loss_accepted(by: &str, entry: Sequence, position: Position, truncated: bool,
        file: Option<&str>, superseded_segments: u64; what: &str)
        => LOSS_ACCEPTED "{by} accepted the loss of {what}";
    restore_undone(entry: Sequence; why: Text<'_>) => RESTORE_UNDONE "{why}";
    torn_write_truncated(from: Position, to: Position, entries: u64, file: &str) => TAIL_DISCARDED
        "truncated a torn write: {} from {from} to {to}; saved in {file}",
        counted(entries, "entry");
    truncation_report_failed(from: Position, to: Position, error: Text<'_>)
        => TRUNCATION_REPORT_FAILED "cannot count the entries truncated from {from} to {to}: {error}";
    allocation_failed(segment: Position, key: &str, error: Text<'_>; what: &str)
        => SEGMENT_ALLOCATION_FAILED
        "cannot allocate the {what} of the segment at {segment}: {error}. Retrying; commands are \
         rejected once the log reaches it. Check {key}";
    allocation_resumed(segment: Position) => SEGMENT_ALLOCATION_RESUMED
        "segment allocation resumed at {segment}";
    hot_tier_recreated() => HOT_TIER_RECREATED
        "the hot tier's folder was emptied or removed, and has been recreated; restart the node to \
         restore its counters file";
    corruption_found(file: &str, offset: u64, segment: Position, position: Position; what: Text<'_>)
        => CORRUPTION_FOUND "corruption found: {what}";
    corruption_vanished(segment: Position) => CORRUPTION_VANISHED
        "the segment at {segment} reads correctly again without a repair";
    segments_purged(segments: u64, first: Position) => SEGMENTS_PURGED
        "purged {}; the log begins at {first}", counted(segments, "segment");
    member_log_released(peer: NodeId, free_bytes: Option<u64>) => MEMBER_LOG_RELEASED
        "the disk is short of space, so log that node {peer} lacks is no longer kept for it; that \
         node may have to catch up from a snapshot";
    archive_failed(segment: Position, error: Text<'_>) => ARCHIVE_FAILED
        "cannot archive the segment at {segment}, so it is kept: {error}";
    purge_failed(error: Text<'_>) => PURGE_FAILED "cannot purge old segments: {error}";
    snapshot_taken(; stamp: &Stamp) => SNAPSHOT_TAKEN [snapshot_fields(stamp)]
        "took a snapshot {}", snapshot_text(stamp);
    snapshot_failed(error: Text<'_>, remedy: &str) => SNAPSHOT_FAILED
        "cannot take a snapshot: {error}; {remedy}";
    snapshot_unusable(position: Position, error: Text<'_>, file: Option<&str>) => SNAPSHOT_UNUSABLE
        "the snapshot at {position} cannot be used: {error}{}",
        file.map_or_else(String::new, |file| format!("; moved to {file}"));
    snapshot_not_stored(error: Text<'_>) => SNAPSHOT_NOT_STORED
        "cannot store the snapshot that this node needs to catch up: {error}; retrying";
    snapshot_installed(position: Position, tail: Position) => SNAPSHOT_INSTALLED
        "the snapshot at {position} replaces this node's log, which ends at {tail}";
    snapshot_install_failed(position: Position, error: Text<'_>) => SNAPSHOT_INSTALL_FAILED
        "cannot install the snapshot at {position}: {error}";
    snapshots_behind(backlog_bytes: u64) => SNAPSHOTS_BEHIND
        "snapshots are {backlog_bytes} bytes of log behind; the log on disk grows until they catch up";
    intake_slowed(peer: NodeId, bytes_per_second: u64) => INTAKE_SLOWED
        "slowing commands to {bytes_per_second} bytes of log a second, so that the snapshots of \
         node {peer} keep up";
    intake_restored() => INTAKE_RESTORED "commands are no longer slowed";
    replay_hashes_unread(error: &str; file: &str) => REPLAY_UNCHECKED
        "cannot read all of {file}: {error}; replay is not fully checked";
    replay_hashes_unwritten(error: &str; file: &str) => REPLAY_UNCHECKED
        "cannot write {file}: {error}; a replay of the newest entries would not be checked";
}

// Output streams.
events! {
    output_repaired(damaged_bytes: u64, discarded_bytes: u64, rebuilt: u64) => OUTPUT_REPAIRED
        "repaired the output files: removed {damaged_bytes} torn or corrupt bytes and \
         {discarded_bytes} bytes of a discarded history, and rebuilt {rebuilt} messages from \
         before the newest snapshot";
    output_filled(rebuilt: u64, source: &str) => OUTPUT_REPAIRED
        "restored {rebuilt} missing output messages from {source}";
    output_missing(messages: u64, entry: Sequence) => OUTPUT_MISSING
        "this node lacks {messages} output messages up to entry {entry}, and its log cannot \
         rebuild them; it will fetch them from the other members";
    output_lost(messages: u64) => OUTPUT_MISSING as Warning
        "{messages} output messages are lost: the log cannot rebuild them, and no other member has them";
    output_stalled(full_ms: u64) => OUTPUT_STALLED
        "the output queue has been full for {full_ms} ms; this node applies entries only as fast \
         as the disk of output/ accepts their messages";
    output_failed(action: &str, error: Text<'_>) => OUTPUT_FAILED
        "cannot {action} an output file, and will try again: {error}";
    output_dropped(messages: u64) => OUTPUT_DROPPED
        "dropped {messages} output messages that cannot be written, and will drop more until the \
         disk works; the log is kept to rebuild them";
    output_corrupt(file: &str, offset: u64) => OUTPUT_CORRUPT "{file} is corrupt at offset {offset}";
    output_deleted(file: &str) => OUTPUT_CORRUPT { offset: 0_u64 }
        "{file} was deleted by another program";
    output_purged(segments: u64) => OUTPUT_PURGED
        "purged {}", counted(segments, "output segment");
    messages_kept(identity: &str, stream: &str, next: u64) => MESSAGES_KEPT
        "{identity} has not read {stream} from message {next} on; keeping those messages beyond their retention";
    messages_released(identity: &str, stream: &str, next: u64) => MESSAGES_RELEASED
        "{identity} has not read {stream} from message {next} on, and this node has deleted that message";
    subscribers_refused(count: u64, last: &str) => SUBSCRIBER_REFUSED
        "refused subscribers, {count} so far; the latest: {last}";
    mold_failed(count: u64, last: &str) => MOLD_FAILED
        "cannot publish over MoldUDP64, {count} so far; the latest: {last}";
}

// The service.
events! {
    service_panicked(thread: &str, id: Option<EntryId>, message: &str, location: Option<&str>;
        text: &str) => SERVICE_PANICKED {
        entry: id.map(|id| id.sequence), position: id.map(|id| id.position),
        checksum: id.map(|id| format!("{:08x}", id.checksum.0))
    } "{text}";
    query_panicked(message: &str, location: Option<&str>; panic: Text<'_>) => QUERY_PANICKED
        "the service panicked on a query, which was rejected: {panic}";
    slow_request(kind: &str, name: &str, session: Option<u64>, duration_ms: u64, running: bool)
        => SLOW_REQUEST "{kind} {name}{} {} {duration_ms} ms, in which the node did nothing else",
        session.map_or_else(String::new, |session| format!(" of session {session}")),
        if running { "is still running after" } else { "took" };
    apply_paused(id: EntryId, unapplied: bool) => APPLY_PAUSED
        "applying is paused before entry {id}{}",
        if unapplied { "" } else { "; this node may have applied it before" };
    panicked_alone(id: EntryId, applied_by: Option<NodeId>) => PANICKED_ALONE
        "entry {id} cannot be skipped, because {}",
        applied_by.map_or_else(|| "this node may have applied it before".to_owned(), |node| format!("node {node} has applied it"));
    entry_skipped(id: EntryId) => ENTRY_SKIPPED "the cluster skips entry {id}";
    apply_resumed(id: EntryId) => APPLY_RESUMED "applying resumes at entry {id}";
    timer_failing(timer: u64, failures: u64; why: Rejection) => TIMER_FAILING { rejection: why.0 }
        "timers keep failing, {failures} times so far; timer {timer} was {why}";
    hook_failed(failures: u64; why: Rejection) => HOOK_FAILED { rejection: why.0 }
        "a session or upgrade hook lost an event, a message or a timer, or stored an unreadable \
         value, {failures} times so far; it was {why}";
    consumer_stalled(event: u64, waiting: u64) => CONSUMER_STALLED
        "no consumer acknowledges service event {event}; {waiting} waiting";
    call_result_rejected(event: u64, rejected: u64; why: Rejection)
        => CALL_RESULT_REJECTED { rejection: why.0 }
        "the result of service event {event} was {why}; {rejected} rejected so far";
    event_backlog(waiting: u64) => EVENT_BACKLOG
        "{waiting} service events are unfinished; the sessions or timers that emitted them wait for the handler";
    timers_waiting(waited_ms: u64, waiting: u64) => TIMERS_WAITING
        "due timers have waited {waited_ms} ms behind {waiting} unfinished service events; \
         raise events_max, or speed up the handler";
    calls_held(held: u64) => CALLS_HELD
        "calls are held, {held} so far, because lost entries may have made them already; see `quorate calls list`";
    events_interrupted(waited_ms: u64) => EVENTS_INTERRUPTED
        "service events are still under way after {waited_ms} ms; the next leader delivers them again";
    overloaded(sessions: u64) => OVERLOADED
        "commands arrive faster than the service applies them, so sessions take turns; {sessions} open";
    state_disputed(entry: Sequence, peer: NodeId) => STATE_DISPUTED
        "the state has diverged from that of node {peer} by entry {entry}; start the absent \
         voters, so that a majority decides which is right";
    service_upgraded(from: u32, to: u32, entry: Sequence) => SERVICE_UPGRADED
        "service version {to} replaces version {from} at entry {entry}";
    version_unsupported(version: u32, entry: Sequence; build: VersionRange, why: ApplyStop)
        => SERVICE_VERSION_UNSUPPORTED { oldest: build.oldest, newest: build.newest } "{why}";
    replay_mismatch(version: u32, first: Sequence, last: Sequence; why: ApplyStop)
        => REPLAY_MISMATCH "{why}";
    limit_raised(limit: &str, from: u64, to: u64, entry: Sequence) => LIMIT_RAISED
        "the limit {limit} rises from {from} to {to} at entry {entry}";
    limit_exceeds_room(limit: &str, value: u64, room: u64, entry: Sequence; why: ApplyStop)
        => LIMIT_EXCEEDS_ROOM "{why}";
    schema_refused(entry: Sequence, change: &str; why: ApplyStop) => SCHEMA_REFUSED "{why}";
    types_unreadable(types: &str; why: ApplyStop) => SCHEMA_REFUSED "{why}";
    schema_risk(places: &[String]; what: &str) => SCHEMA_RISK "{what}: {}", places.join("; ");
    build_refused(; why: ApplyStop) => SCHEMA_REFUSED "{why}";
    overflow_unchecked(; why: &str) => OVERFLOW_UNCHECKED "{why}";
    schema_partial(places: &[String]) => SCHEMA_PARTIAL
        "the schema does not cover these types: {}", places.join("; ");
}

// The network and the clock.
events! {
    multicast_in_use(peer: NodeId) => MULTICAST_IN_USE
        "node {peer} receives multicast; sending by multicast";
    unicast_fallback(peer: NodeId; had_multicast: bool) => UNICAST_FALLBACK
        "node {peer} {} multicast; sending by unicast",
        if had_multicast { "stopped receiving" } else { "does not receive" };
    path_mtu_reduced(peer: NodeId, datagram_bytes: u64; before: u64) => PATH_MTU_REDUCED
        "the path to node {peer} drops datagrams of {before} bytes but delivers heartbeats (small \
         MTU); sending at most {datagram_bytes} bytes. Correct the MTU, or set \
         transport.datagram_bytes = {}", setting_for(datagram_bytes as usize);
    path_mtu_restored(peer: NodeId, datagram_bytes: u64) => PATH_MTU_RESTORED
        "the path to node {peer} carries {datagram_bytes} bytes again";
    data_path_blocked(peer: NodeId; remedy: &str) => DATA_PATH_BLOCKED
        "node {peer} answers control messages but does not acknowledge the log. {remedy}; `quorate \
         doctor` tests the network. A full disk on that node has the same effect";
    send_failed(errno: u64, failures: u64) => SEND_FAILED
        "cannot send on the data socket: {}; {} so far",
        std::io::Error::from_raw_os_error(errno as i32), counted(failures, "datagram");
    control_datagrams_dropped(; counts: Value, text: &str) => CONTROL_DATAGRAMS_DROPPED [counts]
        "{text}";
    clock_jumped(jump_ns: i64) => CLOCK_JUMPED "the wall clock jumped by {jump_ns} ns";
    clock_skewed(skew_ms: i64) => CLOCK_SKEWED
        "this host's wall clock is {} ms {} the cluster's, and is not used for cluster time. Check \
         the time synchronization of all hosts",
        skew_ms.unsigned_abs(), if skew_ms > 0 { "ahead of" } else { "behind" };
    clock_recovered() => CLOCK_RECOVERED "this host's wall clock is used for cluster time again";
    cluster_time_ahead(ahead_ms: i64) => CLUSTER_TIME_AHEAD
        "cluster time is {ahead_ms} ms ahead of the wall clock, and stands still until the clock \
         reaches it; timers wait until then. Check the time synchronization of all hosts";
}

// Keys, certificates and logins.
events! {
    keys_reloaded(group: &[u8], client: &[u8], certificate_until: Option<&str>, encryption: &str)
        => KEYS_RELOADED "reloaded the keys: group {group:?}, client {client:?}{}",
        certificate_until.map_or(String::new(), |until| format!("; certificate valid until {until}"));
    keys_not_reloaded(error: &str) => KEYS_RELOADED as Warning
        "cannot reload the keys, so the old ones stay in use: {error}";
    key_file_replaced(peer: NodeId) => KEY_FILE_REPLACED
        "keys.file was from before a rotation, and has been replaced with that of node {peer}";
    operators_changed(issued: &[String], revoked: &[String]) => OPERATORS_CHANGED
        "the list of operators has changed: issued [{}], revoked [{}]", issued.join(", "), revoked.join(", ");
    operators_not_stored(error: &str) => OPERATORS_CHANGED as Warning
        "cannot store the list of operators: {error}";
    encryption_changed(encryption: &str; meaning: &str) => ENCRYPTION_CHANGED "{meaning}";
    datagrams_unauthenticated(; counts: Value, summary: &str) => UNAUTHENTICATED_DATAGRAMS [counts]
        "refused unauthenticated datagrams: so far {summary}";
    identity_key_missing(identity: &str) => IDENTITY_KEY_MISSING
        "keys.file lacks the identity key of the credential of {identity}, so this node cannot \
         authenticate that client";
    names_suspended(names: u64; remedy: &str) => NAMES_SUSPENDED
        "session names are suspended ({names} in all), so their identities can open no new name; \
         {remedy}";
    names_restarted(names: u64, identity: &str) => NAMES_RESTARTED
        "session names have lost their credential, and start again at 0 ({names} in all, the last \
         of {identity}); to continue a journal, run `quorate names keep` before its client starts";
    own_certificate_problem(certificate_until: &str; problem: &str) => CERTIFICATE_PROBLEM
        "{problem}";
    peer_unproven(remote: &str, error: Text<'_>) => CERTIFICATE_PROBLEM
        "no catch-up connection: {remote} {error}";
    repair_peer_unproven(peer: &str; error: Text<'_>) => CERTIFICATE_PROBLEM
        "no catch-up connection: {peer} {error}";
}

#[cfg(feature = "http")]
events! {
    http_certificate_problem(error: &str) => CERTIFICATE_PROBLEM "{error}";
    http_certificate_unusable(error: &str) => HTTP_CERTIFICATE_UNUSABLE "{error}";
    login_failed(remote: IpAddr, error: &str) => LOGIN_FAILED
        "refused an operator login from {remote}: {error}";
    http_refused(; counts: &[(&str, u64)]) => HTTP_REFUSED [counts.iter().copied().collect()]
        "refused HTTP requests: so far {}",
        counts.iter().map(|(why, count)| format!("{count} {why}")).collect::<Vec<_>>().join(", ");
}

// Locations.
events! {
    location_changed(kind: &str, id: RecordId, change: &str, by: Text<'_>, entry: Sequence)
        => LOCATION_CHANGED "{by} {change} {kind} {id:?}, entry {entry}";
    location_owner_changed(location: RecordId, in_charge: &Value; text: &str)
        => LOCATION_OWNER_CHANGED "{text}";
    location_conflict(location: RecordId, incidents: u32) => LOCATION_CONFLICT
        "location {location:?}: the edge and the cluster were both active ({incidents} open \
         incidents); see `quorate location incidents`";
    edge_connected(location: RecordId, owner: &str; verdict: Text<'_>) => EDGE_CONNECTED
        "location {location:?}: {verdict}";
    edge_rejected(location: RecordId, from: IpAddr; claim: &str, why: &str) => EDGE_REJECTED
        "rejected {from}, claiming to be {claim} of location {location:?}: {why}";
    module_report(; text: &str) => MODULE_REPORT "{text}";
    modules_failing(location: &str, modules: u32; text: &str) => MODULES_FAILING "{text}";
    module_warning(; text: &str) => MODULE_REPORT as Warning "{text}";
}

fn snapshot_fields(stamp: &Stamp) -> Value {
    let (last, hash) = (&stamp.before, format!("{:016x}", stamp.state_hash));
    serde_json::json!({
        "position": last.position.0, "sequence": last.sequence.0, "state_hash": hash,
        "bytes": stamp.state_bytes,
    })
}

fn snapshot_text(stamp: &Stamp) -> String {
    let (last, bytes, hash) = (&stamp.before, stamp.state_bytes, stamp.state_hash);
    let (entry, position) = (last.sequence, last.position);
    format!("at entry {entry}, position {position}: {bytes} bytes, state hash {hash:016x}")
}
