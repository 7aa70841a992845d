//! The application messages that a counterparty has not confirmed, from feature level 5.
//!
//! A copy of each is kept until there is evidence that it arrived. When its number loses its meaning,
//! the copy is sent again, or `exposure` announces it. Where the limits have displaced copies, a notice names their numbers.

use core::fmt;
use core::ops::Range;

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::copies::{Copies, Totals};
use super::exposure::Exposure;
use crate::fix::session::Party;
use crate::fix::session::layer::logout::Phase;
use crate::fix::value::to_buffer;
use crate::fix::wire::SOH;
use crate::fix::{BODY_BYTES_MAX, FieldValue};
use crate::service::IdentityName;
use crate::typed::{Map, OrderedMap};
use quorate_base::types::Timestamp;

/// The limits on one counterparty's copies. Unit tests reach the first one with few messages.
pub(in crate::fix::session) const COPIES_MAX: u64 = if cfg!(test) { 16 } else { 4096 };
const COPY_BYTES_MAX: u64 = 1 << 20;
/// The size of a copy at which both limits are reached together.
const COPY_BYTES_USUAL: usize = 256;
const NOTICES_MAX: usize = 16;
/// A longer `ExecID` is left out of a notice.
const ID_BYTES_MAX: usize = 64;
pub(in crate::fix::session) const RECONCILE: &str = ". Reconcile your orders";

crate::state! {
    pub(in crate::fix::session) struct Unconfirmed {
        /// A counterparty has an entry while the rules of feature level 5 apply to it.
        ledgers: Map<IdentityName, Ledger>,
        /// The fields of each `Outgoing`, by `MsgSeqNum`.
        copies: Copies,
        displaced: Map<IdentityName, Displaced>,
        notices: Map<IdentityName, Vec<Notice>>,
        /// A counterparty has an entry while the rules of feature level 6 apply to it.
        pub(in crate::fix::session) exposures: OrderedMap<IdentityName, Exposure>,
    }
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::fix::session) struct Ledger {
    pub(in crate::fix::session) phase: Phase,
    /// The copies' numbers are void, so they must be sent again before any other application message.
    pub(in crate::fix::session) must_carry: bool,
    /// Part of each `TestReqID` that asks for confirmation. A Logon, a resend and a reset change it,
    /// because an answer to an earlier request then proves nothing.
    pub(in crate::fix::session) round: u64,
    /// The first and last message that only a resend can deliver. They were stored without a
    /// connection, or a Logout may have made the counterparty skip them.
    missed: Option<(u64, u64)>,
    /// The number of the Logout that the venue has sent on the current connection.
    pub(in crate::fix::session) logout: Option<u64>,
    /// How many connections have ended with a Logout of the venue since the counterparty last showed
    /// which message it expects, and the number of the last such Logout.
    past_logouts: (u64, u64),
    /// The counterparty has not shown that its numbers agree with ours since the last reset.
    pub(in crate::fix::session) may_have_missed_reset: bool,
    /// The latest `SendingTime` of an accepted Logon.
    pub(in crate::fix::session) logon_at: Option<Timestamp>,
}

/// Unconfirmed messages that have no copy. The ids are their `ExecID` fields.
#[derive(Clone, Serialize, Deserialize)]
struct Displaced {
    first: u64,
    last: u64,
    first_id: Option<Bytes>,
    last_id: Option<Bytes>,
}

/// A loss, until the counterparty has confirmed the News about it.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::fix::session) struct Notice {
    pub(in crate::fix::session) text: Bytes,
    /// The `MsgSeqNum` of the News, once it has one.
    pub(in crate::fix::session) number: Option<u64>,
}

impl Unconfirmed {
    pub(in crate::fix::session) fn ledger(&self, name: IdentityName) -> Option<&Ledger> {
        self.ledgers.get(&name)
    }

