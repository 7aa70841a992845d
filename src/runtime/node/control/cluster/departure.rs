//! A planned stop or restart of this node: the check before a restart, and the leadership transfer
//! before either.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};

use super::event_gate::EventGate;
use crate::node::answer::answer;
use crate::node::process::{OwnProcess, Running, Verdict};
use quorate_admin::protocol::response::RestartCheck;
use quorate_admin::protocol::{Answer, Hex, Refusal, Response};
use quorate_admin::status::Restart;
use quorate_base::link::{EventSender, SharedWords};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Controller;

/// The longest that a leader tries to transfer its leadership. A container has 10 s to stop.
const TRANSFER_NS: u64 = 5 * Nanos::SECOND;
/// How long a leader waits to see which followers are alive, and the pause between two attempts.
/// After a transfer, the node redirects its clients for this long. Before a restart, this is the
/// time for its answer to reach the caller.
const PAUSE_NS: u64 = 100 * Nanos::MILLISECOND;
/// How long a passed check allows a restart.
const CHECK_VALID_NS: u64 = 60 * Nanos::SECOND;
/// How long a claim lasts, in case its caller has died.
const CLAIM_NS: u64 = 15 * Nanos::SECOND;

enum Check {
    Running(JoinHandle<Verdict>),
    Passed { at: Nanos, result: RestartCheck },
    Failed(String),
}

#[derive(Clone, Copy)]
struct Leaving {
    since: Nanos,
    /// The time of the next step.
    due: Nanos,
    /// When the last transfer began, or else `since`.
    tried: Nanos,
}

pub(crate) struct Departure {
    process: Option<Arc<OwnProcess>>,
    /// The latest check, and the ticket of its caller.
    check: Option<(Hex, Check)>,
    transfers_leadership: bool,
    leaving: Option<Leaving>,
    claimed_at: Option<Nanos>,
    pub(crate) event_gate: EventGate,
}

impl Departure {
    pub(crate) fn new(process: Option<Arc<OwnProcess>>, outlet: Option<EventSender>) -> Self {
        Self {
            transfers_leadership: process.is_some(),
            process,
            check: None,
            leaving: None,

            claimed_at: None,
            event_gate: EventGate::new(outlet),
        }
    }

    /// Sets whether a leader transfers its leadership before it stops.
    pub(crate) fn set_transfer(&mut self, transfers_leadership: bool) {
        self.transfers_leadership = transfers_leadership;
    }

    pub(crate) fn restarts(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.restarts())
    }

    pub(crate) fn status(&self, now: Nanos) -> Restart {
        let is_requested = self.process.as_ref().is_some_and(|process| process.is_requested());
        answer!(Restart {
            instance: self.process.as_ref().map(|process| format!("{:016x}", process.instance)),
            under_way: is_requested || self.leaving.is_some() || self.event_gate.is_closed(),
            claimed: self.claimed_at.is_some_and(|at| now.since(at) < CLAIM_NS),
            on_trial: self.process.as_ref().is_some_and(|process| process.is_on_trial()),
            failure: self.process.as_ref().and_then(|process| process.failure.clone()),
            never_leads: self.process.as_ref().is_some_and(|process| process.never_leads),
            build: self.process.as_ref().map(|process| process.build()).unwrap_or_default(),
        })
    }

    /// The admin commands `restart claim` and `restart release`.
    pub(crate) const fn claim(&mut self, at: Option<Nanos>) -> Response {
        self.claimed_at = at;
        Response::Started
    }

    fn process(&self) -> Result<&Arc<OwnProcess>, Refusal> {
        let why = "another program embeds this node, so it cannot restart itself";
        self.process.as_ref().ok_or_else(|| Refusal::invalid(why))
    }

    /// The admin command `restart check`. The caller repeats it until the check has passed or failed.
    pub(crate) fn check(&mut self, now: Nanos, ticket: Hex, running: Running) -> Answer {
        let process = Arc::clone(self.process()?);
        let (owner, check) = match self.check.take() {
            Some((owner, Check::Running(thread))) if thread.is_finished() => {
                let result = thread.join().unwrap_or_else(|_| Err("the check panicked".to_owned()));
                (
                    owner,
                    result.map_or_else(Check::Failed, |result| Check::Passed { at: now, result }),
                )
            }
            Some((owner, check)) if owner == ticket || matches!(check, Check::Running(_)) => {
                (owner, check)
            }
            _ => {
                let thread = thread::Builder::new().name("quorate-check".to_owned());
                let thread = thread.spawn(move || process.successor.check(&running));
                (ticket, Check::Running(thread.map_err(Refusal::invalid)?))
            }
        };
        let result = match &self.check.insert((owner, check)).1 {
            Check::Failed(why) if owner == ticket => return Err(Refusal::invalid(why)),
            Check::Passed { result, .. } => RestartCheck { passed: owner == ticket, ..*result },
            Check::Failed(_) | Check::Running(_) => RestartCheck::default(),
        };
        Ok(Response::RestartCheck(result))
    }

    /// The admin command `restart`. Repeating it for an `instance` that has ended changes nothing.
    pub(crate) fn restart(&self, now: Nanos, instance: Hex) -> Answer {
        let process = self.process()?;
        if process.instance == instance.0 {
            let is_recent = |at: Nanos| now.since(at) < CHECK_VALID_NS;
            if !matches!(self.check, Some((_, Check::Passed { at, .. })) if is_recent(at)) {
                return Err(Refusal::invalid("the node's latest check has not passed, or is old"));
            }
            process.request_restart().map_err(Refusal::invalid)?;
        }
        Ok(Response::Started)
    }

    /// Advances the leadership transfer of a node that is to stop. Returns whether it may stop now.
    pub(crate) fn may_stop(
        &mut self,
        now: Nanos,
        controller: &mut Controller,
        words: &SharedWords,
    ) -> bool {
        if !self.transfers_leadership || controller.is_stopping_cluster() {
            return true;
        }
        let election = controller.election();
        let is_transferring = election.handing().is_some();
        let has_successor = election.successor().is_some();
        let later = now.plus(PAUSE_NS);
        let waits = has_successor || is_transferring || self.restarts();
        let first = Leaving { since: now, tried: now, due: if waits { later } else { now } };
        let Leaving { since, due, tried } = self.leaving.get_or_insert(first);
        if now.since(*since) >= TRANSFER_NS {
            return true;
        }
        if is_transferring {
            *due = later;
        }
        if now < *due {
            return false;
        }
        // A follower that has just stopped still counts as current, until another one has answered.
        if let Some(to) = election.successor().filter(|node| heard(words, *node) > *tried) {
            // An event reports the result. The next attempt takes a follower that has answered since.
            let _ = controller.transfer(now, to);
            (*due, *tried) = (later, now);
        }
        !has_successor
    }
}

/// When the leader's core last received the status of a follower.
fn heard(words: &SharedWords, node: NodeId) -> Nanos {
    let mut rows = words.followers.iter();
    let row = rows.find(|row| row.node.load(Ordering::Relaxed) == u64::from(node.0) + 1);
    Nanos(row.map_or(0, |row| row.heard.load(Ordering::Relaxed)))
}
