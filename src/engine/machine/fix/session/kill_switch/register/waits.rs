//! The operator's wait: for which entries it holds, and the status requests that it leads to.

use std::collections::BTreeSet;

use super::order::{Id, Order, PLACEHOLDER, Probe, ProbeKind, Wait};
use super::{Item, Key, Register, Shelf, text};
use crate::fix::value::to_buffer;
use crate::fix::wire::find_field;
use crate::fix::{BODY_BYTES_MAX, OrderState, Outgoing, tag};
use crate::service::IdentityName;
use quorate_base::types::Timestamp;

impl Register {
    /// The number of entries for which the operator waits, and of the refused ones among them.
    pub(in crate::fix::session) fn awaited(&self, party: IdentityName) -> Option<(u64, u64)> {
        let tally = self.tallies.get(&party)?;
        // An entry that was dropped can get no proof.
        let refused = tally.sizes[Shelf::Refused as usize] + u64::from(tally.has_overflowed);
        let open = tally.sizes[Shelf::Awaited as usize] + refused;
        Some((open, if self.is_asking_again(party) { 0 } else { refused }))
    }

    /// Their names, those of the refused ones first. It does not allocate.
    pub(in crate::fix::session) fn awaited_ids(
        &self,
        party: IdentityName,
    ) -> impl Iterator<Item = &str> {
        let refused = self.shelved(party, Shelf::Refused, Shelf::Refused);
        let all = refused.chain(self.shelved(party, Shelf::Awaited, Shelf::Awaited));
        all.filter_map(move |serial| match self.item(party, serial)? {
            Item::Order(order) => Some(order.name()),
            Item::Bulk(bulk) => Some(bulk.name()),
            _ => None,
        })
    }

    /// A command begins. It waits for the unanswered cancels too, and asks again about the refused ones,
    /// at first about `entries_max` of them.
    pub(in crate::fix::session) fn start_wait(
        &mut self,
        party: IdentityName,
        entries_max: usize,
        now: Timestamp,
    ) {
        self.tallies.update(&party, |tally| tally.has_overflowed = false);
        for serial in self.shelved(party, Shelf::Followed, Shelf::Followed).collect::<Vec<_>>() {
            self.change(party, serial, |order| order.start_wait(now));
        }
        self.reasks.insert(party, (0, self.tally(party).clock));
        self.ask_again(party, entries_max, now);
    }

    /// Whether the last command has refused entries left for [`Register::ask_again`].
    pub(in crate::fix::session) fn is_asking_again(&self, party: IdentityName) -> bool {
        self.reasks.contains_key(&party)
    }

    /// Has the operator wait again for the next entries that were refused before the command.
    pub(in crate::fix::session) fn ask_again(
        &mut self,
        party: IdentityName,
        entries_max: usize,
        now: Timestamp,
    ) {
        let Some((first, last)) = self.reasks.remove(&party) else { return };
        let line = self.line(party);
        let bound = |place, serial| (line, Key::Shelf { shelf: Shelf::Refused, place }, serial);
        let mut refused = self.index.range(bound(first, 0)..=bound(last, u64::MAX));
        let serials: Vec<_> = refused.by_ref().take(entries_max).map(|(key, ())| key.2).collect();
        let next = refused.map(|(key, ())| key.1).next();
        if let Some(Key::Shelf { place, .. }) = next {
            self.reasks.insert(party, (place, last));
        }
        for serial in serials {
            self.change(party, serial, |order| order.start_wait(now));
        }
    }

    /// The operator waits no longer. With `has_ended`, the service has said that its orders have ended.
    pub(in crate::fix::session) fn end_wait(&mut self, party: IdentityName, has_ended: bool) {
        self.reasks.remove(&party);
        self.tallies.update(&party, |tally| tally.has_overflowed = false);
        for serial in self.shelved(party, Shelf::Awaited, Shelf::Refused).collect::<Vec<_>>() {
            let changed = self.change(party, serial, |order| {
                let is_followed = !has_ended && order.probes.iter().any(Probe::is_cancel);
                order.wait = if is_followed { Wait::Followed } else { Wait::None };
            });
            if changed.is_none() {
                self.put(party, serial, None);
            }
        }
    }

    /// The service has learned of a loss, and will repeat its cancels. Only those `on_their_way` can
    /// still be expected to get an answer.
    pub(in crate::fix::session) fn note_loss(
        &mut self,
        party: IdentityName,
        on_their_way: &BTreeSet<String>,
        now: Timestamp,
    ) {
        let is_kept = |id: Option<&String>| id.is_some_and(|id| on_their_way.contains(id));
        for serial in self.shelved(party, Shelf::Followed, Shelf::Awaited).collect::<Vec<_>>() {
            self.change_bulk(party, serial, |bulk| bulk.is_refused |= !is_kept(bulk.id.as_ref()));
            self.change(party, serial, |order| {
                if !order.probes.iter().any(|probe| is_kept(probe.own_id.as_ref())) {
                    let is_awaited = order.wait.is_awaited();
                    order.wait = if is_awaited { Wait::Doubted(now) } else { Wait::None };
                }
            });
        }
    }

