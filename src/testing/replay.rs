//! Steps a service through the log of a data directory or a backup.

use core::fmt;
use core::marker::PhantomData;
use std::path::{Path, PathBuf};

use crate::frame::{Kind, Predecessor};
use crate::io::disk::read_only::BesideDisk;
use crate::io::log_reader::{LogReader, ReadOptions};
use crate::journal::backup::{MANIFEST_NAME, read_manifest};
use crate::journal::snapshot::{SnapshotReader, Stamp, snapshots};
use crate::journal::state::description::Description;
use crate::journal::state::service_name;
use crate::limits::{REPLY_SPACE_BYTES_MAX, SESSION_IN_FLIGHT_MAX, SESSIONS_MAX};
use crate::replica::ReplayLog;
use crate::runtime::config::ConfigBuilder;
use crate::runtime::node::state_limits;
use crate::service::Service;
use crate::session::StateLimits;
use crate::text::escape;
use crate::types::{Position, Sequence};
use quorate_machine::testing::instance::Instance;
use quorate_machine::testing::probe::{Probe, downcast};
use quorate_machine::testing::step::{Entry, Step};

type Fallible<T> = Result<T, Box<dyn core::error::Error>>;

/// Applies a stored log to a service, one entry at a time.
///
/// It only reads, so the node may be running. It ends at the commit position that the files held
/// when it was opened; after a crash, that can lag behind what was committed. The results are
/// compared with the node's recorded hashes and snapshots.
///
/// ```no_run
/// use quorate::service::Sequencer;
/// use quorate::testing::Replay;
///
/// let mut replay = Replay::open("data/node-0", Sequencer::new())?;
/// while let Some(step) = replay.step()? {
///     println!("{step}");
/// }
/// # Ok::<(), quorate::testing::ReplayError>(())
/// ```
pub struct Replay<S> {
    path: PathBuf,
    player: Player,
    service: PhantomData<S>,
}

/// Options for [`Replay::open_with`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReplayOptions {
    after: Option<Sequence>,
    unchecked: bool,
    config_file: Option<PathBuf>,
}

impl ReplayOptions {
    /// Starts with the state after this entry, which is rebuilt from the nearest snapshot.
    #[must_use]
    pub fn after(self, entry: Sequence) -> Self {
        Self { after: Some(entry), ..self }
    }

    /// Accepts results that differ from the node's, to try changed rules on an old log.
    #[must_use]
    pub fn unchecked(self) -> Self {
        Self { unchecked: true, ..self }
    }

    /// Takes the session limits from a node's configuration. Data of release 0.1.1 and earlier does
    /// not record them, so the defaults are used otherwise.
    #[must_use]
    pub fn config_file(self, path: impl Into<PathBuf>) -> Self {
        Self { config_file: Some(path.into()), ..self }
    }
}

/// Why a [`Replay`] cannot start or continue.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("cannot replay {}: {reason}", escape::path(.path))]
#[non_exhaustive]
pub struct ReplayError {
    /// The data directory or backup.
    pub path: PathBuf,
    /// The cause, and where in the log it lies.
    pub reason: String,
}

impl<S: Service + 'static> Replay<S> {
    /// Opens a data directory or a backup. `service` must be in its initial state. The replay starts
    /// at the first entry, or at the oldest snapshot if retention has deleted that entry.
    ///
    /// # Errors
    /// The files are unreadable or incomplete, or this build would misread them.
    pub fn open(path: impl AsRef<Path>, service: S) -> Result<Self, ReplayError> {
        Self::open_with(path, service, &ReplayOptions::default())
    }

    /// Like [`open`](Self::open), with options.
    ///
    /// # Errors
    /// As [`open`](Self::open), or the requested entry is not in the log.
    pub fn open_with(
        path: impl AsRef<Path>,
        service: S,
        options: &ReplayOptions,
    ) -> Result<Self, ReplayError> {
        let path = path.as_ref().to_owned();
        match Player::open(&path, Probe::new(Box::new(service)), options) {
            Ok(player) => Ok(Self { path, player, service: PhantomData }),
            Err(error) => Err(ReplayError { path, reason: error.to_string() }),
        }
    }

    /// Applies the next entry. Returns `None` at the end. A panic of the service reaches the caller.
    ///
    /// # Errors
    /// The entry is damaged or missing, this build does not run its version, or the results so far
    /// differ from the node's.
    pub fn step(&mut self) -> Result<Option<Step<S>>, ReplayError> {
        match self.player.step() {
            Ok(entry) => Ok(entry.map(|entry| Step::new(entry, self.state().text_form()))),
            Err(error) => Err(ReplayError { path: self.path.clone(), reason: error.to_string() }),
        }
    }

    /// Returns the service after the last applied entry.
    #[must_use]
    pub fn state(&self) -> &S {
        downcast(self.player.instance.service())
    }

    /// Returns the number of the last applied entry, or 0 before the first.
    #[must_use]
    pub fn sequence(&self) -> Sequence {
        self.player.instance.state.sequence()
    }
}

