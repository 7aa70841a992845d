//! Judges what subscribers receive by the ledgers of the nodes, and never by the output store.
//!
//! # Invariants
//!
//! * `stream_resume`: a node serves a subscriber only if all its earlier messages are the node's. A cut
//!   names a number up to which that holds, and needs a disaster that can lose committed entries.
//! * `stream_history`: in the end every node reports a complete history, and has every message.
//! * `stream_current`: a node that claims to have the newest message has what was applied anywhere
//!   [`LAG_NS`] ago. A diverged node sends no message.
//! * `stream_access`: a subscriber gets only its stream, and nothing from after its revocation. One
//!   of all streams gets exactly what it may read of each entry.
//! * `stream_whole`: the library delivers each message whose last packet has arrived, also after a
//!   connection has broken inside that message.

use std::collections::VecDeque;

use super::{Checked, MS, reader};
use crate::check::Violation;
use crate::host::machine::Machine;
use crate::workload::ledger::Ledger;
use crate::world::World;
use quorate_base::frame::output::StreamName;
use quorate_base::types::{Generation, Nanos};
use quorate_journal::output::{Cursor, ReadError};
use quorate_subscription::{entry, sessions};

/// The documented 2 s, and the time in which a deposed leader notices, ns.
const LAG_NS: u64 = 2300 * MS;
/// One on the public stream, and one on a private stream.
pub(super) const MESSAGES_PER_COMMAND: u64 = 2;

/// What no single node knows.
#[derive(Default)]
pub(super) struct GroundTruth {
    /// The disasters so far that can lose committed entries.
    pub(super) losses: u32,
    /// The length of the longest ledger at recent times. Empty while there may be several histories.
    lengths: VecDeque<(Nanos, usize)>,
    /// That length [`LAG_NS`] ago.
    due: usize,
}

impl GroundTruth {
    pub(super) fn observe(&mut self, world: &World, has_one_history: bool) {
        if has_one_history || !self.lengths.is_empty() {
            let longest = world.machines.iter().map(|machine| ledger(machine).len()).max();
            self.lengths.push_back((world.now, longest.unwrap_or(0)));
        }
        while let Some(&(at, length)) = self.lengths.front()
            && world.now.since(at) > LAG_NS
        {
            self.due = length;
            self.lengths.pop_front();
        }
    }

    pub(super) fn record_loss(&mut self) {
        *self = Self { losses: self.losses + 1, ..Self::default() };
    }

    /// Checks a node that has sent a heartbeat, or accepted a library without a warning.
    pub(super) fn claims_newest(&self, machine: &Machine) -> Checked {
        let (has, due) = (ledger(machine).len(), self.due);
        require(has >= due && !has_diverged(machine), "stream_current", machine, || {
            format!("passes for current with {has} commands, long after command {due}")
        })
    }

    /// Checks a cut after `kept`, the messages that the subscriber is told to keep.
    pub(super) fn cut(&self, machine: &Machine, stream: StreamName, kept: &[u64]) -> Checked {
        require(self.losses > 0, "stream_resume", machine, || {
            format!("cuts {stream} although nothing was lost")
        })?;
        shares(machine, stream, kept)
    }
}

pub(super) fn require(
    holds: bool,
    checker: &'static str,
    machine: &Machine,
    text: impl FnOnce() -> String,
) -> Checked {
    if holds {
        Ok(())
    } else {
        Err(Violation::new(checker, format!("node {} {}", machine.node, text())))
    }
}

pub(super) fn ledger(machine: &Machine) -> &[u64] {
    machine.process.as_ref().map_or(&[], |process| process.core.state().service().entries())
}

pub(super) fn has_diverged(machine: &Machine) -> bool {
    machine.process.as_ref().is_some_and(|process| process.controller.histories().has_diverged())
}

fn belongs(stream: StreamName, command: u64) -> bool {
    stream == Ledger::ALL || stream == Ledger::private(command)
}

/// The commands that a node has published on `stream`.
pub(super) fn published(machine: &Machine, stream: StreamName) -> impl Iterator<Item = u64> {
    ledger(machine).iter().copied().filter(move |&command| belongs(stream, command))
}

/// Checks that the commands in `read` are the start of the node's stream.
pub(super) fn shares(machine: &Machine, stream: StreamName, read: &[u64]) -> Checked {
    // This runs for each batch of messages, and comparing slices is much faster than filtering.
    if stream == Ledger::ALL && ledger(machine).starts_with(read) {
        return Ok(());
    }
    let shared =
        published(machine, stream).zip(read).take_while(|(own, read)| own == *read).count();
    require(shared == read.len(), "stream_resume", machine, || {
        format!("vouches for {} messages of {stream}, and shares {shared}", read.len())
    })
}

