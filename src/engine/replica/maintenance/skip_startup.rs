//! What a pause, skipped entries and an earlier panic mean for the replay at start-up.

use std::io;

use super::progress::OnEntry;
use super::replay::Watch;
use super::skip_files::{
    PAUSE_NAME, SKIPPED_NAME, SkipFiles, StoredPause, TextFiles, UNAPPLIED_NAME,
};
use crate::{Place, ReplayLog};
use quorate_base::frame::Predecessor;
use quorate_base::types::Position;
use quorate_journal::Disk;
use quorate_journal::segment::reader::ReadFailure;
use quorate_machine::service::Service;
use quorate_machine::session::State;

/// Why the replay failed.
#[derive(Debug)]
pub enum ReplayFailure {
    Log(ReadFailure),
    File(io::Error),
    Output(io::Error),
}

/// The replay from a restored snapshot to the commit position, or up to a pause.
pub struct StartupReplay<'a, D, F> {
    log: &'a ReplayLog<'a, D>,
    files: &'a SkipFiles<F>,
    from: Place,
    commit: Position,
    tail: Position,
    /// The tail, or the start of the frame before which the node pauses.
    limit: Position,
    pub pause: Option<StoredPause>,
}

impl<'a, D: Disk, F: TextFiles> StartupReplay<'a, D, F> {
    /// Finds the pause and the skipped entries, and passes the latter to `state`, which is at `from`.
    /// With `is_restored`, the directory may come from a backup, which has the skip records but not the file.
    pub fn prepare<S: Service>(
        log: &'a ReplayLog<'a, D>,
        files: &'a SkipFiles<F>,
        from: Place,
        commit: Position,
        tail: Position,
        is_restored: bool,
        state: &mut State<S>,
    ) -> Result<Self, ReplayFailure> {
        use ReplayFailure::{File, Log};
        let mut skipped = files.skipped().map_err(File)?;
        let stored = skipped.clone();
        if let Some(oldest) = is_restored.then(|| log.oldest_place()).flatten() {
            // Only a new member replays this part. If it cannot be read, no member can fetch it.
            let _ = log.find_skipped(oldest, from.before.position, &mut skipped);
        }
        log.find_skipped(from, commit, &mut skipped).map_err(Log)?;
        let found = skipped.entries().iter().filter(|entry| !stored.contains(**entry));
        let lines: Vec<String> = found.map(ToString::to_string).collect();
        if !lines.is_empty() {
            files.0.append(SKIPPED_NAME, &lines.join("\n")).map_err(File)?;
        }
        let pause = files.pause().map_err(File)?.filter(|pause| {
            pause.entry.position >= from.before.position && !skipped.contains(pause.entry)
        });
        *state.skipped_mut() = skipped;
        if pause.is_none() {
            files.0.remove(PAUSE_NAME).map_err(File)?;
        }
        let limit = pause.map_or(tail, |StoredPause { entry, .. }| {
            // Without the entry's frame, an even position makes the replay stop between frames too.
            log.frame_of(from, entry, tail)
                .map_or(Position(entry.position.0 & !1), |frame| frame.start)
        });
        Ok(Self { log, files, from, commit, tail, limit, pause })
    }

    /// How far the log is known to be committed and may be applied.
    #[must_use]
    pub fn goal(&self) -> Position {
        self.commit.min(self.limit)
    }

    /// Applies the entries, and calls `applied` after each frame and each entry that publishes.
    /// Returns the place reached.
    pub fn run<S: Service>(
        &self,
        state: &mut State<S>,
        on_entry: OnEntry<'_>,
        mut applied: impl FnMut(&mut State<S>, Predecessor),
    ) -> Result<Place, ReplayFailure> {
        use ReplayFailure::{File, Log};
        let watch = Watch::OUTPUT.reporting(on_entry);
        let mut apply = |from, to| {
            self.log.apply_watched(from, to, u64::MAX, watch, state, &mut applied).map_err(Log)
        };
        let (mut at, limit) = (self.from, self.limit);
        let proof = self.files.unapplied().map_err(File)?;
        if let Some(entry) = proof
            .filter(|entry| self.pause.is_none_or(|pause| entry.position < pause.entry.position))
        {
            // An entry that caused a panic is committed, even if no seal says so. Trying it now names
            // it again, and keeps short the time in which a kill would lose the proof.
            let frame = self.log.frame_of(at, entry, self.tail);
            if let Some(frame) = &frame {
                at = apply(at, frame.start)?;
            }
            self.files.0.remove(UNAPPLIED_NAME).map_err(File)?;
            if let Some(frame) = frame {
                at = apply(at, frame.end.min(limit))?;
            }
        }
        apply(at, self.goal())
    }
}
