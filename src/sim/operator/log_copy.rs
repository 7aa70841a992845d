//! In half of the runs with backups, an edge keeps a copy of the committed log, and loses power now and
//! then. Some edges also begin their copy anew. The operator later restores from the backup and that
//! copy alone.
//!
//! # Invariants
//!
//! * `log_copy`: the copy takes every piece of an undamaged log, and a power loss keeps what was synced.
//! * `log_copy`: a copy that begins anew keeps exactly the previous copy, unchanged, in its folder `old`.

use std::collections::BTreeMap;

use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::prng::Prng;
use quorate_base::types::{Position, Sequence};
use quorate_journal::backup::log_copy::{CopyError, LogCopy, OLD_FOLDER};
use quorate_journal::segment::files::{LogFiles, first_segment};
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_journal::{Disk, segment_name};

/// The longest piece. Pieces end anywhere, also within a frame.
const PIECE_BYTES_MAX: u64 = 16 * 1024;

pub(super) struct EdgeCopy {
    pub(super) disk: MemoryDisk,
    copy: LogCopy<MemoryDisk>,
    /// The end of the last frame that was synced, and its entry.
    synced: (Position, Sequence),
    /// How often the edge will still begin anew without need, as it does when its log has diverged.
    restarts_left: u64,
    has_restarted: bool,
    random: Prng,
}

impl EdgeCopy {
    pub(super) fn new(plan: &Plan) -> Self {
        let disk = MemoryDisk::new();
        let copy = LogCopy::open(disk.clone(), u64::MAX).expect("the disk is empty");
        Self {
            disk,
            copy,
            synced: Default::default(),
            restarts_left: plan.pick("copy-restarts", &[0, 2, 3]),
            has_restarted: false,
            random: plan.random("copy-restart-times"),
        }
    }

    /// The last entry that a restore must reach from a backup that ends at `backup_end`.
    pub(super) fn reach(&self, backup_end: Position) -> Sequence {
        let first = first_segment(&self.disk).ok().flatten();
        if first.is_some_and(|first| first <= backup_end) { self.synced.1 } else { Sequence(0) }
    }

    /// The first restart waits for a second segment, so that the later copies can be shorter.
    fn wants_restart(&mut self, first: Position, segment_bytes: u64) -> bool {
        let is_ready = self.has_restarted || self.copy.come() > first.plus(segment_bytes);
        let wants = self.restarts_left > 0 && is_ready && self.random.below(4) == 0;
        self.restarts_left -= u64::from(wants);
        self.has_restarted |= wants;
        wants
    }

    /// The files in `folder`, by their names within it.
    fn files(&self, folder: &str) -> BTreeMap<String, Option<Vec<u8>>> {
        let names = self.disk.list().unwrap_or_default();
        let file = |name: &String| {
            let short = name.strip_prefix(folder).filter(|short| !short.contains('/'))?;
            Some((short.to_owned(), self.disk.bytes(name)))
        };
        names.iter().filter_map(file).collect()
    }

    /// Begins the copy at the segment `first` of a node's log.
    fn begin(&mut self, disk: &MemoryDisk, first: Position) -> Result<(), Violation> {
        let previous = Some(self.files("")).filter(|files| !files.is_empty());
        let previous = previous.unwrap_or_else(|| self.files(OLD_FOLDER));
        let name = segment_name(first);
        let segment = disk.bytes(&name).unwrap_or_default();
        let page = segment.get(..SEGMENT_HEADER_BYTES).unwrap_or_default();
        self.copy.begin(page).map_err(|it| failure(&it))?;
        self.synced = Default::default();
        if self.files(OLD_FOLDER) == previous && self.files("").keys().eq([&name]) {
            return Ok(());
        }
        let names = self.disk.list().unwrap_or_default();
        Err(failure(&format!("it begins anew after {:?}, and has {names:?}", previous.keys())))
    }

    /// Copies the next piece of a node's log, which is committed and synced up to `limit`.
    fn fetch(
        &mut self,
        disk: &MemoryDisk,
        segment_bytes: u64,
        limit: Position,
        random: &mut Prng,
    ) -> Result<(), Violation> {
        let first = first_segment(disk).map_err(|it| failure(&it))?;
        let Some(first) = first.filter(|first| *first < limit) else { return Ok(()) };
        // Retention may have deleted what the copy needs next.
        if self.copy.header().is_none()
            || self.copy.come() < first
            || self.wants_restart(first, segment_bytes)
        {
            self.begin(disk, first)?;
        }
        self.take_piece(disk, segment_bytes, limit, random).map_err(|it| failure(&it))
    }

    fn take_piece(
        &mut self,
        disk: &MemoryDisk,
        segment_bytes: u64,
        limit: Position,
        random: &mut Prng,
    ) -> Result<(), CopyError> {
        let from = self.copy.come();
        let to = limit.min(from.plus(1 + random.below(PIECE_BYTES_MAX)));
        let piece = LogFiles::new(disk, segment_bytes).piece(from, to)?;
        self.copy.take(from, &piece)?;
        if random.below(4) == 0 {
            self.copy.sync()?;
            self.synced = self.copy.end().map_or(self.synced, |end| (end.position, end.sequence));
        }
        Ok(())
    }

    fn lose_power(&mut self, seed: u64) -> Result<(), Violation> {
        self.disk.crash(seed);
        self.copy = LogCopy::open(self.disk.clone(), u64::MAX).map_err(|it| failure(&it))?;
        let end = self.copy.end().map_or(Position(0), |end| end.position);
        if end < self.synced.0 {
            return Err(failure(&format!("it ends at {end}, but was synced to {}", self.synced.0)));
        }
        Ok(())
    }
}

fn failure(cause: &dyn core::fmt::Display) -> Violation {
    Violation::new("log_copy", format!("the edge's copy of the log fails: {cause}"))
}

impl World {
    pub(super) fn copy_log(&mut self, node: usize) -> Result<(), Violation> {
        let machine = &self.machines[node];
        let is_source = self.operator.log_copy.is_some()
            && self.leader() == Some(node)
            && !(self.is_blank(node) || self.has_foreign_disk(node) || machine.is_failing());
        let Some(copy) = self.operator.log_copy.as_mut().filter(|_| is_source) else {
            return Ok(());
        };
        let random = &mut self.operator.random;
        if self.phase == Phase::Chaos && random.below(32) == 0 {
            copy.lose_power(random.next_u64())?;
        }
        let seen = machine.process.as_ref().expect("it runs").core.observe();
        let limit = seen.commit.0.min(seen.durable.0);
        copy.fetch(&machine.disk, self.plan.segment_bytes, limit, random)
    }
}
