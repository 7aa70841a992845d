//! What should run at one location, and whether it may start. The supervisors of processes and of
//! embedded modules both drive a location's [`Supervisor`] through a [`Schedule`], and differ only in how
//! they carry out its actions.
//!
//! # Invariants
//!
//! * A token is admitted only after every guard has answered or timed out, and none has refused it.
//! * A module's revision is never used twice, so a changed module is always restarted.

use std::collections::BTreeMap;

use super::guards::{GuardReply, Guards};
use super::message::{DesiredState, ModuleSpec, SupervisorEvent};
use quorate_base::frame::locations::{RecordId, is_id};
use quorate_base::types::Nanos;
use quorate_handoff::{
    Act, GuardAnswer, GuardQuestion, Job, ModuleCall, ModuleState, Supervisor, Token,
};

/// How often the guards are shown the token. It is far below any location's timeout.
const SHOW_NS: u64 = 2 * Nanos::SECOND;

/// One round of presenting a token to all guards of the location.
#[derive(Clone, Copy)]
struct Round {
    token: Token,
    /// The number of replies that are still to come.
    left: usize,
    /// A guard has refused the token, or could not be asked.
    has_failed: bool,
}

#[derive(Default)]
pub(super) struct Schedule {
    pub(super) want: DesiredState,
    pub(super) token: Option<Token>,
    pub(super) supervisor: Supervisor,
    /// The modules that should run, each with its revision. A new revision restarts the module.
    modules: BTreeMap<RecordId, (ModuleSpec, u64)>,
    last_revision: u64,
    round: Option<Round>,
    show_at: Nanos,
    /// A token that no guard has refused, until it is admitted.
    passed: Option<Token>,
    /// No module starts before this time.
    open_at: Nanos,
    /// The counts that the parent was last told. It may still have those of an earlier supervisor process.
    counted: Option<SupervisorEvent>,
}

impl Schedule {
    /// Replaces what should run. `update` gets the old and the new record of each changed module,
    /// and returns whether the running module was sent the change. Otherwise it is restarted.
    pub(super) fn take(
        &mut self,
        now: Nanos,
        want: DesiredState,
        mut update: impl FnMut(RecordId, &ModuleSpec, &ModuleSpec) -> bool,
    ) {
        let before = std::mem::take(&mut self.modules);
        for spec in &want.modules {
            let Some(id) = RecordId::new(&spec.id).filter(is_id) else { continue };
            let kept = before.get(&id).filter(|(old, _)| old == spec || update(id, old, spec));
            let revision = kept.map_or_else(|| self.revise(now, &id), |(_, revision)| *revision);
            self.modules.insert(id, (spec.clone(), revision));
        }
        self.token = want.token.as_deref().and_then(|token| token.parse().ok());
        self.open_at = now.plus(want.pause_ms * Nanos::MILLISECOND);
        self.want = want;
        self.apply(now);
        if self.want.hurry {
            self.supervisor.hurry(now);
        }
    }

    /// Stops a module, and starts it again without a delay.
    pub(super) fn restart(&mut self, now: Nanos, id: &RecordId) {
        let revision = self.revise(now, id);
        if let Some(module) = self.modules.get_mut(id) {
            module.1 = revision;
        }
        if self.token.is_some() {
            self.apply(now);
        }
    }

    /// Stops all modules.
    pub(super) fn stop(&mut self, now: Nanos) {
        self.token = None;
        self.supervisor.want(now, None, &[]);
    }

    /// Clears a module's restart delay, and returns a new revision for it.
    fn revise(&mut self, now: Nanos, id: &RecordId) -> u64 {
        self.supervisor.anew(now, id);
        self.last_revision += 1;
        self.last_revision
    }

    fn apply(&mut self, now: Nanos) {
        let job = |(id, (spec, revision)): (&RecordId, &(ModuleSpec, u64))| Job {
            id: *id,
            stage: spec.stage,
            revision: *revision,
        };
        self.supervisor.want(now, self.token, &self.modules.iter().map(job).collect::<Vec<_>>());
    }

    /// The record of a module that should run.
    pub(super) fn spec(&self, id: &RecordId) -> Option<&ModuleSpec> {
        self.modules.get(id).map(|(spec, _)| spec)
    }

    pub(super) fn specs(&self) -> impl Iterator<Item = (&RecordId, &ModuleSpec)> {
        self.modules.iter().map(|(id, (spec, _))| (id, spec))
    }

    pub(super) fn revision(&self, id: &RecordId) -> Option<u64> {
        self.modules.get(id).map(|(_, revision)| *revision)
    }

