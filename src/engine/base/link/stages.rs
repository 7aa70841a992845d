//! The stages that an entry passes on one node, and their sampled timestamps in the shared page.

use core::sync::atomic::Ordering::{Relaxed, Release};
use core::sync::atomic::{AtomicU64, fence};

use super::counters::{Layout, SharedWords, StageWords};
use crate::frame::Predecessor;
use crate::limits::STAGE_ROWS;
use crate::types::{Chain, Nanos, Sequence};

/// A latency trace point in one node's handling of an entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Stage {
    /// Start of the duty cycle that took in the entry's last bytes, from its client or from the leader.
    Received,
    /// The entry is in the hot log.
    Appended,
    /// The leader has sent the entry to its followers.
    Sent,
    /// The core has learned that the entry is synced.
    Durable,
    /// A follower has sent its acknowledgement of the entry.
    Acknowledged,
    /// This node knows that the entry is committed.
    Quorum,
    /// The entry has been applied.
    Applied,
    /// The leader has sent the reply.
    Replied,
}

impl Stage {
    /// The number of stages.
    pub const COUNT: usize = Self::Replied as usize + 1;

    /// All stages, in the order in which an entry normally reaches them.
    pub const ALL: [Self; Self::COUNT] = [
        Self::Received,
        Self::Appended,
        Self::Sent,
        Self::Durable,
        Self::Acknowledged,
        Self::Quorum,
        Self::Applied,
        Self::Replied,
    ];

    /// The stage's column name in the shared page.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Received => "received",
            Self::Appended => "appended",
            Self::Sent => "sent",
            Self::Durable => "durable",
            Self::Acknowledged => "acknowledged",
            Self::Quorum => "quorum",
            Self::Applied => "applied",
            Self::Replied => "replied",
        }
    }
}

/// The marker at both ends of a row. It includes the checksum, to distinguish a truncated entry from its
/// replacement with the same sequence.
fn mark(sequence: Sequence, chain: Chain) -> u64 {
    u64::from(chain.0) << 32 | sequence.0 & u64::from(u32::MAX)
}

impl StageWords {
    /// Assigns the row to `entry`, the last in the log, and clears its timestamps. Only one thread may
    /// call this.
    pub fn begin(&self, entry: Predecessor) {
        let mark = mark(entry.sequence, entry.chain);
        // Readers go from the first word to the last. If they see parts of two entries, the markers differ.
        self.again.store(mark, Relaxed);
        fence(Release);
        self.sequence.store(entry.sequence.0, Relaxed);
        self.end.store(entry.position.0, Relaxed);
        for stage in Stage::ALL {
            self.of(stage).store(0, Relaxed);
        }
        self.entry.store(mark, Release);
    }

    /// When the entry reached this stage.
    #[must_use]
    pub const fn of(&self, stage: Stage) -> &AtomicU64 {
        match stage {
            Stage::Received => &self.received,
            Stage::Appended => &self.appended,
            Stage::Sent => &self.sent,
            Stage::Durable => &self.durable,
            Stage::Acknowledged => &self.acknowledged,
            Stage::Quorum => &self.quorum,
            Stage::Applied => &self.applied,
            Stage::Replied => &self.replied,
        }
    }
}

impl SharedWords {
    /// The row of sample `number`. Rows are reused cyclically.
    #[must_use]
    pub const fn stage_row(&self, number: u64) -> &StageWords {
        &self.stages[number as usize % STAGE_ROWS]
    }
}

/// When an entry reached its stages on one node, by that node's monotonic clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryStages {
    pub sequence: Sequence,
    /// The entry's checksum. A truncated entry may have had the same sequence.
    pub chain: Chain,
    times: [u64; Stage::COUNT],
}

impl EntryStages {
    /// When the entry reached `stage`, if it has.
    #[must_use]
    pub fn at(&self, stage: Stage) -> Option<Nanos> {
        Some(Nanos(self.times[stage as usize])).filter(|at| *at > Nanos(0))
    }

    /// The time between two stages, ns. `None` unless both were reached, in this order.
    #[must_use]
    pub fn between(&self, from: Stage, to: Stage) -> Option<u64> {
        self.at(to)?.0.checked_sub(self.at(from)?.0)
    }

