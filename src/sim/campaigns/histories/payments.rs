//! Timers and commands make payments at a slow bank, while the operator restores backups, and the
//! power fails.
//!
//! After each restore the operator compares the held calls with the bank's records, and drops half of
//! those that were paid. `check/bank.rs` has the invariants.

use core::sync::atomic::Ordering::Relaxed;

use super::{Campaign, Checked, MS};
use crate::check::Violation;
use crate::check::bank::Bank;
use crate::faults::interruptions::Interrupt;
use crate::host::machine::Part;
use quorate_base::frame::controls::Who;
use quorate_base::frame::held_calls::Decision;
use quorate_base::link::DurabilityLevel;
use quorate_base::link::calls::{CallAction, CallReport, CallRequest};
use quorate_base::types::Nanos;

const RESTORES: usize = 2;
/// How often the operator repeats a request or a review before the run has failed.
const ATTEMPTS_MAX: usize = 100;

impl Campaign {
    pub(super) fn pay_across_restores(&mut self) -> Checked {
        self.world.checks.suspend();
        self.world.faults.interruptions.lend().set(Interrupt::Never);
        let nodes: Vec<_> = (0..self.world.plan.nodes).collect();
        if self.world.plan.durability.leader == DurabilityLevel::Memory {
            self.lose_term_beside_former_leader()?;
        }
        for _ in 0..RESTORES {
            self.bank().call_ns = self.random.below(40 * MS);
            self.pause(2000 * MS)?;
            let leader = self.leader()?;
            let is_backlogged =
                self.world.process(leader).shared.words().events_backlogged.load(Relaxed);
            self.world.coverage.hit("senders-wait-for-bank", is_backlogged);
            self.bank().call_ns = MS;
            self.leave_timers_pending(leader)?;
            let backup = self.back_up(leader)?;
            self.wait(300 * MS)?;
            self.pause(1000 * MS)?;

            self.rebuild(&nodes, Some(&backup))?;
            self.review_held_calls()?;
            self.set_budgets(u32::MAX.into());
        }
        self.wait(200 * MS)?;
        self.set_budgets(0);
        self.require("the last payment", |it| {
            let mut processes = it.world.machines.iter().filter_map(|it| it.process.as_ref());
            processes.all(|process| {
                let effects = process.core.state().effects();
                effects.outbox.waiting() == 0 && effects.timers.count() == 0
            })
        })
    }

    /// Without clients nothing cancels the timers, so they fire in both histories.
    fn leave_timers_pending(&mut self, leader: usize) -> Checked {
        self.require("a pending timer", |it| {
            let process = it.world.machines[leader].process.as_ref();
            process.is_some_and(|process| process.core.state().effects().timers.count() > 0)
        })?;
        self.set_budgets(0);
        Ok(())
    }

    /// The others replace an isolated leader, pay, and lose their power before they have synced.
    fn lose_term_beside_former_leader(&mut self) -> Checked {
        self.pause(500 * MS)?;
        let leader = self.leader()?;
        self.leave_timers_pending(leader)?;
        self.apart = 1 << leader;
        self.partition();
        let others = self.side(false);
        let until = self.world.now.plus(Nanos::SECOND);
        for &node in &others {
            self.world.machines[node].paused_until[Part::Sync as usize] = until;
        }
        self.wait(900 * MS)?;
        for &node in &others {
            self.world.power_off(node, self.random.next_u64());
        }
        self.apart = 0;
        self.world.paths.heal();
        self.start(&others)?;
        self.review_held_calls()?;
        self.set_budgets(u32::MAX.into());
        Ok(())
    }

    fn set_budgets(&mut self, budget: u64) {
        for client in 0..self.world.plan.clients {
            self.world.clients[client].start_afresh(&self.world.plan);
            self.world.clients[client].budget = budget;
            self.world.wake_client(client, self.world.now);
        }
    }

    fn bank(&mut self) -> &mut Bank {
        self.world.checks.bank.as_mut().expect("the plan has a bank")
    }

    fn leader(&mut self) -> Result<usize, Violation> {
        let mut nodes = 0..self.world.plan.nodes;
        self.leader_among(nodes.clone())?;
        Ok(nodes.find(|node| self.serves(*node).is_some()).expect("it was just seen"))
    }

    fn review_held_calls(&mut self) -> Checked {
        for _ in 0..ATTEMPTS_MAX {
            self.wait(50 * MS)?;
            let leader = self.leader()?;
            let has_timers = self.world.process(leader).core.state().effects().timers.count() > 0;
            // The hold must outlast a failover.
            if self.random.below(6) == 0 {
                self.world.crash(leader);
                self.start(&[leader])?;
            }
            let report = self.ask_leader(&CallAction::List { after: 0 })?;
            if report.held == 0 && !has_timers {
                return self.decide(Decision::EndHold);
            }
            for (event, _) in report.calls.iter().flatten().filter(|(_, is_held)| *is_held) {
                let first = event.number();
                if self.bank().has_paid(event) && self.random.below(2) > 0 {
                    self.world.coverage.hit("held-call-dropped", 1);
                    self.decide(Decision::Drop { first, last: first })?;
                } else {
                    self.bank().released.insert(event.key());
                    self.decide(Decision::Release { first, last: first })?;
                }
            }
        }
        Err(Violation::liveness(format!("calls stay held: {}", self.world.describe())))
    }

    fn decide(&mut self, decision: Decision) -> Checked {
        self.ask_leader(&CallAction::Decide(decision, Who::default())).map(drop)
    }

    fn ask_leader(&mut self, action: &CallAction) -> Result<CallReport, Violation> {
        for _ in 0..ATTEMPTS_MAX {
            let leader = self.leader()?;
            let channels = self.world.process(leader).operator.clone();
            let ticket = self.random.next_u64();
            // A request that finds no room is repeated like one that a new term has dropped.
            let _ = channels.request(&CallRequest { ticket, action: *action });
            self.world.wake_soon(leader, Part::Core);
            for _ in 0..40 {
                self.wait(MS)?;
                if let Some(report) = channels.next_report().filter(|it| it.ticket == ticket) {
                    return Ok(report);
                }
            }
        }
        Err(Violation::liveness(format!("no report on calls: {}", self.world.describe())))
    }
}
