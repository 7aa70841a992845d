//! Feeds [`Addresses`] with the results of DNS lookups and the marker of `quorate readdress`, and
//! reports what it finds. Lives on the control thread, which passes changes on to the core and
//! the catch-up transport.

use core::net::{IpAddr, SocketAddr};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::node::control::core_link::CoreLink;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_assembly::addresses::{Addresses, ReaddressStep, Receipt, locate};
use quorate_base::frame::levels::{
    LEVEL_5_MARKER, LEVEL_6_MARKER, LEVEL_7_MARKER, LEVEL_8_MARKER, LEVEL_9_MARKER,
    LEVEL_10_MARKER, LEVEL_11_MARKER,
};
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::{ControlToCore, SharedWords, Wake};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Controller;
use quorate_control::datagram::Datagram;
use quorate_control::membership::changes::Changes;
use quorate_io::disk::ownership::Owner;
use quorate_replica::maintenance::skip_files::{PAUSE_NAME, SKIPPED_NAME, UNAPPLIED_NAME};
use quorate_sdk::config::{MemberSettings, Settings};
use quorate_sdk::names::{Endpoint, Names, Resolution};

/// Written by `quorate readdress`: the configuration's addresses override the logged ones.
pub(crate) const READDRESS_MARKER: &str = "readdress-pending";
/// The markers of feature levels 1 and up, each written once the log uses its level. An older
/// release refuses a data directory with an unknown file.
pub(crate) const LEVEL_MARKERS: [&str; 11] = [
    "needs-newer-quorate-feature-level-1",
    "needs-newer-quorate-feature-level-2",
    "needs-newer-quorate-feature-level-3",
    "needs-newer-quorate-feature-level-4",
    LEVEL_5_MARKER,
    LEVEL_6_MARKER,
    LEVEL_7_MARKER,
    LEVEL_8_MARKER,
    LEVEL_9_MARKER,
    LEVEL_10_MARKER,
    LEVEL_11_MARKER,
];
/// Written when an operator finalizes the upgrade, before the log gets the switch to the newest level.
pub(crate) const FINALIZING_MARKER: &str = "needs-newer-quorate-finalizing-level-11";
/// Marker files and folders that a data directory may hold, in addition to [`crate::node::OWN_NAMES`].
pub const MARKER_NAMES: &[&str] = &[
    quorate_journal::output::OUTPUT_FOLDER,
    quorate_journal::snapshot::history::HISTORY_FOLDER,
    crate::node::recovery::divergence::DIVERGED_MARKER,
    crate::node::recovery::forced_state::OVERWRITE_MARKER,
    READDRESS_MARKER,
    LEVEL_MARKERS[0],
    LEVEL_MARKERS[1],
    LEVEL_MARKERS[2],
    LEVEL_MARKERS[3],
    LEVEL_MARKERS[4],
    LEVEL_MARKERS[5],
    LEVEL_MARKERS[6],
    LEVEL_MARKERS[7],
    LEVEL_MARKERS[8],
    LEVEL_MARKERS[9],
    LEVEL_MARKERS[10],
    // Written by releases 0.1.3 to 0.1.8. They are no request for a later level.
    "needs-newer-quorate-finalizing-level-5",
    "needs-newer-quorate-finalizing-level-6",
    "needs-newer-quorate-finalizing-level-7",
    "needs-newer-quorate-finalizing-level-8",
    "needs-newer-quorate-finalizing-level-9",
    "needs-newer-quorate-finalizing-level-10",
    FINALIZING_MARKER,
    UNAPPLIED_NAME,
    PAUSE_NAME,
    SKIPPED_NAME,
];

/// The members' current addresses.
#[derive(Debug)]
pub(crate) struct AddressBook {
    names: Names,
    /// The configured name of a leader that is not where the log has it.
    configured_name: Names,
    /// The address that this node has chosen among those of its name.
    own_ip: IpAddr,
    data_dir: PathBuf,
    addresses: Addresses,
}

/// The member list of the configuration file.
pub(crate) fn configured(settings: &Settings) -> MemberList {
    let member = |member: &MemberSettings| {
        let role =
            if settings.starts_as_voter(member) { MemberRole::Voter } else { MemberRole::Observer };
        let [data, control, catch_up] = settings.endpoints(member).map(|at| at.address());
        ListedMember::new(member.id, role, member.priority, &member.name)
            .at(data, control, catch_up)
    };
    let list = MemberList::of(settings.members.iter().map(member));
    let host = |node| settings.hosts().find(|(named, _)| *named == node).map(|(_, host)| host);
    list.expect("validation limits the number of members")
        .with_hosts(host)
        .with_sites(settings.sites())
}

/// The member list with usable addresses, for a node that is not running. Blocks for lookups.
///
/// An address whose name does not resolve stays unspecified, and [`Names::unresolved`] says why.
pub(crate) fn reachable(settings: &Settings, list: &MemberList) -> (MemberList, Names) {
    let readdressing = settings.node.data_dir.join(READDRESS_MARKER).exists();
    let list = if readdressing { list.with_addresses_of(&configured(settings)) } else { *list };
    let mut names = Names::new(settings.family(), None);
    names.set_hosts(list.hosts().filter(|(node, _)| *node != settings.node.id));
    names.wait_for_all();
    (locate(&list, |node, at| names.locate(node, at)), names)
}

/// A member's data, control and catch-up address as the list has them.
fn endpoints(list: &MemberList, member: &ListedMember) -> [Endpoint; 3] {
    let host = list.host(member.node());
    [member.data, member.control, member.catch_up].map(|at| Endpoint::new(host, at.into()))
}

