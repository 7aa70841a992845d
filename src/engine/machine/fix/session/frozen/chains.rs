//! Remembers under which other `ClOrdID` an order may be live, from feature level 8.
//!
//! A venue answers "unknown order" to a cancel that names a replace request which never arrived, and to
//! one that names an order which has been replaced. In both cases the order is live under another id.

use serde::{Deserialize, Serialize};

use super::super::dialling::initiator::{Initiator, Kept};
use super::super::outbound::queue::{Priority, label};
use crate::fix::outlet::is_new_order;
use crate::fix::tag;
use crate::fix::wire::find_field;
use crate::service::IdentityName;
use crate::typed::{Map, OrderedMap};

/// An id is forgotten after this many later uses of ids with the same counterparty.
const USES_MAX: u64 = if cfg!(test) { 1024 } else { 131_072 };
const ID_BYTES_MAX: usize = 128;
const REPLACEMENTS_MAX: usize = 8;
/// The rest of a longer chain counts as live.
const LINKS_MAX: usize = 256;
/// The register takes over the chains of this many ids, so that finalizing an upgrade stays short.
const INHERITED_MAX: usize = 4096;

crate::state! {
    pub(in crate::fix::session) struct Chains {
        links: Map<(IdentityName, String), Link>,
        /// The same ids, by the number of their last use.
        ids: OrderedMap<(IdentityName, u64), String>,
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Link {
    last_use: u64,
    /// No order is live under this id itself.
    is_void: bool,
    /// Its request was given up, and had this `OrigClOrdID`.
    original: Option<String>,
    /// The transmitted requests to replace it.
    replacements: Vec<String>,
}

fn id_in(fields: &[u8], tag: u32) -> Option<String> {
    find_field(fields, tag).filter(|it| it.len() <= ID_BYTES_MAX).map(label)
}

impl Initiator {
    /// An order leaves the queue. It may be a replace request.
    pub(in crate::fix::session) fn chain_transmitted(&mut self, name: IdentityName, fields: &[u8]) {
        if !fields.starts_with(b"35=D\x01")
            && self.keeps_evidence(name)
            && let Some(original) = id_in(fields, tag::ORIG_CL_ORD_ID)
            && let Some(id) = id_in(fields, tag::CL_ORD_ID)
        {
            self.chains.change(name, id.clone(), |link| link.is_void = false);
            self.chains.change(name, original, |link| {
                link.replacements.truncate(REPLACEMENTS_MAX - 1);
                link.replacements.push(id);
            });
        }
    }

    pub(in crate::fix::session) fn chain_given_up(&mut self, name: IdentityName, copy: &Kept) {
        let fields = &copy.fields.0[..];
        let Some(id) = id_in(fields, tag::CL_ORD_ID).filter(|_| self.keeps_evidence(name)) else {
            return;
        };
        let is_void = copy.offered_at.is_none() || self.priority(name, fields) == Priority::Cancel;
        if find_field(fields, tag::MSG_TYPE).is_some_and(is_new_order) {
            self.chains.change(name, id, |link| link.is_void |= is_void);
        } else if let Some(original) = id_in(fields, tag::ORIG_CL_ORD_ID).filter(|it| *it != id) {
            // Only a known id has its end recorded.
            self.chains.change(name, original.clone(), |_| {});
            self.chains.change(name, id, |link| {
                link.is_void |= is_void;
                link.original = Some(original);
            });
        }
    }
}

impl Chains {
    fn newest(&self, name: IdentityName) -> Option<u64> {
        self.ids.range((name, 0)..=(name, u64::MAX)).next_back().map(|(key, _)| key.1)
    }

    fn change(&mut self, name: IdentityName, id: String, change: impl FnOnce(&mut Link)) {
        let key = (name, id);
        // No use has the number 0.
        let number = self.newest(name).unwrap_or(0) + 1;
        let mut link = self.links.get(&key).cloned().unwrap_or_default();
        self.ids.remove(&(name, link.last_use));
        self.remove(name, number.saturating_sub(USES_MAX));
        link.last_use = number;
        change(&mut link);
        self.ids.insert((name, number), key.1.clone());
        self.links.insert(key, link);
    }

    fn change_known(&mut self, name: IdentityName, id: &str, change: impl FnOnce(&mut Link)) {
        self.links.update(&(name, id.to_owned()), change);
    }

    fn remove(&mut self, name: IdentityName, number: u64) {
        if let Some(id) = self.ids.remove(&(name, number)) {
            self.links.remove(&(name, id));
        }
    }

    pub(in crate::fix::session) fn has_links(&self) -> bool {
        !self.links.is_empty()
    }

    pub(in crate::fix::session) fn forget(&mut self, name: IdentityName) {
        while let Some(number) = self.newest(name) {
            self.remove(name, number);
        }
    }

    /// The ids of the newest orders that have several and may be live, and whether each id is void. Older
    /// orders come first.
    pub(super) fn newest_chains(&self, name: IdentityName) -> Vec<Vec<(String, bool)>> {
        let link = |id: &String| self.links.get(&(name, id.clone()));
        let newest = self.ids.range((name, 0)..=(name, u64::MAX)).rev().take(INHERITED_MAX);
        let mut chains = Vec::new();
        for (id, first) in newest.filter_map(|(_, id)| Some((id, link(id)?))) {
            let mut ids = vec![(id.clone(), first.is_void)];
            // A refused replace request may have been followed by further ones.
            let mut at = 0;
            while let Some(next) = ids.get(at).and_then(|(id, _)| link(id)) {
                for other in &next.replacements {
                    let is_new =
                        ids.len() < REPLACEMENTS_MAX && ids.iter().all(|it| it.0 != *other);
                    if is_new && link(other).is_some_and(|it| it.is_void) {
                        ids.push((other.clone(), true));
                    }
                }
                at += 1;
            }
            ids.extend(self.aliases(name, id).into_iter().map(|it| (it, false)));
            if ids.len() > 1 && ids.iter().any(|(_, is_void)| !is_void) {
                chains.push(ids);
            }
        }
        chains.reverse();
        chains
    }

    /// The venue has no order under this id.
    pub(super) fn note_void(&mut self, name: IdentityName, id: &str) {
        self.change_known(name, id, |link| link.is_void = true);
    }

    /// The venue knows the order with this id, and has stated what has become of it.
    pub(super) fn note_report(&mut self, name: IdentityName, id: &str, has_ended: bool) {
        self.change_known(name, id, |link| {
            link.is_void = has_ended;
            link.original = None;
            if has_ended {
                link.replacements.clear();
            }
        });
    }

    /// Returns the ids under which the order may be live, although the venue does not know `id`.
    pub(super) fn aliases(&self, name: IdentityName, id: &str) -> Vec<String> {
        let mut reached = vec![id];
        let mut aliases = Vec::new();
        let mut at = 0;
        while let Some(&next) = reached.get(at) {
            let link = self.links.get(&(name, next.to_owned())).filter(|_| at < LINKS_MAX);
            if at > 0 && link.is_none_or(|link| !link.is_void) {
                aliases.push(next.to_owned());
            }
            for other in link.into_iter().flat_map(|it| it.original.iter().chain(&it.replacements))
            {
                if !reached.contains(&other.as_str()) {
                    reached.push(other.as_str());
                }
            }
            at += 1;
        }
        aliases
    }
}
