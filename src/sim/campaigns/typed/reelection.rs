//! A script: the leader appends the closes of three sessions, loses its role before they commit, and is
//! elected again without a restart. Another leader's term has replaced them, or they are still unapplied.
//!
//! # Invariants
//!
//! * `session_close`: a leader expires only the session of an absent client, and only after it has
//!   given that client the time to find it. By then it has ended every session that must end.

use std::collections::BTreeMap;

use super::model::read;
use super::{Campaign, Checked, require};
use crate::check::Violation;
use crate::faults::{Fault, Strike};
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::frame::Kind;
use quorate_base::frame::payload::SessionClose;
use quorate_base::link::DurabilityLevel;
use quorate_base::types::{Nanos, SessionId, Term};
use quorate_machine::service::CloseReason;
use quorate_replica::RoleState;

const MS: u64 = Nanos::MILLISECOND;
/// A new leader's sessions get this many leader timeouts on top of their own timeout.
const GRACE_TIMEOUTS: u64 = 10;
/// Allows for the drift of clocks and the delay of a thread, ns.
const SLACK_NS: u64 = 10 * MS;
/// The time for an election or a commit, ns.
const SETTLE_NS: u64 = 300 * MS;
/// The client that dies. Its program starts again, with a new session.
const DYING: usize = 0;
/// The client that sleeps until the cluster has no leader, and so may save its session.
const SLEEPING: usize = 1;
/// The client that closes its session. Unless it asks for a confirmation, it ends once the leader has
/// its request. If that close is lost, the session expires.
const CLOSING: usize = 2;

#[derive(Clone, Copy)]
struct Leader {
    node: usize,
    term: Term,
    opened_at: Nanos,
}

struct Script<'a> {
    campaign: &'a mut Campaign,
    /// The last leader that has served clients.
    leader: Option<Leader>,
    /// The sessions that may expire, each with the last term in which it may.
    absent: BTreeMap<SessionId, Term>,
}

pub(super) fn set_up(plan: &mut Plan) {
    plan.only(&[]);
    plan.chaos_ns = 3600 * Nanos::SECOND;
    plan.fault_gap_ns = u64::MAX / 4;
    plan.think_ns *= 3;
    // The script delays a commit by stalling the leader's disk.
    plan.durability.leader = DurabilityLevel::Disk;
    plan.durability.follower = DurabilityLevel::Memory;
}

pub(super) fn play(campaign: &mut Campaign) -> Checked {
    campaign.cluster.spare_sessions();
    let has_successor = campaign.cluster.world.plan.chance("successor", 50);
    let mut script = Script { campaign, leader: None, absent: BTreeMap::new() };
    // An election at the wrong moment spoils the script, which then proves nothing.
    let Some(sessions) = script.leave()? else { return Ok(()) };
    let Some(first) = script.strand_closes(sessions[SLEEPING], has_successor)? else {
        return Ok(());
    };
    if script.elect_again(first, has_successor)? {
        let state = if has_successor { "close-lost-with-term" } else { "close-kept-from-term" };
        script.campaign.cluster.world.coverage.hit(state, 1);
    }
    let due_ns = script.expiry_ns() + SETTLE_NS;
    if !script.wait_until(3 * due_ns, |it| it.has_led_for(due_ns))? {
        return Ok(());
    }
    [sessions[DYING], sessions[CLOSING]].into_iter().try_for_each(|session| {
        require(!script.campaign.audit.model.is_open(session), "session_close", || {
            format!("session {session} is still open")
        })
    })
}

