//! The admin operations of an embedded node.

use std::time::Duration;

use serde_json::Value;

use super::Engine;
use super::election::ELECTION_TIMEOUT;
use quorate_admin::client::{AdminClient, AdminError};
use quorate_admin::members::Members;
use quorate_admin::protocol::{Addresses, MemberAction, Request, Setting};
use quorate_admin::upgrade::UpgradeStatus;
use quorate_base::frame::controls::GroupControl;
use quorate_base::text::escape;
use quorate_base::types::{NodeId, Position, Sequence};
use quorate_sdk::environment::Environment;
use quorate_sdk::names::Endpoint;

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const SET_TIMEOUT: Duration = Duration::from_secs(10);

/// A snapshot on this node's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SnapshotInfo {
    /// The last entry that it covers.
    pub sequence: Sequence,
    /// The log position after that entry.
    pub position: Position,
    /// The hash of the state, which is the same on every node at that entry.
    pub state_hash: u64,
    pub bytes: u64,
}

/// A change of the member list, as `quorate member` makes it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum MemberChange {
    /// Adds an observer with an unused id.
    Add {
        /// The new member's name.
        name: String,
        /// Its data address.
        data: Endpoint,
        /// Its control and catch-up address.
        control: Endpoint,
    },
    /// Moves a member to other addresses.
    Move {
        node: NodeId,
        /// Its new data address.
        data: Endpoint,
        /// Its new control and catch-up address.
        control: Endpoint,
    },
    /// Makes an observer a voter with this priority, once it has caught up.
    Promote(NodeId, u8),
    /// Makes a voter an observer. A leader must step down first.
    Demote(NodeId),
    /// Removes a member. A leader must step down first.
    Remove(NodeId),
    /// Sets a voter's priority.
    Priority(NodeId, u8),
    /// Lets one of two voters continue alone after so many seconds, or ends that agreement.
    Solo(NodeId, Option<u16>),
}

impl MemberChange {
    fn action(&self) -> MemberAction {
        let at = |data, control: Endpoint| Addresses { data, catch_up: control.clone(), control };
        match self.clone() {
            Self::Add { name, data, control } => {
                let (name, at) = (Some(name), at(data, control));
                MemberAction::Add { node: None, name, priority: None, site: None, at, again: false }
            }
            Self::Move { node, data, control } => MemberAction::Move(node, at(data, control)),
            Self::Promote(node, priority) => MemberAction::Promote(node, priority),
            Self::Demote(node) => MemberAction::Demote(node),
            Self::Remove(node) => MemberAction::Remove(node),
            Self::Priority(node, priority) => MemberAction::Priority(node, priority),
            Self::Solo(node, after_s) => MemberAction::Solo(node, after_s),
        }
    }
}