    /// The id by which [`Register::note_loss`] knows a cancel.
    pub(in crate::fix::session) fn id_of(cancel: &[u8]) -> Option<String> {
        super::bulk::ID_TAGS.into_iter().find_map(|tag| find_field(cancel, tag)).map(text)
    }

    /// Returns true once after an order has escaped its cancel.
    pub(in crate::fix::session) fn take_repeat(&mut self, party: IdentityName) -> bool {
        self.tally(party).must_repeat
            && self.tallies.update(&party, |tally| tally.must_repeat = false).is_some()
    }

    /// When the next order needs a step, and its serial.
    pub(in crate::fix::session) fn next_due(
        &self,
        party: IdentityName,
    ) -> Option<(Timestamp, u64)> {
        // Only the orders on this shelf have a time.
        let line =
            self.tallies.get(&party).filter(|it| it.sizes[Shelf::Awaited as usize] > 0)?.line;
        let last = (line, Key::Due(Timestamp(u64::MAX)), u64::MAX);
        match self.index.range((line, Key::Due(Timestamp(0)), 0)..=last).next()? {
            ((_, Key::Due(time), serial), ()) => Some((*time, *serial)),
            _ => None,
        }
    }

    /// Takes the step that is due for an order, and returns the status requests to send. `may_ask` is
    /// false if the service's count decides, and `repeats` is true during a kill.
    pub(in crate::fix::session) fn step(
        &mut self,
        party: IdentityName,
        serial: u64,
        may_ask: bool,
        repeats: bool,
        now: Timestamp,
    ) -> Vec<Outgoing> {
        let step = |order: &mut Order| {
            order.is_rechecked = false;
            if let Some(time) = order.checked_until().filter(|&time| now < time) {
                // The answer to that request comes first, and until then "unknown" would prove nothing.
                order.wait = Wait::Doubted(time.min(now + OrderState::ANSWER_TIME));
                return Vec::new();
            }
            // The repeated cancel asks just as well.
            let is_repeated = repeats && order.has_moved;
            if matches!(order.wait, Wait::Asked(_)) || is_repeated || !may_ask {
                order.wait = Wait::Refused;
                return Vec::new();
            }
            // That request's answer could be taken for that of a later one without the placeholder.
            if let Some(time) = order.placeholder_asked_until().filter(|&time| now < time) {
                order.wait = Wait::Doubted(time);
                return Vec::new();
            }
            let requests = order.ask(now);
            let is_asked = !requests.is_empty();
            order.wait =
                if is_asked { Wait::Asked(now + OrderState::ANSWER_TIME) } else { Wait::Refused };
            requests
        };
        self.change(party, serial, step).unwrap_or_default()
    }
}

impl Order {
    fn start_wait(&mut self, now: Timestamp) {
        let cancel = self.probes.iter().rfind(|probe| probe.is_cancel());
        self.wait = Wait::Doubted(cancel.map_or(now, |it| it.sent_at + OrderState::ANSWER_TIME));
    }

    fn ask(&mut self, now: Timestamp) -> Vec<Outgoing> {
        self.probes.retain(|probe| !probe.is_status());
        let ids: Vec<Id> = self.ids.iter().filter(|id| !id.is_struck).cloned().collect();
        let mut requests = Vec::new();
        for Id { text, order_id, .. } in ids {
            let named = Some(text).filter(|text| !text.is_empty());
            let plain = self.description.strip_suffix(PLACEHOLDER).filter(|_| named.is_some());
            let description = bytes(plain.unwrap_or(&self.description));
            let mut request = Outgoing { bytes: to_buffer(("35=H\x01", &description[..])) };
            request.field(tag::ORDER_ID, order_id.as_deref().map(bytes).as_deref());
            request.field(tag::CL_ORD_ID, named.as_deref().map(bytes).as_deref());
            // A larger message would roll back the venue's answer that has led here.
            if request.as_bytes().len() <= BODY_BYTES_MAX && (named.is_some() || order_id.is_some())
            {
                requests.push(request);
                let kind = ProbeKind::Status;
                self.add_probe(Probe {
                    kind,
                    own_id: None,
                    named,
                    order_id,
                    sent_at: now,
                    number: None,
                });
            }
        }
        requests
    }
}

/// The reverse of [`text`].
fn bytes(text: &str) -> Vec<u8> {
    text.chars().map(|it| it as u8).collect()
}

#[cfg(test)]
mod tests {
    use super::super::Tally;
    use super::*;

    #[test]
    fn dropped_entries_count_as_one_refused_entry_until_the_wait_ends() {
        let party = IdentityName::parse(b"venue").unwrap();
        let mut register = Register::default();
        let mut tally = Tally { line: 1, ..Tally::default() };
        tally.sizes[Shelf::Awaited as usize] = 5;
        tally.sizes[Shelf::Refused as usize] = 3;
        register.tallies.insert(party, tally);
        assert_eq!(register.awaited(party), Some((8, 3)));
        register.tallies.insert(party, Tally { line: 1, has_overflowed: true, ..Tally::default() });
        assert_eq!(register.awaited(party), Some((1, 1)));
        register.end_wait(party, false);
        assert_eq!(register.awaited(party), Some((0, 0)));
    }
}
