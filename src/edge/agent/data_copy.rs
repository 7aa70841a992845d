//! The files of an edge's copy of the data: the log, and a snapshot from which it can be replayed.
//!
//! # Invariants
//!
//! * A snapshot becomes the base only after its checksums and the synced log have confirmed it.
//! * Once the cluster offers snapshots, no segment from the base on is deleted.
//! * A restart of the copy then replaces `old/` only with a copy that yields the state.

use std::fs;
use std::io;

use quorate_base::types::Position;
use quorate_handoff::{LOG_START_BYTES, LogPiece};
use quorate_io::disk::files::{DiskFile, FileDisk};
use quorate_io::disk::unfinished::UnfinishedPath;
use quorate_journal::backup::log_copy::{CopyError, LogCopy, OLD_FOLDER, SPARE_BYTES};
use quorate_journal::segment::files::{LogFiles, Presence, first_segment};
use quorate_journal::snapshot::{SNAPSHOT_FOLDER, Stamp, snapshot_name, snapshots, verify};
use quorate_journal::space::Limit;
use quorate_journal::state::description::Description;
use quorate_journal::{Disk, DurableFile};

/// The snapshot that is arriving. The log tools ignore a name that starts with a dot.
const INCOMING: &str = ".snapshot";

/// What the copy needs besides the log.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Need {
    #[default]
    Nothing,
    Offer,
    /// The snapshot at this position, from this offset on.
    Piece(Position, u64),
}

struct Transfer {
    at: Position,
    file: DiskFile,
    path: UnfinishedPath,
    received: u64,
    file_bytes: u64,
    /// The header of the segment that holds `at`.
    segment: Vec<u8>,
}

pub(super) struct DataCopy {
    pub(super) log: LogCopy<FileDisk>,
    disk: FileDisk,
    keep_bytes: u64,
    /// Where a replay starts: at a snapshot, or at position 0. `None` if the copy yields no state.
    base: Option<Position>,
    /// A complete snapshot that the log has yet to reach.
    ahead: Option<Stamp>,
    transfer: Option<Transfer>,
    /// The cluster's replay settings, once it has made an offer.
    settings: Option<Description>,
}

impl DataCopy {
    pub(super) fn open(disk: FileDisk, keep_bytes: u64) -> io::Result<Self> {
        let log = LogCopy::open(disk.clone(), keep_bytes)?;
        let base = first_segment(&disk)?.filter(|first| first.0 == 0);
        // The next offer replaces a damaged file.
        let settings = Description::read(&disk).unwrap_or_else(|_| Some(Description::default()));
        let mut copy = Self { log, disk, keep_bytes, base, ahead: None, transfer: None, settings };
        for at in snapshots(&copy.disk)? {
            copy.adopt(at)?;
        }
        copy.trim()?;
        Ok(copy)
    }

    pub(super) fn yields_state(&self) -> bool {
        self.base.is_some()
    }

    pub(super) fn need(&self) -> Need {
        if let Some(transfer) = &self.transfer {
            return Need::Piece(transfer.at, transfer.received);
        }
        let is_old = |base: Position| self.log.come().0.saturating_sub(base.0) > self.keep_bytes;
        let is_due = self.ahead.is_none() && self.base.is_none_or(is_old);
        if is_due || self.settings.is_none() { Need::Offer } else { Need::Nothing }
    }

    pub(super) fn take_log(&mut self, piece: &LogPiece) -> Result<(), CopyError> {
        if piece.begins {
            return self.restart(&piece.bytes);
        }
        self.log.take(piece.from, &piece.bytes)?;
        // A snapshot beyond the leader's log is from a history that a recovery has given up.
        if let Some(stamp) = self.ahead.take_if(|stamp| stamp.before.position > piece.end) {
            self.disk.remove(&snapshot_name(stamp.before.position))?;
        }
        if self.settings.is_none() && self.base.is_some() && first_segment(&self.disk)? > self.base
        {
            self.base = None;
        }
        Ok(self.confirm()?)
    }

    /// Starts to copy the offered snapshot, if it is needed and newer than the base.
    pub(super) fn take_offer(
        &mut self,
        at: Position,
        file_bytes: u64,
        bytes: &[u8],
    ) -> Result<(), CopyError> {
        let (segment, text) = bytes.split_at_checked(LOG_START_BYTES).ok_or(CopyError::Header)?;
        let mut settings = Description::default();
        for (key, value) in
            String::from_utf8_lossy(text).lines().filter_map(|line| line.split_once(' '))
        {
            settings.set(key, value);
        }
        settings.record(&self.disk)?;
        self.settings = Some(settings);
        self.trim()?;
        self.transfer = None;
        let _ = self.disk.remove(INCOMING); // there may be none
        if self.need() == Need::Offer && at > self.base.unwrap_or_default() {
            let needed = file_bytes.saturating_add(SPARE_BYTES);
            if let Some(no_room) = Limit::default().shortage(&self.disk, needed) {
                let why = format!("the disk has no room for a snapshot: {no_room}");
                return Err(io::Error::new(io::ErrorKind::StorageFull, why).into());
            }
            let path = UnfinishedPath::new(self.disk.directory().join(INCOMING));
            let file = self.disk.create(INCOMING)?;
            self.transfer = Some(Transfer {
                at,
                file,
                path,
                received: 0,
                file_bytes,
                segment: segment.to_vec(),
            });
        }
        Ok(())
    }