    /// A module's state as its status names it.
    pub(super) fn state(&self, now: Nanos, id: &RecordId) -> Option<&'static str> {
        Some(match self.supervisor.state(now, id).filter(|_| self.token.is_some())? {
            ModuleState::Up => "up",
            ModuleState::Starts => "starting",
            ModuleState::Ends => "ending",
            ModuleState::Waits(_) => "waiting",
        })
    }

    /// The event to send if the counts have changed. `edited` modules run changed files.
    pub(super) fn take_counts(&mut self, now: Nanos, edited: usize) -> Option<SupervisorEvent> {
        let count = |modules: usize| u16::try_from(modules).unwrap_or(u16::MAX);
        let counts = SupervisorEvent::Counts {
            place: self.want.place,
            failing: count(self.supervisor.failing(now)),
            edited: count(edited),
        };
        (self.counted.replace(counts.clone()).as_ref() != Some(&counts)).then_some(counts)
    }

    /// The module of this location that `call` addresses, and the action for it. A call from another
    /// location is foreign, even if this host runs both.
    pub(super) fn route(&self, call: &ModuleCall, from_place: usize) -> Option<(RecordId, Act)> {
        let act = if self.want.place == from_place { Act::Exec } else { Act::Call };
        self.token.and_then(|_| Some((self.want.find(call)?, act)))
    }

    /// Runs the timers. Then carry out each action that [`Supervisor::poll`] returns.
    pub(super) fn tick(&mut self, now: Nanos, guards: &Guards) {
        if now >= self.show_at {
            self.show_token(now, guards);
        }
        if now >= self.open_at
            && let Some(token) = self.passed.take()
        {
            self.supervisor.admitted(now, token);
        }
        self.supervisor.tick(now);
    }

    /// When [`Schedule::tick`] has work, unless a guard replies first.
    pub(super) fn deadline(&self) -> Nanos {
        let open = self.passed.map(|_| self.open_at);
        let show = self.token.filter(|_| !self.is_asking()).map(|_| self.show_at);
        open.into_iter().chain(show).fold(self.supervisor.deadline(), Nanos::min)
    }

    /// Whether a round for the current token is open. A second one would count its replies.
    fn is_asking(&self) -> bool {
        self.round.is_some_and(|round| Some(round.token) == self.token && round.left > 0)
    }

    /// Shows the token to the guards. A guard refuses it if it has seen a newer one of the other side.
    pub(super) fn show_token(&mut self, now: Nanos, guards: &Guards) {
        let Some(token) = self.token.filter(|_| !self.is_asking()) else { return };
        self.show_at = now.plus(SHOW_NS);
        if guards.is_busy() && self.round.is_some_and(|round| round.token == token) {
            return;
        }
        let DesiredState { place, location, guards: addresses, .. } = &self.want;
        let left = guards.ask(*place, location, addresses, GuardQuestion::Act(token));
        let has_failed = left < addresses.len() && guards.key(location).is_some();
        self.set_round(Round { token, left, has_failed });
    }

    pub(super) fn on_reply(&mut self, reply: &GuardReply) {
        if let Some(Round { token, left: left @ 1.., has_failed }) = self.round
            && reply.question == GuardQuestion::Act(token)
        {
            let has_failed = has_failed || matches!(reply.answer, Some(GuardAnswer::Refused(_)));
            self.set_round(Round { token, left: left - 1, has_failed });
        }
    }

    fn set_round(&mut self, round: Round) {
        self.round = Some(round);
        if round.left == 0 && !round.has_failed {
            self.passed = Some(round.token);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use quorate_handoff::{Refusal, SupervisorOutput};

    const TOKEN: &str = "4.granted.1";

    fn lamp_at(address: &str) -> DesiredState {
        let lamp = serde_json::json!({
            "id": "lamp", "system": "room", "name": "Lamp", "index": 1, "address": address,
            "driver": "lamp", "stage": 1,
        });
        let modules = vec![serde_json::from_value(lamp).unwrap()];
        DesiredState { token: Some(TOKEN.into()), modules, ..DesiredState::default() }
    }

    /// Ticks without a key, so that no guard is asked, and returns the actions.
    fn tick(schedule: &mut Schedule, seconds: u64) -> Vec<SupervisorOutput> {
        let poll = mio::Poll::new().unwrap();
        let waker = Arc::new(mio::Waker::new(poll.registry(), mio::Token(0)).unwrap());
        schedule.tick(Nanos(seconds * Nanos::SECOND), &Guards::new(None, waker));
        std::iter::from_fn(|| schedule.supervisor.poll()).collect()
    }

    #[test]
    fn module_starts_only_after_every_guard_of_a_round_has_not_refused() {
        let (token, lamp) = (TOKEN.parse().unwrap(), RecordId::new("lamp").unwrap());
        let refused = Some(GuardAnswer::Refused(Refusal { seen: token, silent_ns: 0 }));
        for (last, starts) in [(None, true), (Some(GuardAnswer::Passes), true), (refused, false)] {
            let mut schedule = Schedule::default();
            schedule.take(Nanos(0), lamp_at("a"), |_, _, _| false);
            schedule.set_round(Round { token, left: 2, has_failed: false });
            let question = GuardQuestion::Act(token);
            let reply = |answer| GuardReply { place: 0, guard: 0, question, answer };
            schedule.on_reply(&reply(Some(GuardAnswer::Passes)));
            // The next round is due, but must wait for the slow guard.
            assert_eq!(tick(&mut schedule, 3), [SupervisorOutput::Token(token)]);
            schedule.on_reply(&reply(last));
            schedule.show_at = Nanos(u64::MAX);
            assert_eq!(tick(&mut schedule, 4).contains(&SupervisorOutput::Start(lamp)), starts);
        }
    }

    #[test]
    fn changed_module_is_restarted_unless_it_takes_the_update() {
        let lamp = RecordId::new("lamp").unwrap();
        for (address, updates, stops) in
            [("a", false, false), ("b", true, false), ("b", false, true)]
        {
            let mut schedule = Schedule::default();
            schedule.take(Nanos(0), lamp_at("a"), |_, _, _| false);
            assert!(tick(&mut schedule, 0).contains(&SupervisorOutput::Start(lamp)));
            schedule.take(Nanos(0), lamp_at(address), |_, _, _| updates);
            assert_eq!(tick(&mut schedule, 0).contains(&SupervisorOutput::Stop(lamp)), stops);
        }
    }
}
