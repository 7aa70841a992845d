//! Where the members are reached: the member list, plus resolved DNS names and the addresses set
//! by `quorate readdress`. Lives on the control thread, which passes changes on to the core and
//! the catch-up transport.

use core::net::{IpAddr, SocketAddr};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::levels::{
    LEVEL_5_MARKER, LEVEL_6_MARKER, LEVEL_7_MARKER, LEVEL_8_MARKER, LEVEL_9_MARKER,
};
use quorate_base::frame::members::{ListedMember, MemberAddress, MemberList, MemberRole};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::{ControlToCore, Wake};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::changes::Changes;
use quorate_io::disk::ownership::Owner;
use quorate_replica::maintenance::skip_files::{PAUSE_NAME, SKIPPED_NAME, UNAPPLIED_NAME};
use quorate_sdk::config::{MemberSettings, Settings};
use quorate_sdk::names::{Endpoint, Names, Resolution};

/// Written by `quorate readdress`: the configuration's addresses override the logged ones.
pub(crate) const READDRESS_MARKER: &str = "readdress-pending";
/// The markers of feature levels 1 and up, each written once the log uses its level. An older
/// release refuses a data directory with an unknown file.
pub(crate) const LEVEL_MARKERS: [&str; 9] = [
    "needs-newer-quorate-feature-level-1",
    "needs-newer-quorate-feature-level-2",
    "needs-newer-quorate-feature-level-3",
    "needs-newer-quorate-feature-level-4",
    LEVEL_5_MARKER,
    LEVEL_6_MARKER,
    LEVEL_7_MARKER,
    LEVEL_8_MARKER,
    LEVEL_9_MARKER,
];
/// Written when an operator finalizes the upgrade, before the log gets the switch to the newest level.
pub(crate) const FINALIZING_MARKER: &str = "needs-newer-quorate-finalizing-level-9";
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
    // Written by releases 0.1.3 to 0.1.6. They are no request for a later level.
    "needs-newer-quorate-finalizing-level-5",
    "needs-newer-quorate-finalizing-level-6",
    "needs-newer-quorate-finalizing-level-7",
    "needs-newer-quorate-finalizing-level-8",
    FINALIZING_MARKER,
    UNAPPLIED_NAME,
    PAUSE_NAME,
    SKIPPED_NAME,
];

/// A named member that sends from another address for this long is reported, in nanoseconds.
const MISPLACED_NS: u64 = 10 * Nanos::SECOND;
/// A named member that is silent at its address for this long may have moved, in nanoseconds.
const SILENT_NS: u64 = Nanos::SECOND;

/// What the control thread has seen of one node id.
#[derive(Clone, Copy, Debug, Default)]
struct Contact {
    heard: Option<Nanos>,
    /// Since when it sends from an address that its name does not resolve to.
    misplaced: Option<Nanos>,
    /// Its sending from another IP address than the listed one has been reported.
    is_source_reported: bool,
    /// The override that the core has.
    core_address: Option<SocketAddr>,
}

/// The members' current addresses.
#[derive(Debug)]
pub(crate) struct AddressBook {
    names: Names,
    /// The configured name of a leader that is not where the log has it.
    configured_name: Names,
    /// The address that this node has chosen among those of its name.
    own_ip: IpAddr,
    data_dir: PathBuf,
    readdressing: bool,
    /// The member list with every known address filled in.
    located: MemberList,
    contacts: [Contact; NODES_MAX],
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
    (locate(&list, &names), names)
}

