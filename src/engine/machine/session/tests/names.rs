//! The owners of session names, and what operators do with their rows.

use super::*;
use crate::service::CloseReason;
use quorate_base::frame::capacity::LimitId;
use quorate_base::frame::holder::{Holder, HolderRecord};
use quorate_base::frame::identities::{Action, Change, SessionCredential};
use quorate_base::frame::keyed::{KeyItem, NAME_LEASE, expiry_record};
use quorate_base::frame::levels::{LEVEL_6, LEVEL_7, LEVEL_8, LEVEL_11};
use quorate_base::frame::names::{ExpiredNames, NameChange};
use quorate_base::frame::output::IdentityName;
use quorate_base::frame::payload::TermStart;
use quorate_base::limits::SESSION_NAMES_MAX;

const UNUSED_NONCE: u64 = 99;

fn alice() -> IdentityName {
    "alice".parse().unwrap()
}

/// A cluster in which alice has the credential 1.
fn cluster(level: u64) -> Log<Echo> {
    let mut log = Log::new(Echo::new(), SMALL);
    log.switch(level);
    log.replace(0, 1, false);
    log
}

impl Log<Echo> {
    /// Goes on from a snapshot after the entry, so that every state is also restored.
    fn step(&mut self, kind: Kind, payload: &[u8]) -> Outcome {
        self.time += 1;
        let outcome = self.entry(kind, payload);
        let summary = self.state.name_summary();
        let image = self.snapshot();
        self.state.restore(&mut image.as_slice()).unwrap();
        assert_eq!(self.state.name_summary(), summary);
        outcome
    }
    fn switch(&mut self, level: u64) {
        let start =
            TermStart { reserved: (level as u16).into(), ..zerocopy::FromZeros::new_zeroed() };
        self.step(Kind::TermStart, start.as_bytes());
    }
    fn replace(&mut self, replaces: u64, id: u64, holds: bool) {
        let change = Change { name: alice(), id, action: Action::Issue { key: 9, replaces } };
        self.step(Kind::GroupSetting, change.record().with_held_names(holds).as_bytes());
    }
    fn change(&mut self, change: NameChange) {
        self.step(Kind::GroupSetting, change.record().as_bytes());
    }
    fn keep(&mut self, row: SessionId, credential: u64, nonce: u64) {
        self.change(NameChange::Keep { row: row.0, identity: alice(), credential, nonce });
    }
    /// Opens a name, and sends its next command.
    fn order(&mut self, credential: u64, nonce: u64) -> SessionId {
        let open = SessionOpen { nonce: nonce.into(), timeout: 500.into() };
        let open =
            [open.as_bytes(), SessionCredential::new(alice(), credential).as_bytes()].concat();
        let id = opened(self.step(Kind::SessionOpen, &open));
        let holder = HolderRecord::new(id, Holder { client: 7, epoch: 9 }).with_name(true);
        self.step(Kind::GroupSetting, holder.as_bytes());
        let last = self.state.sessions().info(id).unwrap().last.0;
        self.command(id, last + 1, last, b"order");
        id
    }
    fn expire(&mut self, id: SessionId) {
        let close = SessionClose {
            session: id.0.into(),
            reason: CloseReason::Silent as u8,
            reserved: [0; 7],
        };
        self.step(Kind::SessionClose, close.as_bytes());
    }
    fn order_and_expire(&mut self, credential: u64, nonce: u64) -> SessionId {
        let id = self.order(credential, nonce);
        self.expire(id);
        id
    }
    fn last(&self, nonce: u64) -> Option<u64> {
        self.state.name_with_nonce(nonce).map(|row| row.last.0)
    }
    fn refuses_new_names(&self, credential: u64) -> bool {
        self.state.name_refusal(UNUSED_NONCE, Some((alice(), credential)), true)
            == Some(NameRefusal::Suspended)
    }
}

#[test]
fn expired_name_opens_only_for_its_credential() {
    let mut log = cluster(LEVEL_8);
    log.order_and_expire(1, 10);
    assert_eq!(log.state.name_refusal(10, Some((alice(), 2)), true), Some(NameRefusal::OtherOwner));
    assert_eq!(log.open(10), Outcome::SessionsFull { nonce: 10 });
    log.order(1, 10);
    assert_eq!(log.last(10), Some(2));
}

#[test]
fn only_a_name_with_a_lease_is_forgotten_and_only_once_it_is_unused() {
    let lease = KeyItem::new(NAME_LEASE, 0);
    let other_key = KeyItem::new([1; 16], 0);
    for (items, is_open, is_kept) in [
        (&[lease.as_bytes()][..], false, false),
        (&[lease.as_bytes()], true, true),
        (&[other_key.as_bytes()], false, true),
        (&[b"order", lease.as_bytes()], false, true),
    ] {
        let mut log = cluster(LEVEL_11);
        let id = log.order(1, 10);
        log.send(Kind::CommandBatch, id, 2, 1, &batch(items));
        if !is_open {
            log.expire(id);
        }
        assert!(log.last(10).is_some());
        for _ in 0..20 {
            log.time += Nanos::SECOND;
            log.step(Kind::GroupSetting, expiry_record(Nanos::SECOND).as_bytes());
        }
        assert_eq!(log.last(10).is_some(), is_kept, "{items:?}, open: {is_open}");
    }
}

