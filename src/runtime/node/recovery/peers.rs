//! Asks the other members before a command replaces the data of a stopped node. That data may be
//! damaged or missing, so it is not opened.

use std::path::Path;
use std::thread;
use std::time::Duration;

use super::force_new_cluster::ForcedRecoveryError;
use super::poll::ask_peers;
use crate::node::control::cluster::membership::configured;
use crate::node::start::open::recovery;
use crate::node::start::settings::node_settings;
use quorate_admin::recovery::silent_majority;
use quorate_base::frame::members::MemberList;
use quorate_base::link::Recency;
use quorate_base::types::{Generation, Leadership, NodeId, Position};
use quorate_control::forced_recovery::{former_voters, poll};
use quorate_control::message::PreVoteReply;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::disk::set_aside::folders;
use quorate_journal::recovery::readable_members;
use quorate_journal::state::service_name;
use quorate_sdk::config::Settings;
use quorate_sdk::environment::Host;

/// What the other members have answered.
#[derive(Debug)]
pub struct Peers {
    own: NodeId,
    list: MemberList,
    answers: Vec<(NodeId, PreVoteReply)>,
}

impl Peers {
    /// Polls the members that the node last knew, or else those in `backup`. With `down`, a silent
    /// member that is not named there must show no sign of life.
    ///
    /// # Errors
    /// The members cannot be asked, for example because the node runs.
    pub fn ask(
        settings: &Settings,
        service: &str,
        backup: Option<&Path>,
        down: Option<&[u16]>,
    ) -> Result<Self, ForcedRecoveryError> {
        let data_dir = &settings.node.data_dir;
        let aside = folders(data_dir);
        let own = [data_dir].into_iter().chain(aside.iter().rev()).map(AsRef::as_ref);
        let disks: Vec<_> = own.chain(backup).map(BesideDisk::new).collect();
        let mut lists = disks
            .iter()
            .flat_map(|disk| readable_members(disk, &recovery(settings), Position(u64::MAX)));
        let list = lists.find(|list| !list.is_empty()).unwrap_or_else(|| configured(settings));
        // The stock program may work on the data of another service.
        let owner = disks.iter().find_map(|disk| service_name::owner(disk, settings.group.id));
        let service = owner.as_deref().unwrap_or(service);
        let all: Vec<_> = list.members().map(|member| member.node().0).collect();
        let ask = || {
            ask_peers(&Host, settings, service, &list, Leadership::default(), down.unwrap_or(&all))
        };
        let own = settings.node.id;
        let answers = if all == [own.0] { Vec::new() } else { ask_twice(settings, &list, ask)? };
        Ok(Self { own, list, answers })
    }

    /// Of the members that have a leader, or else are about to elect one, that with the newest log.
    #[must_use]
    pub fn witness(&self) -> Option<(NodeId, Recency)> {
        poll::witness(&self.list, &self.answers)
    }

    /// The member with the newest log.
    #[must_use]
    pub fn newest(&self) -> Option<(NodeId, Recency)> {
        self.answers
            .iter()
            .map(|(node, answer)| (*node, answer.recency))
            .max_by_key(|(_, log)| *log)
    }

    /// The generation of each log that has answered.
    pub fn generations(&self) -> impl Iterator<Item = Generation> {
        self.answers.iter().map(|(_, answer)| answer.recency.last.generation)
    }

    fn is_silent(&self, node: NodeId) -> bool {
        node != self.own && self.answers.iter().all(|(from, _)| *from != node)
    }

    #[must_use]
    pub fn silent_majority(&self) -> Vec<u16> {
        let among =
            |list: &MemberList| silent_majority(list.members(), |node| self.is_silent(node));
        let silent = among(&self.list);
        // After an earlier try, the others may not know that they have lost their votes.
        if silent.is_empty() { among(&former_voters::restored(&self.list)) } else { silent }
    }
}

/// Polls with `ask`, and again later if the leader that a member reports may have ended with this node.
fn ask_twice(
    settings: &Settings,
    list: &MemberList,
    ask: impl Fn() -> Result<Vec<(NodeId, PreVoteReply)>, ForcedRecoveryError>,
) -> Result<Vec<(NodeId, PreVoteReply)>, ForcedRecoveryError> {
    let said = ask()?;
    let timeout_ns = node_settings(settings).leader_timeout_ns;
    let Some(wait_ns) = poll::second_poll_after(list, &said, timeout_ns) else { return Ok(said) };
    thread::sleep(Duration::from_nanos(wait_ns));
    ask()
}
