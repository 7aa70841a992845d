//! The admin commands `upgrade` and `upgrade-finalize`, and the upgrade's part of the status.

use std::sync::atomic::Ordering;

use super::settings::ClusterSettings;
use crate::node::answer::answer;
use quorate_admin::members::Member;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::status::Upgrade;
use quorate_admin::upgrade::{EdgeRelease, MemberRelease, UpgradeState, UpgradeStatus};
use quorate_base::frame::levels::{LEVEL_9, LEVEL_10, LEVEL_11, NEWEST_LEVEL};
use quorate_base::link::SharedWords;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::cluster::feature_level::Obstacle;
use quorate_control::controller::Controller;
use quorate_edge::leader::LocationHandler;

/// What finalizing enables, each with the level that has it.
const ENABLES: [(u64, &str); 2] = [
    (
        LEVEL_10,
        "a FIX kill switch that needs a proof for each order, and a faster MAC for datagrams",
    ),
    (
        LEVEL_11,
        "a faster cipher, clients without the shared key, a FIX kill switch that reads more answers, \
         the skipping of commands that panic, session names that continue under a renewed credential, and \
         members that notice a volume that was set back and keep messages for each other's exporters",
    ),
];
/// What finalizing changes in a cluster whose operator has not chosen the followers' durability level.
const DISK_BY_DEFAULT: &str = "the durability disk/disk in place of disk/memory. Commands then also wait for a follower's \
                               disk. To keep disk/memory, first run `quorate set durability disk/memory`";

/// What finalizing changes in a cluster whose key file says nothing about encryption.
const ENCRYPTION_BY_DEFAULT: &str = "the encryption of all datagrams. Running clients follow by themselves. To keep them \
     readable, first run `quorate key encryption off`, copy the key file to every node, and reload it";

/// What this node knows of the upgrade.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) now: Nanos,
    pub(crate) controller: &'a Controller,
    pub(crate) locations: &'a LocationHandler,
    pub(crate) words: &'a SharedWords,
    pub(crate) settings: &'a ClusterSettings,
    pub(crate) encrypts_by_default: bool,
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
        let blockers = if is_open { self.blockers(state) } else { Vec::new() };
        answer!(UpgradeStatus {
            node: self.controller.members().own().0,
            state,
            feature_level,
            newest_level,
            packs_runs,
            members: self.members(),
            edges: leads.then(|| self.edges()),
            old_client_count: leads.then_some(0),
            old_clients: Vec::new(),
            enables: self.enables(feature_level),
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
            && self.locations.edge_presence().all(|(_, is_connected)| is_connected)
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

    fn enables(self, feature_level: u64) -> Vec<String> {
        let features =
            ENABLES.into_iter().filter(|(level, _)| feature_level < *level).map(|(_, text)| text);
        let durability =
            self.settings.changes_at_finalize(feature_level).then_some(DISK_BY_DEFAULT);
        let is_due = self.encrypts_by_default && feature_level < LEVEL_11;
        features
            .chain(durability)
            .chain(is_due.then_some(ENCRYPTION_BY_DEFAULT))
            .map(str::to_owned)
            .collect()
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
        let edges = self.locations.edge_presence().map(|(location, is_connected)| {
            answer!(EdgeRelease {
                location: location.as_str().to_owned(),
                release: is_connected.then(|| EDGE_RELEASE.to_owned()),
                older: false,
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
        } else if self.leads() && self.locations.awaits_edges(self.now) {
            let text = "the leader is new, and edges have up to 10 s to connect to it";
            blockers.push(temporary(text.to_owned()));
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

/// The release of a node that reports this feature level.
const fn release_of(level: u64) -> &'static str {
    match level {
        ..LEVEL_9 => "0.1.6 or earlier",
        LEVEL_9 => "0.1.7",
        LEVEL_10 => "0.1.8",
        LEVEL_11.. => "0.1.9 or later",
    }
}

/// The releases whose edges can connect. The handshake does not tell them apart.
const EDGE_RELEASE: &str = "0.1.7 or later";
