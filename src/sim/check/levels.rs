//! Checks that nothing is logged or sent that a release of the cluster's feature level would reject.
//!
//! An older release in the simulator runs today's code, and so accepts everything. The checker has the
//! wire's numbers in tables of its own, so it does not depend on the product's table of capabilities.
//!
//! # Invariants
//!
//! * `feature_level`: an entry follows the switch to the level that has introduced its form. Runs need
//!   a finalized upgrade, or a cluster that began at level 4. Exactly then is a node ready to write them.
//! * `feature_level`: a node announces to clients only what an applied level allows, and a client sends
//!   only the requests of such a level.

use std::collections::BTreeMap;

use zerocopy::FromBytes;

use super::{Checked, Violation};
use crate::features::Feature;
use crate::host::machine::{GROUP, SimCore};
use crate::world::plan::Plan;
use crate::world::wire::{Endpoint, Sent};
use quorate_base::frame::levels::level_in;
use quorate_base::frame::payload::{GroupSetting, call_result};
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::types::{Position, Sequence};
use quorate_transport::channel::message::{RequestHeader, message_span};
use quorate_transport::stream::datagram::{
    ChannelHeader, DatagramHeader, DatagramKind, FLAG_LANE, FLAG_REPAIR, parse,
};

/// The highest level in the tables. From there on, everything is allowed.
const LAST_LEVEL: u64 = 10;

/// The flags of a welcome with their levels: a fenced session, runs and deadlines.
const WELCOME_FLAGS: [(u8, u64); 3] = [(2, 5), (8, 4), (64, 8)];
/// The same for a client channel: runs, probes of the path and deadlines.
const CHANNEL_FLAGS: [(u8, u64); 3] = [(8, 4), (32, 7), (64, 8)];

/// The same for the MAC of any datagram but a hello.
const AEGIS_FLAG: (u8, u64) = (16, 10);

/// The level of a setting's key. Levels 1 and 2 have no switch, and count as 0.
const fn level_of_setting(key: u32) -> u64 {
    match key {
        // Identities.
        0x110..=0x113 => 3,
        // A schema.
        0x150 => 4,
        // A session's holder, the first limits, and an operation on a FIX session.
        0x160 | 0x170..=0x17C | 0x180 => 5,
        // Strict order, and the limit on timers.
        0x161 | 0x17D => 6,
        // Held calls.
        0x190..=0x192 => 7,
        // Expired commands, the limits on names and events, and changes of names.
        0x162 | 0x17E | 0x17F | 0x1A0..=0x1A2 => 8,
        _ => 0,
    }
}

const fn level_of_request(kind: u8) -> u64 {
    match kind {
        // A run, and a gateway's envelope and hello.
        6..=8 => 4,
        // The recall of a takeover.
        9 => 5,
        // A deadline.
        10 => 8,
        _ => 0,
    }
}

fn level_of_flags(header: &DatagramHeader, kind: DatagramKind) -> u64 {
    let table = match kind {
        DatagramKind::Welcome => WELCOME_FLAGS,
        _ if header.flags & FLAG_LANE != 0 => CHANNEL_FLAGS,
        _ => return 0,
    };
    let announced = table.into_iter().filter(|(flag, _)| header.flags & flag != 0);
    announced.map(|(_, level)| level).max().unwrap_or(0)
}

#[derive(Default)]
pub(super) struct Levels {
    /// End of the entries that were read.
    checked: Position,
    /// The level after those entries.
    level: u64,
    /// The level after the first entry.
    founded_at: u64,
    /// The channel of a client with a credential has a longer prefix, which the datagram does not show.
    reads_requests: bool,
    /// By client: where the next request on its channel begins.
    next_request: BTreeMap<usize, u64>,
}

