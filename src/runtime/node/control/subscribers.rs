//! The control thread's side of the output server: passes it keys and members, and reports its problems.

use core::net::SocketAddr;

use super::security::keys::KeyHandler;
use crate::node::answer::answer;
use crate::subscription::access::KeyPasswords;
use crate::subscription::state::SharedState;
use quorate_admin::status::{Mold, Subscribers};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::members::MemberList;
use quorate_base::types::{Nanos, NodeId};
use quorate_sdk::client::output_port::key_password;
use quorate_sdk::config::Settings;
use quorate_sdk::config::inherit::output_addresses;
use quorate_sdk::names::{Endpoint, data_endpoints};
use quorate_subscription::currency::{Stale, Verdict};
use quorate_transport::auth::keys::Key;

const UPDATE_NS: u64 = 50 * Nanos::MILLISECOND;
/// The shortest time between two events of one code.
const REPORT_NS: u64 = 60 * Nanos::SECOND;

pub(crate) struct SubscriberHandler {
    state: SharedState,
    settings: Settings,
    /// The data addresses from which the server's list of outputs was derived.
    members: Vec<(NodeId, Endpoint)>,
    update_at: Nanos,
    /// From the verdict that the server has.
    stale: Option<Stale>,
    /// For refusals and for MoldUDP64 failures: the count at the last event, and when the next may follow.
    reported: [(u64, Nanos); 2],
}

impl SubscriberHandler {
    pub(crate) fn new(settings: &Settings, keys: &KeyHandler) -> Self {
        let state = SharedState::new(KeyPasswords::of(keys.guard.keys()), keys.certificates.tls());
        Self {
            state,
            settings: settings.clone(),
            members: Vec::new(),
            update_at: Nanos(0),
            stale: None,
            reported: Default::default(),
        }
    }

    pub(crate) fn state(&self) -> SharedState {
        self.state.clone()
    }

    pub(crate) fn update(
        &mut self,
        now: Nanos,
        keys: &KeyHandler,
        members: &MemberList,
        verdict: Verdict,
        events: &mut EventSink,
    ) {
        if now < self.update_at && verdict.stale == self.stale {
            return;
        }
        self.stale = verdict.stale;
        self.update_at = now.plus(UPDATE_NS);
        self.set_members(data_endpoints(members));
        let (passwords, tls) = (KeyPasswords::of(keys.guard.keys()), keys.certificates.tls());
        let (counters, problem) = {
            let mut state = self.state.lock();
            (state.keys, state.tls, state.verdict) = (passwords, tls, verdict);
            (state.counters.clone(), state.host_problem.take())
        };
        if let Some(text) = problem {
            events.host_refused(text);
        }
        let mut is_due = |problem: usize, count| {
            let reported = &mut self.reported[problem];
            let is_due = count > reported.0 && now >= reported.1;
            if is_due {
                *reported = (count, now.plus(REPORT_NS));
            }
            is_due
        };
        if is_due(0, counters.refusals) {
            events.subscribers_refused(counters.refusals, &counters.last_refusal);
        }
        if is_due(1, counters.mold_failures) {
            events.mold_failed(counters.mold_failures, &counters.last_mold_failure);
        }
    }

    fn set_members(&mut self, members: Vec<(NodeId, Endpoint)>) {
        if members != self.members {
            let outputs = output_addresses(&self.settings, &members);
            let words: Vec<_> = outputs.iter().map(|(node, at)| format!("{node}={at}")).collect();
            self.state.lock().outputs = words.join(" ");
            self.members = members;
        }
    }

    /// The addresses of the subscribers that have logged in with another client key than `key`.
    pub(crate) fn not_with_key(&self, key: &Key) -> Vec<SocketAddr> {
        let (roster, new) = (self.state.lock().roster.clone(), key_password(key));
        let is_old = |password: &Vec<u8>| !password.eq_ignore_ascii_case(&new);
        let old =
            roster.subscribers.iter().filter(|it| it.key_password.as_ref().is_some_and(is_old));
        old.map(|subscriber| subscriber.address).collect()
    }

    pub(crate) fn status(&self) -> Subscribers {
        let counters = self.state.lock().counters.clone();
        answer!(Subscribers {
            connected: counters.subscribers,
            limit: counters.limit,
            stalled: counters.stalled,
            logins: counters.logins,
            refusals: counters.refusals,
            messages: counters.messages,
            mold: answer!(Mold {
                datagrams: counters.mold_datagrams,
                requests_answered: counters.mold_requests,
                requests_ignored: counters.mold_requests_ignored,
                failures: counters.mold_failures,
            }),
        })
    }
}