/// These methods use the node's admin socket, so they are authorized and audited like the
/// subcommands of the same names. A follower forwards them to the leader if it has a certificate.
///
/// Those that need a leader first wait up to 10 seconds for an election, so you can call them right
/// after [`Engine::open`].
impl<E: Environment> Engine<E> {
    fn admin(&self) -> AdminClient<'_> {
        AdminClient(&self.settings.node.admin_socket)
    }

    /// Takes a snapshot, and waits up to 10 minutes until it is on disk.
    ///
    /// # Errors
    /// [`AdminError::Refused`] if nothing is committed within 10 seconds, or the snapshot cannot be written.
    pub fn snapshot(&self) -> Result<SnapshotInfo, AdminError> {
        self.await_first_entry();
        let taken = self.admin().snapshot(SNAPSHOT_TIMEOUT)?;
        let state_hash = u64::from_str_radix(&taken.state_hash, 16);
        Ok(SnapshotInfo {
            sequence: Sequence(taken.sequence),
            position: Position(taken.position),
            state_hash: state_hash.map_err(|error| AdminError::Answer(error.to_string()))?,
            bytes: taken.bytes,
        })
    }

    /// Makes `to` the leader, and waits up to 5 seconds for it. Client sessions stay open.
    ///
    /// # Errors
    /// [`AdminError::Refused`] if that node cannot lead.
    pub fn transfer(&self, to: NodeId) -> Result<(), AdminError> {
        AdminClient(&self.await_leader(ELECTION_TIMEOUT))
            .transfer(Some(to.0), TRANSFER_TIMEOUT)
            .map(drop)
    }

    /// Transfers leadership from this node to the best other candidate, and returns that node.
    ///
    /// # Errors
    /// [`AdminError::Refused`] if this node is not the leader, or no other node can lead.
    pub fn step_down(&self) -> Result<NodeId, AdminError> {
        AdminClient(&self.await_leader(ELECTION_TIMEOUT))
            .transfer(None, TRANSFER_TIMEOUT)
            .map(NodeId)
    }

    /// Returns the member list as this node knows it.
    ///
    /// # Errors
    /// [`AdminError::Unreachable`] if the node is not running.
    pub fn members(&self) -> Result<Members, AdminError> {
        self.admin().ask(&Request::Members)
    }

    /// Changes the member list, waits for the commit, and returns the id of the member concerned.
    ///
    /// # Errors
    /// [`AdminError::Refused`] if the change is invalid or unsafe, or the leader gave up on it
    /// after `timeout`.
    pub fn change_member(
        &self,
        change: &MemberChange,
        timeout: Duration,
    ) -> Result<NodeId, AdminError> {
        let socket = self.await_leader(timeout.min(ELECTION_TIMEOUT));
        AdminClient(&socket).change_member(change.action(), timeout).map(|(node, _)| NodeId(node))
    }

    /// Changes a dynamic setting, and waits up to 10 seconds until this node has applied it:
    /// `engine.set(GroupControl::Durability, "disk/memory")`.
    ///
    /// # Errors
    /// [`AdminError::Refused`] if the value is invalid.
    pub fn set(&self, control: GroupControl, value: &str) -> Result<(), AdminError> {
        let name = control.name();
        let value = control.parse(value).map_err(|error| {
            AdminError::Refused(format!("{name} {}: {error}", escape::excerpt(value)))
        })?;
        AdminClient(&self.await_leader(ELECTION_TIMEOUT))
            .set(Setting { control, value }, SET_TIMEOUT)
            .map(drop)
    }

    /// Raises the version of the service's rules, and waits up to 10 seconds until it is in force
    /// on this node.
    ///
    /// # Errors
    /// [`AdminError::Refused`] until every member can run that version.
    pub fn set_service_version(&self, version: u32) -> Result<(), AdminError> {
        AdminClient(&self.await_leader(ELECTION_TIMEOUT))
            .set_service_version(version, SET_TIMEOUT)
            .map(drop)
    }

    /// Raises a limit of the engine or of the service, and waits up to 10 seconds until it is in
    /// force on this node: `engine.raise_limit("sessions_max", 4096)`. The status lists the limits.
    ///
    /// # Errors
    /// [`AdminError::Refused`] if there is no such limit, if the value is lower than the limit, or
    /// until every member responds and has room for the value.
    pub fn raise_limit(&self, name: &str, value: u64) -> Result<(), AdminError> {
        AdminClient(&self.await_leader(ELECTION_TIMEOUT))
            .raise_limit(name, value, SET_TIMEOUT)
            .map(drop)
    }

    /// Returns the releases of the members and edges, and whether the upgrade is finalized. If the
    /// leader cannot be asked, the result is this node's own view, which has no edges or clients.
    ///
    /// # Errors
    /// [`AdminError::Unreachable`] if the node is not running.
    pub fn upgrade_status(&self) -> Result<UpgradeStatus, AdminError> {
        self.admin().upgrade_status()
    }

    /// Finalizes an upgrade, and waits until this node uses the newest feature level. After that no
    /// node can go back to an older release. In a new or finalized cluster the call changes nothing.
    ///
    /// # Errors
    /// [`AdminError::Refused`] if a member runs an older release, or if a
    /// member has not responded within `timeout`. After [`AdminError::TimedOut`] the cluster may
    /// still finalize the upgrade.
    pub fn finalize_upgrade(&self, timeout: Duration) -> Result<UpgradeStatus, AdminError> {
        self.admin().finalize_upgrade(timeout)
    }

    /// Reloads this node's key and certificate files.
    ///
    /// # Errors
    /// [`AdminError::Refused`] if a file is invalid. The old keys stay in use.
    pub fn reload_keys(&self) -> Result<(), AdminError> {
        self.admin().ask::<Value>(&Request::ReloadKeys).map(drop)
    }

    /// Asks all members to stop at the same entry, and returns at once. [`Engine::wait`] returns
    /// when this node has stopped; an event reports a group stop that was cancelled.
    ///
    /// # Errors
    /// [`AdminError::Refused`] unless every member responds.
    pub fn stop_group(&self) -> Result<(), AdminError> {
        AdminClient(&self.await_leader(ELECTION_TIMEOUT))
            .ask_leader::<Value>(&Request::StopCluster)
            .map(drop)
    }
}