    pub(in crate::fix::session) fn update(
        &mut self,
        name: IdentityName,
        change: impl FnOnce(&mut Ledger),
    ) {
        self.ledgers.update(&name, change);
    }

    pub(in crate::fix::session) fn totals(&self, name: IdentityName) -> Totals {
        self.copies.totals(name)
    }

    /// A TestRequest has asked for confirmation of all messages so far.
    pub(in crate::fix::session) fn asked(&mut self, name: IdentityName) {
        self.copies.asked(name);
    }

    /// The unconfirmed messages. Those without a copy are counted by the range of their numbers.
    pub(in crate::fix::session) fn backlog(&self, name: IdentityName) -> Option<u64> {
        let displaced = self.displaced.get(&name).map(|it| (it.last + 1).saturating_sub(it.first));
        self.ledger(name).map(|_| self.totals(name).count + displaced.unwrap_or(0))
    }

    /// Whether the counterparty has nothing to confirm.
    pub(in crate::fix::session) fn is_settled(&self, name: IdentityName) -> bool {
        self.totals(name).count == 0
            && !self.displaced.contains_key(&name)
            && !self.notices.contains_key(&name)
    }

    /// Starts the rules of feature level 5. The earlier rules have kept no copies.
    pub(in crate::fix::session) fn adopt(&mut self, name: IdentityName, party: &Party) {
        let missed = party.delivery.missed().map(|last| (last, last));
        let may_have_missed_reset = party.unconfirmed_reset.is_some();
        self.ledgers.insert(name, Ledger { missed, may_have_missed_reset, ..Ledger::default() });
        if party.delivery.is_in_doubt() {
            let all = Displaced { first: 1, last: party.sent, first_id: None, last_id: None };
            self.displaced.insert(name, all);
        }
        if party.delivery.is_lost {
            self.add_notice(name, crate::fix::session::layer::logon::DISCARDED);
        }
    }

    /// Returns to the earlier rules, because a gateway of release 0.1.2 has logged on.
    pub(in crate::fix::session) fn hand_back(
        &mut self,
        name: IdentityName,
        party: &mut Party,
        now: Timestamp,
    ) {
        let has_copies = !self.take_copies(name).is_empty();
        self.asked(name);
        let Some(ledger) = self.ledgers.remove(&name) else { return };
        let has_displaced = self.displaced.remove(&name).is_some();
        let has_notices = self.notices.remove(&name).is_some();
        party.delivery.confirmed();
        party.delivery.is_lost = has_notices || has_copies && ledger.must_carry;
        if has_displaced || has_copies && !ledger.must_carry {
            party.delivery.sent(now);
        }
        if let Some((_, last)) = ledger.missed {
            party.delivery.stored(last);
        }
    }

    /// Keeps a copy of message `number`, which was sent in `phase`. Returns whether it is time to ask
    /// for confirmation.
    pub(in crate::fix::session) fn add_copy(
        &mut self,
        name: IdentityName,
        phase: Phase,
        number: u64,
        fields: &[u8],
    ) -> bool {
        // With `PossResend` and a longer number, a larger message might not fit into a record.
        let fits = fields.len() <= BODY_BYTES_MAX;
        let weight = fields.len().div_ceil(COPY_BYTES_USUAL) as u64;
        let mut totals = self.copies.add(name, weight, fits.then_some((number, fields)));
        if phase == Phase::Closed {
            self.update(name, |ledger| ledger.miss(number, number));
            self.note_unsent(name, number);
        }
        if !fits {
            self.displace(name, number, fields);
        }
        while totals.count > COPIES_MAX || totals.bytes > COPY_BYTES_MAX {
            self.displace_oldest(name);
            totals = self.totals(name);
        }
        phase == Phase::Open && totals.unasked >= COPIES_MAX / 2
    }

    /// The oldest copy is the most likely to have arrived.
    fn displace_oldest(&mut self, name: IdentityName) {
        let oldest = self.copies.starting_at(name, 0).next().map(|(at, it)| (at, owned_id(it)));
        let (number, id) = oldest.expect("the counterparty has too many copies");
        self.copies.remove(name, number..number + 1);
        self.widen_displaced(name, number, id);
    }

