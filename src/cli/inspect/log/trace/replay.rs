//! Applies the log to the service, because replies are not stored.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use zerocopy::FromBytes;

use quorate_admin::terminal::complain;
use quorate_base::frame::Kind;
use quorate_base::frame::lineage::Stamp;
use quorate_base::frame::payload::{TimerFired, call_result};
use quorate_base::types::{Position, Sequence};
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::{LogReader, ReadOptions};
use quorate_io::process::background::Pace;
use quorate_journal::state::description::Description;
use quorate_machine::service::built_in::book::BookLimits;
use quorate_machine::service::{BuiltIn, Rejection, Service};
use quorate_machine::testing::Entry;
use quorate_machine::testing::probe::Probe;
use quorate_runtime::node::player::{Player, Start};
use quorate_runtime::state_limits;
use quorate_sdk::config::Settings;

use super::guard::APPLYING;
use super::stored::Stored;
use crate::failure::Failure;
use crate::log::args::Source;
use crate::log::printer::Printer;
use quorate_base::frame::panic_text::PanicText;
use quorate_machine::testing::{Action, Rejected};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Why a command's result cannot be shown.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unavailable {
    #[error("only the program of {0} can show replies; run its subcommand `trace`")]
    OtherService(String),
    #[error("a single file has no snapshot from which to replay the command")]
    File,
    #[error(
        "cannot replay the command: {0}; --backup can name an earlier backup, and a larger snapshot.history_bytes keeps more snapshots"
    )]
    Replay(Box<dyn core::error::Error>),
}

/// What an earlier entry has started, and a later one finishes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Started {
    /// The number of the service event.
    Call(u64),
    /// The number of the timer's scheduling.
    Timer(u64),
}

pub(super) struct Applied {
    pub(super) entry: Entry,
    pub(super) finishes: Option<Started>,
    /// The command that holds the result of a call, and why the service has rejected that.
    pub(super) call_result: Option<(Vec<u8>, Option<Rejection>)>,
    /// The number of the first of `entry.emitted`.
    pub(super) first_event: u64,
    /// The schedulings of the timers that it has set.
    pub(super) timers: Range<u64>,
    /// The message of the panic for which the cluster has skipped it.
    pub(super) panic: Option<PanicText>,
}

pub(super) struct Replay {
    player: Player,
    stored: Stored,
    /// The log that follows the player's, if that is a backup.
    pub(super) continuation: Option<LogReader>,
    /// How the replay has started, for the trace.
    pub(super) basis: Value,
    start: Position,
    pace: Pace,
    reported: Instant,
}

impl Replay {
    /// Restores the snapshot at `start`. Every step is compared with `stored`.
    pub(super) fn open(
        source: &Source,
        printer: &Printer,
        own: Option<Probe>,
        settings: Option<&Settings>,
        start: Start,
        stored: Stored,
    ) -> Result<Self, Unavailable> {
        let path = source.path();
        if path.is_file() {
            return Err(Unavailable::File);
        }
        let description = Description::read(&BesideDisk::new(path)).ok().flatten();
        let own = own.filter(|own| printer.service.as_ref().is_none_or(|name| name == own.name()));
        let built_in = || {
            let recorded = || book_limits(&description.clone().unwrap_or_default());
            let book = settings.map_or_else(recorded, |settings| settings.group.book);
            Some(Probe::new(Box::new(BuiltIn::new(printer.built_in()?, book))))
        };
        let name = printer.service.as_deref().unwrap_or("the service");
        let service =
            own.or_else(built_in).ok_or_else(|| Unavailable::OtherService(name.to_owned()))?;
        let reader = source
            .open_with(ReadOptions::default())
            .map_err(|error| Unavailable::Replay(error.into()))?;
        let player = Player::over(path, reader, service, settings.map(state_limits), start, true);
        let player = player.map_err(Unavailable::Replay)?;
        let is_guess = description.is_none() && settings.is_none();
        let basis = json!({
            "from": player.instance.state.sequence().next().0,
            "value": is_guess.then_some("with the default limits, as none are recorded here"),
        });
        let start = player.reader.before().position;
        Ok(Self {
            player,
            stored,
            continuation: None,
            basis,
            start,
            pace: Pace::default(),
            reported: Instant::now(),
        })
    }

    /// The entry that the next step applies.
    pub(super) fn next_entry(&self) -> Sequence {
        self.player.instance.state.sequence().next()
    }

