//! The control thread's side of the output server: passes it keys and members, and reports its problems.

use core::net::SocketAddr;

use super::security::keys::KeyHandler;
use crate::node::answer::answer;
use crate::subscription::access::KeyPasswords;
use crate::subscription::margins::{Lag, LateReader};
use crate::subscription::state::SharedState;
use quorate_admin::status::{Mold, Subscribers};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::members::MemberList;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::program_message::MESSAGE_BYTES_MAX;
use quorate_sdk::client::output_port::key_password;
use quorate_sdk::config::Settings;
use quorate_sdk::config::inherit::output_addresses;
use quorate_sdk::names::{Endpoint, data_endpoints};
use quorate_subscription::currency::{Stale, Verdict};
use quorate_transport::auth::keys::Key;

const UPDATE_NS: u64 = 50 * Nanos::MILLISECOND;
/// The shortest time between two events of one code.
const REPORT_NS: u64 = 60 * Nanos::SECOND;
/// The most positions of readers that a node sends in one round of measurements.
const LINES_SENT_MAX: usize = 128;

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
    /// Counts the positions that were sent, so that each gets its turn.
    lines_sent: usize,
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
            lines_sent: 0,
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
        let late = core::mem::take(&mut self.state.lock().late_readers);
        for LateReader { identity, stream, next, lag } in late {
            match lag {
                Lag::Kept => events.messages_kept(identity.as_str(), stream.as_str(), next),
                Lag::Lost => events.messages_released(identity.as_str(), stream.as_str(), next),
            }
        }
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

    /// The payloads that tell the other members this node's newest positions of readers.
    pub(crate) fn take_positions(&mut self) -> Vec<String> {
        let lines = core::mem::take(&mut self.state.lock().positions_out);
        let first = self.lines_sent.checked_rem(lines.len()).unwrap_or(0);
        let mut payloads: Vec<String> = Vec::new();
        for line in lines[first..].iter().chain(&lines[..first]).take(LINES_SENT_MAX) {
            self.lines_sent += 1;
            match payloads.last_mut().filter(|last| last.len() + line.len() <= MESSAGE_BYTES_MAX) {
                Some(last) => last.push_str(line),
                None => payloads.push(line.clone()),
            }
        }
        payloads
    }

    /// Passes such a payload from another member to the server.
    pub(crate) fn receive_positions(&self, payload: &[u8]) {
        let mut state = self.state.lock();
        if state.positions_in.len() < NODES_MAX * LINES_SENT_MAX {
            state
                .positions_in
                .extend(String::from_utf8_lossy(payload).split_inclusive('\n').map(str::to_owned));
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
