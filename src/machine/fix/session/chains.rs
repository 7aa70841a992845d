//! Remembers the `ClOrdID`s that the cluster has given up, from feature level 8.
//!
//! A service may cancel an order by the id of a replace request that never arrived. The venue then answers
//! "unknown order", while the order is live under its earlier id.

use serde::{Deserialize, Serialize};

use super::initiator::{Initiator, Kept};
use super::queue::label;
use crate::fix::outlet::is_new_order;
use crate::fix::tag;
use crate::fix::wire::find_field;
use crate::service::IdentityName;
use crate::typed::{Map, OrderedMap};

/// The newest ids of each counterparty are kept, if they have a realistic length.
const IDS_MAX: u64 = if cfg!(test) { 256 } else { 16_384 };
const ID_BYTES_MAX: usize = 128;
/// A longer chain, or a cycle of reused ids, counts as live.
const LINKS_MAX: usize = 256;

crate::state! {
    pub(super) struct Chains {
        fates: Map<(IdentityName, String), Fate>,
        /// The same ids, from the oldest.
        ids: OrderedMap<(IdentityName, u64), String>,
    }
}

#[derive(Clone, Serialize, Deserialize)]
enum Fate {
    /// Its request was given up, and had this `OrigClOrdID`.
    Follows(String),
    Live,
    /// The order has ended, or was never transmitted.
    Ended,
}

impl Initiator {
    pub(super) fn note_given_up(&mut self, name: IdentityName, copy: &Kept) {
        let field = |tag| find_field(&copy.fields.0, tag).filter(|it| it.len() <= ID_BYTES_MAX);
        let Some(id) = field(tag::CL_ORD_ID).filter(|_| self.has_level_8(name)) else { return };
        if field(tag::MSG_TYPE).is_some_and(is_new_order) {
            if copy.offered_at.is_none() {
                self.chains.set(name, label(id), Fate::Ended);
            }
        } else if let Some(original) = field(tag::ORIG_CL_ORD_ID).filter(|&it| it != id) {
            if !self.chains.fates.contains_key(&(name, label(original))) {
                self.chains.set(name, label(original), Fate::Live);
            }
            self.chains.set(name, label(id), Fate::Follows(label(original)));
        }
    }
}

impl Chains {
    fn newest(&self, name: IdentityName) -> Option<u64> {
        self.ids.range((name, 0)..=(name, u64::MAX)).next_back().map(|(key, _)| key.1)
    }

    fn set(&mut self, name: IdentityName, id: String, fate: Fate) {
        let key = (name, id);
        if !self.fates.contains_key(&key) {
            let number = self.newest(name).map_or(0, |newest| newest + 1);
            self.ids.insert((name, number), key.1.clone());
            if let Some(oldest) = number.checked_sub(IDS_MAX) {
                self.remove(name, oldest);
            }
        }
        self.fates.insert(key, fate);
    }

    fn remove(&mut self, name: IdentityName, number: u64) {
        if let Some(id) = self.ids.remove(&(name, number)) {
            self.fates.remove(&(name, id));
        }
    }

    pub(super) fn forget(&mut self, name: IdentityName) {
        while let Some(number) = self.newest(name) {
            self.remove(name, number);
        }
    }

    /// The venue has stated what has become of the order with this id.
    pub(super) fn note_report(&mut self, name: IdentityName, id: &[u8], has_ended: bool) {
        if !self.fates.is_empty() {
            let stated = if has_ended { Fate::Ended } else { Fate::Live };
            self.fates.update(&(name, label(id)), |fate| *fate = stated);
        }
    }

    /// Returns the id under which the order may be live, although the venue does not know `id`.
    pub(super) fn live_original(&self, name: IdentityName, id: &str) -> Option<String> {
        let mut original = None::<&str>;
        for _ in 0..LINKS_MAX {
            match self.fates.get(&(name, original.unwrap_or(id).to_owned())) {
                Some(Fate::Follows(earlier)) => original = Some(earlier.as_str()),
                Some(Fate::Ended) => return None,
                Some(Fate::Live) | None => break,
            }
        }
        original.map(str::to_owned)
    }
}
