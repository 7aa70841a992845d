//! Moves what a line knows under the rules of feature level 9 into the register.

use super::super::dialling::initiator::Initiator;
use super::super::kill_switch::register::{Number, Rules};
use super::super::outbound::queue::Priority;
use super::cancels::{OpenCancel, subject};
use crate::service::IdentityName;
use quorate_base::types::Timestamp;

impl Initiator {
    /// `base` is that of the stream.
    pub(in crate::fix::session) fn start_register(
        &mut self,
        name: IdentityName,
        base: u64,
        now: Timestamp,
    ) {
        self.register.open(name);
        // The venue may not have answered the unconfirmed orders and quotes yet.
        let pending = self.pending(name, 0..=u64::MAX).map(|(at, copy)| (at, copy.clone()));
        let pending: Vec<_> = pending.collect();
        let kinds = [b"35=D\x01", b"35=S\x01", b"35=i\x01"];
        let is_new = |fields: &[u8]| kinds.iter().any(|kind| fields.starts_with(*kind));
        for (value, copy) in pending.iter().filter(|(_, it)| is_new(&it.fields.0)) {
            let number = Number { base, value: *value };
            self.register.enter(name, &copy.fields.0, Rules::Level10);
            self.register.note_transmitted(
                name,
                &copy.fields.0,
                number,
                false,
                Rules::Level10,
                copy.time,
            );
        }
        for ids in self.chains.newest_chains(name) {
            self.register.inherit_ids(name, &ids, now);
        }
        self.chains.forget(name);
        let queued: Vec<_> = self.queued(name).map(|(_, queued)| queued.copy.clone()).collect();
        for copy in &queued {
            self.register.enter(name, &copy.fields.0, Rules::Level10);
        }
        // A copy of a cancel says more than the record of it, which has only one id of the order.
        let mut entered = std::collections::BTreeSet::new();
        for copy in pending.iter().map(|(_, copy)| copy).chain(&queued) {
            let id = subject(&copy.fields.0);
            if self.priority(name, &copy.fields.0) == Priority::Cancel
                && let Some(cancel) = self.cancels.get(&(name, id.clone()))
            {
                self.register.enter_cancel(
                    name,
                    &copy.fields.0,
                    cancel.is_awaited,
                    Rules::Level10,
                    now,
                );
                entered.insert(id);
            }
        }
        let cancels = self.cancels.range((name, String::new())..).take_while(|it| it.0.0 == name);
        for id in cancels.map(|(key, _)| key.1.clone()).collect::<Vec<_>>() {
            if let Some(cancel) = self.close_cancel(name, &id).filter(|_| !entered.contains(&id)) {
                let fields = request(&id, &cancel).replace('|', "\x01");
                self.register.enter_cancel(
                    name,
                    fields.as_bytes(),
                    cancel.is_awaited,
                    Rules::Level10,
                    now,
                );
            }
        }
    }
}

/// A request with the same effect as the one that was sent for this subject.
fn request(id: &str, cancel: &OpenCancel) -> String {
    let own = cancel.request.as_ref().map(|own| format!("11={own}|")).unwrap_or_default();
    if !cancel.is_for_many {
        format!("35=F|{own}41={id}|")
    } else if id.starts_with("35=") {
        format!("{}|{own}", id.trim_end_matches('|'))
    } else {
        // The record does not tell quotes from a list, whose cancel is much rarer.
        format!("35=Z|117={id}|")
    }
}
