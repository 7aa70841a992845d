//! Records the acknowledged commands in a temporary file, and compares them with a log. Both are in
//! the order of the client's sequence numbers, so memory does not grow with their number.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use zerocopy::IntoBytes;

/// A client sequence number, and the log entry that holds the command (0 if that is not known).
type Record = [u64; 2];

pub(super) struct Acknowledged {
    file: BufWriter<File>,
    count: u64,
    last_entry: u64,
}

impl Acknowledged {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { file: BufWriter::new(tempfile::tempfile()?), count: 0, last_entry: 0 })
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The highest log entry that a reply has named.
    pub(super) fn last_entry(&self) -> u64 {
        self.last_entry
    }

    /// Records a reply. No reply may follow an [`Acknowledged::audit`].
    pub(super) fn push(&mut self, command: u64, entry: u64) -> io::Result<()> {
        self.count += 1;
        self.last_entry = self.last_entry.max(entry);
        self.file.write_all([command, entry].as_bytes())
    }

    /// Starts the comparison with one log.
    pub(super) fn audit(&mut self) -> io::Result<Audit<'_>> {
        self.file.rewind()?;
        let records = BufReader::new(self.file.get_ref());
        let left = self.count;
        Ok(Audit { records, left, next: None, last_applied: 0, lost: left, duplicated: 0 })
    }
}

pub(super) struct Audit<'a> {
    records: BufReader<&'a File>,
    left: u64,
    next: Option<Record>,
    last_applied: u64,
    /// Acknowledged commands that have not been found at their entry.
    pub(super) lost: u64,
    /// Commands that were applied again, or out of order.
    pub(super) duplicated: u64,
}

impl Audit<'_> {
    /// Notes that the log applies `command` at `entry`.
    pub(super) fn applied(&mut self, command: u64, entry: u64) -> io::Result<()> {
        if command <= self.last_applied {
            self.duplicated += 1;
            return Ok(());
        }
        self.last_applied = command;
        while self.left > 0 && self.next.is_none_or(|[next, _]| next < command) {
            self.records.read_exact(self.next.insert([0; 2]).as_mut_bytes())?;
            self.left -= 1;
        }
        let found = self.next == Some([command, entry]) || self.next == Some([command, 0]);
        self.lost -= u64::from(found);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_moved_and_repeated_commands_are_counted() {
        let mut acknowledged = Acknowledged::new().expect("a temporary file");
        for (command, entry) in [(1, 10), (2, 0), (4, 13)] {
            acknowledged.push(command, entry).expect("written");
        }
        let mut audit = |log: &[(u64, u64)]| {
            let mut audit = acknowledged.audit().expect("rewound");
            for (command, entry) in log {
                audit.applied(*command, *entry).expect("read");
            }
            (audit.lost, audit.duplicated)
        };
        assert_eq!(audit(&[(1, 10), (2, 11), (3, 12), (4, 13), (5, 14)]), (0, 0));
        assert_eq!(audit(&[(1, 10), (4, 13)]), (1, 0));
        assert_eq!(audit(&[(1, 10), (2, 11), (4, 12)]), (1, 0), "at another entry");
        assert_eq!(audit(&[(1, 10), (2, 11), (1, 12), (4, 13)]), (0, 1));
        assert_eq!(audit(&[]), (3, 0));
    }
}