/// How the configured addresses differ from the logged ones, one phrase per member. A file need not follow
/// the members that are added or removed.
fn differences(configured: &MemberList, logged: &MemberList) -> Vec<String> {
    let describe = |list: &MemberList, node: NodeId| {
        let [data, control, catch_up] =
            endpoints(list, list.members().find(|it| it.node() == node)?);
        Some(format!("at {data} (control {control}, catch-up {catch_up})"))
    };
    let difference = |node| {
        let (file, log) = (describe(configured, node)?, describe(logged, node)?);
        (file != log).then(|| format!("node {node} is {file} in the file, but {log} in the log"))
    };
    (0..NODES_MAX as u16).map(NodeId).filter_map(difference).collect()
}

fn report_differences(configured: &MemberList, logged: &MemberList, events: &mut EventSink) {
    let differences = differences(configured, logged);
    if !logged.is_empty() && !differences.is_empty() {
        events.members_disagree(&differences);
    }
}

/// Creates an empty file durably.
pub(crate) fn write_marker(data_dir: &Path, name: &str) -> io::Result<()> {
    let path = data_dir.join(name);
    Owner::of_node(data_dir).open(File::options().write(true), &path, 0o666)?.sync_all()?;
    File::open(data_dir)?.sync_all()
}

impl AddressBook {
    /// Reports at once if `logged`, the log's member list, disagrees with the configuration.
    pub(crate) fn new(
        settings: &Settings,
        logged: &MemberList,
        changes: &mut Changes,
        wake: Arc<dyn Wake>,
        events: &mut EventSink,
    ) -> Self {
        let data_dir = settings.node.data_dir.clone();
        let readdressing = data_dir.join(READDRESS_MARKER).exists();
        let configured = configured(settings);
        if readdressing {
            events.readdressing();
        } else {
            report_differences(&configured, logged, events);
        }
        Self {
            names: Names::new(settings.family(), Some(wake)),
            configured_name: Names::new(settings.family(), None),
            own_ip: settings.own().control.ip(),
            data_dir,
            addresses: Addresses::new(&configured, readdressing, changes),
        }
    }

    /// The member list with every known address filled in.
    pub(crate) const fn located(&self) -> &MemberList {
        self.addresses.located()
    }

    pub(crate) const fn names(&self) -> &Names {
        &self.names
    }

    /// Recomputes all addresses. Returns the messages that bring the core up to date.
    pub(crate) fn update(&mut self, changes: &Changes) -> Vec<ControlToCore> {
        self.names.set_hosts(changes.addressed().hosts());
        self.addresses.update(changes, |node, at| self.names.locate(node, at))
    }

    /// Follows DNS, and ends a `quorate readdress` once the log has the new addresses. Returns whether an address changed.
    pub(crate) fn follow(
        &mut self,
        now: Nanos,
        controller: &mut Controller,
        words: &SharedWords,
        core: &CoreLink,
        events: &mut EventSink,
    ) -> bool {
        let has_moved = self.resolve(now, controller.members().own(), events);
        match self.addresses.follow_readdress(controller, words, &core.channels) {
            Some(ReaddressStep::Send(message)) => core.send(message),
            Some(ReaddressStep::End(in_use)) => {
                report_differences(&in_use, controller.members().list(), events);
                self.remove_marker(events);
                return true;
            }
            None => {}
        }
        has_moved
    }

    /// Collects and starts lookups. Returns whether an address has changed.
    fn resolve(&mut self, now: Nanos, own: NodeId, events: &mut EventSink) -> bool {
        self.names.heard(now, own, self.own_ip);
        let changes = self.names.poll(now);
        for Resolution { node, host, result, rotated } in &changes {
            match result {
                Ok(_) if *rotated => {}
                Ok(ip) => events.name_resolved(*node, host, *ip),
                Err(why) => events.name_unresolved(*node, host, why),
            }
        }
        !changes.is_empty()
    }

    /// The last known address of `host`, the configured name of a member that has sent from `from`.
    /// A lookup runs in the background, and the member's next message finds its result.
    pub(crate) fn look_up_configured(
        &mut self,
        now: Nanos,
        node: NodeId,
        host: &str,
        from: SocketAddr,
    ) -> Option<IpAddr> {
        self.configured_name.set_hosts([(node, host)].into_iter());
        self.configured_name.heard(now, node, from.ip());
        self.configured_name.poll(now);
        self.configured_name.answer(node)
    }

    /// The address of a member's control socket. Its IP is unspecified while unresolved.
    pub(crate) fn control_address(&self, node: NodeId) -> Option<SocketAddr> {
        self.addresses.control_address(node)
    }

    /// Passes an authenticated datagram to the controller, and reports a sender at a wrong address.
    pub(crate) fn receive(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        datagram: &Datagram,
        controller: &mut Controller,
        events: &mut EventSink,
    ) -> Receipt {
        let node = datagram.sender();
        if matches!(datagram, Datagram::Election(..)) {
            self.names.heard(now, node, from.ip());
        }
        let receipt = self.addresses.receive(now, from, datagram, controller);
        if let Some(expected) = receipt.resolved_elsewhere {
            events.member_misplaced(node, from, expected);
        }
        if let Some(listed) = receipt.listed_elsewhere {
            events.member_sends_from_elsewhere(node, from, listed);
        }
        receipt
    }

    /// When a control message of the member last arrived.
    pub(crate) fn heard(&self, node: NodeId) -> Option<Nanos> {
        self.addresses.heard(node)
    }

    fn remove_marker(&self, events: &mut EventSink) {
        let path = self.data_dir.join(READDRESS_MARKER);
        match fs::remove_file(&path).and_then(|()| File::open(&self.data_dir)?.sync_all()) {
            Ok(()) => events.readdressed(),
            Err(error) => events.host_refused(format!("cannot remove {}: {error}", path.display())),
        }
    }
}
