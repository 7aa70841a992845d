//! Every bound in one place, related to each other by const assertions with the reason beside.
//!
//! A *limit* is what the format or the memory plan cannot exceed; a *default* is what a setting has when nobody sets it.

/// The default leader timeout, for which the waits of elections and clients are stated.
pub const LEADER_TIMEOUT_NS_DEFAULT: u64 = 150_000_000;

/// Shortens a wait in proportion to a leader timeout below the default, to no less than 1 ms.
/// A longer timeout tolerates longer stalls, which is no reason to retry more slowly.
#[must_use]
pub fn scaled_wait_ns(default_ns: u64, leader_timeout_ns: u64) -> u64 {
    let timeout_ns = leader_timeout_ns.min(LEADER_TIMEOUT_NS_DEFAULT);
    (default_ns * timeout_ns / LEADER_TIMEOUT_NS_DEFAULT).max(1_000_000)
}

/// Frames start at multiples of this many bytes.
pub const FRAME_ALIGNMENT: usize = 32;
/// Bytes of a frame header.
pub const FRAME_HEADER_BYTES: usize = 32;
/// Bytes of the header page at the start of a segment file.
pub const SEGMENT_HEADER_BYTES: usize = 4096;
/// Bytes of a block of a snapshot's file, its checksum and length included.
pub const SNAPSHOT_BLOCK_BYTES: usize = 64 * 1024;
/// Bytes of one seal (two of them, alternating, in the header page).
pub const SEAL_BYTES: usize = 512;

/// Smallest and largest payload of a segment, in bytes; always a power of two.
pub const SEGMENT_BYTES_MIN: u64 = 64 * 1024;
/// See [`SEGMENT_BYTES_MIN`].
pub const SEGMENT_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Default payload of a segment, in bytes.
pub const SEGMENT_BYTES_DEFAULT: u64 = 16 * 1024 * 1024;

/// A log is shorter than this, in bytes, and has fewer entries: at 10 GB a second it would take a lifetime. What claims more was
/// not written by a node, whatever its checksums say, and so nothing that counts on from what was read ever overflows.
pub const LOG_MAX: u64 = 1 << 62;

/// Largest command a client may send, in bytes, whatever the configuration says.
pub const COMMAND_BYTES_MAX: usize = 1024 * 1024;
/// What stands before a command's bytes in its frame: session, client sequence, replies received through.
pub const COMMAND_PREFIX_BYTES: usize = 24;
/// Largest frame (header, prefix and largest command), rounded up to the alignment.
pub const FRAME_BYTES_MAX: usize = (FRAME_HEADER_BYTES + COMMAND_PREFIX_BYTES + COMMAND_BYTES_MAX)
    .next_multiple_of(FRAME_ALIGNMENT);
/// Largest reply of a service, in bytes.
pub const REPLY_BYTES_MAX: usize = COMMAND_BYTES_MAX;

/// Bytes of the header of a datagram.
pub const DATAGRAM_HEADER_BYTES: usize = 64;
/// Largest UDP payload that is ever sent or received, header included.
pub const DATAGRAM_BYTES_MAX: usize = 65_507;
/// Default UDP payload, header included: fits an Ethernet frame with room for a tunnel.
pub const DATAGRAM_BYTES_DEFAULT: usize = 1408;
/// Smallest setting for the UDP payload, header included: every control body and a client's greeting fit.
pub const DATAGRAM_BYTES_MIN: usize = 256;
/// Receive buffers per socket, at most.
pub const RECEIVE_BATCH_MAX: usize = 1024;
/// Default size asked of the host for the buffers of a data socket, in bytes.
pub const SOCKET_BUFFER_BYTES_DEFAULT: usize = 4 * 1024 * 1024;
/// Ranges in one NAK.
pub const NAK_RANGES_MAX: usize = 64;
/// Separate gaps a receiver keeps track of; a datagram that would open one more is dropped (and asked for later).
pub const GAPS_MAX: usize = 1024;
/// Repairs a sender keeps queued; more are dropped (and asked for again).
pub const REPAIRS_MAX: usize = 1024;