    /// Records that message `number` is unconfirmed and has no copy.
    pub(in crate::fix::session) fn displace(
        &mut self,
        name: IdentityName,
        number: u64,
        fields: &[u8],
    ) {
        self.widen_displaced(name, number, owned_id(fields));
    }

    fn widen_displaced(&mut self, name: IdentityName, number: u64, mut id: Option<Bytes>) {
        let widened = self.displaced.update(&name, |range| {
            if number < range.first {
                (range.first, range.first_id) = (number, id.take());
            } else if number > range.last {
                (range.last, range.last_id) = (number, id.take());
            }
        });
        if widened.is_none() {
            let one = Displaced { first: number, last: number, first_id: None, last_id: id };
            self.displaced.insert(name, Displaced { first_id: one.last_id.clone(), ..one });
        }
    }

    pub(in crate::fix::session) fn copies_from(
        &self,
        name: IdentityName,
        from: u64,
    ) -> impl Iterator<Item = (u64, &[u8])> {
        self.copies.starting_at(name, from)
    }

    /// Returns the last number from `first` to `last` that may be an application message without a copy.
    pub(in crate::fix::session) fn last_without_copy(
        &self,
        name: IdentityName,
        first: u64,
        last: u64,
    ) -> Option<u64> {
        let confirmed = self.exposures.get(&name).map_or(last, |exposure| exposure.confirmed);
        let displaced = self.displaced.get(&name).filter(|range| range.first <= last);
        let end = confirmed.max(displaced.map_or(0, |range| range.last));
        (end >= first).then_some(end.min(last))
    }

    pub(in crate::fix::session) fn next_copy(&self, name: IdentityName, from: u64) -> Option<u64> {
        self.copies.starting_at(name, from).next().map(|(number, _)| number)
    }

    /// Removes all copies, and returns them in order.
    pub(in crate::fix::session) fn take_copies(&mut self, name: IdentityName) -> Vec<(u64, Bytes)> {
        self.take_copies_before(name, u64::MAX)
    }

    pub(in crate::fix::session) fn take_copies_before(
        &mut self,
        name: IdentityName,
        next: u64,
    ) -> Vec<(u64, Bytes)> {
        let copies = self.copies.starting_at(name, 0).take_while(|&(number, _)| number < next);
        let all = copies.map(|(number, fields)| (number, Bytes(fields.into()))).collect();
        self.copies.remove(name, 0..next);
        all
    }

    /// Takes evidence for all messages before `next`. It cannot cover one that was never transmitted.
    pub(in crate::fix::session) fn confirm(&mut self, name: IdentityName, next: u64) {
        self.doubt_skipped(name, next);
        let Some(&Ledger { missed, must_carry: false, .. }) = self.ledger(name) else { return };
        self.exposures.update(&name, |it| it.confirmed = it.confirmed.max(next.saturating_sub(1)));
        let (before, after) = missed.map_or((next, next), |(first, last)| (first, last + 1));
        self.copies.remove(name, 0..before.min(next));
        self.copies.remove(name, after..next);
        if let Some(&Displaced { first, last, .. }) = self.displaced.get(&name) {
            let hole = missed.filter(|&(_, end)| end >= first);
            let next = hole.map_or(next, |(start, _)| next.min(start));
            if next > last {
                self.displaced.remove(&name);
            } else if next > first {
                self.displaced.update(&name, |range| (range.first, range.first_id) = (next, None));
            }
        }
        if let Some(mut notices) = self.notices.remove(&name) {
            let is_missed = |number| missed.is_some_and(|it| (it.0..=it.1).contains(&number));
            notices.retain(|it| it.number.is_none_or(|number| number >= next || is_missed(number)));
            self.set_notices(name, notices);
        }
        if missed.is_some_and(|(_, last)| last < next) && !self.has_any_before(name, next) {
            self.update(name, |ledger| ledger.missed = None);
        }
    }

