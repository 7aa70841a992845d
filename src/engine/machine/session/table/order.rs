//! Strict order, from feature level 6 on. The engine rejects a command only when it applies it, and by
//! then later ones may be in the log. So every node must know whether to apply those.
//!
//! A snapshot has one byte for each session, in the order of their ids: the number of its [`Order`].

use std::io::{self, Read, Write};

use super::kept::OpenSession;
use super::{Sessions, Slot};
use crate::service::hash::Fingerprint;
use crate::service::image::ImageError;
use quorate_base::types::SessionId;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::session) enum Order {
    /// A rejection does not affect the later commands.
    Loose = 0,
    /// The engine's next rejection halts the session.
    Strict = 1,
    /// Every command is rejected, until another client takes the session over.
    Halted = 2,
}

impl Slot {
    /// Its part of [`Sessions::holders_hash`], besides the holder.
    pub(super) fn order_digest(&self) -> u64 {
        match self.order {
            Order::Loose => 0,
            order => Fingerprint::new(0x0DE2).pair(self.info.id.0, order as u64).finish(),
        }
    }
}

impl OpenSession<'_> {
    #[inline(always)]
    pub(in crate::session) fn is_halted(&self) -> bool {
        self.slot.order == Order::Halted
    }
}

impl Sessions {
    /// Whether the log has made the order of an open session strict.
    #[doc(hidden)]
    #[must_use]
    pub fn is_strict(&self, session: SessionId) -> bool {
        self.by_id.get(session.0).is_some_and(|at| self.slots[at as usize].order != Order::Loose)
    }

    #[cold]
    pub(in crate::session) fn halt_if_strict(&mut self, session: SessionId) {
        if self.is_strict(session) {
            self.set_order(session, Order::Halted);
        }
    }

    #[cold]
    pub(in crate::session) fn set_order(&mut self, session: SessionId, order: Order) {
        let Some(index) = self.by_id.get(session.0) else { return };
        let slot = &mut self.slots[index as usize];
        let others = self.holders_sum.wrapping_sub(slot.order_digest());
        slot.order = order;
        self.holders_sum = others.wrapping_add(slot.order_digest());
    }

    pub(in crate::session) fn snapshot_orders(&self, writer: &mut dyn Write) -> io::Result<()> {
        let next = |slot: &&Slot| self.slots.get(slot.newer as usize);
        let slots = core::iter::successors(self.slots.get(self.oldest as usize), next);
        writer.write_all(&slots.map(|slot| slot.order as u8).collect::<Vec<_>>())
    }

    /// Reads what [`Sessions::snapshot_orders`] wrote, after the table has been restored.
    pub(in crate::session) fn restore_orders(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let mut index = self.oldest;
        while let Some(&Slot { info, newer, .. }) = self.slots.get(index as usize) {
            let mut byte = [0];
            reader.read_exact(&mut byte)?;
            let unknown = ImageError::Field { name: "order of a session", found: byte[0].into() };
            let order = [Order::Loose, Order::Strict, Order::Halted].get(usize::from(byte[0]));
            self.set_order(info.id, *order.ok_or(unknown)?);
            index = newer;
        }
        Ok(())
    }
}
