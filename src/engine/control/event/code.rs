//! The catalogue of event codes. The table in `docs/reference/events.md` is generated from it.
//!
//! Q-1001 to Q-1015 correspond to the messages HA-1001 to HA-1015 of Qpid Broker-J.

use core::fmt;

/// How urgently an event needs an operator's attention.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Severity {
    /// Normal operation.
    Info,
    /// The node works, but is degraded or has worked around a fault.
    Warning,
    /// The node cannot do its job, or data is corrupt or may be lost.
    Error,
}

impl Severity {
    /// `info`, `warning` or `error`, as in `events.jsonl`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The stable code of an event, displayed as `Q-1170`. The constants can be used as patterns.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct EventCode(u16);

/// One entry of [`EventCode::CATALOGUE`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct EventInfo {
    /// The code that this entry describes.
    pub code: EventCode,
    /// The name of the code's constant, such as `CORRUPTION_FOUND`.
    pub name: &'static str,
    /// The usual severity. `meaning` says when an event has another one.
    pub severity: Severity,
    /// What happened, in Markdown.
    pub meaning: &'static str,
    /// What an operator should do, in Markdown. Empty if no action is needed.
    pub action: &'static str,
}

impl EventCode {
    /// The code with this number, whether or not this version knows it.
    #[must_use]
    pub const fn new(number: u16) -> Self {
        Self(number)
    }

    /// The number after `Q-`.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }

    /// The catalogue entry, or `None` for a code that this version does not know.
    #[must_use]
    pub fn info(self) -> Option<&'static EventInfo> {
        Self::CATALOGUE.iter().find(|info| info.code == self)
    }
}

impl fmt::Display for EventCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Q-{}", self.0)
    }
}

macro_rules! catalogue {
    ($($number:literal $name:ident $severity:ident $meaning:literal $action:literal,)*) => {
        impl EventCode {
            $(
                #[doc = concat!("Q-", $number, ": ", $meaning)]
                pub const $name: Self = Self($number);
            )*

            /// Every code, in ascending order.
            pub const CATALOGUE: &'static [EventInfo] = &[$(EventInfo {
                code: Self::$name,
                name: stringify!($name),
                severity: Severity::$severity,
                meaning: $meaning,
                action: $action,
            }),*];
        }
    };
}