    /// Ignores any piece but the next one.
    pub(super) fn take_snapshot(
        &mut self,
        at: Position,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), CopyError> {
        if let Some(transfer) =
            self.transfer.as_mut().filter(|it| it.at == at && it.received == offset)
        {
            if let Err(error) = transfer.file.write_at(bytes, offset) {
                // The copy of the log may need the space.
                self.transfer = None;
                return Err(error.into());
            }
            transfer.received += bytes.len() as u64;
        }
        let Some(mut whole) = self.transfer.take_if(|it| it.received >= it.file_bytes) else {
            return Ok(());
        };
        whole.file.sync()?;
        // The log up to the snapshot is worth copying only if it continues a state, and fits.
        let start = self.log.header().map_or(at, |header| at.segment_base(header.segment_bytes));
        let gap = start.0.saturating_sub(self.log.come().0);
        if gap > self.base.map_or(0, |_| self.keep_bytes) {
            self.restart(&whole.segment)?;
        }
        whole.path.finish(|_| self.disk.rename(INCOMING, &snapshot_name(at)))?;
        self.disk.sync_directory()?;
        if !self.adopt(at)? {
            return Err(io::Error::other(format!(
                "the leader's snapshot at position {at} is damaged"
            ))
            .into());
        }
        Ok(())
    }

    /// Takes a snapshot file into use, or deletes it. Returns whether it is intact.
    fn adopt(&mut self, at: Position) -> io::Result<bool> {
        let header = self.log.header();
        self.ahead = header.and_then(|it| verify(&self.disk, it.group, at, &mut |_| Ok(())).ok());
        if self.ahead.is_none() {
            return self.disk.remove(&snapshot_name(at)).map(|()| false);
        }
        self.confirm().map(|()| true)
    }

    /// Makes the waiting snapshot the base, once the log has its entry.
    fn confirm(&mut self) -> io::Result<()> {
        let Some((header, end)) = self.log.header().zip(self.log.end()) else { return Ok(()) };
        let Some(stamp) = self.ahead.take_if(|it| it.before.position <= end.position) else {
            return Ok(());
        };
        let at = stamp.before.position;
        self.log.sync()?;
        let found = LogFiles::new(&self.disk, header.segment_bytes).look_at(header.group, at)?;
        if !matches!(found, Presence::Entry(entry) if entry.chain == stamp.before.chain) {
            return self.disk.remove(&snapshot_name(at));
        }
        self.base = Some(at);
        for older in snapshots(&self.disk)?.into_iter().filter(|other| *other < at) {
            self.disk.remove(&snapshot_name(older))?;
        }
        self.trim()
    }

    /// A cluster that sends no snapshots would let the copy grow forever, so its size limit comes first.
    fn trim(&mut self) -> io::Result<()> {
        let needed = self.base.or(self.ahead.as_ref().map(|stamp| stamp.before.position));
        let from = self.settings.as_ref().map(|_| needed.unwrap_or_default());
        self.log.keep_from(from.unwrap_or(Position(u64::MAX)))
    }

    /// Starts again at the segment with this header.
    fn restart(&mut self, segment: &[u8]) -> Result<(), CopyError> {
        let own = self.disk.directory().join(SNAPSHOT_FOLDER);
        let old = self.disk.directory().join(OLD_FOLDER);
        let is_empty = first_segment(&self.disk)?.is_none_or(|first| first == self.log.come());
        if self.base.is_none() && (is_empty || (self.settings.is_some() && old.exists())) {
            self.log.clear()?;
            snapshots(&self.disk)?
                .into_iter()
                .try_for_each(|at| self.disk.remove(&snapshot_name(at)))?;
        } else if own.exists() {
            fs::create_dir_all(old.join(SNAPSHOT_FOLDER))?;
            fs::remove_dir_all(old.join(SNAPSHOT_FOLDER))?;
            fs::rename(own, old.join(SNAPSHOT_FOLDER))?;
        }
        self.base = None;
        self.ahead = None;
        self.transfer = None;
        self.log.begin(segment)?;
        self.base = Some(self.log.come()).filter(|start| start.0 == 0);
        if let Some(settings) = &self.settings {
            settings.record(&self.disk)?;
        }
        Ok(self.trim()?)
    }
}