    /// Whether an application message before `next` is still unconfirmed.
    pub(in crate::fix::session) fn has_any_before(&self, name: IdentityName, next: u64) -> bool {
        self.oldest_from(name, 0).is_some_and(|number| number < next)
    }

    /// The first unconfirmed application message whose number is at least `from`.
    pub(in crate::fix::session) fn oldest_from(
        &self,
        name: IdentityName,
        from: u64,
    ) -> Option<u64> {
        let displaced = self.displaced.get(&name).filter(|range| range.last >= from);
        let notices = self.notices.get(&name).into_iter().flatten().filter_map(|it| it.number);
        let others = displaced.map(|range| range.first.max(from)).into_iter().chain(notices);
        others.filter(|&number| number >= from).chain(self.next_copy(name, from)).min()
    }

    /// The counterparty has shown that it expects message `next`.
    ///
    /// QuickFIX counts any Logout as the message that it expects, even during a gap. So if it is still
    /// behind the venue's last Logout, each Logout may have taken the place of one message before `next`.
    fn doubt_skipped(&mut self, name: IdentityName, next: u64) {
        let Some(&Ledger { past_logouts: (count @ 1.., last), must_carry, .. }) = self.ledger(name)
        else {
            return;
        };
        let first = self.oldest_from(name, next.saturating_sub(count));
        self.update(name, |ledger| {
            ledger.past_logouts = (0, 0);
            if let Some(first) = first.filter(|&first| first < next && next <= last && !must_carry)
            {
                ledger.miss(first, next - 1);
            }
        });
    }

    /// A gateway has been told to resend the messages from `first` to `last`.
    pub(in crate::fix::session) fn resent(
        &mut self,
        name: IdentityName,
        first: u64,
        last: u64,
        round: u64,
    ) {
        self.doubt_skipped(name, first);
        // Copies that wait for new numbers still have those from before a reset.
        if self.ledger(name).is_some_and(|ledger| !ledger.must_carry) {
            self.exposures.update(&name, |exposure| exposure.expose(first, last));
        }
        self.update(name, |ledger| {
            ledger.round = round;
            if let Some((start, end)) = ledger.missed {
                if (first..=last).contains(&start) {
                    ledger.missed = (last < end).then_some((last + 1, end));
                } else if (first..=last).contains(&end) {
                    ledger.missed = Some((start, first - 1));
                }
            }
        });
    }

    /// The counterparty can no longer be relied on to request a message by its number.
    pub(in crate::fix::session) fn void_numbers(&mut self, name: IdentityName, now: Timestamp) {
        self.announce_displaced(name, now);
        self.unnumber_notices(name, 0..u64::MAX);
        self.exposures.update(&name, |exposure| exposure.confirmed = 0);
        self.update(name, |ledger| {
            (ledger.must_carry, ledger.missed, ledger.round) = (true, None, 0);
            (ledger.logout, ledger.past_logouts) = (None, (0, 0));
        });
    }

    /// Like [`Unconfirmed::void_numbers`], for the numbers before `next`, whose copies the caller takes.
    pub(in crate::fix::session) fn void_numbers_before(
        &mut self,
        name: IdentityName,
        next: u64,
        now: Timestamp,
    ) {
        if self.displaced.get(&name).is_some_and(|range| range.first < next) {
            self.announce_displaced(name, now);
        }
        self.unnumber_notices(name, 0..next);
        self.update(name, |ledger| {
            let rest = ledger.missed.filter(|&(_, last)| last >= next);
            ledger.missed = rest.map(|(first, last)| (first.max(next), last));
        });
    }

