//! The state of the counterparties that a gateway dials, and what their service learns.
//!
//! A copy of each application message is kept until the counterparty has confirmed it, or until it is
//! given up. A message that is given up is never transmitted again, and the service learns of it.

use core::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::dial::Grant;
use super::line::{Line, Revised};
use super::reconcile::Loss;
use super::retry::Setbacks;
use crate::fix::Message;
use crate::fix::outlet::can_expire;
use crate::fix::session::frozen::{Chains, OpenCancel};
use crate::fix::session::kill_switch::register::Register;
use crate::fix::session::kill_switch::sweep::Sweep;
use crate::fix::session::kill_switch::verdict::Verdict;
use crate::fix::session::outbound::intake::Intake;
use crate::fix::session::outbound::queue::{Place, Queued};
use crate::fix::session::outbound::unconfirmed::Bytes;
use crate::fix::terms::VenueTerms;
use crate::fix::value::split_once;
use crate::fix::wire::SOH;
use crate::service::IdentityName;
use crate::typed::{Map, OrderedMap};
use quorate_base::types::Timestamp;

/// The limits on one counterparty's copies, including those that wait for their notice. They are
/// doubled while [`Dial::has_headroom`] is set.
pub(in crate::fix::session) const COPIES_MAX: u64 = if cfg!(test) { 512 } else { 65_536 };
const COPY_BYTES_MAX: u64 = 32 << 20;

/// Whether so many messages with so many bytes are within the doubled limits.
pub(in crate::fix::session) const fn fits_headroom(count: u64, bytes: u64) -> bool {
    count <= 2 * COPIES_MAX && bytes <= 2 * COPY_BYTES_MAX
}

/// What has happened in the session with a counterparty that a gateway dials. See
/// [`Application::notice`](crate::fix::session::Application::notice).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Notice<'a> {
    /// The counterparty has answered the Logon with another message. A gateway tries again.
    #[non_exhaustive]
    LogonRefused {
        /// That message, which is usually a Logout with a `Text`.
        answer: Message<'a>,
    },
    /// The connection has ended, with or without a Logout. A gateway dials again.
    #[non_exhaustive]
    LoggedOut {
        /// Why, for people. It includes the `Text` of the counterparty's Logout.
        reason: &'a str,
    },
    /// The counterparty has sent a Reject or a BusinessMessageReject.
    #[non_exhaustive]
    Rejected {
        /// That message.
        reject: Message<'a>,
        /// The message that its `RefSeqNum` names, unless the counterparty has confirmed that earlier.
        original: Option<Message<'a>>,
    },
    /// The session layer has rejected a message of the counterparty, because it is invalid or because
    /// its transaction was rolled back. It may be a fill, so reconcile your orders.
    #[non_exhaustive]
    InboundRejected {
        /// That message, as far as it could be read.
        message: Message<'a>,
    },
    /// A message of the service is given up, and will not be transmitted from here on.
    #[non_exhaustive]
    Undelivered {
        /// Its fields. Those of repeating groups appear as plain fields.
        message: Message<'a>,
        /// If this is false, no gateway has ever transmitted it. Otherwise, ask the counterparty.
        may_have_arrived: bool,
    },
    /// The sequence numbers were reset, the counterparty has skipped messages, or the cluster has lost
    /// entries. Messages that had not arrived by then may never arrive, so reconcile your orders.
    Interrupted,
}

