//! The shared counters (*words*): a node's latest positions and statistics, as atomic 64-bit values.
//!
//! The node's threads read them directly, and other processes through a mapped page. The page describes
//! its own layout ([`SharedWords::layout`]), so a program of another version can find the values that it
//! knows ([`Layout`]).

use core::fmt::{self, Write as _};
use core::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;

use zerocopy::FromZeros;

use crate::limits::{EVENT_KINDS_MAX, EVENT_TEXT_BYTES, NODES_MAX, STAGE_ROWS};

/// Length of an event's text, in 64-bit words.
const EVENT_TEXT_WORDS: usize = EVENT_TEXT_BYTES / 8;

/// Defines a table row: numbers, and optionally a text. The first number is 0 in an empty row.
macro_rules! row {
    (
        $(#[$about:meta])* $row:ident {
            $($(#[$doc:meta])* $name:ident,)* $(; $(#[$tdoc:meta])* $text:ident $words:expr)?
        }
    ) => {
        $(#[$about])*
        #[repr(C)]
        #[derive(Debug, FromZeros)]
        pub struct $row {
            $($(#[$doc])* pub $name: AtomicU64,)*
            $($(#[$tdoc])* pub $text: [AtomicU64; $words],)?
        }

        impl $row {
            fn describe(text: &mut String) {
                $(text.push_str(concat!(" ", stringify!($name)));)*
                $(let _ = write!(text, " {}*{}", stringify!($text), $words);)?
            }

            fn clear(&self) {
                $(self.$name.store(0, Ordering::Relaxed);)*
                $(self.$text.iter().for_each(|word| word.store(0, Ordering::Relaxed));)?
            }

            fn read(&self, values: &mut Vec<u64>) {
                // The first word is stored last.
                $(values.push(self.$name.load(Ordering::Acquire));)*
                $(values.extend(self.$text.iter().map(|word| word.load(Ordering::Relaxed)));)?
            }
        }
    };
}

row! {
    /// A leader's record of one peer, from the peer's statuses.
    FollowerWords {
        /// The peer's node id plus one; 0 in an empty row.
        node,
        /// End of the bytes that the peer has received without gaps.
        received,
        /// End of the peer's last verified frame.
        verified,
        /// End of the peer's synced log.
        durable,
        /// The position that the peer has acknowledged.
        promised,
        /// When its last status arrived, on this machine's monotonic clock; 0: never.
        heard,
        /// Its status flags: 1 provisional, 2 stateless, 4 its log is not matched with the leader's yet.
        flags,
        /// The newest send time of the leader that it has echoed; 0: it has received nothing.
        echo,
        /// 1 if it gets the log by multicast.
        multicast,
        /// Largest datagram sent to it, in bytes; 0 if the transport has no such limit.
        datagram_bytes,
        /// End of the last entry that the peer has applied. For a release before 0.1.5, its verified position.
        applied,
    }
}

row! {
    /// Statistics of a thread's duty cycles. Time spent waiting for work is not included.
    ThreadWords {
        /// Duty cycles.
        cycles,
        /// Duty cycles that did some work.
        busy,
        /// The longest duty cycle, ns, including any time for which the thread was descheduled.
        longest_ns,
        /// Duty cycles longer than 0.1 ms.
        over_100us,
        /// Longer than 1 ms.
        over_1ms,
        /// Longer than 10 ms.
        over_10ms,
        /// Longer than 100 ms.
        over_100ms,
        ;
        /// The thread's name.
        name 1
    }
}

row! {
    /// Events of one kind, since the start of the node.
    EventWords {
        /// The number in the event code, such as 1107 for Q-1107.
        code,
        /// The number of occurrences.
        count,
        /// Time of the first occurrence, ns since the Unix epoch.
        first,
        /// Time of the last occurrence, ns since the Unix epoch.
        last,
        ;
        /// The start of the first occurrence's message.
        text EVENT_TEXT_WORDS
    }
}

row! {
    /// When a sampled entry reached each stage, on this machine's monotonic clock; 0: not reached.
    StageWords {
        /// Identifies the entry: its checksum, and the lower half of its sequence.
        entry,
        /// See [`Stage`](super::Stage).
        received,
        /// See `Stage::Appended`.
        appended,
        /// See `Stage::Sent`.
        sent,
        /// See `Stage::Durable`.
        durable,
        /// See `Stage::Acknowledged`.
        acknowledged,
        /// See `Stage::Quorum`.
        quorum,
        /// See `Stage::Applied`.
        applied,
        /// See `Stage::Replied`.
        replied,
        /// The entry's sequence.
        sequence,
        /// The entry's end position.
        end,
        /// A copy of `entry`. The two differ while the row is being reassigned.
        again,
    }
}

/// Threads of a node, in the order of their rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ThreadOf {
    Core,
    Control,
    Sync,
    /// The segment allocator.
    Keeper,
    /// The thread for snapshots, scrubbing and retention.
    Snapshot,
}

impl ThreadOf {
    /// The number of rows in the thread table.
    pub const COUNT: usize = Self::Snapshot as usize + 1;

    const fn name(self) -> [u8; 8] {
        match self {
            Self::Core => *b"core\0\0\0\0",
            Self::Control => *b"control\0",
            Self::Sync => *b"sync\0\0\0\0",
            Self::Keeper => *b"keeper\0\0",
            Self::Snapshot => *b"snapshot",
        }
    }
}

macro_rules! shared_words {
    (
        $($(#[$doc:meta])* $name:ident,)* ;
        $($(#[$tdoc:meta])* $table:ident: $row:ident * $rows:expr,)*
    ) => {
        /// Latest values that a node shares with its threads and, through a mapped page, with other processes.
        /// Each value has one writer, named in its comment. Log positions, the leadership, the role and
        /// `cut_epoch` are stored with release ordering, after the log bytes and values that they cover. A
        /// reader that combines them must load them with acquire ordering. Statistics are relaxed.
        #[repr(C, align(64))]
        #[derive(Debug, FromZeros)]
        pub struct SharedWords {
            $($(#[$doc])* pub $name: AtomicU64,)*
            $($(#[$tdoc])* pub $table: [$row; $rows],)*
        }

        impl SharedWords {
            /// Describes the memory layout for [`Layout::parse`]: one line per value, then one per table.
            #[must_use]
            pub fn layout() -> String {
                let mut text = String::new();
                $(text.push_str(concat!(stringify!($name), "\n"));)*
                $(
                    let _ = write!(text, "{}[{}]", stringify!($table), $rows);
                    $row::describe(&mut text);
                    text.push('\n');
                )*
                text
            }

            /// Zeroes every word, for a node that restarts.
            pub fn clear(&self) {
                $(self.$name.store(0, Ordering::Relaxed);)*
                $(self.$table.iter().for_each($row::clear);)*
            }

            /// All values, in the order of the layout.
            #[must_use]
            pub fn values(&self) -> Vec<u64> {
                let mut values = vec![$(self.$name.load(Ordering::Relaxed)),*];
                $(self.$table.iter().for_each(|row| row.read(&mut values));)*
                values
            }
        }
    };
}

// The comments on the single values become the rows of `docs/internals/status.md`.
shared_words! {
    /// The end of the log, which the status calls `tail` (core); acquire/release.
    verified,
    /// The end of the committed log, where outside readers stop (core); acquire/release.
    commit,
    /// The end of the log on disk (sync); acquire/release.
    durable,
    /// Truncations of the log so far. `verified` belongs to this epoch (core).
    cut_epoch,
    /// End of the last applied entry (core).
    applied,
    /// Sequence of the last applied entry (core).
    applied_sequence,
    /// Sequence of the last entry of the log (core).
    tail_sequence,
    /// The current generation (core).
    generation,
    /// The current term (core).
    term,
    /// 1 follower, 2 leader, 0 neither (core).
    role,
    /// The leader's node id plus one; 0: unknown (core).
    leader,
    /// 1 on a leader that hears a quorum (core).
    quorum,
    /// The first position held in memory (core).
    hot_base,
    /// State hash at `hash_sequence` (core).
    state_hash,
    /// The entry of the last state hash (core).
    hash_sequence,
    /// Generation of the last frame of the log (core).
    last_generation,
    /// Term of the last frame of the log (core).
    last_term,
    /// When this follower last heard its leader, on this machine's monotonic clock (core).
    leader_heard,
    /// Sessions open. Metric: `quorate_sessions` (core).
    sessions,
    /// Commands applied. Metric: `quorate_commands_total` (core).
    commands_applied,
    /// Commands refused for overload (core).
    back_pressure,
    /// Resent commands that were already appended or applied (core).
    duplicates,
    /// Commands refused because one before them is missing (core).
    gaps_refused,
    /// Datagrams received (core).
    datagrams_received,
    /// Datagrams sent (core).
    datagrams_sent,
    /// Bytes received (core).
    bytes_received,
    /// Bytes sent (core).
    bytes_sent,
    /// Retransmission requests sent (core).
    naks_sent,
    /// Retransmission requests received (core).
    naks_received,
    /// Retransmissions. Metric: `quorate_repairs_sent_total` (core).
    repairs_sent,
    /// Duplicate log bytes received (core).
    bytes_duplicate,
    /// Datagrams dropped as malformed, or from an unknown sender (core).
    dropped_garbage,
    /// Datagrams of another protocol version (core).
    dropped_version,
    /// Datagrams of another cluster (core).
    dropped_group,
    /// Datagrams of another leadership, incarnation or client channel (core).
    dropped_stale,
    /// Datagrams outside the window, or for which there was no room (core).
    dropped_window,
    /// Datagrams dropped by fault injection (core).
    dropped_fault,
    /// Received frames that failed their checksum (core).
    bad_frames,
    /// Datagrams that the operating system refused to send (core).
    send_failures,
    /// Notifications and retired segments that found their channel full (core).
    facts_lost,
    /// Batches synced (sync).
    syncs,
    /// Bytes synced (sync).
    synced_bytes,
    /// 1 after a write or sync has failed (sync).
    sync_failed,
    /// Control datagrams refused as malformed, or from nodes outside this cluster (control).
    control_refused,
    /// Leaderships of this node that ended for lack of a quorum (core).
    quorum_losses,
    /// Client requests refused for lack of a quorum (core).
    no_quorum_refusals,
    /// Client requests refused because no segment can be allocated (core).
    no_space_refusals,
    /// The leader's durability level, plus the followers' level shifted left by 8 bits (core).
    durability,
    /// Free bytes on the disk plus one; 0: unknown (segment allocator).
    free_bytes,
    /// 1 while no segment can be allocated (segment allocator).
    segments_blocked,
    /// Datagrams forwarded between the leader and clients that cannot reach it (core).
    forwarded,
    /// Local reads answered. Metric: `quorate_local_reads_total` (core).
    local_answers,
    /// Local reads refused because the node is behind, or has no room (core).
    local_refusals,
    /// Client requests refused because their session does not exist (core).
    unknown_session_refusals,
    /// New sessions refused because the session limit is reached (core).
    sessions_full_refusals,
    /// Commands and queries refused because they are too long (core).
    too_long_refusals,
    /// Clients refused because the node is stopping or has halted (core).
    stopping_refusals,
    /// Datagrams refused at the data port because they have no MAC (core).
    refused_untagged,
    /// Datagrams refused because their key is unknown (core).
    refused_unknown_key,
    /// Datagrams refused because their MAC is wrong (core).
    refused_wrong_tag,
    /// Datagrams refused as replays, or as older than their sender's last start (core).
    refused_replayed,
    /// Client datagrams refused as replays (core).
    clients_replayed,
    /// The monotonic time of the control thread's last duty cycle (control).
    clock,
    /// The same moment, ns since the Unix epoch (control).
    time,
    /// When the node started, ns since the Unix epoch. Metric: `quorate_start_timestamp_seconds` (control).
    started,
    /// One entry in this many is sampled in `stages`; 0: none (core).
    stages_every,
    /// Error number of the last failed send; 0: none (core).
    send_errno,
    /// Cluster time after the last applied entry, ns since the Unix epoch (core).
    cluster_time,
    /// Datagrams dropped because they were longer than a receive buffer (core).
    dropped_truncated,
    /// Datagrams that the kernel dropped because a socket's receive buffer was full (control).
    dropped_kernel,
    /// Batches for which the kernel refused segmentation offload (core).
    offload_refused,
    /// Receive calls that failed, and corrupt shared-memory rings (core).
    receive_failures,
    /// Datagrams received from the leader by multicast, with `transport.kind = "auto"` (core).
    multicasts_received,
    /// Bit N: voter N is silent. Bit 16: the cluster has never had a leader (control).
    absent_voters,
    /// Clients that are connected through shared memory (core).
    shared_memory_clients,
    /// Datagrams received through shared memory, which `datagrams_received` includes (core).
    shared_memory_datagrams,
    /// Bytes a second by which the leader lets the log grow, so that snapshots keep up; 0: no limit (control).
    intake_limit,
    /// Times that the leader paused its intake for that limit (core).
    intake_pauses,
    /// The feature level of the applied entries: 0, or at least 3 (core).
    feature_level,
    /// The monotonic time at which the core last began a duty cycle; updated every 5 ms (core).
    core_clock,
    /// On a follower, the highest commit position that its leader has sent; otherwise 0 (core).
    leader_commit,
    /// Queries on which the service panicked. Metric: `quorate_query_panics_total` (core).
    query_panics,

    /// Pending timers of the service. Metric: `quorate_timers_pending` (core).
    timers_pending,
    /// Timers that were rolled back. Metric: `quorate_timer_failures_total` (core); acquire/release.
    timer_failures,
    /// The id of the last such timer (core).
    failed_timer,
    /// Its rejection code (core).
    failed_timer_code,
    /// The number of the last service event (core).
    events_emitted,
    /// The number of the last service event whose acknowledgement is committed (core).
    events_acknowledged,
    /// Session and upgrade hooks in which a call was refused, reported as Q-1505 (core); acquire/release.
    hook_failures,
    /// The rejection code of the last such call (core).
    failed_hook_code,
    /// 1 if this node packs commands into runs while it leads (core).
    packs_runs,
    /// Always 0 (core).
    run_found,
    /// The feature level at which the cluster began, or 0 if the log does not record it (core).
    founding_level,
    /// Always 0 (core).
    old_client_count,
    /// The core's longest duty cycle since the start, in ns of CPU time (core).
    longest_cycle_cpu_ns,
    /// What took half of that cycle or more: 1 entries, 2 a query, 0 neither (core).
    longest_cycle_cause,
    /// The first of those entries; with cause 0, the first that the cycle applied, if any (core).
    longest_cycle_first,
    /// The last of them (core).
    longest_cycle_last,
    /// Service events that are not finished. Metric: `quorate_service_events_waiting` (core).
    events_waiting,
    /// Failed attempts of this process to handle a service event.
    /// Metric: `quorate_service_event_failures_total` (core).
    event_failures,
    /// Calls that this process has given up. Metric: `quorate_calls_given_up_total` (core).
    calls_given_up,
    /// Results of calls that were rejected, reported as Q-1510.
    /// Metric: `quorate_call_results_rejected_total` (core); acquire/release.
    results_rejected,
    /// The event number of the last such result (core).
    rejected_result,
    /// Its rejection code (core).
    rejected_result_code,
    /// 1 while the leader is offered more commands than its service applies.
    /// Metric: `quorate_overloaded` (core).
    overloaded,
    /// The most commands that a session may have unanswered, if its client asks for that many (core).
    session_in_flight_limit,
    /// Calls that wait for an operator after a recovery. Metric: `quorate_calls_held` (core).
    calls_held,
    /// 1 while new calls are held too (core).
    holds_calls,
    /// On a leader, how long the first due timer has waited for room in the queue of service events, ms.
    /// Metric: `quorate_timers_waiting_seconds` (core).
    timers_waiting_ms,
    /// 1 while a session or the timers wait for room in the queue of service events.
    /// Metric: `quorate_service_events_backlogged` (core).
    events_backlogged,
    /// 1 if the service was built without overflow checks, and does not wrap on purpose (control).
    unchecked_overflow,
    ;
    /// A leader's record of each peer; empty on other nodes (core).
    followers: FollowerWords * NODES_MAX,
    /// Duty cycle statistics, by [`ThreadOf`] (each thread writes its own row).
    threads: ThreadWords * ThreadOf::COUNT,
    /// Events by kind (control).
    events: EventWords * EVENT_KINDS_MAX,
    /// Stage timestamps of the newest sampled entries (core).
    stages: StageWords * STAGE_ROWS,
}

impl Default for SharedWords {
    fn default() -> Self {
        Self::new_zeroed()
    }
}

impl SharedWords {
    /// Counts an event, and stores the text of the first one with each code. Only one thread may call this.
    pub fn count_event(&self, code: u16, time: u64, text: &str) {
        let code = u64::from(code);
        let row = self.events.iter().find(|row| {
            let of = row.code.load(Ordering::Relaxed);
            of == code || of == 0
        });
        // A test checks that there are more rows than event codes.
        let Some(row) = row else { return };
        row.last.store(time, Ordering::Relaxed);
        row.count.store(row.count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        if row.code.load(Ordering::Relaxed) == 0 {
            row.first.store(time, Ordering::Relaxed);
            for (word, bytes) in row.text.iter().zip(text.as_bytes().chunks(8)) {
                word.store(word_of(bytes), Ordering::Relaxed);
            }
            row.code.store(code, Ordering::Release);
        }
    }

    /// Returns a thread's row, and writes the thread's name into it.
    #[must_use]
    pub fn thread(&self, of: ThreadOf) -> &ThreadWords {
        let row = &self.threads[of as usize];
        row.name[0].store(u64::from_le_bytes(of.name()), Ordering::Relaxed);
        row
    }
}

fn word_of(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(core::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0)))
}

/// The parsed layout of a shared page.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Layout {
    names: Vec<String>,
    tables: Vec<Table>,
    words: usize,
}

/// A table in a shared page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Table {
    pub name: String,
    pub columns: Vec<Column>,
    rows: usize,
    /// Index of the table's first word in the page.
    at: usize,
}

/// A column of a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Column {
    pub name: String,
    /// The length of a text column in words, or `None` for a number.
    text: Option<usize>,
}

/// One value in a table row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Cell {
    Number(u64),
    Text(String),
}

/// Maximum words in a page. A larger layout is invalid.
const WORDS_MAX: usize = 1 << 16;

impl Layout {
    /// Parses the output of [`SharedWords::layout`] from any version. Returns `None` if it is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut layout = Self::default();
        for line in text.lines() {
            let mut parts = line.split(' ');
            let name = parts.next().filter(|name| !name.is_empty())?;
            if let Some((name, rows)) = name.split_once('[') {
                let rows = rows.strip_suffix(']')?.parse().ok()?;
                let columns: Vec<_> = parts.map(Column::parse).collect::<Option<_>>()?;
                let table = Table { name: name.to_owned(), columns, rows, at: layout.words };
                layout.words = layout.words.checked_add(table.width()?.checked_mul(rows)?)?;
                layout.tables.push(table);
            } else if layout.tables.is_empty() && parts.next().is_none() {
                layout.names.push(name.to_owned());
                layout.words += 1;
            } else {
                return None;
            }
            if layout.words > WORDS_MAX {
                return None;
            }
        }
        Some(layout)
    }

    /// The total number of words in the page.
    #[must_use]
    pub const fn words(&self) -> usize {
        self.words
    }

    /// Names of the values outside tables, in order.
    #[must_use]
    pub fn names(&self) -> &[String] {
        &self.names
    }

    #[must_use]
    pub fn tables(&self) -> &[Table] {
        &self.tables
    }
}

impl Column {
    fn parse(text: &str) -> Option<Self> {
        let (name, words) = match text.split_once('*') {
            Some((name, words)) => (name, Some(words.parse().ok()?)),
            None => (text, None),
        };
        Some(Self { name: name.to_owned(), text: words })
    }
}

impl Table {
    fn width(&self) -> Option<usize> {
        let mut widths = self.columns.iter().map(|column| column.text.unwrap_or(1));
        widths.try_fold(0_usize, usize::checked_add).filter(|&width| width > 0)
    }

    /// The non-empty rows of this table in a page with these `values`.
    pub fn rows<'a>(&'a self, values: &'a [u64]) -> impl Iterator<Item = Vec<(&'a str, Cell)>> {
        self.words_of_rows(values).map(|row| self.cells(row))
    }

    /// The numbers in `columns` for each non-empty row. A column that the table lacks reads as 0.
    pub fn numbers<'a, const N: usize>(
        &self,
        values: &'a [u64],
        columns: [&str; N],
    ) -> impl Iterator<Item = [u64; N]> + use<'a, N> {
        let place = |name: &str| {
            let place = self.columns.iter().position(|column| column.name == name)?;
            let before = self.columns[..place].iter().map(|column| column.text.unwrap_or(1));
            Some(before.sum::<usize>())
        };
        let places = columns.map(place);
        self.words_of_rows(values).map(move |row| places.map(|at| at.map_or(0, |at| row[at])))
    }

    fn words_of_rows<'a>(&self, values: &'a [u64]) -> impl Iterator<Item = &'a [u64]> + use<'a> {
        let width = self.width().unwrap_or(1);
        let rows = values.get(self.at..).unwrap_or_default().chunks_exact(width).take(self.rows);
        rows.filter(|row| row[0] != 0)
    }

    fn cells<'a>(&'a self, mut row: &[u64]) -> Vec<(&'a str, Cell)> {
        let cell = |column: &'a Column| {
            let (cell, rest) = row.split_at(column.text.unwrap_or(1));
            row = rest;
            let cell = if column.text.is_some() {
                let bytes: Vec<u8> = cell.iter().flat_map(|word| word.to_le_bytes()).collect();
                let end = bytes.iter().position(|&byte| byte == 0).unwrap_or(bytes.len());
                Cell::Text(String::from_utf8_lossy(&bytes[..end]).into_owned())
            } else {
                Cell::Number(cell[0])
            };
            (column.name.as_str(), cell)
        };
        self.columns.iter().map(cell).collect()
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Text(text) => text.fmt(f),
        }
    }
}

/// The memory of the shared counters: a mapped page on a real node, and the heap in tests.
pub trait SharedPage: Send + Sync + fmt::Debug {
    fn words(&self) -> &SharedWords;
}

impl SharedPage for SharedWords {
    fn words(&self) -> &SharedWords {
        self
    }
}

/// A handle to the shared counters.
pub type Shared = Arc<dyn SharedPage>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_values_are_found_through_the_published_layout() {
        let words = SharedWords::default();
        let layout = Layout::parse(&SharedWords::layout()).unwrap();
        assert_eq!(layout.words(), words.values().len());
        assert!(layout.words() * 8 <= size_of::<SharedWords>());
        words.applied.store(7, Ordering::Relaxed);
        words.followers[1].node.store(3, Ordering::Relaxed);
        words.followers[1].flags.store(4, Ordering::Relaxed);
        words.thread(ThreadOf::Snapshot).cycles.store(9, Ordering::Relaxed);
        let values = words.values();
        let at = layout.names().iter().position(|name| name == "applied").unwrap();
        assert_eq!(values[at], 7);
        let [followers, threads, events, ..] = layout.tables() else { panic!("{layout:?}") };
        let rows: Vec<_> = followers.rows(&values).collect();
        assert_eq!(rows.len(), 1);
        assert_eq!(
            (&rows[0][0], &rows[0][6]),
            (&("node", Cell::Number(3)), &("flags", Cell::Number(4)))
        );
        let rows: Vec<_> = threads.rows(&values).collect();
        assert_eq!(rows.len(), 1);
        assert_eq!(rows[0].last(), Some(&("name", Cell::Text("snapshot".into()))));
        assert_eq!(events.rows(&values).count(), 0);
    }

    #[test]
    fn events_are_counted_by_kind_and_the_first_leaves_its_text() {
        let words = SharedWords::default();
        let long = "é".repeat(EVENT_TEXT_BYTES);
        for (time, code, text) in [(5, 1107, "no space"), (6, 1010, &*long), (9, 1107, "again")] {
            words.count_event(code, time, text);
        }
        let layout = Layout::parse(&SharedWords::layout()).unwrap();
        let values = words.values();
        let rows: Vec<_> = layout.tables()[2].rows(&values).collect();
        let row = rows[0].iter().map(|(_, cell)| cell.to_string()).collect::<Vec<_>>();
        assert_eq!(row, ["1107", "2", "5", "9", "no space"]);
        assert!(rows[1][4].1.to_string().starts_with("éé"), "{rows:?}");
        for code in 2000..3000 {
            words.count_event(code, 1, "more kinds than there are");
        }
        assert_eq!(layout.tables()[2].rows(&words.values()).count(), EVENT_KINDS_MAX);
    }

    #[test]
    fn other_layouts_are_understood_or_refused() {
        let other = Layout::parse("a\nb\nthings[2] x words*2 y\n").unwrap();
        assert_eq!((other.words(), other.names().len()), (10, 2));
        let values = [1, 2, 0, 0, 0, 0, 5, u64::from_le_bytes(*b"12345678"), 0x39, 6];
        let rows: Vec<_> = other.tables()[0].rows(&values).collect();
        let expected = [
            ("x", Cell::Number(5)),
            ("words", Cell::Text("123456789".into())),
            ("y", Cell::Number(6)),
        ];
        assert_eq!(rows, [expected.to_vec()]);
        assert_eq!(other.tables()[0].rows(&values[..3]).count(), 0, "a page that is cut off");
        for bad in [
            "a b\n",
            "\n",
            "t[2\n",
            "t[x] a\n",
            "t[1]\n",
            "t[1] a*b\n",
            "t[1] a\nb\n",
            "t[9999999] a\n",
            "t[18446744073709551615] a b\n",
            "t[1] a*18446744073709551615 b\n",
        ] {
            assert_eq!(Layout::parse(bad), None, "{bad:?}");
        }
    }
}