#[test]
fn held_names_refuse_new_ones_through_two_replacements_until_each_is_kept_or_ended() {
    let mut log = cluster(LEVEL_8);
    let ended = log.order_and_expire(1, 11);
    let kept = log.order(1, 10);
    log.replace(1, 2, true);
    assert!(log.refuses_new_names(2));
    assert_eq!(log.state.name_refusal(UNUSED_NONCE, Some((alice(), 2)), false), None);
    assert_eq!(log.state.name_refusal(UNUSED_NONCE, Some(("bob".parse().unwrap(), 2)), true), None);
    log.keep(kept, 2, 20);
    assert_eq!(log.last(20), None, "its session is still open");
    log.expire(kept);
    log.replace(2, 3, true);
    log.keep(kept, 2, 20);
    assert_eq!(log.last(20), None, "that credential is no longer valid");
    log.keep(kept, 3, 30);
    log.keep(kept, 3, 30);
    log.keep(ended, 3, 30);
    assert_eq!(log.state.name_with_nonce(30).unwrap().id, kept.0);
    log.order(3, 30);
    assert_eq!([log.last(10), log.last(30)], [None, Some(2)]);
    assert!(log.refuses_new_names(3));
    log.change(NameChange::End { row: ended.0, used: log.state.time() });
    assert!(!log.refuses_new_names(3));
    log.replace(3, 3, true);
    assert!(!log.refuses_new_names(3), "a repeated replacement suspends nothing");
}

#[test]
fn names_that_are_not_held_restart_are_counted_and_can_still_be_kept() {
    let mut log = cluster(LEVEL_8);
    let row = log.order_and_expire(1, 10);
    log.replace(1, 2, false);
    assert!(!log.refuses_new_names(2));
    assert_eq!(log.state.name_summary().restarted, 1);
    log.keep(row, 2, 20);
    assert_eq!(log.last(20), Some(1));
}

#[test]
fn end_spares_a_row_that_is_open_or_was_used_since() {
    let mut log = cluster(LEVEL_8);
    let session = log.order(1, 10);
    let end = NameChange::End { row: session.0, used: log.state.time() };
    log.change(end);
    log.expire(session);
    log.change(end);
    assert_eq!(log.last(10), Some(1));
    log.change(NameChange::End { row: session.0, used: log.state.time() });
    assert_eq!(log.last(10), None);
}

#[test]
fn each_cluster_keeps_its_behaviour_after_an_expiry() {
    for (level, last) in [(LEVEL_6, None), (LEVEL_7, Some(1)), (LEVEL_8, Some(1))] {
        let mut log = cluster(level);
        let session = log.order(1, 10);
        log.switch(LEVEL_8);
        log.expire(session);
        assert_eq!(log.last(10), last, "from level {level}");
    }
}

#[test]
fn forget_removes_neither_earlier_nor_suspended_rows() {
    let mut log = cluster(LEVEL_8);
    log.order_and_expire(1, 10);
    log.change(NameChange::SetExpired(ExpiredNames::Forget));
    log.order_and_expire(1, 11);
    let held = log.order(1, 12);
    log.replace(1, 2, true);
    log.expire(held);
    assert_eq!([10, 11, 12].map(|nonce| log.last(nonce)), [Some(1), None, Some(1)]);
}

#[test]
fn row_of_level_7_gets_its_owner_at_the_switch_or_when_it_is_next_opened() {
    let mut log = cluster(LEVEL_7);
    let closed = log.order_and_expire(1, 10);
    log.order(1, 11);
    log.change(NameChange::End { row: closed.0, used: log.state.time() });
    assert_eq!(log.state.name_summary().unowned, 2, "the record has no effect at this level");
    log.switch(LEVEL_8);
    assert_eq!(log.state.name_summary().unowned, 1);
    assert_eq!(log.state.name_with_nonce(10).unwrap().used, log.state.time());
    log.order(1, 10);
    log.replace(1, 2, true);
    assert_eq!(log.state.name_summary().suspended, 2);
}

#[test]
fn limit_on_names_rises_from_level_8() {
    for (level, has_room) in [(LEVEL_7, false), (LEVEL_8, true)] {
        let mut log = cluster(level);
        log.order_and_expire(1, 10);
        log.step(Kind::GroupSetting, LimitId::NAMES.entry(SESSION_NAMES_MAX as u64 + 1).as_bytes());
        assert_eq!(log.state.capacity(LimitId::NAMES).unwrap().used, Some(1));
        assert_eq!(log.state.has_room_for_name(11, SESSION_NAMES_MAX - 1), has_room);
        assert!(!log.state.has_room_for_name(11, SESSION_NAMES_MAX));
    }
}