crate::state! {
    pub(in crate::fix::session) struct Initiator {
        dials: Map<IdentityName, Dial>,
        /// The unconfirmed messages, by `MsgSeqNum`.
        pending: OrderedMap<(IdentityName, u64), Kept>,
        /// The messages that wait for their notice, in the order in which they were given up.
        undelivered: OrderedMap<(IdentityName, u64), Kept>,
        /// This and the next three are empty below feature level 8.
        pub(in crate::fix::session) venues: OrderedMap<IdentityName, VenueTerms>,
        pub(in crate::fix::session) verdicts: Map<IdentityName, Verdict>,
        pub(in crate::fix::session) losses: Map<IdentityName, Loss>,
        pub(in crate::fix::session) chains: Chains,
        /// This and the remaining collections are empty below feature level 7.
        pub(in crate::fix::session) lines: Map<IdentityName, Line>,
        pub(in crate::fix::session) queue: OrderedMap<Place, Queued>,
        /// The arrival numbers of the queued messages, by the texts under which later ones find them.
        pub(in crate::fix::session) labels: OrderedMap<(IdentityName, String), u64>,
        /// The open cancels, by the id of what they cancel.
        pub(in crate::fix::session) cancels: OrderedMap<(IdentityName, String), OpenCancel>,
        /// Those ids, by the `ClOrdID` of the request.
        pub(in crate::fix::session) cancel_subjects: OrderedMap<(IdentityName, String), String>,
        /// Why the last Logon has failed.
        pub(in crate::fix::session) refusals: Map<IdentityName, String>,
        /// It is empty below feature level 8.
        pub(in crate::fix::session) setbacks: Map<IdentityName, Setbacks>,
        /// This and the next are empty below feature level 9.
        pub(in crate::fix::session) revised: Map<IdentityName, Revised>,
        pub(in crate::fix::session) sweeps: Map<IdentityName, Sweep>,
        /// From feature level 10, it replaces `chains`, `cancels` and `cancel_subjects`.
        pub(in crate::fix::session) register: Register,
        /// It is empty below feature level 11.
        pub(in crate::fix::session) intake: Intake,
    }
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(in crate::fix::session) struct Dial {
    pub(in crate::fix::session) grant: Option<Grant>,
    pub(in crate::fix::session) order_age_max_ns: u64,
    /// The number and size of the copies.
    count: u64,
    bytes: u64,
    /// How many messages have ever been given up.
    given_up: u64,
    /// The messages since the last TestRequest that asked for confirmation.
    pub(in crate::fix::session) unasked: u64,
    /// How many Logouts were sent since the counterparty last showed which message it expects, and
    /// the number of the last one.
    pub(in crate::fix::session) logouts: (u64, u64),
    /// The first stream record of the answer to this connection's last ResendRequest, and the first
    /// number that was requested.
    pub(in crate::fix::session) request: Option<(u64, u64)>,
    /// The cluster has lost entries since the last Logon, so our outbound number may be too low.
    pub(in crate::fix::session) may_be_behind: bool,
    /// `Notice::Interrupted` is due.
    pub(in crate::fix::session) is_interrupted: bool,
    /// What the service has learned, but no gateway has reported: a loss, and messages that are given up.
    pub(in crate::fix::session) has_unreported_loss: bool,
    pub(in crate::fix::session) unreported: u64,
    /// The last TestRequest that the counterparty has answered.
    pub(in crate::fix::session) echoed: u64,
    /// Set while the service reacts to a Logon or a notice. A full backlog must not roll those back,
    /// because only they let it drain.
    pub(in crate::fix::session) has_headroom: bool,
}

/// The copy of an application message.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::fix::session) struct Kept {
    pub(in crate::fix::session) time: Timestamp,
    /// The first stream record from which a gateway may have transmitted it.
    pub(in crate::fix::session) offered_at: Option<u64>,
    /// The fields of its `Outgoing`.
    pub(in crate::fix::session) fields: Bytes,
}

impl Kept {
    pub(in crate::fix::session) fn is_order(&self, cancel_types: &[String]) -> bool {
        let kind = split_once(&self.fields.0, SOH).and_then(|(it, _)| it.strip_prefix(b"35="));
        kind.is_some_and(|kind| can_expire(kind, cancel_types))
    }

    pub(in crate::fix::session) fn is_stale(
        &self,
        age_max_ns: u64,
        now: Timestamp,
        cancel_types: &[String],
    ) -> bool {
        now.0.saturating_sub(self.time.0) > age_max_ns && self.is_order(cancel_types)
    }
}