/// Default window of the replication stream, in bytes.
pub const WINDOW_BYTES_DEFAULT: u64 = 4 * 1024 * 1024;
/// Bytes kept of the name of a person who gave an order: what the host allows for one.
pub const WHO_BYTES_MAX: usize = 32;
/// The largest schema of a typed service, as JSON.
pub const SCHEMA_BYTES_MAX: usize = 512 * 1024;
/// Of two voters one may go on alone when the other has been gone for so many seconds: the default, and the most.
pub const SOLO_WAIT_S_DEFAULT: u16 = 5;
/// See [`SOLO_WAIT_S_DEFAULT`].
pub const SOLO_WAIT_S_MAX: u16 = 600;
/// Voting and observing nodes of one group.
pub const NODES_MAX: usize = 16;
/// Nodes that a member list names: those of the group, and those who left it last.
pub const LISTED_MAX: usize = 2 * NODES_MAX;
/// Longest name of a node, in bytes.
pub const MEMBER_NAME_BYTES_MAX: usize = 64;
/// Longest DNS name of a member, in bytes: one record of the member list holds it.
pub const HOST_NAME_BYTES_MAX: usize = 136;
/// Sites of one group.
pub(crate) const SITES_MAX: usize = 4;
/// Length of a site's name.
pub const SITE_NAME_BYTES_MAX: usize = 32;
/// Locations, systems and modules of one group, together.
pub const LOCATION_RECORDS_MAX: usize = 1024;
/// The settings of one module as compact JSON, bytes.
pub const MODULE_SETTINGS_BYTES_MAX: usize = 664;
/// Users and groups that a location names as those who may change it.
pub const LOCATION_ADMINS_MAX: usize = 8;
/// Guards of the devices at one location.
pub const LOCATION_GUARDS_MAX: usize = 8;
/// Clients that a location has revoked, at most; for more of them it gets another secret.
pub const LOCATION_REVOKED_MAX: usize = 24;
/// Times in which a side was in charge of a location by itself that its ledger keeps: the newest of each side.
pub const LOCATION_SPANS_MAX: usize = 10;
/// Sessions open at once in one group, at most.
pub const SESSIONS_MAX: usize = 16_384;
/// Session names that the cluster remembers, whether their sessions are open or have expired,
/// until the limit `names_max` is raised.
pub const SESSION_NAMES_MAX: usize = 262_144;
/// The highest value of the limit `names_max`.
pub const NAME_ROOM_MAX: usize = 1 << 24;
/// Idempotency keys that the cluster keeps, until the limit `idempotency_keys_max` is raised.
pub const KEYS_DEFAULT: usize = 1 << 22;
/// The highest value of the limit `idempotency_keys_max`.
pub const KEY_ROOM_MAX: usize = 1 << 28;
/// How long the cluster keeps an idempotency key by default, in seconds.
pub const KEY_LIFETIME_DEFAULT_S: u64 = 86_400;
/// The client name of the HTTP gateway. Its sessions leave an eighth of `sessions_max` to other clients.
pub const HTTP_GATEWAY_NAME: &str = "quorate-http";
/// The largest `group.session_in_flight_max`, and the default depth of a client's pipeline.
pub const SESSION_IN_FLIGHT_MAX: usize = 256;
/// The deepest pipeline of a client, in commands. A group grants it from feature level 4, unless
/// `group.session_in_flight_max` is below [`SESSION_IN_FLIGHT_MAX`].
pub const PIPELINE_MAX: usize = 8192;
/// The most options, variants, lists and maps that a typed command or query may nest.
pub const NESTING_MAX: usize = 256;
/// The most commands in a run.
pub const RUN_COMMANDS_MAX: usize = 256;
/// The most bytes of a run's commands or replies, with their lengths.
pub const RUN_BYTES_MAX: usize = 16 * 1024;
/// Default of how many sessions may be open at once.
pub const SESSIONS_DEFAULT: usize = 2048;
/// The most client identities that have a credential at once.
pub const IDENTITIES_MAX: usize = 16_384;
/// The most read grants of all identities together.
pub const GRANTS_MAX: usize = 16_384;
/// Kept replies lie in chunks of this many bytes: the unit in which reply space is counted.
pub const REPLY_CHUNK_BYTES: usize = 64;
/// Default of the bytes of replies kept for all sessions together. A group constant: all nodes run out at the same command.
pub const REPLY_SPACE_BYTES_DEFAULT: usize = 64 * 1024 * 1024;
/// The largest `group.reply_bytes_total`.
pub const REPLY_SPACE_BYTES_MAX: usize = 1 << 34;
/// Default of the bytes of replies kept for one session. A group constant too.
pub const SESSION_REPLY_BYTES_DEFAULT: usize = 16 * 1024 * 1024;

/// Longest order of a person that one node passes on to another, in bytes, with the name of who gave it.
pub const LANE_ORDER_BYTES_MAX: usize = 8192;

/// Bytes of the header of a channel message, both ways.
pub const LANE_MESSAGE_HEADER_BYTES: usize = 24;
/// Channel messages start at multiples of this many bytes of their channel.
pub const LANE_MESSAGE_ALIGNMENT: usize = 8;
/// Largest channel message: header and largest command or reply, rounded up to the alignment.
pub const LANE_MESSAGE_BYTES_MAX: usize =
    (LANE_MESSAGE_HEADER_BYTES + COMMAND_BYTES_MAX).next_multiple_of(LANE_MESSAGE_ALIGNMENT);
