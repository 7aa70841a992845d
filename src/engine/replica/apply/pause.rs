//! The core's part in skipping an entry: it stops applying before the entry, searches the committed
//! log after it for a [`Resolution`], and as leader appends one.

use core::ops::Range;

use super::Applier;
use crate::core::{Core, Now, Work};
use crate::notify::Notifier;
use quorate_base::frame::Kind;
use quorate_base::frame::controls::Who;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::panic_text::PanicText;
use quorate_base::frame::skip::{Resolution, is_skippable};
use quorate_base::link::CoreToControl;
use quorate_base::types::Position;
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::stream::network::Network;

/// The most frames that one duty cycle looks at.
const FRAMES_MAX: usize = 256;
/// The search waits while control has more unread notifications than this, so that its own are not lost.
const BACKLOG_MAX: usize = 8;

/// Applying stops before an entry, or before the run that holds it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pause {
    entry: EntryId,
    /// A resume record below this position ended an earlier pause.
    since: Position,
    /// The log has no resolution between the entry and this position. `None` until the entry is next to be applied.
    searched: Option<Position>,
    /// Control knows of a resolution, and will end the pause.
    resolved: bool,
    /// The service has panicked on the entry with this message, and control has not been told yet.
    unreported: Option<PanicText>,
}

impl Pause {
    const fn new(entry: EntryId, since: Position) -> Self {
        Self { entry, since, searched: None, resolved: false, unreported: None }
    }

    pub(super) const fn after_panic(entry: EntryId, cause: PanicText, tail: Position) -> Self {
        Self { unreported: Some(cause), ..Self::new(entry, tail) }
    }
}

impl Applier {
    /// How far a paused core may apply, given the committed entries that are `unapplied`.
    #[cold]
    pub(super) fn paused_end(
        &mut self,
        mut pause: Pause,
        unapplied: Range<Position>,
        log: &HotLog<impl SegmentMemory>,
        work: &mut Work,
        notifier: &mut Notifier,
    ) -> Position {
        let Range { start: applied, end } = unapplied;
        if applied < pause.entry.position {
            let frames = log.frames(applied, end).take(FRAMES_MAX);
            let ends = frames.map(|(position, header, _)| position.plus(header.span()));
            if let Some(end) = ends.take_while(|end| *end <= pause.entry.position).last() {
                return end;
            }
        }
        if let Work::Leader(leading) = work {
            // Each new entry would make the members' reports outdated.
            leading.awaits_skip = true;
        }
        let from = pause.searched.unwrap_or(applied);
        if pause.resolved || from >= end || notifier.backlog() > BACKLOG_MAX {
            return applied;
        }
        let Some((position, header, payload)) = log.frames(applied, end).next() else {
            return applied;
        };
        if !pause.entry.is_in(position, &header) {
            return applied;
        }

        let skippable = header.kind().is_some_and(|kind| is_skippable(kind, payload));
        let (mut searched, mut found) = (from, None);
        for (position, header, payload) in log.frames(from, end).take(FRAMES_MAX) {
            found = Resolution::read(&header, payload).filter(|found| {
                found.entry == pause.entry && (found.skip || position >= pause.since)
            });
            if found.is_some() {
                break;
            }
            searched = position.plus(header.span());
        }
        if let Some(cause) = pause.unreported.take() {
            notifier.send(CoreToControl::Panicked {
                entry: pause.entry,
                cause,
                since: pause.since,
            });
        }
        (pause.searched, pause.resolved) = (Some(searched), found.is_some());
        self.pause = Some(pause);
        notifier.send(
            found.map_or(CoreToControl::Paused { searched, skippable }, CoreToControl::Resolved),
        );
        applied
    }

    /// Control has stored the resolution.
    pub(crate) fn resolve(
        &mut self,
        Resolution { entry, skip }: Resolution,
        state: &mut State<impl Service>,
        work: &mut Work,
    ) {
        if skip {
            state.skipped_mut().insert(entry);
        }
        if self.pause.take_if(|pause| pause.entry == entry).is_some()
            && let Work::Leader(leading) = work
        {
            leading.awaits_skip = false;
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Sets the entry and the start of the pause, before the first duty cycle.
    pub fn pause_before(&mut self, pause: Option<(EntryId, Position)>) {
        self.applier.pause = pause.map(|(entry, since)| Pause::new(entry, since));
    }

    /// Appends the record, unless the log has grown beyond `tail`. The term need not be open: a paused leader cannot open it.
    pub(crate) fn propose(
        &mut self,
        record: Resolution,
        tail: Option<Position>,
        cause: &PanicText,
        by: Who,
        now: Now,
    ) {
        let Work::Leader(leading) = &self.work else { return };
        let started = leading.term_opened != Position(u64::MAX);
        let ready = started && !leading.is_leaving() && leading.accepts(now.at);
        if ready && tail.is_none_or(|tail| tail == self.log.tail().position) {
            self.append_entry(
                now,
                Kind::GroupSetting,
                &[&record.payload(by), cause.as_str().as_bytes()],
            );
        }
    }
}