impl Initiator {
    #[inline]
    pub(in crate::fix::session) fn has(&self, name: IdentityName) -> bool {
        !self.dials.is_empty() && self.dials.contains_key(&name)
    }

    #[inline]
    pub(in crate::fix::session) fn dial(&self, name: IdentityName) -> Option<Dial> {
        if self.dials.is_empty() { None } else { self.dials.get(&name).copied() }
    }

    pub(in crate::fix::session) fn add(&mut self, name: IdentityName) {
        self.dials.insert(name, Dial::default());
    }

    /// Does nothing and returns false while the counterparty has copies.
    pub(in crate::fix::session) fn remove(&mut self, name: IdentityName) -> bool {
        if self.backlog(name) != Some(0) {
            return false;
        }
        self.await_cancels(name, false);
        self.forget_lost_cancels(name);
        self.venues.remove(&name);
        self.verdicts.remove(&name);
        self.losses.remove(&name);
        self.chains.forget(name);
        self.register.close(name);
        self.setbacks.remove(&name);
        self.revised.remove(&name);
        self.sweeps.remove(&name);
        self.lines.remove(&name);
        self.refusals.remove(&name);
        self.dials.remove(&name).is_some()
    }

    pub(in crate::fix::session) fn update(
        &mut self,
        name: IdentityName,
        change: impl FnOnce(&mut Dial),
    ) {
        self.dials.update(&name, change);
    }

    /// The messages that are neither confirmed nor announced, if the counterparty is dialled.
    pub(in crate::fix::session) fn backlog(&self, name: IdentityName) -> Option<u64> {
        self.dial(name).map(|dial| dial.count + self.intake.count(name))
    }

    pub(in crate::fix::session) fn has_room_for_cancel(&self, name: IdentityName) -> bool {
        self.dial(name).is_some_and(|dial| fits_headroom(dial.count + 1, dial.bytes))
    }

    pub(in crate::fix::session) fn is_nearly_full(&self, name: IdentityName) -> bool {
        self.dial(name)
            .is_some_and(|it| it.count > COPIES_MAX / 8 * 7 || it.bytes > COPY_BYTES_MAX / 8 * 7)
    }

    /// Counts a copy against the limits. Returns false if there is no room.
    pub(in crate::fix::session) fn reserve(&mut self, name: IdentityName, copy: &Kept) -> bool {
        let fits = self.dials.update(&name, |dial| {
            dial.count += 1;
            dial.bytes += copy.fields.0.len() as u64;
            let times = 1 + u64::from(dial.has_headroom);
            dial.count <= times * COPIES_MAX && dial.bytes <= times * COPY_BYTES_MAX
        });
        fits == Some(true)
    }

    pub(in crate::fix::session) fn add_pending(
        &mut self,
        name: IdentityName,
        number: u64,
        copy: Kept,
    ) {
        self.update(name, |dial| dial.unasked += 1);
        self.pending.insert((name, number), copy);
    }

    /// Removes the messages from number `first` on. Their room stays reserved.
    pub(in crate::fix::session) fn take_pending(
        &mut self,
        name: IdentityName,
        first: u64,
    ) -> Vec<Kept> {
        let numbers: Vec<_> = self.pending(name, first..=u64::MAX).map(|it| it.0).collect();
        numbers.into_iter().filter_map(|number| self.pending.remove(&(name, number))).collect()
    }

    pub(in crate::fix::session) fn add_undelivered(&mut self, name: IdentityName, copy: Kept) {
        self.note_given_up(name, &copy);
        self.update(name, |dial| dial.given_up += 1);
        if let Some(dial) = self.dial(name) {
            self.undelivered.insert((name, dial.given_up), copy);
        }
    }

    pub(in crate::fix::session) fn pending(
        &self,
        name: IdentityName,
        numbers: RangeInclusive<u64>,
    ) -> impl DoubleEndedIterator<Item = (u64, &Kept)> {
        let (first, last) = numbers.into_inner();
        let range = (first <= last).then(|| self.pending.range((name, first)..=(name, last)));
        range.into_iter().flatten().map(|(&(_, number), copy)| (number, copy))
    }

