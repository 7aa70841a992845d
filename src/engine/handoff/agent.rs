//! The edge agent of one location: a [`Site`] with its connection monitor and lease timer.
//! [`Agent::poll`] returns the actions to perform.
//!
//! # Invariants
//!
//! * A lease runs from the last message that the cluster is known to have received.
//! * An edge that was replaced by a newer instance never starts its modules again.

use std::collections::VecDeque;

use super::calls::Instance;
use super::message::HandoffMessage;
use super::negotiation::{Hello, Situation, Verdict};
use super::site::{Site, SiteInput, SiteOutput, SiteRecord};
use super::token::Token;
use super::watch::{SiteWatch, WatchOutput};
use quorate_base::types::Nanos;

/// An action that the edge agent asks its host to perform.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AgentOutput {
    /// Try to connect to the leader for at most [`SILENCE_NS`](super::SILENCE_NS). Then call
    /// [`Agent::connected`] or [`Agent::closed`].
    Dial,
    /// Send this message.
    Say(HandoffMessage),
    /// Close the connection. No call back is needed.
    Close,
    /// Persist this record, then call [`Agent::written`].
    Write(SiteRecord),
    /// Run the modules with this token, or stop them. Then call [`Agent::drives`].
    Drive(Option<Token>),
    /// Report the owner that the edge computed from both sides' facts. The cluster computes the same.
    Decided(Verdict),
    /// The cluster chose a different owner than the edge computed, because it runs another version
    /// of the rules. The cluster's choice applies.
    Differs,
    /// Exit once the modules have stopped: a newer edge instance has taken over this location.
    End,
}

/// The edge agent.
#[derive(Clone, Debug)]
pub struct Agent {
    site: Site,
    watch: SiteWatch,
    linked: bool,
    replaced: bool,
    /// The last hello sent on a connection.
    greeted: Option<Hello>,
    decided: Option<Verdict>,
    out: VecDeque<AgentOutput>,
}

/// The instance number for a new start of an edge. It rises with each start. It follows the wall
/// clock, so it also rises if `last` was lost, but it never follows a clock that went backwards.
#[must_use]
pub fn next_life(last: Instance, clock_s: u64, random: u64) -> Instance {
    let start = (last >> 32).saturating_add(1).max(clock_s).min(u64::from(u32::MAX));
    start << 32 | random >> 32
}

impl Agent {
    /// Starts an edge with its persisted `record`, if any. `incarnation` must exceed that of every earlier start.
    #[must_use]
    pub fn new(now: Nanos, incarnation: u64, record: Option<SiteRecord>) -> Self {
        Self {
            site: Site::new(incarnation, record),
            watch: SiteWatch::new(now),
            linked: false,
            replaced: false,
            greeted: None,
            decided: None,
            out: VecDeque::new(),
        }
    }

    /// The ownership state machine.
    #[must_use]
    pub const fn site(&self) -> &Site {
        &self.site
    }

    /// Whether the edge is connected to the cluster.
    #[must_use]
    pub const fn is_linked(&self) -> bool {
        self.linked
    }

    /// The time since the cluster was last heard.
    #[must_use]
    pub fn silent_ns(&self, now: Nanos) -> u64 {
        self.watch.silent_ns(now)
    }

    /// Reports that the leader accepted the connection.
    pub fn connected(&mut self, now: Nanos) {
        self.linked = true;
        self.watch.connected(now);
        self.take(SiteInput::Linked);
    }

    /// Reports that the connection closed or an attempt failed. `random` jitters the next attempt.
    pub fn closed(&mut self, now: Nanos, random: u64) {
        if core::mem::take(&mut self.linked) {
            self.take(SiteInput::Broken);
        }
        if self.watch.closed(now, random).is_some() {
            self.take(SiteInput::Silent);
        }
    }