    /// Applies the entries before `entry`.
    pub(super) fn approach(&mut self, entry: Sequence) -> Result<(), Failure> {
        while self.next_entry() < entry && self.step()?.is_some() {}
        Ok(())
    }

    /// Whether the event with this number still awaits its acknowledgement or result.
    pub(super) fn is_unfinished(&self, event: u64) -> bool {
        self.player.instance.state.effects().outbox.event(event).is_some()
    }

    /// Returns `None` at the end of the committed log.
    pub(super) fn step(&mut self) -> Result<Option<Applied>, Failure> {
        let first_event = self.player.instance.state.effects().outbox.last() + 1;
        let rejected_before = self.player.instance.state.effects().outbox.rejected_results();
        let first_timer = self.player.instance.state.effects().timers.next_schedule();
        let mut finishes = None;
        let mut result = None;
        let entry = self.player.step(|found| {
            APPLYING.store(found.header.sequence().0, Relaxed);
            self.pace.give_way_at(found.position);
            if found.header.kind() == Some(Kind::Timer)
                && let Ok((fired, _)) = TimerFired::read_from_prefix(found.payload)
            {
                finishes = Some(Started::Timer(fired.schedule.get()));
            } else if found.header.kind() == Some(Kind::EventCursor)
                && let Some((number, command)) = call_result(found.payload)
            {
                finishes = Some(Started::Call(number));
                result = Some(command.to_vec());
            }
        });
        APPLYING.store(0, Relaxed);
        let Some(entry) = entry.map_err(|error| Failure::during("the replay", error))? else {
            let Some(mut reader) = self.continuation.take() else { return Ok(None) };
            // The checksum of the next entry proves that it continues the backup.
            reader.restart(self.player.reader.before());
            *self.player.instance.state.skipped_mut() = reader.skipped_entries();
            self.player.reader = reader;
            return self.step();
        };
        self.compare_messages(&entry)?;
        if entry.sequence.0.is_multiple_of(256) && self.reported.elapsed() >= PROGRESS_INTERVAL {
            self.report_progress(entry.sequence);
        }
        let rejected = self.player.instance.state.effects().outbox.rejected_results();
        let rejection = rejected.filter(|_| rejected != rejected_before).map(|(.., why)| why);
        let call_result = result.map(|command| (command, rejection));
        let timers = first_timer..self.player.instance.state.effects().timers.next_schedule();
        let is_skipped = matches!(
            entry.action,
            Action::Commands { result: Err(Rejected::Code(Rejection::SKIPPED, _)), .. }
        );
        let panic = is_skipped.then(|| self.player.reader.cause_of_skip(entry.sequence)).flatten();
        Ok(Some(Applied { entry, finishes, call_result, first_event, timers, panic }))
    }

    /// A node keeps only its newest replay hashes, so they cannot show that an old entry had another result.
    fn compare_messages(&mut self, entry: &Entry) -> Result<(), Failure> {
        let Entry { sequence, time, .. } = *entry;
        let Some(stored) = self.stored.of(Stamp { sequence, time }) else { return Ok(()) };
        let mut stored: Vec<_> =
            stored.iter().map(|it| (it.stream, it.number, &it.bytes)).collect();
        let mut replayed: Vec<_> =
            entry.messages.iter().map(|it| (it.stream, it.number, &it.bytes)).collect();
        stored.sort_unstable();
        replayed.sort_unstable();
        if stored == replayed {
            return Ok(());
        }
        Err(Failure::failed(format_args!(
            "the replay of entry {sequence} publishes other messages than the node has stored; use the build and settings that the node had then"
        )))
    }

    fn report_progress(&mut self, entry: Sequence) {
        self.reported = Instant::now();
        let reader = &self.player.reader;
        let [done, all] =
            [reader.before().position, reader.limit()].map(|at| at.0.saturating_sub(self.start.0));
        let percent = done * 100 / all.max(1);
        complain(&format_args!(
            "replaying entry {entry}, {percent} % of the way to the end of the log"
        ));
    }
}

fn book_limits(description: &Description) -> BookLimits {
    let usual = BookLimits::default();
    let recorded = |key| description.get(key)?.parse().ok();
    BookLimits {
        orders_max: recorded("group.book.orders_max").unwrap_or(usual.orders_max),
        levels_max: recorded("group.book.levels_max").unwrap_or(usual.levels_max),
        changes_max: recorded("group.book.changes_max").unwrap_or(usual.changes_max),
        ..usual
    }
}