impl Script<'_> {
    const fn world(&self) -> &World {
        &self.campaign.cluster.world
    }

    /// The time from a leader's start until it expires a session that it has never heard, ns.
    const fn expiry_ns(&self) -> u64 {
        let plan = &self.world().plan;
        GRACE_TIMEOUTS * plan.leader_timeout_ns + plan.session_timeout_ns
    }

    fn serving(&self) -> Option<(usize, Term)> {
        let node = self.world().leader()?;
        let seen = self.world().machines[node].process.as_ref()?.core.observe();
        (seen.doing == RoleState::Leads { quorum: true, open: true })
            .then_some((node, seen.fence.term))
    }

    fn has_led_for(&self, ns: u64) -> bool {
        self.leader.is_some_and(|leader| {
            self.world().now.since(leader.opened_at) >= ns
                && self.serving() == Some((leader.node, leader.term))
        })
    }

    fn sessions(&self) -> Option<Vec<SessionId>> {
        self.world().clients.iter().map(|client| Some(client.library.ticket()?.session())).collect()
    }

    /// Lets the clients fall silent within the first leader's grace, and returns their sessions.
    fn leave(&mut self) -> Result<Option<Vec<SessionId>>, Violation> {
        self.wait_until(self.expiry_ns(), |it| {
            it.has_led_for(100 * MS) && it.sessions().is_some()
        })?;
        let Some(sessions) = self.sessions() else { return Ok(None) };
        self.absent.extend(sessions.iter().map(|session| (*session, Term(u32::MAX))));
        let world = &mut self.campaign.cluster.world;
        world.clients[DYING].restart(&world.plan);
        world.clients[SLEEPING].asleep_until = Nanos(world.plan.chaos_ns);
        // A close waits for all answers.
        world.clients[CLOSING].budget = 0;
        if world.plan.chance("confirmed-close", 50) {
            world.clients[CLOSING].library.confirm_close();
            self.absent.remove(&sessions[CLOSING]);
        }
        Ok(Some(sessions))
    }

    /// Cuts the leader off just before it appends the closes. Returns that leader, if it has done so.
    fn strand_closes(
        &mut self,
        sleeper: SessionId,
        has_successor: bool,
    ) -> Result<Option<Leader>, Violation> {
        let lead_ns = self.expiry_ns() - 2 * SLACK_NS;
        let is_due = self.wait_until(2 * lead_ns, |it| it.has_led_for(lead_ns))?;
        let Some(first) = self.leader.filter(|_| is_due) else { return Ok(None) };

        let world = &mut self.campaign.cluster.world;
        for node in (0..world.plan.nodes).filter(|node| *node == first.node || !has_successor) {
            world.cut(&strike(Fault::DataCut, node), true);
            world.cut(&strike(Fault::ControlCut, node), true);
        }
        world.clients[CLOSING].close(world.now);
        world.wake_client(CLOSING, world.now);
        let leader_timeout_ns = world.plan.leader_timeout_ns;
        self.wait_until(2 * leader_timeout_ns, |_| false)?;

        self.absent.insert(sleeper, first.term);
        let world = &mut self.campaign.cluster.world;
        world.clients[SLEEPING].asleep_until = world.now;
        world.wake_client(SLEEPING, world.now);
        let core = &world.process(first.node).core;
        let mut unapplied = core.log().frames(core.observe().applied.0, core.log().tail().position);
        let is_stranded = unapplied.any(|(_, header, _)| header.kind() == Some(Kind::SessionClose));
        Ok(is_stranded.then_some(first))
    }

    /// Returns whether the first leader leads again.
    fn elect_again(&mut self, first: Leader, has_successor: bool) -> Result<bool, Violation> {
        let is_new = |it: &Self| it.leader.is_some_and(|leader| leader.term > first.term);
        let is_back = |it: &Self| is_new(it) && it.leader.is_some_and(|it| it.node == first.node);
        if has_successor {
            self.wait_until(SETTLE_NS, is_new)?;
        }
        self.campaign.cluster.world.paths.heal();
        if !has_successor {
            self.delay_first_commit(first)?;
        }
        // A successor must hand over before it can expire the session itself.
        for _ in 0..3 {
            if self.wait_until(SETTLE_NS, is_back)? {
                return Ok(true);
            }
            self.campaign.cluster.world.strike(&strike(Fault::HandOver, first.node));
        }
        Ok(false)
    }

    /// Gives the clients the time to find the next leader before it has applied the closes.
    fn delay_first_commit(&mut self, first: Leader) -> Checked {
        let elected = |it: &Self| {
            let node = it.world().leader()?;
            let seen = it.world().machines[node].process.as_ref()?.core.observe();
            (seen.fence.term > first.term).then_some(node)
        };
        self.wait_until(SETTLE_NS, |it| elected(it).is_some())?;
        if let Some(node) = elected(self) {
            let world = &mut self.campaign.cluster.world;
            world.machines[node].disk_stalls_until = world.now.plus(SETTLE_NS / 2);
        }
        Ok(())
    }

    /// Returns whether the condition came true in time.
    fn wait_until(&mut self, ns: u64, holds: impl Fn(&Self) -> bool) -> Result<bool, Violation> {
        let deadline = self.world().now.plus(ns);
        while self.world().now < deadline {
            self.step()?;
            if holds(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn step(&mut self) -> Checked {
        let entries = self.campaign.step()?;
        if let Some((node, term)) = self.serving()
            && self.leader.is_none_or(|leader| leader.term < term)
        {
            self.leader = Some(Leader { node, term, opened_at: self.world().now });
        }
        let mut closes = entries.iter().filter(|it| it.0.kind() == Some(Kind::SessionClose));
        closes.try_for_each(|(header, payload)| self.check_close(header.term(), &read(payload)))
    }

    fn check_close(&self, term: Term, close: &SessionClose) -> Checked {
        if close.reason != CloseReason::Silent as u8 {
            return Ok(());
        }
        let session = SessionId(close.session.get());
        let is_absent = self.absent.get(&session).is_some_and(|last| term <= *last);
        require(is_absent, "session_close", || {
            format!("session {session} expires although its client is there")
        })?;
        let own_leader = self.leader.filter(|leader| leader.term == term);
        let led_ns = own_leader.map(|leader| self.world().now.since(leader.opened_at));
        require(led_ns.is_none_or(|ns| ns + SLACK_NS >= self.expiry_ns()), "session_close", || {
            format!("session {session} expires {led_ns:?} ns after its leader's start")
        })
    }
}

const fn strike(fault: Fault, node: usize) -> Strike {
    Strike { fault, aimed: false, node, other: node, sides: 0, lasts_ns: 0 }
}
