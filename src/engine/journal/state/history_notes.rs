//! Two files about other histories, which must outlast a restart: that the node waits for an
//! operator, and what it has discarded and not yet reported to a leader.
//!
//! Each is one line of decimal numbers. Releases before 0.1.5 ignore both. A wait has more than six
//! numbers only at feature level 8: whether the node contests, a time, and generations.

use std::io::{self, ErrorKind};

use crate::Disk;
use crate::storage::small_file;
use quorate_base::frame::history::Seen;
use quorate_base::generations::{Discarded, Holding, Rivalry, Wait};
use quorate_base::types::{Generation, Leadership, NodeId, Position, Sequence, Term, Timestamp};

const WAIT: &str = "snapshots/.awaited-history";
const DISCARDED: &str = "snapshots/.unreported-discard";

/// Stores the wait, or removes it.
///
/// # Errors
/// Any I/O error.
pub fn store_wait(disk: &impl Disk, wait: Option<Wait>) -> io::Result<()> {
    let numbers = |Wait { own, leader, theirs, rivalry }| {
        let Holding { generation, entry, end } = theirs;
        let mut numbers = vec![
            own.generation.to_u64(),
            own.term.0.into(),
            leader.0.into(),
            generation.to_u64(),
            entry.0,
            end.0,
        ];
        if let Some(Rivalry { contests, seen }) = rivalry {
            numbers.extend([contests.into(), seen.latest().0]);
            numbers.extend(seen.generations().map(Generation::to_u64));
        }
        numbers
    };
    store(disk, WAIT, wait.map(numbers))
}

/// The stored wait, if it applies to a node in the leadership `current`. The node has otherwise
/// gone on since, by an operator's command or with an older release.
///
/// # Errors
/// The file is unreadable or malformed.
pub fn read_wait(disk: &impl Disk, current: Leadership) -> io::Result<Option<Wait>> {
    let rivalry = |(&[contests, time], named): (&[u64; 2], &[u64])| Rivalry {
        contests: contests != 0,
        seen: Seen::default()
            .with_time(Timestamp(time))
            .with_generations(named.iter().copied().map(Generation::from_u64)),
    };
    let wait = |([own, term, leader, generation, entry, end], rest): ([u64; 6], Vec<u64>)| Wait {
        rivalry: rest.split_first_chunk().map(rivalry),
        own: Leadership { generation: Generation::from_u64(own), term: Term(term as u32) },
        leader: NodeId(leader as u16),
        theirs: Holding {
            generation: Generation::from_u64(generation),
            entry: Sequence(entry),
            end: Position(end),
        },
    };
    Ok(read(disk, WAIT)?.map(wait).filter(|wait| wait.own == current))
}

/// Stores what the node has discarded, or removes that record.
///
/// # Errors
/// Any I/O error.
pub fn store_discarded(disk: &impl Disk, discarded: Option<Discarded>) -> io::Result<()> {
    let numbers = |Discarded { generation, first, last, commands, is_whole_log }| {
        vec![generation.to_u64(), first.0, last.0, commands, is_whole_log.into()]
    };
    store(disk, DISCARDED, discarded.map(numbers))
}

/// Reads what [`store_discarded`] has stored.
///
/// # Errors
/// The file is unreadable or malformed.
pub fn read_discarded(disk: &impl Disk) -> io::Result<Option<Discarded>> {
    Ok(read(disk, DISCARDED)?.map(|([generation, first, last, commands, whole], _)| Discarded {
        generation: Generation::from_u64(generation),
        first: Sequence(first),
        last: Sequence(last),
        commands,
        is_whole_log: whole != 0,
    }))
}

fn store(disk: &impl Disk, name: &str, numbers: Option<Vec<u64>>) -> io::Result<()> {
    let Some(numbers) = numbers else {
        return small_file::remove(disk, name).and_then(|()| disk.sync_directory());
    };
    let line = numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(" ") + "\n";
    small_file::replace(disk, name, line.as_bytes())
}

/// The first `N` numbers, and the others.
fn read<const N: usize>(disk: &impl Disk, name: &str) -> io::Result<Option<([u64; N], Vec<u64>)>> {
    let Some(bytes) = small_file::read(disk, name)? else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    let numbers: Option<Vec<u64>> = text.split_whitespace().map(|word| word.parse().ok()).collect();
    let parts = numbers.as_deref().and_then(<[u64]>::split_first_chunk);
    parts.map(|(first, rest)| Some((*first, rest.to_vec()))).ok_or_else(|| {
        let text =
            format!("{name}: expected {N} numbers; run `quorate rejoin`, or delete the file");
        io::Error::new(ErrorKind::InvalidData, text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory_disk::MemoryDisk;

    #[test]
    fn wait_outlasts_a_power_loss_but_not_its_leadership() {
        let disk = MemoryDisk::new();
        let own = Leadership { generation: Generation { counter: 2, random: 7 }, term: Term(3) };
        let generation = Generation { counter: 1, random: 9 };
        let theirs = Holding { generation, entry: Sequence(5), end: Position(640) };
        let seen = Seen::default().with_generations([generation]).with_time(Timestamp(8));
        for rivalry in [None, Some(Rivalry { contests: true, seen })] {
            let wait = Some(Wait { own, leader: NodeId(1), theirs, rivalry });
            store_wait(&disk, wait).unwrap();
            disk.crash(1);
            assert_eq!(read_wait(&disk, own).unwrap(), wait);
        }
        assert_eq!(read_wait(&disk, Leadership { term: Term(4), ..own }).unwrap(), None);
        small_file::replace(&disk, WAIT, b"1 2").unwrap();
        assert_eq!(read_wait(&disk, own).unwrap_err().kind(), ErrorKind::InvalidData);
    }
}