/// Default window of a channel, each way, in bytes.
pub const LANE_WINDOW_BYTES_DEFAULT: u64 = 64 * 1024;
/// The window of a busy client channel, if its receiver has the memory for it.
pub const CHANNEL_WINDOW_BYTES_MAX: u64 = 256 * 1024;
/// Separate gaps kept track of per channel.
pub const LANE_GAPS_MAX: usize = 12;
/// Repairs kept waiting per channel.
pub const LANE_REPAIRS_MAX: usize = 12;
/// Default bytes of one piece of the memory that all channels of a node share.
pub const LANE_CHUNK_BYTES_DEFAULT: usize = 2048;
/// Default memory that all channels of a node share, in bytes.
pub const LANE_POOL_BYTES_DEFAULT: usize = 64 * 1024 * 1024;

/// Longest question that a node answers by itself, in bytes: it travels in one datagram.
pub const LOCAL_QUESTION_BYTES_MAX: usize = 1024;
/// Longest reply to one, in bytes.
pub const LOCAL_REPLY_BYTES_MAX: usize = 64 * 1024;
/// Such questions that wait at one node at once; more are refused.
pub const LOCAL_QUERIES_MAX: usize = 256;

/// Timers of a service that may be pending at once.
pub const TIMERS_MAX: usize = 16 * 1024;
/// Timers that one command, or one batch, may change: so many can be undone.
pub const UNIT_TIMERS_MAX: usize = 4096;
/// Replaces [`TIMERS_MAX`] from feature level 4. From level 6, an operator can raise it further.
pub const RAISED_TIMERS_MAX: usize = 256 * 1024;
/// The highest value of the limit `timers_max`.
pub const TIMER_ROOM_MAX: usize = 1 << 26;
/// Replaces [`UNIT_TIMERS_MAX`] from feature level 4. It does not rise with the limit `timers_max`.
pub const RAISED_UNIT_TIMERS_MAX: usize = 2 * RAISED_TIMERS_MAX;
/// Events of a service that may wait for delivery below feature level 5. A command that would emit another is rejected.
pub const EVENTS_MAX: usize = 4096;
/// Replaces [`EVENTS_MAX`] from feature level 5.
pub const RAISED_EVENTS_MAX: usize = 64 * 1024;
/// Replaces [`RAISED_EVENTS_MAX`] from feature level 8, until the limit `events_max` is raised.
pub const EVENTS_DEFAULT: usize = 512 * 1024;
/// The highest value of the limit `events_max`.
pub const EVENT_ROOM_MAX: usize = 1 << 24;
/// Largest event of a service, in bytes.
pub const EVENT_BYTES_MAX: usize = 256;
/// Largest command with which a call to another system reports its outcome, in bytes.
pub const CALL_RESULT_BYTES_MAX: usize = 1024;
/// Calls to other systems that may be under way at once.
pub const CALLS_MAX: usize = 256;
/// Largest message of an output stream, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 32 * 1024;
/// Bytes that one log entry may publish, counting [`MESSAGE_OVERHEAD_BYTES`] for each message.
pub const ENTRY_OUTPUT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// What each message counts toward [`ENTRY_OUTPUT_BYTES_MAX`] besides its length, in bytes.
pub const MESSAGE_OVERHEAD_BYTES: usize = 16;
/// Messages that a rolled-back transaction may publish.
pub const REJECTION_MESSAGES_MAX: usize = 64;
/// Their total length, in bytes.
pub const REJECTION_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;
/// Public and private output streams of one group. A stream exists from its first message on.
pub const STREAMS_MAX: usize = 32 * 1024;
/// Earlier generations from which a subscriber can resume.
pub const GENERATIONS_KEPT: usize = 16;
/// Longest name of a public stream, in bytes.
pub const PUBLIC_STREAM_NAME_BYTES_MAX: usize = 8;
/// Longest name of a client identity, in bytes.
pub const IDENTITY_NAME_BYTES_MAX: usize = 31;
/// Kinds of events for operators that a node counts.
pub const EVENT_KINDS_MAX: usize = 224;
/// Of the first event of a kind, bytes of the text that a node shows beside the count.
pub const EVENT_TEXT_BYTES: usize = 160;
/// Entries of which a node shows when they reached their stages.
pub const STAGE_ROWS: usize = 1024;

