//! Carries out an [`Order`] between two starts of a node, with the steps of `quorate recover`.

use super::discard::{NeedsAll, discard, measure};
use super::force_new_cluster::{ForcedRecoveryError, StoppedNode};
use super::poll::ask_peers;
use crate::erased::{AnyEnvironment, AnyService};
use crate::node::start::open::Handles;
use crate::node::{NodeError, host};
use quorate_admin::recovery::Progress;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::history::{Plan, Scope};
use quorate_base::frame::members::MemberList;
use quorate_base::types::{Generation, NodeId, Position};
use quorate_control::forced_recovery::online::{
    Conflict, Order, Refusal, Request, Survivor, overwrite_list, recovery_list,
};
use quorate_machine::service::Service;
use quorate_sdk::config::Settings;

const OVERWRITER: &str = "DELTACONTROL_SLAVE_STARTUPOVERWRITE";

#[derive(Debug, thiserror::Error)]
enum OrderError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Failed(#[from] ForcedRecoveryError),
    #[error(transparent)]
    Node(#[from] NodeError),
}

/// The parts of a stopped node.
pub(crate) struct Stopped<'a> {
    pub(crate) environment: &'a dyn AnyEnvironment,
    pub(crate) settings: &'a Settings,
    /// In its initial state.
    pub(crate) service: &'a AnyService,
    pub(crate) handles: &'a Handles,
    pub(crate) quiet: bool,
}

impl Stopped<'_> {
    /// A failure is reported, and the node then starts with the log that it has.
    pub(crate) fn carry_out(&self, order: &Order) {
        let (action, result) = match order {
            Order::Recover { by, request, tail, above } => {
                let result = self.force(by, *above, request.overwrite, |node| {
                    self.confirm(node, *request, *tail, *above)
                });
                self.handles.forced.lock().progress = match &result {
                    Ok(generation) => Progress::Done { opened: generation.to_string() },
                    Err(error) => Progress::Failed { why: error.to_string() },
                };
                ("the confirmed recovery", result.map(drop))
            }
            Order::Overwrite { above } => {
                let result = self.force(OVERWRITER, *above, true, |node| {
                    let (intended, own) = (node.intended(self.settings), self.settings.node.id);
                    Ok(overwrite_list(&node.list, &intended, own).map_err(Refusal::Other)?)
                });
                ("the start-up overwrite", result.map(drop))
            }
            Order::Discard { leader, conflict, by } => {
                let result = self.give_way(*leader, *conflict, by.as_deref());
                ("discarding the overwritten entries", result)
            }
        };
        if let Err(error) = result
            && let Ok(mut events) = self.events()
        {
            events.recovery_failed(&error, action);
        }
    }

    fn events(&self) -> Result<EventSink, NodeError> {
        let outputs = self.handles.outputs(self.quiet);
        outputs.open(self.settings).map_err(host("cannot open events.jsonl"))
    }

    fn open(&self) -> Result<StoppedNode, ForcedRecoveryError> {
        let service = self.service.clone();
        StoppedNode::open(self.environment, self.settings, service, self.handles, false)
    }

    /// Opens a generation with the member list that `decide` returns.
    fn force(
        &self,
        by: &str,
        above: Generation,
        overwrite: bool,
        decide: impl FnOnce(&StoppedNode) -> Result<MemberList, OrderError>,
    ) -> Result<Generation, OrderError> {
        let mut events = self.events()?;
        let node = self.open()?;
        let scope = Scope::of_recovery(&node.list, self.settings.node.id, overwrite);
        let plan = Plan { scope, seen: self.handles.forced.lock().modes.seen };
        match decide(&node) {
            Ok(list) => Ok(node.force(self.settings, &list, &plan, by, above, &mut events)?),
            Err(error) => {
                node.close()?;
                Err(error)
            }
        }
    }

    /// Repeats the checks of the plan, because a member may have returned since.
    fn confirm(
        &self,
        node: &StoppedNode,
        request: Request,
        planned_tail: Position,
        above: Generation,
    ) -> Result<MemberList, OrderError> {
        let recovered = &node.opened.recovered;
        let tail = recovered.tail.position;
        if tail != planned_tail {
            return Err(ForcedRecoveryError::Changed { tail }.into());
        }
        // The members learn the new counter. If this node dies, a recovery there gets a higher one.
        let opens = node.rules.next_leadership(above, 0);
        let name = self.service.name();
        let down = core::mem::take(&mut self.handles.forced.lock().assumed_down);
        let said = ask_peers(self.environment, self.settings, name, &node.list, opens, &down)?;
        let survivor = Survivor {
            node: self.settings.node.id,
            pre_vote: node.rules.pre_vote,
            astray: node.rules.is_excluded,
            // The plan has checked these two, and they cannot change.
            always_follower: false,
        };
        Ok(recovery_list(&node.list, &survivor, &node.rules.counted(&said), request)?)
    }

    /// Discards this node's divergent entries. `by` is the operator who asked for that, if any.
    fn give_way(
        &self,
        leader: NodeId,
        conflict: Conflict,
        by: Option<&str>,
    ) -> Result<(), OrderError> {
        let mut events = self.events()?;
        if by.is_none() {
            events.log_overwritten(leader);
        }
        let mut attempt = |all| -> Result<(), ForcedRecoveryError> {
            let node = self.open()?;
            let mut surplus = measure(self.settings, &node, all, leader)?;
            surplus.abandons = conflict == Conflict::OtherHistory;
            discard(self.settings, node, &surplus, by.unwrap_or("an overwrite"), &mut events)
        };
        match attempt(conflict != Conflict::ExtraEntries) {
            Err(ForcedRecoveryError::Log(error)) if error.is::<NeedsAll>() => Ok(attempt(true)?),
            result => Ok(result?),
        }
    }
}
