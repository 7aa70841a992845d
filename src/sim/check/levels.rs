//! Checks that nothing is sent that a release of the cluster's feature level would reject.
//!
//! An older release in the simulator runs today's code, and so accepts everything. The checker has the
//! wire's numbers of its own, so it does not depend on the product's table of capabilities.
//!
//! # Invariants
//!
//! * `feature_level`: every entry is at level 9 or above.
//! * `feature_level`: a datagram has an AEGIS MAC only after the switch to level 10 is applied.

use super::{Checked, Violation};
use crate::host::machine::{GROUP, SimCore};
use crate::world::wire::{Endpoint, Sent};
use quorate_base::frame::levels::level_in;
use quorate_base::types::Position;
use quorate_transport::stream::datagram::{DatagramKind, parse};

const FIRST_LEVEL: u64 = 9;
/// From this level on, everything is allowed.
const LAST_LEVEL: u64 = 10;
/// In any datagram but a hello.
const AEGIS_FLAG: u8 = 16;

#[derive(Default)]
pub(super) struct Levels {
    /// End of the entries that were read.
    checked: Position,
    /// The level after those entries.
    level: u64,
}

impl Levels {
    /// Checks the entries below `applied` that this core is the first to apply.
    pub(super) fn follow(&mut self, core: &SimCore, applied: Position) -> Checked {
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
            self.require(FIRST_LEVEL, || format!("entry {}", header.sequence()))?;
        }
        Ok(())
    }

    /// Checks the datagrams that a node or a client is about to send.
    pub(super) fn sends(&self, from: Endpoint, outbox: &[Sent]) -> Checked {
        if self.level >= LAST_LEVEL {
            return Ok(());
        }
        for Sent { bytes, .. } in outbox {
            let Ok((header, kind, _)) = parse(bytes, GROUP) else { continue };
            if header.key_id != 0 && header.flags & AEGIS_FLAG != 0 && kind != DatagramKind::Hello {
                self.require(LAST_LEVEL, || format!("AEGIS in a {kind:?} from {from:?}"))?;
            }
        }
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
