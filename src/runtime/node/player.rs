//! Applies a stored log to a service outside a node, one entry at a time, for tests and tools.

use std::path::Path;

use quorate_base::frame::{Kind, Predecessor};
use quorate_base::limits::{REPLY_SPACE_BYTES_MAX, SESSION_IN_FLIGHT_MAX, SESSIONS_MAX};
use quorate_base::text::escape;
use quorate_base::types::{Position, Sequence};
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::{LogReader, ReadOptions};
use quorate_journal::backup::{MANIFEST_NAME, read_manifest};
use quorate_journal::segment::reader::Found;
use quorate_journal::snapshot::history::WithHistory;
use quorate_journal::snapshot::{SnapshotReader, Stamp, snapshots};
use quorate_journal::state::description::Description;
use quorate_journal::state::service_name;
use quorate_machine::service::Service;
use quorate_machine::session::StateLimits;
use quorate_machine::testing::instance::Instance;
use quorate_machine::testing::probe::Probe;
use quorate_machine::testing::step::Entry;
use quorate_replica::ReplayLog;

pub type Fallible<T> = Result<T, Box<dyn core::error::Error>>;

/// Where a replay starts.
#[derive(Clone, Copy)]
pub struct Start {
    /// The newest snapshot up to this entry is restored. `None` starts as early as possible.
    pub after: Option<Sequence>,
    /// Whether superseded snapshots count.
    pub uses_history: bool,
}

pub struct Player {
    pub reader: LogReader,
    pub instance: Instance,
    /// The snapshots with which the state is compared, oldest first.
    stamps: Vec<Stamp>,
    /// The last entry of a backup; 0 for a data directory.
    end: Sequence,
}

impl Player {
    /// Starts at the newest snapshot up to entry `after`, and without `after` as early as possible.
    /// `limits` replaces the recorded ones. If `is_checked`, results must equal the node's.
    pub fn open(
        path: &Path,
        probe: Probe,
        limits: Option<StateLimits>,
        after: Option<Sequence>,
        is_checked: bool,
    ) -> Fallible<Self> {
        if path.is_file() {
            return Err("expected a data directory or a backup, not a file".into());
        }
        let reader = LogReader::open(path, ReadOptions::default())?;
        Self::over(path, reader, probe, limits, Start { after, uses_history: false }, is_checked)
    }

    /// As [`Player::open`], with a new reader of `path` that may begin in an archive.
    pub fn over(
        path: &Path,
        mut reader: LogReader,
        probe: Probe,
        limits: Option<StateLimits>,
        start: Start,
        is_checked: bool,
    ) -> Fallible<Self> {
        let disk = BesideDisk::new(path);
        reader.end_here();
        let (group, segment_bytes) = (reader.group(), reader.segment_bytes());
        service_name::check(&disk, group, segment_bytes, probe.name())?;
        let limits = match limits {
            Some(limits) => limits,
            None => recorded_limits(&Description::read(&disk)?.unwrap_or_default())?,
        };
        let all = WithHistory(&disk);
        let positions = if start.uses_history { snapshots(&all) } else { snapshots(&disk) };
        let files =
            positions?.into_iter().filter_map(|at| SnapshotReader::open(&all, group, at).ok());
        let stamps: Vec<_> = files.map(|file| file.stamp().clone()).collect();
        let end = if path.join(MANIFEST_NAME).exists() {
            read_manifest(&disk)?.end.sequence
        } else {
            Sequence(0)
        };
        let mut player = Self { reader, instance: Instance::new(probe, limits), stamps, end };
        let log = ReplayLog { disk: &all, group, segment_bytes };
        if is_checked {
            log.check_against_records(&mut player.instance.state)?;
        }
        player.restore(&log, start.after)?;
        if !is_checked {
            player.stamps.clear();
        }
        *player.instance.state.skipped_mut() = player.reader.skipped_entries();
        Ok(player)
    }

