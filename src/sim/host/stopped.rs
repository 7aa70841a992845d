//! What an operator's command reads from the disk of a stopped node.

use super::machine::{GROUP, Machine};
use crate::workload::service::SimService;
use crate::world::plan::Plan;
use quorate_assembly::stopped::StoppedLog;
use quorate_base::frame::history::HistoryFacts;
use quorate_base::frame::members::MemberList;
use quorate_base::types::{Leadership, NodeId, Sequence};
use quorate_control::admission::GroupConstants;
use quorate_journal::recovery::{RecoveryError, recover};
use quorate_journal::state::node_state::NodeStateStore;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_replica::cluster::history::facts;
use quorate_replica::cluster::members::in_force;

pub(crate) struct Inspected {
    pub(crate) log: StoppedLog,
    pub(crate) list: MemberList,
    pub(crate) promised: Leadership,
    pub(crate) last_entry: Sequence,
    pub(crate) facts: HistoryFacts,
    pub(crate) constants: GroupConstants,
    /// After the entries that the node knows to be committed.
    pub(crate) state: State<SimService>,
}

impl Machine {
    /// Recovers and replays the log. `None` if no node has run on this disk.
    pub(crate) fn inspect(&mut self, plan: &Plan) -> Result<Option<Inspected>, RecoveryError> {
        let store = NodeStateStore::open(&self.disk, GROUP, NodeId(self.node as u16));
        let store = store.map_err(RecoveryError::NodeState)?;
        if store.state().is_none() {
            return Ok(None);
        }
        let recovery = self.recovery_settings(plan);
        let boot = self.boot();
        let mut recovered = recover(&self.disk, &mut self.tier, &recovery, &store, boot)?;
        let (state, replay) = self.bring_up(plan, &recovered, None)?;
        let applied = replay.replayed.at.before.position;
        let settings = self.settings(plan, 0);
        let (log, _) = settings.hot_log(&mut recovered);
        let logged = in_force(&log, &state, applied).list;
        let list = if logged.is_empty() { settings.list } else { logged };
        let promised = recovered.state.leadership;
        Ok(Some(Inspected {
            log: StoppedLog::new(&recovered, &list, self.files.0.wait(promised)),
            list,
            promised,
            last_entry: recovered.tail.sequence,
            facts: facts(&log, &state, applied),
            constants: settings.constants(state.service().name()).listed_by_log(),
            state,
        }))
    }

    /// Closes the command's socket, and lets a process start again.
    pub(crate) fn end_command(&mut self) {
        self.has_command = false;
        self.control_datagrams.clear();
    }
}