impl<S> fmt::Debug for Replay<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replay").field("path", &self.path).finish_non_exhaustive()
    }
}

struct Player {
    reader: LogReader,
    instance: Instance,
    /// The snapshots with which the state is compared.
    stamps: Vec<Stamp>,
    /// The last entry of a backup; 0 for a data directory.
    end: Sequence,
}

impl Player {
    fn open(path: &Path, probe: Probe, options: &ReplayOptions) -> Fallible<Self> {
        if path.is_file() {
            return Err("expected a data directory or a backup, not a file".into());
        }
        let disk = BesideDisk::new(path);
        let mut reader = LogReader::open(path, ReadOptions::default())?;
        reader.end_here();
        let (group, segment_bytes) = (reader.group(), reader.segment_bytes());
        service_name::check(&disk, group, segment_bytes, probe.name())?;
        let limits = match &options.config_file {
            Some(file) => state_limits(&ConfigBuilder::new().file(file).check()?),
            None => recorded_limits(&Description::read(&disk)?.unwrap_or_default())?,
        };
        let files = snapshots(&disk)?
            .into_iter()
            .filter_map(|at| SnapshotReader::open(&disk, group, at).ok());
        let stamps: Vec<_> = files.map(|file| file.stamp().clone()).collect();
        let end = if path.join(MANIFEST_NAME).exists() {
            read_manifest(&disk)?.end.sequence
        } else {
            Sequence(0)
        };
        let mut player = Self { reader, instance: Instance::new(probe, limits), stamps, end };
        let log = ReplayLog { disk: &disk, group, segment_bytes };
        if !options.unchecked {
            log.check_against_records(&mut player.instance.state)?;
        }
        player.restore(&log, options.after)?;
        if options.unchecked {
            player.stamps.clear();
        }
        *player.instance.state.skipped_mut() = player.reader.skipped_entries();
        let after = options.after.unwrap_or(Sequence(0));
        while player.instance.state.sequence() < after {
            let last = player.instance.state.sequence();
            player
                .step()?
                .ok_or_else(|| format!("the log ends at entry {last}, before entry {after}"))?;
        }
        Ok(player)
    }

    /// Restores the newest snapshot up to entry `after`. Without `after`, starts as early as possible.
    fn restore(
        &mut self,
        log: &ReplayLog<'_, BesideDisk>,
        after: Option<Sequence>,
    ) -> Fallible<()> {
        let first = self.reader.before();
        let is_whole = first.position == Position(0);
        let mut ends = self.stamps.iter().map(|stamp| stamp.before);
        let candidates: Vec<_> = match after {
            Some(after) => ends.rfind(|end| end.sequence <= after).into_iter().collect(),
            None => ends.filter(|_| !is_whole).collect(),
        };
        let mut reasons = vec![format!(
            "the log starts after entry {}, and no usable snapshot is old enough",
            first.sequence
        )];
        for end in candidates {
            let (stamp, refused) = log.restore(end.position, &mut self.instance.state);
            if let Some(stamp) = stamp {
                self.reader.restart(stamp.before);
                return Ok(());
            }
            reasons.extend(
                refused.first().map(|(at, why)| format!("snapshot at position {at}: {why}")),
            );
        }
        if is_whole { Ok(()) } else { Err(reasons.join("; ").into()) }
    }

    fn step(&mut self) -> Fallible<Option<Entry>> {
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
        if self.stamps.iter().any(|it| it.before == before && it.state_hash != state.state_hash()) {
            return Err(format!(
                "the state after entry {sequence} differs from the node's snapshot; use the node's build and settings"
            ).into());
        }
        Ok(())
    }
}

/// The recorded limits, or the defaults where there are none.
fn recorded_limits(description: &Description) -> Fallible<StateLimits> {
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