    pub(in crate::fix::session) fn set_offered(
        &mut self,
        name: IdentityName,
        number: u64,
        record: Option<u64>,
    ) {
        self.pending.update(&(name, number), |copy| copy.offered_at = record);
    }

    /// Gives up those of the messages in `numbers` that `selects` picks.
    pub(in crate::fix::session) fn give_up(
        &mut self,
        name: IdentityName,
        numbers: RangeInclusive<u64>,
        selects: impl Fn(&Kept) -> bool,
    ) {
        let selected = self.pending(name, numbers).filter(|(_, copy)| selects(copy));
        for number in selected.map(|(number, _)| number).collect::<Vec<_>>() {
            if let Some(copy) = self.pending.remove(&(name, number)) {
                self.add_undelivered(name, copy);
            }
        }
    }

    /// Gives up the stale orders that no gateway has had. The others may yet turn out to have arrived.
    pub(in crate::fix::session) fn expire_unsent(&mut self, name: IdentityName, now: Timestamp) {
        let age_max_ns = self.dial(name).map_or(u64::MAX, |dial| dial.order_age_max_ns);
        let cancel_types = self.cancel_types(name).to_vec();
        self.give_up(name, 0..=u64::MAX, |it| {
            it.offered_at.is_none() && it.is_stale(age_max_ns, now, &cancel_types)
        });
    }

    /// The counterparty has gone past all messages before `next`.
    pub(in crate::fix::session) fn confirm(&mut self, name: IdentityName, next: u64) {
        let before = 0..=next.saturating_sub(1);
        self.give_up(name, before.clone(), |copy| copy.offered_at.is_none());
        loop {
            let Some((number, _)) = self.pending(name, before.clone()).next() else { return };
            let copy = self.pending.remove(&(name, number));
            self.release(name, copy.as_ref());
        }
    }

    /// Gives up all messages, because their numbers have lost their meaning. With `has_lost_entries`,
    /// the state no longer shows which ones a gateway has had.
    pub(in crate::fix::session) fn void(&mut self, name: IdentityName, has_lost_entries: bool) {
        if !self.has(name) {
            return;
        }
        self.lines.update(&name, |line| line.inflow.void());
        if has_lost_entries {
            self.give_up_queue(name);
            for number in self.pending(name, 0..=u64::MAX).map(|it| it.0).collect::<Vec<_>>() {
                self.set_offered(name, number, Some(0));
            }
            let waiting = self.undelivered.range((name, 0)..=(name, u64::MAX));
            for key in waiting.map(|(&key, _)| key).collect::<Vec<_>>() {
                self.undelivered.update(&key, |copy| copy.offered_at = Some(0));
            }
        }
        self.give_up(name, 0..=u64::MAX, |_| true);
        self.update(name, |dial| {
            (dial.logouts, dial.request, dial.echoed) = ((0, 0), None, 0);
            // An answer to the Logon would belong to the earlier numbers.
            if let Some(grant) = &mut dial.grant {
                grant.logon = None;
            }
        });
    }

    /// Removes the message whose notice is next.
    pub(in crate::fix::session) fn take_undelivered(&mut self, name: IdentityName) -> Option<Kept> {
        let key = self.first_undelivered(name)?;
        let copy = self.undelivered.remove(&key);
        self.release(name, copy.as_ref());
        copy
    }

    pub(in crate::fix::session) fn first_undelivered(
        &self,
        name: IdentityName,
    ) -> Option<(IdentityName, u64)> {
        self.undelivered.range((name, 0)..=(name, u64::MAX)).next().map(|(&key, _)| key)
    }

    pub(in crate::fix::session) fn release(&mut self, name: IdentityName, copy: Option<&Kept>) {
        if let Some(bytes) = copy.map(|copy| copy.fields.0.len() as u64) {
            self.update(name, |dial| {
                (dial.count, dial.bytes) = (dial.count - 1, dial.bytes - bytes);
            });
        }
    }
}