/// Checks a message, and returns its command. The commands from the index `revoked_from` on follow
/// the subscriber's revocation.
pub(super) fn message(
    machine: &Machine,
    stream: StreamName,
    bytes: &[u8],
    revoked_from: Option<usize>,
) -> Result<u64, Violation> {
    let (place, command) = Ledger::parse_message(bytes).ok_or_else(|| {
        Violation::new("output", format!("node {} sends wrong bytes", machine.node))
    })?;
    require(!has_diverged(machine), "stream_current", machine, || {
        format!("has diverged, and serves {stream}")
    })?;
    let allowed = belongs(stream, command) && revoked_from.is_none_or(|from| place < from);
    require(allowed, "stream_access", machine, || {
        format!("sends command {place} to a reader of {stream}, revoked from {revoked_from:?}")
    })?;
    Ok(command)
}

/// Checks an entry that a subscriber of all streams has received, and adds its commands to `read`.
/// `own` is the subscriber's private stream.
pub(super) fn entry(
    machine: &Machine,
    (own, revoked_from): (Option<StreamName>, Option<usize>),
    (last, packet): (u64, &[u8]),
    read: &mut Vec<u64>,
) -> Checked {
    let (before, mut private) = (read.len(), Vec::new());
    for published in entry::messages(packet) {
        let command = message(machine, published.stream, published.bytes, revoked_from)?;
        if published.stream == Ledger::ALL { read.push(command) } else { private.push(command) }
    }
    let owned = read[before..].iter().filter(|&&command| own == Some(Ledger::private(command)));
    let is_whole = owned.eq(&private) && last == MESSAGES_PER_COMMAND * read.len() as u64;
    require(is_whole, "stream_access", machine, || {
        format!("sends {:?} and {private:?} up to message {last} to {own:?}", &read[before..])
    })
}

/// Checks that a library has delivered the `arrived` messages that a node has sent it.
pub(super) fn delivered(machine: &Machine, arrived: usize, delivered: usize) -> Checked {
    require(delivered >= arrived, "stream_whole", machine, || {
        format!("has sent {arrived} messages, and the library delivers {delivered}")
    })
}

/// Whether the session of `generation` was lost without a trace, and its tag was drawn again. That is a
/// documented limit of standard clients.
pub(super) fn is_tag_reused(
    machine: &Machine,
    stream: StreamName,
    session: &[u8],
    generation: Generation,
) -> bool {
    let (current, cuts) = reader(machine).history(stream);
    let (lineage, _) = reader(machine).lineage();
    let mut known = cuts.iter().map(|&(generation, _)| generation).chain([current]);
    known.clone().all(|other| other != generation)
        && known.any(|other| session == sessions::name(stream, other, &lineage))
}

pub(super) fn reports_complete(machine: &Machine) -> bool {
    let output = machine.process.as_ref().and_then(|process| process.output.as_ref());
    output.is_some_and(|output| output.store.history().completeness().missing == 0)
}

/// Whether no read fails for now. A full disk can leave an index file missing, and the node rebuilds it
/// only at its next attempt.
pub(super) fn is_readable(machine: &Machine) -> bool {
    let output = machine.process.as_ref().and_then(|process| process.output.as_ref());
    let mut reader = output.expect("it reports a complete history").store.reader();
    let mut cursor = Cursor::new(Ledger::ALL, 1);
    loop {
        match reader.read(&mut cursor, 4096, |_, _| {}) {
            Ok(1..) => {}
            end => return !matches!(end, Err(ReadError::Io(_))),
        }
    }
}

/// Reads every stream of a node from its first message.
pub(super) fn history(machine: &Machine) -> Checked {
    let output = machine.process.as_ref().and_then(|process| process.output.as_ref());
    let store = &output.expect("the cluster has converged").store;
    require(reports_complete(machine), "stream_history", machine, || {
        format!("does not fill its holes: {:?}", store.history().completeness())
    })?;
    let mut reader = store.reader();
    reader.poll();
    for stream in (0..5).map(Ledger::private).chain([Ledger::ALL]) {
        let (mut cursor, mut stored) = (Cursor::new(stream, 1), Vec::new());
        while let Ok(1..) = reader.read(&mut cursor, 4096, |_, bytes| {
            stored.push(Ledger::parse_message(bytes).map(|(_, command)| command));
        }) {}
        let is_whole = published(machine, stream).map(Some).eq(stored.iter().copied());
        require(is_whole, "stream_history", machine, || {
            format!("reports no hole, and its {} messages are not those of {stream}", stored.len())
        })?;
    }
    Ok(())
}