    /// Handles a message from the leader.
    pub fn hear(&mut self, now: Nanos, word: HandoffMessage) {
        if !self.linked {
            return;
        }
        self.watch.heard(now);
        match word {
            HandoffMessage::Offer(next) => {
                if self.decided.take().is_some_and(|verdict| verdict.owner != next.owner) {
                    self.out.push_back(AgentOutput::Differs);
                }
                self.take(SiteInput::Offered(next));
            }
            HandoffMessage::Facts(group) => {
                let situation = self.greeted.map(|edge| Situation { edge, group });
                self.decided = situation.map(|situation| situation.decide());
                self.out.extend(self.decided.map(AgentOutput::Decided));
            }
            HandoffMessage::Beat(said) => self.watch.confirm(now, Nanos(said)),
            HandoffMessage::Replaced => {
                self.replaced = true;
                self.out.extend([AgentOutput::Drive(None), AgentOutput::End]);
            }
            // Only an edge sends these.
            HandoffMessage::Greet(_) | HandoffMessage::Agree(_) => {}
        }
    }

    /// Reports that the requested record is on disk.
    pub fn written(&mut self, now: Nanos) {
        self.site.handle(SiteInput::Written);
        // The lease may have expired during a slow write.
        if self.lease_end().is_some_and(|end| now >= end) {
            self.site.handle(SiteInput::Expired { late: false });
        }
        self.follow();
    }

    /// When the lease ends unless the cluster confirms a later message. `None` if the profile has no lease.
    fn lease_end(&self) -> Option<Nanos> {
        let lease = self.site.record().profile.lease_ns()?;
        Some(self.watch.confirmed().plus(lease))
    }

    /// When running modules must stop because the lease ends.
    fn expires(&self) -> Nanos {
        let end = self.lease_end().filter(|_| self.site.token().is_some() && !self.replaced);
        end.unwrap_or(Nanos(u64::MAX))
    }

    /// The modules run with this token, or have all stopped.
    pub fn drives(&mut self, token: Option<Token>) {
        self.take(SiteInput::Drives(token));
    }

    /// Reports that a guard rejected this token.
    pub fn refused(&mut self, token: Token) {
        self.take(SiteInput::Refused(token));
    }

    /// Handles expired timers.
    pub fn tick(&mut self, now: Nanos) {
        if now >= self.expires() {
            let taken = self.watch.confirmed().plus(self.site.record().profile.silence_ns());
            self.take(SiteInput::Expired { late: now >= taken });
            // The connection works in one direction only. Reconnect to decide the owner again.
            if self.linked && self.watch.closed(now, 0).is_none() {
                self.close();
            }
        }
        while !self.replaced
            && let Some(output) = self.watch.poll(now)
        {
            match output {
                WatchOutput::Beat => {
                    self.out.push_back(AgentOutput::Say(HandoffMessage::Beat(now.0)));
                }
                WatchOutput::Close => self.close(),
                WatchOutput::Dial => self.out.push_back(AgentOutput::Dial),
                WatchOutput::Silent => self.take(SiteInput::Silent),
            }
        }
    }

    /// When [`Agent::tick`] has something to do.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        let watch = if self.replaced { Nanos(u64::MAX) } else { self.watch.deadline() };
        watch.min(self.expires())
    }

    /// The next action for the host, if any.
    pub fn poll(&mut self) -> Option<AgentOutput> {
        self.out.pop_front()
    }

    /// Closes a connection that has failed in either direction.
    fn close(&mut self) {
        self.linked = false;
        self.out.push_back(AgentOutput::Close);
        self.take(SiteInput::Broken);
    }

    fn take(&mut self, input: SiteInput) {
        self.site.handle(input);
        self.follow();
    }

    /// Drains the outputs of `site`.
    fn follow(&mut self) {
        while !self.replaced
            && let Some(output) = self.site.poll()
        {
            self.out.push_back(match output {
                SiteOutput::Greet(hello) => {
                    (self.greeted, self.decided) = (Some(hello), None);
                    AgentOutput::Say(HandoffMessage::Greet(hello))
                }
                SiteOutput::Agree(epoch) => AgentOutput::Say(HandoffMessage::Agree(epoch)),
                SiteOutput::Write(record) => AgentOutput::Write(record),
                SiteOutput::Drive(token) => AgentOutput::Drive(token),
            });
        }
    }
}