    fn restore(
        &mut self,
        log: &ReplayLog<'_, WithHistory<'_, BesideDisk>>,
        after: Option<Sequence>,
    ) -> Fallible<()> {
        let first = self.reader.before();
        let is_whole = first.position == Position(0);
        let ends = self.stamps.iter().map(|stamp| stamp.before);
        let candidates: Vec<_> = match after {
            Some(after) => ends.rev().filter(|end| end.sequence <= after).collect(),
            None => ends.filter(|_| !is_whole).collect(),
        };
        let mut reasons = vec![format!(
            "the log starts after entry {}, and no usable snapshot is old enough",
            first.sequence
        )];
        for end in candidates {
            // One at a time: below a snapshot of a truncated log, there may be one of a later entry.
            let state = &mut self.instance.state;
            let (stamp, refused) =
                log.restore_any(&[end.position], end.position, state, &|_, _| Ok(()));
            if let Some(stamp) = stamp {
                self.reader.restart(stamp.before);
                return Ok(());
            }
            reasons.extend(
                refused.first().map(|(at, why)| format!("snapshot at position {at}: {why}")),
            );
        }
        // Many snapshots may fail for the same reason.
        reasons.truncate(3);
        if is_whole { Ok(()) } else { Err(reasons.join("; ").into()) }
    }

    /// Applies the next entry, after it has shown its frame to `see`.
    pub fn step(&mut self, see: impl FnOnce(&Found<'_>)) -> Fallible<Option<Entry>> {
        loop {
            self.verify()?;
            let (last, end) = (self.instance.state.sequence(), self.end);
            let found =
                self.reader.next_frame().map_err(|error| format!("after entry {last}: {error}"))?;
            let Some(found) = found else {
                if last < end {
                    return Err(format!(
                        "the log ends at entry {last}, but the backup's manifest lists entry {end}"
                    )
                    .into());
                }
                return Ok(None);
            };
            if found.header.kind() != Some(Kind::Padding) {
                see(&found);
                return Ok(Some(self.instance.apply(&found.header, found.payload)));
            }
        }
    }

    /// Compares the state with what the node has recorded for this position.
    fn verify(&mut self) -> Fallible<()> {
        let before @ Predecessor { position, chain, sequence, .. } = self.reader.before();
        let state = &mut self.instance.state;
        state.verify(position, chain);
        if let Some(why) = state.stopped() {
            return Err(why.into());
        }
        let place = self.stamps.partition_point(|it| it.before.position < position);
        if self
            .stamps
            .get(place)
            .is_some_and(|it| it.before == before && it.state_hash != state.state_hash())
        {
            return Err(format!(
                "the state after entry {sequence} differs from the node's snapshot; use the node's build and settings"
            ).into());
        }
        Ok(())
    }
}

/// The recorded limits, or the defaults where there are none.
pub fn recorded_limits(description: &Description) -> Fallible<StateLimits> {
    let read = |key: &str, limit: &mut usize, max: usize| {
        let text = description.get(key).map_or_else(|| limit.to_string(), str::to_owned);
        let value = text.parse().ok().filter(|value| (1..=max).contains(value));
        value.map(|value| *limit = value).ok_or_else(|| {
            format!("the recorded {key} is {}; expected 1 to {max}", escape::quoted(&text))
        })
    };
    let mut limits = StateLimits::default();
    let sessions = &mut limits.sessions;
    read("group.sessions_max", &mut sessions.sessions_max, SESSIONS_MAX)?;
    read("group.session_in_flight_max", &mut sessions.in_flight_max, SESSION_IN_FLIGHT_MAX)?;
    read("group.reply_bytes_total", &mut sessions.reply_bytes_total, REPLY_SPACE_BYTES_MAX)?;
    read(
        "group.session_reply_bytes",
        &mut sessions.session_reply_bytes,
        sessions.reply_bytes_total,
    )?;
    Ok(limits)
}