impl Levels {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { reads_requests: !plan.uses(Feature::Revocations), ..Self::default() }
    }

    /// Checks a core after its step.
    pub(super) fn follow(&mut self, node: usize, core: &SimCore, applied: Position) -> Checked {
        self.read_entries(core, applied)?;
        let state = core.state();
        if self.level >= LAST_LEVEL || state.sequence() == Sequence(0) {
            return Ok(());
        }
        // The log alone seldom shows this, because the operator finalizes soon after the switch to level 4.
        let level = state.feature_level();
        if state.allows_runs() == (level >= self.level_of_runs()) {
            return Ok(());
        }
        let verb = if state.allows_runs() { "allows" } else { "forbids" };
        let text = format!(
            "node {node} {verb} runs at level {level}, in a cluster that began at level {}",
            self.founded_at
        );
        Err(Violation::new("feature_level", text))
    }

    const fn level_of_runs(&self) -> u64 {
        if self.founded_at >= 4 { 4 } else { 5 }
    }

    /// Checks the entries below `applied` that this core is the first to apply.
    fn read_entries(&mut self, core: &SimCore, applied: Position) -> Checked {
        if self.level >= LAST_LEVEL || applied <= self.checked {
            return Ok(());
        }
        let from = core::mem::replace(&mut self.checked, applied);
        if from < core.log().hot_base() {
            // A switch may be among the entries that have left memory, so the checks end.
            self.level = LAST_LEVEL;
            return Ok(());
        }
        for (_, header, payload) in core.log().frames(from, applied) {
            self.level = self.level.max(level_in(&header, payload).unwrap_or(0));
            if header.sequence() == Sequence(1) {
                self.founded_at = self.level;
            }
            self.require(self.level_of_entry(&header, payload), || {
                format!("entry {} of kind {:?}", header.sequence(), header.kind())
            })?;
        }
        Ok(())
    }

    fn level_of_entry(&self, header: &FrameHeader, payload: &[u8]) -> u64 {
        match header.kind() {
            Some(Kind::Command) if header.is_mixed_run() => 5,
            Some(Kind::Command) if header.is_run() => self.level_of_runs(),
            Some(Kind::EventCursor) if call_result(payload).is_some() => 6,
            Some(Kind::GroupSetting) => GroupSetting::ref_from_prefix(payload)
                .map_or(0, |(setting, _)| level_of_setting(setting.key.get())),
            _ => 0,
        }
    }

    /// Checks the datagrams that a node or a client is about to send.
    pub(super) fn sends(&mut self, from: Endpoint, outbox: &[Sent]) -> Checked {
        if self.level >= LAST_LEVEL {
            return Ok(());
        }
        for Sent { to, bytes } in outbox {
            let Ok((header, kind, body)) = parse(bytes, GROUP) else { continue };
            if header.key_id != 0 && header.flags & AEGIS_FLAG.0 != 0 && kind != DatagramKind::Hello
            {
                self.require(AEGIS_FLAG.1, || format!("AEGIS in a {kind:?} from {from:?}"))?;
            }
            if let Endpoint::Client(_) = to {
                self.require(level_of_flags(header, kind), || {
                    format!("the flags {:#x} of a {kind:?} from {from:?}", header.flags)
                })?;
            } else if let Endpoint::Client(client) = from
                && kind == DatagramKind::Data
                && header.flags & FLAG_REPAIR == 0
                && self.reads_requests
            {
                let bytes = body.get(size_of::<ChannelHeader>()..).unwrap_or_default();
                self.read_requests(client, header.position.get(), bytes)?;
            }
        }
        Ok(())
    }

    /// Checks the requests that begin in a datagram. After a header that spans two datagrams, the rest
    /// of that channel goes unchecked.
    fn read_requests(&mut self, client: usize, position: u64, bytes: &[u8]) -> Checked {
        let is_new_channel = position == 0;
        let known = self.next_request.get(&client).filter(|_| !is_new_channel);
        let mut next = known.copied().unwrap_or(0);
        // The MAC after the last request is shorter than a header.
        while let Some(rest) = next.checked_sub(position).and_then(|at| bytes.get(at as usize..))
            && let Ok((request, _)) = RequestHeader::ref_from_prefix(rest)
        {
            self.require(level_of_request(request.kind), || {
                format!("a request of kind {} from client {client}", request.kind)
            })?;
            next += message_span(request.length.get());
        }
        self.next_request.insert(client, next);
        Ok(())
    }

    fn require(&self, needed: u64, what: impl FnOnce() -> String) -> Checked {
        if needed <= self.level {
            return Ok(());
        }
        let text = format!("level {needed} is needed at level {} for {}", self.level, what());
        Err(Violation::new("feature_level", text))
    }
}
