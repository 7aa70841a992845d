//! The admin commands `upgrade` and `upgrade-finalize`, and the upgrade's part of the status.

use std::net::{Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::node::answer::answer;
use quorate_admin::members::Member;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::status::Upgrade;
use quorate_admin::upgrade::{EdgeRelease, MemberRelease, OldClient, UpgradeState, UpgradeStatus};
use quorate_base::frame::levels::{
    Capability, LEVEL_4, LEVEL_5, LEVEL_6, LEVEL_7, LEVEL_8, LEVEL_9, LEVEL_10, NEWEST_LEVEL,
    OUTPUT_LEVEL,
};
use quorate_base::link::{OldClientWords, SharedWords};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::cluster::feature_level::Obstacle;
use quorate_control::controller::Controller;
use quorate_edge::leader::LocationHandler;

/// What level 5 enables in every cluster.
const ENABLES: &[&str] = &[
    "session takeover that is fenced in the log",
    "the check that a resent command has the same bytes as the applied one",
    "`quorate rotate`, which replaces keys and certificates",
    "raising a limit of the running cluster",
    "FIX schedules, versions other than 4.4, operators' commands, and the new delivery rules",
];
const ENABLES_AT_LEVEL_6: &str = "strict order for the commands that are in flight when the engine rejects one, and calls with recorded results";
const ENABLES_AT_LEVEL_7: &str = "faster digests, large datagrams for clients, a quorum without the \
    always-slave nodes, reports of discarded entries to the leader, held calls after a recovery, \
    a service's own keys for calls, timers that keep their order, a queue for dialled FIX \
    sessions, and names that keep their numbers";
const ENABLES_AT_LEVEL_8: &str = "session names that outlast their credential, a choice between \
    two histories that does not depend on the order of their starts, a single tie-breaker, \
    deadlines of commands, notices of overload, a larger event queue, superseded snapshots for \
    `trace`, evidence for the FIX kill switch, and recorded reloads and reports of edges";
const ENABLES_AT_LEVEL_9: &str = "the corrected rules of dialled FIX sessions";
const ENABLES_AT_LEVEL_10: &str =
    "a FIX kill switch that needs a proof for each order, and a faster MAC for datagrams";
const ENABLES_RUNS: &str =
    "packing of commands into runs, which log readers before 0.1.2 cannot read";
const ENABLES_MIXED_RUNS: &str =
    "packing of a gateway's sessions into one frame, which log readers before 0.1.3 cannot read";

/// What this node knows of the upgrade.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) now: Nanos,
    pub(crate) controller: &'a Controller,
    pub(crate) locations: &'a LocationHandler,
    pub(crate) words: &'a SharedWords,
    /// The setting `node.pack_runs`.
    pub(crate) may_pack: bool,
}

/// A reason why the upgrade cannot be finalized.
struct Blocker {
    text: String,
    /// It may go away without an operator.
    is_temporary: bool,
}

