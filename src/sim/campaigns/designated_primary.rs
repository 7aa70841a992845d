//! The designated primary: two voters agree that one of them may continue alone, and it does so
//! through the production code.

use std::io;

use super::survivors::survivors_list;
use crate::host::machine::{Alone, Machine, Opened};
use crate::world::plan::Plan;
use crate::world::{Event, World};
use quorate_assembly::stopped::StoppedLog;
use quorate_base::frame::history::{self, Scope};
use quorate_base::generations;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::forced_recovery::former_voters;
use quorate_control::membership::changes::MembershipChange;
use quorate_journal::recovery::new_generation::Opening;
use quorate_journal::recovery::{Boot, Recovered, RecoveryError, RecoverySettings, recover};
use quorate_journal::state::node_state::{CleanMark, NodeStateStore};
use quorate_journal::storage::memory_disk::MemoryFile;
use quorate_journal::{HeapMemory, HeapView};
use quorate_replica::RoleState;
use quorate_replica::cluster::designated_primary::agreed;
use quorate_replica::cluster::history::facts;
use quorate_replica::cluster::members::in_force;

/// The timeout of the request for that agreement, ns.
const PATIENCE_NS: u64 = Nanos::SECOND;
/// The other voter must have been absent for this many leader timeouts, which stand in for seconds.
const WAIT_TIMEOUTS: u16 = 8;

pub(crate) type Log = Recovered<HeapMemory, HeapView>;

impl Machine {
    /// Opens a new generation and records it in `opening`, if the node may continue alone. Returns the
    /// result of a second recovery.
    pub(crate) fn continue_alone(
        &mut self,
        plan: &Plan,
        (store, settings, boot): (&NodeStateStore<MemoryFile>, &RecoverySettings, Boot),
        mut recovered: Log,
        (why, now): (Alone, Nanos),
    ) -> Result<Log, RecoveryError> {
        let own = NodeId(self.node as u16);
        let (state, replay) = self.bring_up(plan, &recovered, None)?;
        let (log, _) = self.settings(plan, 0).hot_log(&mut recovered);
        let applied = replay.replayed.at.before.position;
        let able = recovered.state.founded && !recovered.state.provisional;
        let before = Some(in_force(&log, &state, applied).list).filter(|it| !it.is_empty());
        let before = before.unwrap_or_else(|| self.settings(plan, 0).list);
        let awaited = self.files.0.wait(recovered.state.leadership);
        let rules = StoppedLog::new(&recovered, &before, awaited);
        let heard = self.modes.map(|it| it.seen).unwrap_or_default();
        let recovery = |overwrite| Scope::of_recovery(&before, own, overwrite);
        let given_up = match why {
            Alone::Agreed => None,
            Alone::Survivor => Some(history::Plan { scope: recovery(false), seen: heard }),
            Alone::Polled(given_up) => Some(given_up),
            Alone::Confirmed { request, .. } => {
                Some(history::Plan { scope: recovery(request.overwrite), seen: heard })
            }
            Alone::Overwrite => Some(history::Plan { scope: Scope::Overwrite, seen: heard }),
            Alone::Restored(seen) => Some(history::Plan { scope: Scope::Recovery, seen }),
        };
        let list = match why {
            Alone::Agreed => agreed(&log, &state, applied, own).filter(|_| able),
            Alone::Confirmed { tail, .. } if tail != recovered.tail.position => None,
            _ => {
                let said = core::mem::take(&mut self.stateless_peers);
                let list = survivors_list(plan, own, &rules, &before, why, &said);
                let list = list.map_err(|refusal| RecoveryError::Io {
                    action: "going on alone".to_owned(),
                    error: io::Error::other(refusal),
                })?;
                Some(former_voters::mark(&before, &list))
            }
        };
        if let Some(list) = list {
            let (time, drawn) = (self.clock.choice_time(now), self.life as u32);
            let rank = match why {
                Alone::Agreed => generations::automatic(own, drawn),
                _ => generations::chosen(own, time, drawn),
            };
            let leadership = rules.next_leadership(core::mem::take(&mut self.above), rank);
            let generation = leadership.generation;
            let time = state.time().max(self.clock.wall(self.clock.world(now)));
            let given_up = given_up.zip(facts(&log, &state, applied).summary());
            let given_up = given_up.map(|(given_up, own)| rules.completed(&given_up, &own));
            let service_version = state.version_for_term(recovered.tail.sequence.0 == 0);
            let opening = Opening {
                leadership,
                leader: own,
                service_version,
                feature_level: 0,
                list: &list,
                time,
            };
            self.opening = Some(Opened { generation, behind: recovered.tail, ends: Vec::new() });
            let log = (log, (!matches!(why, Alone::Agreed)).then_some(recovered.known_commit));
            opening.append(
                given_up.as_ref(),
                log,
                &self.disk,
                &mut self.tier,
                settings,
                store,
                boot,
            )?;
        } else {
            let mark = CleanMark { tail: recovered.tail, commit: recovered.known_commit };
            let stopped = store.update(|state| state.stop(mark, recovered.durable));
            stopped.map_err(RecoveryError::NodeState)?;
        }
        recover(&self.disk, &mut self.tier, settings, store, boot)
    }
}

impl World {
    /// Acts as the operator of a node that cannot rejoin after the designated primary's takeover, and discards its log.
    pub(crate) fn discard_stranded_logs(&mut self) {
        for node in 0..self.plan.nodes {
            let Some(process) = &self.machines[node].process else { continue };
            let seen = process.core.observe();
            let is_behind = seen.doing == RoleState::Follows { matched: false }
                && seen.tail.term < seen.fence.term;
            if is_behind && core::mem::take(&mut self.machines[node].stranded) {
                self.wipe(node);
                self.schedule(self.now.plus(1), Event::Start(node));
            }
        }
    }

    /// Records the frames that opened the generation, which the node wrote before its core started.
    pub(crate) fn see_opened(&mut self, node: usize, opened: &mut Opened) {
        let log = self.process(node).core.log();
        let mut end = opened.behind;
        for (_, header, _) in log.frames(end.position, log.tail().position) {
            end = end.after(&header);
            opened.ends.push(end);
        }
    }

    /// Makes the leader of two voters request a designated primary, until the member list names one.
    pub(crate) fn agree_on_designated_primary(&mut self, node: usize, local: Nanos) {
        let alone = self.plan.designated_primary;
        let solo = self.plan.solo && self.plan.voters().count() == 2;
        let process = self.process(node);
        if solo
            && process.controller.election().leads()
            && process.controller.members().list().pact().is_none()
        {
            // Refused while another change is in progress.
            let _ = process.controller.members_mut().ask(
                local,
                MembershipChange::Solo { node: alone, after_s: Some(WAIT_TIMEOUTS) },
                PATIENCE_NS,
            );
        }
    }
}