    /// All complete samples in a page with these `values`, in no particular order. Skips a row that the node
    /// was reassigning when it was read, or when the node crashed.
    #[must_use]
    pub fn all(layout: &Layout, values: &[u64]) -> Vec<Self> {
        let table = layout.tables().iter().find(|table| table.name == STAGES_TABLE);
        let rows = table.into_iter().flat_map(|table| {
            // A stage that the page's version lacks reads as not reached.
            let times = table.numbers(values, Stage::ALL.map(Stage::name));
            table.numbers(values, ["entry", "sequence", "again"]).zip(times)
        });
        let read = |([entry, sequence, again], times): ([u64; 3], _)| {
            let (sequence, chain) = (Sequence(sequence), Chain((entry >> 32) as u32));
            let whole = again == entry && mark(sequence, chain) == entry;
            whole.then_some(Self { sequence, chain, times })
        };
        rows.filter_map(read).collect()
    }
}

/// The table's name in the layout of the page.
pub const STAGES_TABLE: &str = "stages";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Position, Term};

    fn entry(sequence: u64) -> Predecessor {
        Predecessor {
            position: Position(sequence * 96),
            sequence: Sequence(sequence),
            term: Term(1),
            chain: Chain(sequence as u32 ^ 0xC0FF_EE00),
        }
    }

    fn read(words: &SharedWords) -> Vec<EntryStages> {
        let layout = Layout::parse(&SharedWords::layout()).unwrap();
        EntryStages::all(&layout, &words.values())
    }

    #[test]
    fn reused_row_shows_only_the_stages_of_its_new_entry() {
        let words = SharedWords::default();
        assert_eq!(read(&words), []);
        let row = words.stage_row(3);
        row.begin(entry(64));
        for (stage, at) in Stage::ALL.into_iter().zip(10..) {
            row.of(stage).store(at, Relaxed);
        }
        let told = read(&words)[0];
        assert_eq!((told.sequence, told.chain), (Sequence(64), entry(64).chain));
        assert_eq!(
            Stage::ALL.map(|stage| told.at(stage).unwrap().0),
            core::array::from_fn(|n| n as u64 + 10)
        );
        assert_eq!(told.between(Stage::Appended, Stage::Quorum), Some(4));
        assert_eq!(told.between(Stage::Quorum, Stage::Appended), None);
        words.stage_row(3 + STAGE_ROWS as u64).begin(entry(128));
        row.received.store(7, Relaxed);
        let told = read(&words);
        assert_eq!(
            (told.len(), told[0].sequence, told[0].at(Stage::Received)),
            (1, Sequence(128), Some(Nanos(7)))
        );
        assert_eq!(told[0].at(Stage::Sent), None);
    }

    #[test]
    fn torn_read_of_a_row_is_detected_at_every_word() {
        // A torn read has the old values up to some word, and the new values from there on.
        let (old, new) = (SharedWords::default(), SharedWords::default());
        for (words, entry) in [(&old, entry(64)), (&new, entry(128))] {
            words.stage_row(0).begin(entry);
            for stage in Stage::ALL {
                words.stage_row(0).of(stage).store(entry.sequence.0, Relaxed);
            }
        }
        let layout = Layout::parse(&SharedWords::layout()).unwrap();
        let (old, new) = (old.values(), new.values());
        let changed: Vec<_> = (0..old.len()).filter(|&at| old[at] != new[at]).collect();
        assert_eq!(changed.len(), Stage::COUNT + 4, "two marks, number, end, stages");
        for from in 1..changed.len() {
            let mut torn = old.clone();
            changed[from..].iter().for_each(|&at| torn[at] = new[at]);
            assert_eq!(EntryStages::all(&layout, &torn), [], "from word {from} on");
        }
        assert_eq!(EntryStages::all(&layout, &new)[0].sequence, Sequence(128));
    }

    #[test]
    fn concurrent_reader_never_mixes_two_entries() {
        let words = SharedWords::default();
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                for number in 1..200_000 {
                    let row = words.stage_row(0);
                    row.begin(entry(number));
                    for stage in Stage::ALL {
                        row.of(stage).store(number, Relaxed);
                    }
                }
            });
            let layout = Layout::parse(&SharedWords::layout()).unwrap();
            loop {
                let ended = writer.is_finished();
                let told = EntryStages::all(&layout, &words.values());
                for told in &told {
                    let times =
                        Stage::ALL.map(|stage| told.at(stage).map_or(told.sequence.0, |at| at.0));
                    assert_eq!(times, [told.sequence.0; Stage::COUNT]);
                }
                if ended {
                    return assert_eq!(told.len(), 1);
                }
            }
        });
    }
}