impl View<'_> {
    pub(crate) fn summary(self) -> Upgrade {
        // The core stores the level before the sequence.
        let has_applied = self.words.applied_sequence.load(Ordering::Acquire) > 0;
        let applied_level = self.words.feature_level.load(Ordering::Relaxed);
        let levels = self.controller.levels();
        let feature_level = applied_level.max(levels.in_use());
        let state = if feature_level >= NEWEST_LEVEL {
            UpgradeState::Finalized
        } else if levels.is_finalizing() {
            UpgradeState::Finalizing
        } else if has_applied {
            UpgradeState::NotFinalized
        } else {
            UpgradeState::Unknown
        };
        answer!(Upgrade { state, feature_level, newest_level: NEWEST_LEVEL })
    }

    /// The admin command `upgrade`.
    pub(crate) fn status(self) -> UpgradeStatus {
        let Upgrade { state, feature_level, newest_level, .. } = self.summary();
        let (leads, is_open) = (self.leads(), state != UpgradeState::Finalized);
        let packs_runs = self.words.packs_runs.load(Ordering::Relaxed) != 0;
        let enables = ENABLES.iter().chain((self.may_pack && !packs_runs).then_some(&ENABLES_RUNS));
        let enables = enables.chain(self.may_pack.then_some(&ENABLES_MIXED_RUNS));
        let enables = enables.filter(|_| feature_level < LEVEL_5).chain([&ENABLES_AT_LEVEL_6]);
        let enables = enables.filter(|_| feature_level < LEVEL_6).chain([&ENABLES_AT_LEVEL_7]);
        let enables = enables.filter(|_| feature_level < LEVEL_7).chain([&ENABLES_AT_LEVEL_8]);
        let enables = enables.filter(|_| feature_level < LEVEL_8).chain([&ENABLES_AT_LEVEL_9]);
        let enables = enables.filter(|_| feature_level < LEVEL_9).chain([&ENABLES_AT_LEVEL_10]);
        let blockers = if is_open { self.blockers(state) } else { Vec::new() };
        answer!(UpgradeStatus {
            node: self.controller.members().own().0,
            state,
            feature_level,
            newest_level,
            packs_runs,
            members: self.members(),
            edges: leads.then(|| self.edges()),
            old_client_count: leads.then(|| self.words.old_client_count.load(Ordering::Relaxed)),
            old_clients: self.words.old_clients.iter().filter_map(old_client).collect(),
            enables: enables.filter(|_| is_open).map(|text| (*text).to_owned()).collect(),
            blockers: blockers.into_iter().map(|blocker| blocker.text).collect(),
        })
    }

    /// Whether this node leads an upgraded cluster that it may finalize without an operator.
    ///
    /// An edge that is not connected may be an older one that restarts, so only an operator may
    /// finalize without it.
    pub(crate) fn is_ready(self) -> bool {
        let state = self.summary().state;
        self.leads()
            && state == UpgradeState::NotFinalized
            && self.locations.edge_levels().all(|(_, level)| level.is_some())
            && self.blockers(state).is_empty()
    }

    /// Whether an operator's request to finalize has anything to do; or else the refusal.
    pub(crate) fn may_finalize(self) -> Result<bool, Refusal> {
        let state = self.summary().state;
        if matches!(state, UpgradeState::Finalized | UpgradeState::Finalizing) {
            return Ok(false);
        }
        let blockers = self.blockers(state);
        if blockers.is_empty() {
            return Ok(true);
        }
        let texts: Vec<_> = blockers.iter().map(|blocker| blocker.text.as_str()).collect();
        Err(Refusal::CannotFinalize {
            why: format!("cannot finalize the upgrade: {}", texts.join("; ")),
            is_temporary: blockers.iter().all(|blocker| blocker.is_temporary),
        })
    }

    fn leads(self) -> bool {
        self.controller.election().leads()
    }

    fn members(self) -> Vec<MemberRelease> {
        let listed = Member::all(self.controller.members().list());
        let describe = |member: Member| {
            let node = NodeId(member.node);
            let feature_level = self.controller.levels().of(node);
            answer!(MemberRelease {
                node: member.node,
                name: member.name,
                release: feature_level.map(|level| release_of(level).to_owned()),
                feature_level,
                reachable: self.controller.election().is_present(node),
            })
        };
        listed.filter(|member| !member.is_removed()).map(describe).collect()
    }

    fn edges(self) -> Vec<EdgeRelease> {
        let edges = self.locations.edge_levels().map(|(location, level)| {
            answer!(EdgeRelease {
                location: location.as_str().to_owned(),
                release: level.map(|level| edge_release_of(level).to_owned()),
                older: level.is_some_and(|level| !Capability::StatedReleases.is_enabled_at(level)),
            })
        });
        edges.collect()
    }

    fn blockers(self, state: UpgradeState) -> Vec<Blocker> {
        let temporary = |text: String| Blocker { text, is_temporary: true };
        let lasting = |text: String| Blocker { text, is_temporary: false };
        let obstacles = self.controller.upgrade_obstacles().into_iter();
        let mut blockers: Vec<_> = obstacles
            .map(|obstacle| match obstacle {
                Obstacle::TooOld(node, level) => lasting(format!(
                    "node {node} runs release {}, so upgrade it",
                    release_of(level)
                )),
                Obstacle::Absent(node) => {
                    temporary(format!("node {node} does not respond, so start or remove it"))
                }
            })
            .collect();
        if state == UpgradeState::Finalizing {
            let levels = self.controller.levels();
            let is_late = |member: &MemberRelease| {
                member.reachable
                    && member.feature_level >= Some(NEWEST_LEVEL)
                    && !levels.has_finalizing_marker(NodeId(member.node))
            };
            blockers.extend(self.members().into_iter().filter(is_late).map(|late| {
                temporary(format!(
                    "node {} has not stored its marker, so check its events",
                    late.node
                ))
            }));
        } else if state == UpgradeState::Unknown {
            blockers.push(temporary("this node has not applied an entry yet".to_owned()));
        } else if self.leads() {
            blockers.extend(self.edges().into_iter().filter(|edge| edge.older).map(|edge| {
                let (location, release) = (edge.location, edge.release.unwrap_or_default());
                lasting(format!("the edge of {location} runs release {release}, so upgrade it"))
            }));
            if self.locations.awaits_edges(self.now) {
                let text = "the leader is new, and edges have up to 10 s to connect to it";
                blockers.push(temporary(text.to_owned()));
            }
        }
        blockers
    }
}

/// Carries out a request that [`View::may_finalize`] has allowed. The status shows when it is done.
pub(crate) fn finalize(controller: &mut Controller, is_needed: bool) -> Answer {
    if is_needed && !controller.finalize_upgrade() {
        return Err(Refusal::NotLeader);
    }
    Ok(Response::Finalizing { feature_level: NEWEST_LEVEL })
}

fn old_client(row: &OldClientWords) -> Option<OldClient> {
    let load = |word: &AtomicU64| word.load(Ordering::Acquire);
    let session = Some(load(&row.session)).filter(|session| *session != 0)?;
    let ip =
        Ipv6Addr::from_bits(u128::from(load(&row.ip_high)) << 64 | u128::from(load(&row.ip_low)));
    let address = SocketAddr::new(ip.to_canonical(), load(&row.port) as u16);
    Some(answer!(OldClient { session, address: address.to_string() }))
}

/// The release of a node that reports this feature level.
const fn release_of(level: u64) -> &'static str {
    match level {
        ..OUTPUT_LEVEL => "0.1.0",
        OUTPUT_LEVEL => "0.1.1",
        LEVEL_4 => "0.1.2",
        LEVEL_5 => "0.1.3",
        LEVEL_6 => "0.1.4",
        LEVEL_7 => "0.1.5",
        LEVEL_8 => "0.1.6",
        LEVEL_9 => "0.1.7",
        LEVEL_10.. => "0.1.8 or later",
    }
}

const fn edge_release_of(level: u64) -> &'static str {
    match level {
        OUTPUT_LEVEL => "0.1.1 or 0.1.2",
        LEVEL_5.. => "0.1.3 or later",
        _ => release_of(level),
    }
}
