//! The messages of an operator's `cancel_orders` on their way into the queue, from feature level 11.
//!
//! A service sends all its cancels in one call, and following one takes a hundred times as long as
//! storing its bytes. So the call only stores them, and each later wake of the line queues a few.
//!
//! No order is queued when they are stored, and none leaves while they wait. They therefore never
//! pass an order, and no order passes them.

use super::copies::Copies;
use super::queue::{Priority, Queued};
use super::unconfirmed::Bytes;
use crate::fix::BODY_BYTES_MAX;
use crate::fix::session::Sessions;
use crate::fix::session::dialling::initiator::{Initiator, Kept, fits_headroom};
use crate::fix::session::kill_switch::register::Rules;
use crate::fix::value::Buffer;
use crate::service::{IdentityName, Rejection};
use crate::typed::{Cell, Cx, Machine, Map};
use quorate_base::types::Timestamp;

/// The messages that one transaction queues. Unit tests need several steps for few orders.
pub(in crate::fix::session) const STEP_MESSAGES: usize = if cfg!(test) { 2 } else { 128 };

crate::state! {
    pub(in crate::fix::session) struct Intake {
        /// Each has the time of its command as 8 little-endian bytes, 1 if it is transient or else 0, and its fields.
        messages: Copies,
        /// The line whose messages are being stored. It is `None` between transactions.
        collecting: Cell<Option<IdentityName>>,
        /// The lines with messages for which an operator waits.
        awaited: Map<IdentityName, ()>,
    }
}

impl Intake {
    #[inline]
    pub(in crate::fix::session) fn count(&self, name: IdentityName) -> u64 {
        self.messages.totals(name).count
    }

    /// The number of messages for which an operator waits.
    pub(in crate::fix::session) fn awaited(&self, name: IdentityName) -> u64 {
        if self.awaited.contains_key(&name) { self.count(name) } else { 0 }
    }

    pub(in crate::fix::session) fn start_wait(&mut self, name: IdentityName) {
        if self.count(name) > 0 {
            self.awaited.insert(name, ());
        }
    }

    pub(in crate::fix::session) fn end_wait(&mut self, name: IdentityName) {
        self.awaited.remove(&name);
    }

    /// Returns false if there is no room.
    fn push(
        &mut self,
        name: IdentityName,
        fields: &[u8],
        is_transient: bool,
        now: Timestamp,
    ) -> bool {
        let mut record = Buffer::new();
        record.extend_from_slice(&now.0.to_le_bytes());
        record.extend_from_slice(&[is_transient.into()]);
        record.extend_from_slice(fields);
        let number = self.messages.next_number(name);
        let totals = self.messages.add(name, 0, Some((number, &record)));
        fits_headroom(totals.count, totals.bytes)
    }

    fn first(&self, name: IdentityName) -> Option<(u64, Queued)> {
        let (number, record) = self.messages.starting_at(name, 0).next()?;
        let (&[time @ .., is_transient], fields) = record.split_first_chunk::<9>()?;
        let time = Timestamp(u64::from_le_bytes(time));
        let copy = Kept { time, offered_at: None, fields: Bytes(fields.into()) };
        Some((number, Queued { copy, is_transient: is_transient == 1 }))
    }

    fn remove(&mut self, name: IdentityName, number: u64) {
        self.messages.remove(name, number..number + 1);
        if self.count(name) == 0 {
            self.end_wait(name);
        }
    }
}

impl Initiator {
    /// Whether a cancel has yet to leave.
    pub(in crate::fix::session) fn has_waiting_cancel(&self, name: IdentityName) -> bool {
        self.head(name, Priority::Cancel).is_some() || self.intake.count(name) > 0
    }

    /// A full backlog needs the venue's confirmation first.
    fn can_admit(&self, name: IdentityName) -> bool {
        self.intake.count(name) > 0 && self.has_room_for_cancel(name)
    }

    /// Queues the oldest message. Returns false if there is none.
    pub(super) fn admit(&mut self, name: IdentityName) -> bool {
        let Some((number, queued)) = self.intake.first(name) else { return false };
        let fields = &queued.copy.fields.0;
        let is_cancel = self.priority(name, fields) == Priority::Cancel;
        let is_repeat = is_cancel && self.is_queued_cancel(name, fields);
        if !is_cancel {
            self.register.enter(name, fields, Rules::Exact);
        } else if !is_repeat {
            self.watch_cancel(name, fields, Rules::Exact, queued.copy.time);
        }
        self.intake.remove(name, number);
        if !is_repeat {
            // Its room was checked when it was stored.
            self.enqueue(name, queued, false);
        }
        true
    }
}

impl Sessions {
    pub(in crate::fix::session) fn start_collecting<M: Machine>(
        &mut self,
        cx: &Cx<'_, M>,
        name: IdentityName,
    ) {
        if Rules::of(cx) == Rules::Exact
            && self.initiator.register.has(name)
            && self.initiator.head(name, Priority::Order).is_none()
        {
            self.initiator.intake.collecting.set(Some(name));
        }
    }

    /// Returns whether the message is stored. An order ends that, because a later cancel may be for it.
    #[inline]
    pub(super) fn collect<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
        fields: &[u8],
        is_transient: bool,
    ) -> bool {
        if *self.initiator.intake.collecting.get() != Some(to) {
            return false;
        }
        let is_order = !fields.starts_with(b"35=F\x01")
            && self.initiator.priority(to, fields) == Priority::Order;
        if is_order || fields.len() > BODY_BYTES_MAX {
            self.finish_collecting(cx, to);
            return false;
        }
        if !self.initiator.intake.push(to, fields, is_transient, cx.time) {
            cx.record(Err::<(), _>(Rejection::OUTPUT_FULL));
        }
        true
    }

    pub(in crate::fix::session) fn finish_collecting<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        name: IdentityName,
    ) {
        if self.initiator.intake.collecting.get().is_some() {
            self.initiator.intake.collecting.set(None);
            self.initiator.intake.start_wait(name);
            self.step_intake(cx, name);
        }
    }

    /// Queues the next few messages, and sends those that may leave.
    pub(in crate::fix::session) fn step_intake<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        name: IdentityName,
    ) {
        for _ in 0..STEP_MESSAGES {
            if !self.initiator.can_admit(name) {
                return;
            }
            self.initiator.admit(name);
            self.release_queued(cx, name);
        }
        self.wake_for_step(cx, name);
    }

    pub(in crate::fix::session) fn wake_for_step<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        name: IdentityName,
    ) {
        if self.initiator.can_admit(name) || self.initiator.register.is_asking_again(name) {
            let now = cx.time;
            self.wake(cx, name, now);
        }
    }
}