catalogue! {
    1001 NODE_CREATED Info
        "The node started with an empty data directory."
        "None if the node is new or was emptied on purpose. It votes once a leader admits it.",
    1002 NODE_REMOVED Warning
        "This node was removed from the cluster. Its `standing` is `removed`."
        "Stop the node.",
    1003 MEMBER_ADDED Info "A node was added to the member list." "",
    1004 MEMBER_REMOVED Info
        "A node was removed from the member list."
        "Stop that node if it still runs.",
    1005 MEMBER_REACHABLE Info "A member is reachable." "",
    1006 MEMBER_UNREACHABLE Warning
        "A member stopped responding."
        "Check that node and the network path to it.",
    1007 TRANSFER_STARTED Info
        "A leadership transfer started: on command, by priority failback, or because the leader's disk is unhealthy. Q-1115 or Q-1116 follows."
        "",
    1008 PEER_REJECTED Warning
        "A peer is not a member at its address, is in another generation, lacks the feature level in use, or has a different `[group]` or `[[members]]` setting. Its messages are ignored."
        "Compare the named key on both nodes, correct the peer's `node.bind`, upgrade the peer, or stop the unknown node.",
    1009 QUORUM_LOST Error
        "The leader lost its quorum and stepped down."
        "Bring the missing voters back. No committed entry was lost.",
    1010 ROLE_CHANGED Info "This node became leader or follower." "",
    1012 PRIORITY_CHANGED Info "A member's priority changed." "",
    1014 LOG_TRUNCATED Info
        "Entries that conflict with the leader's log were truncated and saved in `quarantine/`."
        "",
    1015 SETTING_CHANGED Info "A cluster setting was changed with `quorate set`." "",
    1101 QUORUM_REACHED Info "The leader has a quorum." "",
    1102 CATCH_UP_NEEDED Info
        "This node needs entries that the leader no longer holds in memory."
        "If it recurs on a running node, the node is too slow or often disconnected.",
    1103 LOG_DIVERGED Error
        "This node's log contradicts the leader's at a committed position. The node does not follow."
        "Keep both logs and report it. This is a bug, or the files were modified.",
    1104 TAIL_DISCARDED Info
        "At start: a torn write at the end of the log was truncated. Later, as an error: truncated entries had been acknowledged and may have been committed."
        "After an error, run `quorate log dump` on the quarantined file and compare it with the replies that clients received.",
    1105 STATE_HASH_MISMATCH Error
        "This node's state hash differs from the majority's. The node halts."
        "The service is not deterministic, a rule has changed without a new service version, or memory is faulty. Run `quorate rejoin` to copy the cluster's state, or fix the cause and run `quorate recover --rebuild-state`.",
    1106 NO_MAJORITY_STATE Error
        "No majority agrees on the state hash. Every node halts."
        "The service is not deterministic, or memory is faulty. Fix the cause, then run `quorate recover --rebuild-state`.",
    1107 DISK_FAILED Error
        "A write or sync failed. The node stops acknowledging and exits with code 3."
        "Repair the disk and restart the node. A failed sync is never retried; recovery rewrites the unsynced data.",
    1108 SEGMENT_ALLOCATION_FAILED Error
        "The next log segment cannot be allocated."
        "Free space or inodes in `node.data_dir` or `node.hot_dir`, as the text says.",
    1109 SEGMENT_ALLOCATION_RESUMED Info "Log segments can be allocated again." "",
    1110 FOREIGN_DATAGRAMS Warning
        "The data port receives datagrams of another cluster or protocol version. They are counted and ignored."
        "Give each cluster its own addresses and multicast group.",
    1111 BAD_FRAME Warning
        "A received frame failed its checksum and is requested again."
        "If it recurs, check the network cards and memory of both hosts.",
    1112 NODE_RECOVERING Warning
        "This node may have lost acknowledged entries: it has no state, or lost power at durability `memory`. It waits for a leader to readmit it."
        "If there is no leader, run `quorate status`, which names the next command.",
    1113 GROUP_BOOTSTRAPPED Info "The cluster was bootstrapped." "",
    1114 CLOCK_JUMPED Warning "The wall clock jumped." "Check the host's time synchronization.",
    1115 TRANSFER_COMPLETED Info "A leadership transfer completed." "",
    1116 TRANSFER_FAILED Warning
        "A leadership transfer failed."
        "Retry when the target has caught up.",
    1117 NODE_READMITTED Info "This node was readmitted as a voter." "",
    1118 LOG_SYNC_STARTED Info
        "A node that cannot become leader has the newest log. This node copies it before the election."
        "If it recurs, check that the nodes reach each other at `members.*.catch_up`.",
    1119 CATCH_UP_STARTED Info
        "This node started to copy the log from another node. Meanwhile it does not count towards commit."
        "",
    1120 CATCH_UP_COMPLETED Info
        "This node has copied all that one source had. The event gives the bytes from that source. The node follows the leader's stream again, or starts another transfer if it is still behind."
        "",
    1121 CATCH_UP_FAILED Warning
        "Catch-up from one node failed and is retried with the others. Each reason is reported once. A source that merely lacks the entries is reported only if catch-up makes no progress for 5 s."
        "No response: check `members.*.catch_up` and the firewall. Too slow: check that node's link and disk. Cannot write: check this node's disk. Other generation: if the leader's history is the real one, run `quorate rejoin`. Log could not be used: check that there is a leader, and look for Q-1103 or Q-1182. If only this node was restored, run `quorate rejoin`.",
    1122 TRUNCATION_REPORT Warning
        "Counts the entries, commands and sessions that were truncated (Q-1014, Q-1104, Q-1184) or replaced by a snapshot (Q-1154)."
        "If `promised_entries` is not 0, inspect the named file with `quorate log dump`.",
    1123 TRUNCATION_REPORT_FAILED Warning
        "Truncated entries could not be counted."
        "Run `quorate log loss`.",
    1124 GROUP_STOPPED Info "The whole cluster stops at the same entry." "",
    1125 GROUP_STOP_FAILED Warning
        "`quorate stop --cluster` failed and the cluster keeps running."
        "Check the named node and retry.",
    1126 CATCH_UP_TOO_SLOW Warning
        "For 30 seconds, the log has grown faster than this node has fetched it. The event gives both rates. Repeated every minute."
        "If the link, or this node's disk or CPU, is fully used, give it a faster one or lower the load. If all are idle, packet loss limits the transfer, which uses up to 32 TCP connections. Check that no firewall limits their number and that all nodes run this release, and reduce the loss.",
    1130 SNAPSHOT_TAKEN Info "A snapshot was taken." "",
    1131 SNAPSHOT_UNUSABLE Warning
        "A snapshot is unusable."
        "Check the disk, and replace it if this recurs.",
    1132 SNAPSHOT_FAILED Warning
        "A snapshot could not be taken. The node retries after about 10 seconds."
        "Do what the event says. The cause may be the disk, an unreadable log, or the service's own code.",
    1140 ADMIN_COMMAND Info
        "Audit record of an admin command: the user, the command and the outcome. If a change of members is accepted but then refused, a second record gives the reason."
        "",
    1141 ADMIN_DENIED Warning
        "A user lacks the role for an admin command. Reported at most once a second."
        "If the user should have the role, grant it in `[access]`.",
    1143 EDGE_CONNECTED Info
        "The edge of a location connected, and the leader decided which side owns the location."
        "",
    1144 MODULE_REPORT Info
        "A module on this node started, exited, failed to start or reported its state."
        "If it keeps exiting, read `modules/ID.log` in the data directory.",
    1145 MEMBER_LIST Info
        "This node uses a new member list. At start, this is the list in its log."
        "",
    1146 LOCATION_CHANGED Info "A location, system or module was created, changed or removed." "",
    1147 LOCATION_OWNER_CHANGED Info
        "A location is now owned by the cluster, by its edge, or briefly by neither."
        "If the cluster took over, check why the edge is silent.",
    1148 LOCATION_CONFLICT Error
        "The cluster and the edge both ran a location at the same time."
        "Run `quorate location incidents`, review what both sides did, then run `quorate location ack`.",
    1149 EDGE_REJECTED Warning
        "An edge or one of its clients failed authentication or is revoked. Reported at most every 10 seconds."
        "Identify the peer, or give the edge the right secret file.",
    1150 SEGMENTS_PURGED Info "Retention deleted old segments." "",
    1151 ARCHIVE_FAILED Warning
        "A segment could not be copied to `retention.archive_dir`, or the copy has hung for 10 s. The segment is kept, and the copy is retried every 500 ms."
        "Free space there or restore the directory. The log grows meanwhile.",
    1152 PURGE_FAILED Warning
        "Retention could not read or delete a file. It retries after 5 seconds."
        "Check the disk.",
    1153 SNAPSHOT_FETCH_STARTED Info
        "The entries that this node needs were purged on the other nodes, or it rejoins after Q-1105, so it fetches a snapshot."
        "If this follows short outages, raise `retention.member_bytes` on all nodes, or enlarge the disks that reported Q-1156.",
    1154 SNAPSHOT_INSTALLED Info
        "The fetched snapshot replaces this node's log, and the node restarts. Entries not known to be committed are saved in `quarantine/`."
        "",
    1155 SNAPSHOT_INSTALL_FAILED Error
        "The fetched snapshot could not be installed. The node restarts and retries."
        "Check the disk.",
    1156 MEMBER_LOG_RELEASED Warning
        "The disk is short of space, so retention deletes log that it kept for an absent or lagging member."
        "Start that member or remove it. Enlarge the disk if it should catch up from the log next time.",
    1157 SNAPSHOT_NOT_STORED Warning
        "The snapshot that this node fetches cannot be written, so the node does not catch up. It keeps trying. Repeated every minute."
        "Free the space that the event names, or check the disk.",
    1160 DISK_LOW Warning
        "Free space in `node.data_dir` is below `disk.low_bytes`."
        "Free space, or enlarge the disk.",
    1161 DISK_FULL Error
        "Another segment would leave less than `disk.full_bytes` free."
        "Free space. No restart is needed.",
    1162 DISK_SPACE_RECOVERED Info "The disk has enough free space again." "",
    1163 DISK_STALLED Warning
        "A write has waited for `disk.stall_ms`. The first stall in 10 minutes is reported only if it lasts 2 s longer, or ends this node's leadership."
        "Check the disk.",
    1164 DISK_RESUMED Info "The stalled disk completes writes again." "",
    1165 LEADER_DISK_STALLED Warning
        "The leader stepped down because its disk is stalled."
        "As for Q-1163.",
    1170 CORRUPTION_FOUND Error
        "A stored file is corrupt. Reported once per file."
        "Check that Q-1171 follows, and replace the disk if this recurs.",
    1171 SEGMENT_REPAIRED Info
        "A corrupt segment was repaired."
        "",
    1172 REPAIR_FAILED Error
        "A corrupt segment could not be repaired. The node retries, backing off to every 5 seconds."
        "Bring the other nodes back, or free space. If all have purged the segment, run `quorate snapshot` on another node; if this node does not start and the others have a leader, run `quorate rejoin`. A sole voter needs a backup, or `quorate recover`.",
    1173 REPAIR_DEFERRED Info
        "The corruption is in the newest data. The repair starts once a sync marker covers it."
        "",
    1174 REPAIR_DATA_MISMATCH Warning
        "The data that a node sent for a repair does not match this log."
        "Check the disk of the named node.",
    1175 CORRUPTION_VANISHED Warning
        "A corrupt file reads correctly again without a repair."
        "Check the disk, its cable and memory.",
    1176 SEGMENT_SUPERSEDED Warning
        "All other nodes have purged a corrupt segment, so a snapshot replaces it. It and all older segments are moved to `quarantine/`."
        "As for Q-1170. Delete the quarantined files when you no longer need them.",
    1180 NEW_CLUSTER_FORCED Warning
        "An operator forced a new generation in which this node is the only voter."
        "Start or add the other nodes, then run `quorate member promote`. After a take-over, the members of this site are promoted automatically.",
    1181 GENERATION_JOINED Warning
        "A forced generation supersedes this node's. The node joins it as an observer. A voter restarts to do so."
        "Run `quorate member promote` once it has caught up. This is not needed after a take-over or `recover --from`.",
    1182 GENERATION_CONFLICT Error
        "The new generation lacks entries that this node may have reported as committed. The node does not follow."
        "Decide which history is the real one. To give up this node's entries, run `quorate rejoin`. To keep them, stop the other history and run `quorate recover --overwrite`.",
    1183 FEW_VOTERS Warning
        "The current voters are not a majority of the former voters. Repeated every minute."
        "Run `quorate member promote` for the other nodes. After a take-over, only start the other members of this site, which are promoted automatically.",
    1184 LOG_DISCARDED Info
        "An operator discarded this node's divergent entries or its whole log. Q-1122 follows."
        "",
    1185 SOLO_STARTED Warning
        "The other voter of two is unreachable, and this node continues alone as the designated primary."
        "Bring the other node back. It rejoins automatically.",
    1186 SOLO_REFUSED Error
        "This node does not continue alone, because its log shows that it may no longer be the designated primary. It checks again at doubling intervals."
        "Bring the other node back, or run `quorate recover`.",
    1187 RECOVERY_INTERRUPTED Error
        "At start: a forced recovery or a take-over was interrupted on this node. A warning says whether the start has finished or undone it. An error means that an older release was interrupted, and that the node follows no leader."
        "Unless it was finished, run the command again if the cluster still has no leader. A designated primary does so automatically.",
    1190 NODE_STOPPED Info
        "The node stopped. An error if it halted or could not sync all acknowledged entries."
        "After a halt, read the preceding events.",
    1191 NODE_STARTED Info "The node started." "",
    1192 HOST_REFUSED Warning
        "The host refused something optional: CPU pinning, a priority, locked memory, a socket buffer, space in `/dev/shm`, or writing or deleting an auxiliary file."
        "Grant it, or remove the setting.",
    1193 CONTROL_DATAGRAMS_DROPPED Warning
        "The control port receives datagrams that are not from a member. Reported at most once a minute."
        "Other cluster or version: as for Q-1110. Otherwise check the firewall.",
    1194 UNAUTHENTICATED_DATAGRAMS Warning
        "Datagrams of this cluster failed authentication. Reported at most once a minute."
        "Check that all nodes and clients have the current key files.",
    1195 KEYS_RELOADED Info
        "The key and certificate files were reloaded. A warning if the reload failed and the old ones stay in use."
        "After a failure, correct the file and reload again.",
    1196 CERTIFICATE_PROBLEM Warning
        "A catch-up connection failed its certificate check (at most once a minute per reason), or a certificate chain of this node is invalid or expires within 30 days (once a day)."
        "Issue a valid certificate and reload the keys.",
    1199 POLL_FAILED Error
        "The control thread's poll failed. The node halts."
        "Check the host. Report it if it recurs.",
    1200 MULTICAST_IN_USE Info "A member receives multicast, and the leader uses it." "",
    1201 UNICAST_FALLBACK Info
        "Multicast does not reach a member, so the leader uses unicast for it."
        "If you expect multicast, check IGMP snooping and `transport.ttl`.",
    1202 PATH_MTU_REDUCED Warning
        "The path to a member drops large datagrams, so the leader sends smaller ones."
        "Correct the MTU, or lower `transport.datagram_bytes`.",
    1203 PATH_MTU_RESTORED Info "The path to a member carries full-size datagrams again." "",
    1204 DATA_PATH_BLOCKED Warning
        "A member answers control messages but does not acknowledge the log."
        "Open the data port in both directions, and run `quorate doctor`.",
    1205 SEND_FAILED Warning
        "The kernel refuses to send on the data socket. The same error is repeated at most every 10 minutes."
        "Correct the route, firewall rule or buffer limit that the error names.",
    1206 NAME_RESOLVED Info "A member's DNS name resolves to a new address." "",
    1207 NAME_UNRESOLVED Warning
        "A member's DNS name does not resolve, or not to the address that the member sends from."
        "Correct the DNS record.",
    1208 MEMBERS_DISAGREE Warning
        "The configuration file and the log have different addresses for a member. The log is used."
        "Update the file. If all addresses changed, run `quorate readdress` on each stopped node.",
    1209 READDRESSED Info
        "The addresses set by `quorate readdress` are in use, or have been committed."
        "",
    1230 DATA_ROLLED_BACK Error
        "The newest segment is missing or incomplete, the data directory is a copy, or a member has found that its volume was set back. The node may have lost acknowledged entries and is provisional."
        "Check that Q-1117 follows, and check the disk unless you have moved the directory. Without a leader, start all voters.",
    1231 SYNCED_ENTRIES_LOST Error
        "At start: this node is the only voter, and lacks entries that it had synced. It changes nothing and exits with code 3."
        "Put the files back, restore a backup, or run `quorate recover`.",
    1232 LOSS_ACCEPTED Warning
        "An operator has accepted the loss of synced entries."
        "Reconcile the later commands with the clients.",
    1233 RESTORE_UNDONE Error
        "This node was restored to a point, but the cluster still has the later entries. The node refuses to join. Repeated every minute."
        "To undo those entries, stop all nodes and run `quorate recover --from`. To keep them, run `quorate rejoin` on this node.",
    1240 EVENTS_DROPPED Warning
        "Events were dropped because an output was blocked or failing."
        "Check the named output. The other outputs may have the events.",
    1241 HOT_TIER_RECREATED Warning
        "Another program emptied or removed the hot tier's directory, and the node recreated it."
        "Exempt the directory from cleanup, and restart the node when convenient.",
    1250 CLOCK_SKEWED Warning
        "This host's wall clock differs from the other voters' by more than 2 s, or stepped with no voter to confirm it. It is not used for cluster time."
        "Check the time synchronization of all hosts.",
    1251 CLOCK_RECOVERED Info "This host's wall clock is used for cluster time again." "",
    1252 CLUSTER_TIME_AHEAD Warning
        "Cluster time is more than 4 s ahead of the wall clock, and stands still until the clock reaches it."
        "Correct the clocks if they are behind.",
    1260 SERVICE_UPGRADED Info "A higher service version is in force from this entry on." "",
    1261 SERVICE_VERSION_UNSUPPORTED Error
        "This build cannot run the service version in force. The node stops or does not start, and its data is unchanged."
        "Start a build that runs that version.",
    1262 REPLAY_MISMATCH Error
        "Applying entries again gave another state or other replies than the node had recorded. The node stops or does not start."
        "Start the previous build. Put changed rules behind a higher service version.",
    1263 REPLAY_UNCHECKED Warning
        "The file of replay hashes cannot be read or written, so part of a replay is not checked."
        "Check the disk before you start a new build of the service.",
    1265 LIMIT_RAISED Info "A higher limit is in force from this entry on." "",
    1266 LIMIT_EXCEEDS_ROOM Error
        "The log has raised a limit beyond this node's room. The node stops or does not start, and its data is unchanged."
        "Set the key of `[capacity]` that the text names, and start the node.",
    1270 SERVICE_PANICKED Error
        "The service panicked. The node pauses before a command until the cluster has skipped it, and halts at any other entry."
        "Fix the service.",
    1271 APPLY_PAUSED Warning
        "The node applies nothing from the named entry on, until the cluster skips the entry or resumes."
        "Start every member. If you have set the pause yourself, then run `quorate skip`.",
    1272 ENTRY_SKIPPED Warning
        "The cluster has committed a record that skips the named entry."
        "Fix the service before a client sends the same command again.",
    1273 APPLY_RESUMED Info "The pause has ended, and the named entry is applied." "",
    1274 PANICKED_ALONE Error
        "The node halts, because the entry on which it has panicked cannot be skipped: a member may have applied it."
        "Start a fixed build.",
    1280 RESTART_FAILED Error
        "The node could not continue alone and will try again, or an embedded node could not restart and has stopped."
        "Correct the cause that the text names.",
    1305 LEADER_PROCESS_GONE Info
        "The leader's host refused a connection, and the leader did not answer for two heartbeat intervals."
        "If the leader was not stopped on purpose, read its events.",
    1310 INTAKE_SLOWED Warning
        "The leader slows commands, because the snapshots of the named member fall behind the log."
        "Give that member more CPU or a faster disk, or raise its `snapshot.backlog_bytes`.",
    1311 INTAKE_RESTORED Info "The leader has not slowed commands for 5 s." "",
    1312 SNAPSHOTS_BEHIND Info
        "This node's snapshot backlog is over twice `snapshot.backlog_bytes`. Retention cannot delete that log yet."
        "",
    1315 FEATURE_LEVEL_RAISED Info
        "The log has enabled a higher cluster feature level. Older releases refuse the data directory from now on."
        "",
    1316 UPGRADE_FINALIZING Info
        "The upgrade is being finalized, and older releases refuse this node's data directory. Q-1315 follows once every member has reported the same."
        "If Q-1315 does not follow, run `quorate upgrade status`.",
    1320 OUTPUT_FAILED Error
        "An output file cannot be written, synced or deleted. The node tries again every second, and keeps the log that would rebuild the file."
        "Free disk space, or check the disk.",
    1321 OUTPUT_DROPPED Error
        "Output messages could not be written and no longer fit in memory. This node drops them, and keeps the log to rebuild them."
        "Free disk space, or check the disk. Other nodes still serve the messages.",
    1322 OUTPUT_CORRUPT Error
        "An output file is corrupt or was deleted."
        "Check the disk.",
    1323 OUTPUT_REPAIRED Info
        "Output that was torn, corrupt or of a discarded history was removed, or missing output was restored."
        "",
    1324 OUTPUT_MISSING Info
        "The log cannot rebuild some output messages, as after a snapshot install. The node fetches them, and reports a warning if no member has them."
        "After a warning, start any member that is down.",
    1325 OUTPUT_PURGED Info "Retention deleted output segments." "",
    1326 OUTPUT_STALLED Warning
        "The output files are written too slowly, so the node has delayed applying entries for at least a second. Reported at most once a minute."
        "Check the disk. If this node is the leader, transfer leadership.",
    1327 MESSAGES_KEPT Warning
        "A reader with a grant for all streams is behind the output retention. The node keeps its messages while the disk has room."
        "Start that reader. If it will not return, revoke its credential.",
    1328 MESSAGES_RELEASED Warning
        "The node has deleted messages that such a reader lacks, because the disk is short of space or `output.reader_bytes` is reached."
        "Start that reader while another node still has them. Enlarge the disk.",
    1330 SUBSCRIBER_REFUSED Warning
        "The node refused or disconnected subscribers. Reported at most once a minute."
        "Correct the cause that the text names.",
    1331 MOLD_FAILED Warning
        "The node could not read or send MoldUDP64 messages. Reported at most once a minute."
        "Check `output.mold.destination`, the route to it, and the disk.",
    1340 IDENTITY_KEY_MISSING Warning
        "The key file lacks the identity key of an issued credential, so this node cannot authenticate that client."
        "Copy the current key file to this node and run `quorate key reload`, or replace the credential.",
    1343 KEY_FILE_REPLACED Warning
        "This node's key file was from before a rotation. The node has replaced it with that of a member."
        "Renew the copy from which the old file came, such as a backup or configuration management.",
    1346 NAMES_SUSPENDED Warning
        "A credential was revoked, or replaced with `--hold-names` or under another identity key, so its session names are suspended."
        "Run `quorate names keep IDENTITY NAME...` for the journals that continue, and then `quorate names end IDENTITY --suspended`.",
    1347 NAMES_RESTARTED Warning
        "A credential with session names was replaced or revoked with `--forget-names`. Under a new credential, those names start again at 0."
        "Before a client continues its journal, run `quorate names keep IDENTITY NAME...`. Otherwise remove the rows with `quorate names end`.",
    1350 HTTP_REFUSED Warning
        "The HTTP server refused slow, oversize, malformed or unauthenticated requests, failed TLS handshakes, or evicted connections. Reported at most once a minute."
        "Check who can reach `http.listen`, and that HTTPS clients trust the certificate.",
    1351 HTTP_CERTIFICATE_UNUSABLE Warning
        "The file `http.certificate` has changed and cannot be used. The previous certificate stays in use."
        "Correct the file.",
    1355 LOGIN_FAILED Warning
        "An HTTPS request had no valid operator secret, or the operator list is unusable. Reported at most once a second; Q-1350 has the total."
        "If the operator should have access, check `quorate operator list` on this node, and look for Q-1358.",
    1358 OPERATORS_CHANGED Info
        "The list of operators has changed, here or on another member. A warning if this node cannot store the list; it then refuses the revoked operators, and lacks the new ones."
        "After a warning, correct the file, or let the node's user write it and its directory.",
    1365 ENCRYPTION_CHANGED Info
        "The node's encryption mode is now `off`, `between_nodes` or `on`."
        "If it stays `between_nodes`, copy the same key file to every node and run `quorate key reload` on each.",
    1370 ALWAYS_FOLLOWER Info
        "At start: `DELTACONTROL_ALWAYS_SLAVE` is set, so this process never leads."
        "",
    1371 STARTUP_OVERWRITE_USED Warning
        "This node cannot join the cluster, and `DELTACONTROL_SLAVE_STARTUPOVERWRITE` is set. It forces a generation that overwrites the other nodes. Q-1180 follows."
        "Remove the variable, and read the other nodes' Q-1122.",
    1372 STARTUP_OVERWRITE_IGNORED Warning
        "`DELTACONTROL_SLAVE_STARTUPOVERWRITE` is set but has no effect, for the reason in the text."
        "Remove the variable.",
    1373 LOG_OVERWRITTEN Warning
        "A start-up overwrite, `recover --from` or `rejoin --site` makes this node discard entries that may have been acknowledged. Q-1122 follows."
        "Inspect the entries in `quarantine/` with `quorate log loss`.",
    1374 RECOVERY_FAILED Error
        "A confirmed recovery, a start-up overwrite or the resulting discard failed. The node starts again."
        "Correct the cause that the text names, then run `quorate recover`.",
    1380 EDGE_IGNORES_SETTINGS Warning
        "No longer reported."
        "",
    1381 EDGE_MAY_NOT_READ_RUNS Warning
        "No longer reported."
        "",
    1382 MODULES_FAILING Warning
        "A module on the leader or on an edge has failed three times in a row, without running for a minute in between."
        "Run `quorate location status` for its last exit status and output.",
    1420 SPLIT_BRAIN Error
        "Two generations each have a leader and accept commands. An older release on one side can cause this. The node is not ready. Repeated every minute."
        "Find out which side has the real data, and run `quorate stop --cluster` on the other.",
    1421 SPLIT_BRAIN_ENDED Info
        "The node no longer hears two leaders."
        "Check that one has stopped.",
    1422 HISTORY_SUPERSEDED Error
        "This node serves no clients, because other nodes have another history, and an operator must choose one. It keeps its entries. Repeated every minute."
        "Run `quorate status`, which shows what each side holds, and follow its line `next`.",
    1423 LOGS_INCOMPLETE Error
        "Every voter answers, but too few have a complete log to elect a leader. Repeated every minute."
        "Run `quorate recover` on the node with the longest log, or `quorate recover --from` with an old data directory or a backup.",
    1424 MEMBER_DISCARDED Warning
        "On the leader: a member has discarded entries in order to follow this history."
        "Print them on that member with `quorate log loss`, and reconcile them with the clients.",
    1425 RIVAL_HISTORY Error
        "The cluster serves, but a waiting node has commands that the cluster lacks. Clients may have had replies to them, and no operator has accepted their loss. Repeated every minute."
        "Run `quorate status`, which shows what each side holds, and decide which history is the real one.",
    1460 SITE_SWITCH_BEGUN Info
        "A site switch has begun."
        "",
    1461 SITE_SWITCH_DONE Info
        "A site switch has ended: only the active site votes."
        "",
    1462 SITE_SWITCH_STALLED Warning
        "A site switch has made no progress for 10 s."
        "Start the target site's members, or switch back.",
    1480 SCHEMA_REFUSED Error
        "This build cannot read the service's data, or is unsafe. The node stops or does not start."
        "Correct what the message names.",
    1481 SCHEMA_RISK Warning
        "A type of the service can lose data, or lacks a recorded part."
        "Correct the named type.",
    1482 SCHEMA_PARTIAL Info "Changes to the named types are not detected." "",
    1483 OVERFLOW_UNCHECKED Warning
        "The service was built without overflow checks, so its arithmetic wraps in silence."
        "Build it with the checks.",
    1500 QUERY_PANICKED Error
        "The service panicked on a query, which was rejected. Reported at most once a second."
        "Fix the service.",
    1501 TIMER_FAILING Error
        "Timers keep being rolled back. Repeated each minute."
        "Remove the named cause, or cancel the timer with a command.",
    1502 CONSUMER_STALLED Warning
        "Service events have waited 5 s without an acknowledgement. Repeated each minute."
        "Check the leader's consumer and stderr.",
    1503 STATE_DISPUTED Error
        "State hashes differ, and absent voters must decide. The node keeps serving."
        "Start those voters.",
    1504 STATE_RESET Info
        "An operator ran `quorate recover --rebuild-state`."
        "",
    1505 HOOK_FAILED Error
        "A limit refused a call in a session or upgrade hook, whose other changes remain."
        "Check `Cx::failure` there, or defer the call to a timer.",
    1506 SLOW_REQUEST Warning
        "A command or a query kept the node from all other work for 100 ms or more, or has run for 5 s. Reported at most once a second."
        "Divide the command's work, or run the query as a report.",
    1510 CALL_RESULT_REJECTED Error
        "The command with a call's outcome was rejected. Reported at most once a second."
        "Fix the service, or remove the named cause.",
    1511 EVENTS_INTERRUPTED Warning
        "A leader handed over or stopped while service events were under way. The next leader delivers them again."
        "Shorten the handler's timeouts, or raise `finish_within`.",
    1512 EVENT_BACKLOG Warning
        "For 5 s, sessions or timers with many unfinished service events have had to wait for the handler. Repeated each minute."
        "Check the system that the handler calls, or raise `concurrency`.",
    1513 CALLS_HELD Error
        "A recovery may have lost entries, so calls wait for an operator. Repeated each minute."
        "Compare `quorate calls list` with the other system, and answer, drop or release each call.",
    1530 TIMERS_WAITING Warning
        "Due timers have waited a second for room in the queue of service events. Repeated each minute."
        "Raise `events_max`, or speed up the handler.",
    1535 OVERLOADED Warning
        "For 5 s, the leader has been offered more commands than its service applies. Repeated each minute."
        "Send less, or make the commands cheaper.",
    1540 FIX_LOGGED_ON Info
        "A counterparty logged on. FIX events appear only on a gateway's stderr."
        "",
    1541 FIX_DISCONNECTED Info
        "A FIX connection ended."
        "",
    1542 FIX_REFUSED Warning
        "A FIX connection ended without logging on."
        "Check the named cause.",
    1543 FIX_MESSAGES_LOST Error
        "Retention, a recovery or a sequence reset has removed FIX messages, or messages of a dialled counterparty were skipped or rejected."
        "Reconcile orders with the counterparty.",
    1544 FIX_MESSAGE_REJECTED Warning
        "A counterparty rejected a message, or the service rolled one back."
        "Check the named cause.",
    1545 FIX_PORT_CLOSED Error
        "A gateway cannot use the cluster, and has closed its port."
        "Check the named cause.",
    1546 FIX_PORT_REOPENED Info
        "The gateway listens again."
        "",
    1560 FIX_RELOADED Info
        "A gateway has reloaded its settings."
        "",
    1561 FIX_RELOAD_FAILED Error
        "A gateway has refused its changed settings, and keeps the previous ones."
        "Correct the named cause, then send the gateway SIGHUP.",
    1562 FIX_CHANGE_DEFERRED Warning
        "A changed setting applies only from the counterparty's next Logon."
        "Raise the service version to that of the gateway's build.",
    1563 FIX_THROTTLED Warning
        "A counterparty has exceeded its throttle."
        "Ask the counterparty to slow down, or raise its throttle.",
    1570 FIX_DOUBTFUL_SETTING Warning
        "A schedule in a gateway's file is valid, but looks like a mistake."
        "Correct it. `fix-gateway check` prints the times that it means.",
    1571 FIX_DIAL_FAILED Warning
        "A gateway could not log on to a counterparty that it dials, and will try again. A repeated cause is reported once a minute."
        "Check the named cause.",
    1572 FIX_NOT_DIALLING Info
        "A gateway does not dial a counterparty, because another gateway has the session, or the session is closed or suspended."
        "",
    1573 FIX_ORDER_WITHHELD Warning
        "An order was older than `order_age_max_ms` when it reached the gateway, and was not transmitted."
        "If no outage explains it, compare the gateway's clock with the cluster's.",
    1574 FIX_MESSAGES_GIVEN_UP Warning
        "The cluster gave up messages to a dialled counterparty, because they were stale, or because of a reset, a Logout or a suspension."
        "Check that the service handles `Notice::Undelivered`.",
    1575 FIX_EARLIER_RULES Info
        "A connection follows the session rules of an earlier release, because the service version in force lacks the current ones."
        "Raise the service version to that of the gateway's build.",
}
