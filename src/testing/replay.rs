//! Steps a service through the log of a data directory or a backup.

use core::fmt;
use core::marker::PhantomData;
use std::path::{Path, PathBuf};

use crate::runtime::config::ConfigBuilder;
use crate::runtime::node::player::{Fallible, Player};
use crate::runtime::node::state_limits;
use crate::service::Service;
use crate::text::escape;
use crate::types::Sequence;
use quorate_machine::testing::probe::{Probe, downcast};
use quorate_machine::testing::step::Step;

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
        match open_player(&path, Probe::new(Box::new(service)), options) {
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
        match self.player.step(|_| ()) {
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

fn open_player(path: &Path, probe: Probe, options: &ReplayOptions) -> Fallible<Player> {
    let settings = options.config_file.as_ref().map(|file| ConfigBuilder::new().file(file).check());
    let limits = settings.transpose()?.as_ref().map(state_limits);
    let mut player = Player::open(path, probe, limits, options.after, !options.unchecked)?;
    let after = options.after.unwrap_or(Sequence(0));
    while player.instance.state.sequence() < after {
        let last = player.instance.state.sequence();
        player
            .step(|_| ())?
            .ok_or_else(|| format!("the log ends at entry {last}, before entry {after}"))?;
    }
    Ok(player)
}