    /// Has the News with these numbers sent again. Returns whether there are any.
    pub(in crate::fix::session) fn unnumber_notices(
        &mut self,
        name: IdentityName,
        numbers: Range<u64>,
    ) -> bool {
        let count = self.notices.update(&name, |all| {
            all.iter_mut().filter_map(|it| it.number.take_if(|at| numbers.contains(at))).count()
        });
        count > Some(0)
    }

    /// Both sequences have been reset. `before` has the numbers that they had reached.
    pub(in crate::fix::session) fn reset(
        &mut self,
        name: IdentityName,
        before: &Party,
        now: Timestamp,
    ) {
        if self.ledger(name).is_none() {
            return;
        }
        self.void_numbers(name, now);
        self.update(name, |ledger| ledger.may_have_missed_reset = true);
        if before.skipped > before.received {
            let range = never_arrived(before.received + 1, before.skipped);
            self.add_notice(name, ((range, (" before the reset at ", now)), RECONCILE));
        }
    }

    pub(in crate::fix::session) fn announce_displaced(
        &mut self,
        name: IdentityName,
        now: Timestamp,
    ) {
        let Some(range) = self.displaced.remove(&name) else { return };
        let numbers = (("Outbound messages ", range.first), (" to ", range.last));
        let fate = ((" from before ", now), " were not confirmed, and may have been lost");
        let first = range.first_id.as_ref().map(|id| (". The first has ExecID ", &*id.0));
        let last = range.last_id.as_ref().map(|id| (". The last has ExecID ", &*id.0));
        self.add_notice(name, ((numbers, fate), ((first, last), RECONCILE)));
    }

    pub(in crate::fix::session) fn add_notice(
        &mut self,
        name: IdentityName,
        text: impl FieldValue,
    ) {
        let mut notices = self.notices.remove(&name).unwrap_or_default();
        let text = if notices.len() < NOTICES_MAX {
            to_buffer(text)
        } else {
            notices.pop();
            to_buffer(("Further messages may have been lost in later resets", RECONCILE))
        };
        notices.push(Notice { text: Bytes(text[..].into()), number: None });
        self.set_notices(name, notices);
    }

    pub(in crate::fix::session) fn notices(&self, name: IdentityName) -> Vec<Notice> {
        self.notices.get(&name).cloned().unwrap_or_default()
    }

    pub(in crate::fix::session) fn set_notices(
        &mut self,
        name: IdentityName,
        notices: Vec<Notice>,
    ) {
        if !notices.is_empty() {
            self.notices.insert(name, notices);
        }
    }
}

impl Ledger {
    pub(in crate::fix::session) fn end_connection(&mut self) {
        self.phase = Phase::Closed;
        if let Some(number) = self.logout.take() {
            self.past_logouts = (self.past_logouts.0 + 1, number);
        }
    }

    pub(in crate::fix::session) fn miss(&mut self, first: u64, last: u64) {
        let (start, end) = self.missed.unwrap_or((first, last));
        self.missed = Some((start.min(first), end.max(last)));
    }
}

pub(in crate::fix::session) fn exec_id(fields: &[u8]) -> Option<&[u8]> {
    let id = fields.split(|&byte| byte == SOH).find_map(|field| field.strip_prefix(b"17="));
    id.filter(|id| id.len() <= ID_BYTES_MAX)
}

fn owned_id(fields: &[u8]) -> Option<Bytes> {
    exec_id(fields).map(|id| Bytes(id.into()))
}

pub(in crate::fix::session) fn never_arrived(first: u64, last: u64) -> impl FieldValue {
    (("Inbound messages ", first), ((" to ", last), " were not processed"))
}

/// Serde would encode and hash a `Vec<u8>` one byte at a time.
#[derive(Clone)]
pub(in crate::fix::session) struct Bytes(pub(in crate::fix::session) Box<[u8]>);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Expected;

        impl Visitor<'_> for Expected {
            type Value = Bytes;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
                Ok(Bytes(bytes.into()))
            }
        }

        deserializer.deserialize_bytes(Expected)
    }
}