/// Depth of the mailboxes between the threads of a node.
pub const MAILBOX_DEPTH: usize = 256;
/// Depth of the mailbox for bytes of a log that is taken over: so many pieces are under way at a time.
pub const LANE_MAILBOX_DEPTH: usize = 4;
/// Bytes of a log asked for at once while it is taken over.
pub const LANE_PIECE_BYTES: u64 = 128 * 1024;
/// Pieces that are asked for ahead of what the core has taken: what a connection that breaks may lose, and what a node that
/// takes a log over keeps in memory.
pub const LANE_PIECES_MAX: usize = 16;
/// Bytes of them.
pub const LANE_AHEAD_BYTES: u64 = LANE_PIECES_MAX as u64 * LANE_PIECE_BYTES;
/// The most TCP connections over which a node fetches one transfer from a distant source.
pub const CATCH_UP_CONNECTIONS_MAX: usize = 32;
/// Default of what a node sends in a second to those who catch up, in bytes, besides what the log grows by: at twice as
/// much, clients of a group on two shared CPUs notice it.
pub const CATCH_UP_BYTES_PER_SECOND_DEFAULT: u64 = 16 * 1024 * 1024;
/// Default of the bytes of log that stay on a node's disk; of what stays for a member that lacks it, four times that.
pub const RETENTION_BYTES_DEFAULT: u64 = 4 * 1024 * 1024 * 1024;
/// Default of the room on a disk below which a node says so and had better not lead, in bytes.
pub const DISK_LOW_BYTES_DEFAULT: u64 = 1024 * 1024 * 1024;
/// Default of the room on a disk that segments leave free, in bytes: for what a cut keeps aside, and for events.
pub const DISK_FULL_BYTES_DEFAULT: u64 = 64 * 1024 * 1024;
/// Hot segments that a core may hold at once.
pub const HOT_SEGMENTS_MAX: usize = 64;
/// Windows of log below the tail that stay hot even when they are on the disk.
pub const HOT_WINDOWS_MIN: u64 = 2;
/// Finest step of the sparse index over a hot segment, in bytes: a look-up walks at most this far.
pub const HOT_INDEX_BYTES_MIN: u64 = 64 * 1024;
/// Entries of the sparse index of one hot segment, at most: larger segments take larger steps.
pub const HOT_INDEX_ENTRIES_MAX: usize = 1024;
/// Starts of terms that a node remembers, for finding where two logs part; the oldest go first.
pub const TERM_STARTS_MAX: usize = 8192;

const _: () = assert!(
    FRAME_HEADER_BYTES.is_multiple_of(FRAME_ALIGNMENT),
    "a header-only frame must be aligned"
);
const _: () = assert!(SEGMENT_BYTES_MIN.is_power_of_two() && SEGMENT_BYTES_MAX.is_power_of_two());
const _: () = assert!(SEGMENT_BYTES_DEFAULT.is_power_of_two());
const _: () =
    assert!(LANE_PIECES_MAX >= 2, "while the core takes one piece the next is on its way");
const _: () = assert!(
    WINDOW_BYTES_DEFAULT >= 2 * FRAME_BYTES_MAX as u64,
    "the window holds two of the largest frames, or a large command would stall the stream"
);
const _: () = assert!(
    SEGMENT_BYTES_DEFAULT >= 2 * WINDOW_BYTES_DEFAULT,
    "two hot segments always cover two windows, so retiring one never takes bytes a repair may ask for"
);
const _: () = assert!(
    HOT_WINDOWS_MIN >= 2,
    "a repair may ask for a whole window while the next one is being filled"
);
const _: () =
    assert!(HOT_SEGMENTS_MAX.is_power_of_two() && HOT_INDEX_ENTRIES_MAX.is_power_of_two());
const _: () = assert!(
    2 * SEAL_BYTES + 1024 <= SEGMENT_HEADER_BYTES,
    "header fields and two seals fit in the page"
);
const _: () = assert!(
    REPLY_BYTES_MAX <= COMMAND_BYTES_MAX,
    "a lane message holds the largest reply as well as the largest command"
);
const _: () = assert!(
    LANE_POOL_BYTES_DEFAULT >= 4 * LANE_MESSAGE_BYTES_MAX,
    "one message of the largest size always finds room, whatever the others hold"
);
const _: () = assert!(DATAGRAM_BYTES_DEFAULT > DATAGRAM_HEADER_BYTES + FRAME_HEADER_BYTES);
const _: () = assert!(
    LOCAL_QUESTION_BYTES_MAX + DATAGRAM_HEADER_BYTES + 64 <= DATAGRAM_BYTES_DEFAULT,
    "a question and what is asked of its answer fit in one datagram"
);
const _: () = assert!(
    SESSION_REPLY_BYTES_DEFAULT >= 2 * REPLY_BYTES_MAX,
    "a session keeps one of the largest replies while the next is made"
);
const _: () = assert!(REPLY_SPACE_BYTES_DEFAULT >= SESSION_REPLY_BYTES_DEFAULT);
const _: () = assert!(SESSIONS_DEFAULT <= SESSIONS_MAX);
