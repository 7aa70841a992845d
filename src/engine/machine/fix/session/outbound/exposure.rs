//! Which unconfirmed messages may have reached a counterparty, from feature level 6.
//!
//! An ordinary application books a message again if it comes under a new number. So such a
//! counterparty gets a new number only for a message that no gateway can have transmitted, and a
//! notice for the others.

use serde::{Deserialize, Serialize};

use super::unconfirmed::{Bytes, RECONCILE, Unconfirmed, exec_id};
use crate::fix::FieldValue;
use crate::fix::terms::Options;
use crate::fix::value::Buffer;
use crate::service::IdentityName;
use quorate_base::types::Timestamp;

/// Beyond this, the oldest range counts as transmitted.
const RANGES_MAX: usize = 16;
/// A notice lists this many ids, and then only the last.
const LISTED_IDS_MAX: usize = 100;

#[derive(Clone, Serialize, Deserialize)]
pub(in crate::fix::session) struct Exposure {
    pub(in crate::fix::session) options: Options,
    /// When the last Logon was accepted.
    pub(in crate::fix::session) since: Timestamp,
    /// The ranges whose copies were stored without a connection, and have not been resent.
    pub(in crate::fix::session) unsent: Vec<(u64, u64)>,
    /// The last number for which the counterparty has given evidence.
    pub(in crate::fix::session) confirmed: u64,
}

impl Exposure {
    pub(in crate::fix::session) fn is_unsent(&self, number: u64) -> bool {
        self.unsent.iter().any(|&(first, last)| (first..=last).contains(&number))
    }

    /// The messages from `first` to `last` may be transmitted.
    pub(in crate::fix::session) fn expose(&mut self, first: u64, last: u64) {
        let parts = self.unsent.iter().flat_map(|&(start, end)| {
            let before = (start < first).then(|| (start, end.min(first - 1)));
            before.into_iter().chain((end > last).then(|| (start.max(last + 1), end)))
        });
        self.unsent = parts.collect();
        self.limit_ranges();
    }

    fn limit_ranges(&mut self) {
        if self.unsent.len() > RANGES_MAX {
            self.unsent.remove(0);
        }
    }
}

impl Unconfirmed {
    /// Whether the rules of feature level 6 apply to the counterparty.
    pub(in crate::fix::session) fn has_delivery_rules(&self, name: IdentityName) -> bool {
        self.exposures.contains_key(&name)
    }

    /// Whether a message that may have arrived must not be sent under another number.
    pub(in crate::fix::session) fn forbids_repeats(&self, name: IdentityName) -> bool {
        self.exposures.get(&name).is_some_and(|it| !it.options.recognises_repeats)
    }

    /// Takes the options of an accepted Logon. That of an older gateway has none. `sent` is the last
    /// outbound number.
    pub(in crate::fix::session) fn set_options(
        &mut self,
        name: IdentityName,
        options: Option<Options>,
        sent: u64,
        since: Timestamp,
    ) {
        let known = self.exposures.remove(&name);
        let Some(options) = options else { return };
        let oldest = self.oldest_from(name, 0).unwrap_or(u64::MAX);
        let adopted = (Vec::new(), sent.min(oldest.saturating_sub(1)));
        let (unsent, confirmed) = known.map_or(adopted, |it| (it.unsent, it.confirmed));
        self.exposures.insert(name, Exposure { options, since, unsent, confirmed });
    }

    /// The newest copy, which has this number, was stored without a connection.
    pub(in crate::fix::session) fn note_unsent(&mut self, name: IdentityName, number: u64) {
        let Some(exposure) = self.exposures.get(&name) else { return };
        let follows =
            exposure.unsent.last().is_some_and(|it| self.next_copy(name, it.1 + 1) == Some(number));
        self.exposures.update(&name, |exposure| {
            match exposure.unsent.last_mut().filter(|_| follows) {
                Some((_, last)) => *last = number,
                None => exposure.unsent.push((number, number)),
            }
            exposure.limit_ranges();
        });
    }

    /// Removes the copies before `next`. Returns those that were never transmitted, and adds a
    /// notice for the others.
    pub(in crate::fix::session) fn take_unsent(
        &mut self,
        name: IdentityName,
        next: u64,
        now: Timestamp,
    ) -> Vec<(u64, Bytes)> {
        let copies = self.take_copies_before(name, next);
        let exposure = self.exposures.get(&name);
        let (unsent, doubtful): (Vec<_>, Vec<_>) =
            copies.into_iter().partition(|copy| exposure.is_some_and(|it| it.is_unsent(copy.0)));
        self.exposures.update(&name, |exposure| exposure.expose(0, next - 1));
        if let (Some(first), Some(last)) = (doubtful.first(), doubtful.last()) {
            let numbers = (("Outbound messages ", first.0), (" to ", last.0));
            let fate = ((" from before ", now), " were not confirmed, and are not repeated");
            self.add_notice(name, ((numbers, fate), (&list_ids(&doubtful)[..], RECONCILE)));
        }
        unsent
    }
}

fn list_ids(copies: &[(u64, Bytes)]) -> Buffer {
    let mut ids = copies.iter().filter_map(|(_, fields)| exec_id(&fields.0));
    let mut text = Buffer::new();
    for (index, id) in ids.by_ref().take(LISTED_IDS_MAX).enumerate() {
        (if index == 0 { ". In doubt: ExecID " } else { ", " }, id).append_to_buffer(&mut text);
    }
    ids.next_back().map(|id| (", and more up to ", id)).append_to_buffer(&mut text);
    text
}