fn locate(list: &MemberList, names: &Names) -> MemberList {
    list.map(|member| {
        let at = |address: MemberAddress| names.locate(member.node(), address.into());
        member.at(at(member.data), at(member.control), at(member.catch_up))
    })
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
            changes.set_readdressed(Some(&configured));
            events.readdressing();
        } else {
            report_differences(&configured, logged, events);
        }
        Self {
            names: Names::new(settings.family(), Some(wake)),
            configured_name: Names::new(settings.family(), None),
            own_ip: settings.own().control.ip(),
            data_dir,
            readdressing,
            located: configured,
            contacts: [Contact::default(); NODES_MAX],
        }
    }

    /// The member list with every known address filled in.
    pub(crate) const fn located(&self) -> &MemberList {
        &self.located
    }

    pub(crate) const fn names(&self) -> &Names {
        &self.names
    }

    /// Recomputes all addresses. Returns the messages that bring the core up to date.
    pub(crate) fn update(&mut self, changes: &Changes) -> Vec<ControlToCore> {
        let list = changes.addressed();
        self.names.set_hosts(list.hosts());
        self.located = locate(&list, &self.names);
        let mut orders = Vec::new();
        for (node, contact) in (0..).map(NodeId).zip(&mut self.contacts) {
            let data = |list: &MemberList| list.find(node).map(|member| member.data.into());
            // While readdressing, the core may adopt an older list before this thread sees it.
            let differs = self.readdressing || data(&self.located) != data(changes.list());
            let address = data(&self.located).filter(|_| differs);
            if core::mem::replace(&mut contact.core_address, address) != address {
                orders.push(ControlToCore::Locate { node, address });
            }
        }
        orders
    }

    /// A message that repeats what the core already knows about `node`.
    pub(crate) fn repeat_order(&self, node: NodeId) -> ControlToCore {
        let address = self.contacts.get(usize::from(node.0)).and_then(|known| known.core_address);
        ControlToCore::Locate { node, address }
    }

    /// Collects and starts lookups. Returns whether an address has changed.
    pub(crate) fn resolve(&mut self, now: Nanos, own: NodeId, events: &mut EventSink) -> bool {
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
        let member = self.located.members().find(|member| member.node() == node);
        member.map(|member| member.control.into())
    }

    /// Records an authenticated control message. Returns false if the message must be ignored
    /// because DNS does not place the named sender at `from`, or not yet.
    pub(crate) fn hear(
        &mut self,
        now: Nanos,
        node: NodeId,
        from: SocketAddr,
        events: &mut EventSink,
    ) -> bool {
        let expected = self.control_address(node);
        let Some(contact) = self.contacts.get_mut(usize::from(node.0)) else { return true };
        self.names.heard(now, node, from.ip());
        if expected == Some(from) {
            (contact.heard, contact.misplaced) = (Some(now), None);
            contact.is_source_reported = false;
            return true;
        }
        let Some(expected) = expected.filter(|_| self.names.is_named(node)) else { return true };
        if now.since(*contact.misplaced.get_or_insert(now)) >= MISPLACED_NS {
            contact.misplaced = Some(Nanos(u64::MAX));
            events.member_misplaced(node, from, expected);
        }
        false
    }

    /// Names both addresses, once, if a rejected message of a member came from another IP address
    /// than the listed one. Beside a member that is heard at its address, the sender is another process.
    pub(crate) fn report_source(
        &mut self,
        now: Nanos,
        node: NodeId,
        from: SocketAddr,
        events: &mut EventSink,
    ) {
        if let Some(listed) = self.control_address(node).filter(|at| at.ip() != from.ip())
            && let Some(contact) = self.contacts.get_mut(usize::from(node.0))
            && contact.heard.is_none_or(|heard| now.since(heard) >= SILENT_NS)
            && !core::mem::replace(&mut contact.is_source_reported, true)
        {
            events.member_sends_from_elsewhere(node, from, listed);
        }
    }

    /// Whether `from` may be the address of a named member that DNS has yet to supply. If DNS does
    /// not follow, [`AddressBook::hear`] reports that. A second sender beside a member that is heard
    /// at its address is not excused.
    pub(crate) fn awaits_name(&self, now: Nanos, node: NodeId, from: SocketAddr) -> bool {
        self.names.is_named(node)
            && self.control_address(node).is_some_and(|expected| expected != from)
            && self.heard(node).is_none_or(|heard| now.since(heard) >= SILENT_NS)
    }

    /// When a control message of the member last arrived.
    pub(crate) fn heard(&self, node: NodeId) -> Option<Nanos> {
        self.contacts.get(usize::from(node.0))?.heard
    }

    /// Whether the configuration's addresses override the logged ones.
    pub(crate) const fn is_readdressing(&self) -> bool {
        self.readdressing
    }

    /// Ends the override, because a committed member list has the new addresses.
    pub(crate) fn end_readdressing(&mut self, changes: &mut Changes, events: &mut EventSink) {
        self.readdressing = false;
        report_differences(&changes.addressed(), changes.list(), events);
        changes.set_readdressed(None);
        let path = self.data_dir.join(READDRESS_MARKER);
        match fs::remove_file(&path).and_then(|()| File::open(&self.data_dir)?.sync_all()) {
            Ok(()) => events.readdressed(),
            Err(error) => events.host_refused(format!("cannot remove {}: {error}", path.display())),
        }
    }
}
