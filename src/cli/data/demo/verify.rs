//! Replays the nodes' logs, and checks that they agree and hold every acknowledged command exactly once.

use zerocopy::FromBytes;

use quorate_admin::status::Status;
use quorate_base::frame::Kind;
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::types::{ClientSequence, Sequence, SessionId};
use quorate_io::log_reader::{LogReader, ReadOptions};
use quorate_machine::service::BuiltIn;
use quorate_machine::session::{Outcome, State};
use quorate_runtime::state_limits;
use quorate_sdk::config::Settings;

use super::group::Group;
use super::load::Load;
use crate::failure::Failure;

/// The result for all logs.
pub(super) struct Verified {
    pub(super) agree: bool,
    pub(super) lost: u64,
    pub(super) duplicated: u64,
    pub(super) sequence: Sequence,
    pub(super) state_hash: u64,
    /// One line for each difference between logs.
    pub(super) differences: Vec<String>,
}

/// The result for one log.
struct LogSummary {
    sequence: Sequence,
    chain: u32,
    state_hash: u64,
    frames: u64,
    lost: u64,
    duplicated: u64,
}

/// Compares the logs up to the last entry that is known to be committed, from the nodes' last
/// `statuses` or from a reply. Later entries may rightly differ: the nodes stop one by one, and
/// those that remain can elect a leader or expire a session.
pub(super) fn verify(
    group: &Group,
    statuses: &[Status],
    load: &mut Load,
) -> Result<Verified, Failure> {
    let applied = statuses.iter().map(|status| status.sequence);
    let end = Sequence(applied.fold(load.acknowledged.last_entry(), u64::max));
    let mut summaries = Vec::new();
    for settings in group.settings() {
        summaries.push(summarize(settings, end, load)?);
    }
    let first = &summaries[0];
    let mut differences = Vec::new();
    for (number, summary) in summaries.iter().enumerate().skip(1) {
        let pairs = [
            ("last sequence", first.sequence.0, summary.sequence.0),
            ("chain", u64::from(first.chain), u64::from(summary.chain)),
            ("state hash", first.state_hash, summary.state_hash),
            ("frames", first.frames, summary.frames),
        ];
        for (what, ours, theirs) in pairs {
            if ours != theirs {
                let text = format!("{what}: node 0 has {ours:#x}, node {number} has {theirs:#x}");
                differences.push(text);
            }
        }
    }
    Ok(Verified {
        agree: differences.is_empty(),
        lost: summaries.iter().map(|summary| summary.lost).max().unwrap_or(0),
        duplicated: summaries.iter().map(|summary| summary.duplicated).max().unwrap_or(0),
        sequence: first.sequence,
        state_hash: first.state_hash,
        differences,
    })
}

/// Replays one log up to entry `end` into a fresh state and looks for every acknowledged command.
fn summarize(settings: &Settings, end: Sequence, load: &mut Load) -> Result<LogSummary, Failure> {
    let directory = &settings.node.data_dir;
    let fail = |error: &dyn core::fmt::Display| {
        Failure::failed(format!("{}: {error}", directory.display()))
    };
    let options = ReadOptions { uncommitted: true, ..ReadOptions::default() };
    let mut reader = LogReader::open(directory, options).map_err(|error| fail(&error))?;
    let service = BuiltIn::new(settings.group.service, settings.group.book);
    let mut state = State::new(service, state_limits(settings));
    let mut audit = load.acknowledged.audit().map_err(|error| fail(&error))?;
    let (mut frames, mut chain) = (0, 0);
    while state.sequence() < end {
        let found = match reader.next_frame() {
            Ok(Some(found)) => found,
            Ok(None) => break,
            // Zeroes where the next frame would stand: the end of the log after a clean shutdown.
            Err(failure) if failure.may_be_end() => break,
            Err(failure) => return Err(fail(&failure)),
        };
        frames += 1;
        chain = found.header.chain().0;
        let kind = found.header.kind().expect("the reader lets only known kinds pass");
        let outcome = state.apply_frame(kind, &found.header, found.payload).outcome;
        if let Some(command) = own_command(kind, found.payload, load.session)
            && matches!(outcome, Outcome::Replied { .. })
        {
            audit.applied(command.0, found.header.sequence().0).map_err(|error| fail(&error))?;
        }
    }
    Ok(LogSummary {
        sequence: state.sequence(),
        chain,
        state_hash: state.state_hash(),
        frames,
        lost: audit.lost,
        duplicated: audit.duplicated,
    })
}

/// The client sequence number, if the entry is a command of the demo's session.
fn own_command(kind: Kind, payload: &[u8], session: Option<SessionId>) -> Option<ClientSequence> {
    if !matches!(kind, Kind::Command | Kind::CommandBatch) {
        return None;
    }
    let (prefix, _) = CommandPrefix::read_from_prefix(payload).ok()?;
    (Some(SessionId(prefix.session.get())) == session)
        .then(|| ClientSequence(prefix.client_sequence.get()))
}
