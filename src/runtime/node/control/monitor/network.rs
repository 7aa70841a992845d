//! Turns the network state that the core publishes into events and status.

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::os::fd::OwnedFd;

use crate::erased::AnyNetwork;
use crate::node::answer::answer;
use crate::node::control::cluster::address_book::AddressBook;
use quorate_admin::status::MemberTransport;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::members::ListedMember;
use quorate_base::limits::NODES_MAX;
use quorate_base::link::{FollowerWords, SharedWords};
use quorate_base::types::{Leadership, Nanos, NodeId};
use quorate_control::election::Election;
use quorate_control::membership::changes::Changes;
use quorate_control::monitor::histories::Histories;
use quorate_io::net::udp::kernel_drops;
use quorate_sdk::config::{Settings, TransportKind};
use quorate_transport::stream::datagram::{REFUSE_BOOTSTRAPPING, STATUS_ENTERING};
use quorate_transport::stream::network::PathOptions;

/// How long a member must lack multicast, or the whole log, before that is reported.
const PATIENCE_NS: u64 = 2 * Nanos::SECOND;
/// A member whose last control message is older than this is down, not cut off from the log.
const CONTROL_SILENT_NS: u64 = Nanos::SECOND;
/// The most time that one check may add, so that a pause of this process is not blamed on a member.
const STEP_NS_MAX: u64 = 100 * Nanos::MILLISECOND;
/// Least time between two reports of failed sends with different errors, and with the same one.
const SEND_FAILURES_NS: [u64; 2] = [5 * Nanos::SECOND, 600 * Nanos::SECOND];

/// What has been reported about one member. It is kept across terms, so that a fault which ends
/// each term early is reported too.
#[derive(Clone, Copy, Debug, Default)]
struct Member {
    multicast: Option<bool>,
    /// Time in this term for which it has answered and still gets unicast.
    unicast_ns: u64,
    datagram_bytes: Option<u64>,
    /// Its position at the last check.
    verified: u64,
    /// Time for which it has answered control messages but taken none of the log.
    starved_ns: u64,
    starvation_reported: bool,
    /// It has received multicast in this term.
    had_multicast: bool,
}

#[derive(Debug)]
pub(crate) struct NetworkMonitor {
    options: Option<PathOptions>,
    /// The core's sockets, whose drop counters the core has no time to read.
    sockets: Vec<OwnedFd>,
    forced_multicast: bool,
    leader_timeout_ns: u64,
    members: [Member; NODES_MAX],
    term: u64,
    checked_at: Nanos,
    /// The count of failed sends at the last check; the errno and time of the last report.
    send_failures: u64,
    send_report: Option<(u64, Nanos)>,
    /// The count of received multicast datagrams, and when it last changed.
    multicasts: (u64, Option<Nanos>),
}

fn load(word: &AtomicU64) -> u64 {
    word.load(Relaxed)
}

/// The members that this node leads, each with its row.
fn followers(words: &SharedWords) -> impl Iterator<Item = (NodeId, &FollowerWords)> {
    let node = |row: &FollowerWords| u16::try_from(load(&row.node).checked_sub(1)?).ok();
    words.followers.iter().filter_map(move |row| Some((NodeId(node(row)?), row)))
}

const fn transport_name(multicast: bool) -> &'static str {
    if multicast { "multicast" } else { "unicast" }
}

impl NetworkMonitor {
    pub(crate) fn new(settings: &Settings, network: &dyn AnyNetwork) -> Self {
        Self {
            options: network.path_options(),
            sockets: network.descriptors().filter_map(|fd| fd.try_clone_to_owned().ok()).collect(),
            forced_multicast: settings.transport.kind == TransportKind::Multicast,
            leader_timeout_ns: settings.timing.leader_timeout_ns,
            members: [Member::default(); NODES_MAX],
            term: 0,
            checked_at: Nanos(0),
            send_failures: 0,
            send_report: None,
            multicasts: (0, None),
        }
    }

    fn chooses_per_member(&self) -> bool {
        self.options.is_some_and(|options| options.optional_multicast)
    }

    /// Reports what has changed since the last call.
    pub(crate) fn report_changes(
        &mut self,
        now: Nanos,
        words: &SharedWords,
        addresses: &AddressBook,
        histories: &Histories,
        events: &mut EventSink,
    ) {
        let step_ns = now.since(core::mem::replace(&mut self.checked_at, now)).min(STEP_NS_MAX);
        if core::mem::replace(&mut self.term, load(&words.term)) != self.term {
            for member in &mut self.members {
                (member.unicast_ns, member.had_multicast) = (0, false);
            }
        }
        for (node, row) in followers(words) {
            let Some(&(mut member)) = self.members.get(usize::from(node.0)) else { continue };
            let echo = Nanos(load(&row.echo));
            let receives = echo > Nanos(0) && now.since(echo) <= self.leader_timeout_ns;
            let answers = addresses.heard(node).is_some_and(|at| now.since(at) < CONTROL_SILENT_NS);
            if receives {
                self.report_transport(&mut member, node, row, step_ns, events);
                self.report_size(&mut member, node, row, events);
            }
            // A member that catches up over TCP acknowledges nothing here, which is normal.
            let streams = load(&row.flags) & u64::from(STATUS_ENTERING) == 0;
            let verified = load(&row.verified);
            let unmoved = core::mem::replace(&mut member.verified, verified) == verified;
            let stuck = streams && unmoved && verified < load(&words.verified);
            if receives && !stuck {
                (member.starved_ns, member.starvation_reported) = (0, false);
            } else if answers && histories.apart(now, node).is_none() {
                member.starved_ns += step_ns;
                self.report_starvation(&mut member, node, receives, events);
            } else {
                member.starved_ns = 0;
            }
            self.members[usize::from(node.0)] = member;
        }
        let multicasts = load(&words.multicasts_received);
        if multicasts != self.multicasts.0 {
            self.multicasts = (multicasts, (multicasts != 0).then_some(now));
        }
        words.dropped_kernel.store(self.sockets.iter().filter_map(kernel_drops).sum(), Relaxed);
        self.report_send_failures(now, words, events);
    }

    fn report_transport(
        &self,
        member: &mut Member,
        node: NodeId,
        row: &FollowerWords,
        step_ns: u64,
        events: &mut EventSink,
    ) {
        let multicast = load(&row.multicast) != 0;
        member.had_multicast |= multicast;
        member.unicast_ns += if multicast { 0 } else { step_ns };
        // Every term starts with unicast, which is not worth a report.
        let settled = member.had_multicast || member.unicast_ns >= PATIENCE_NS;
        if !self.chooses_per_member() || !settled || member.multicast == Some(multicast) {
            return;
        }
        member.multicast = Some(multicast);
        if multicast {
            events.multicast_in_use(node);
        } else {
            events.unicast_fallback(node, member.had_multicast);
        }
    }

    fn report_size(
        &self,
        member: &mut Member,
        node: NodeId,
        row: &FollowerWords,
        events: &mut EventSink,
    ) {
        let Some(full) = self.options.map(|options| options.datagram_bytes as u64) else { return };
        let bytes = load(&row.datagram_bytes);
        let before = member.datagram_bytes.unwrap_or(full);
        if bytes == 0 || bytes == before {
            return;
        }
        member.datagram_bytes = Some(bytes);
        // A jumbo size begins without an event, and also ends without one when multicast takes over.
        if bytes < full || bytes < before && load(&row.multicast) == 0 {
            events.path_mtu_reduced(node, bytes, before);
        } else if before < full {
            events.path_mtu_restored(node, full);
        }
    }

    fn report_starvation(
        &self,
        member: &mut Member,
        node: NodeId,
        receives: bool,
        events: &mut EventSink,
    ) {
        let due = member.starved_ns >= PATIENCE_NS.max(self.leader_timeout_ns);
        if !due || core::mem::replace(&mut member.starvation_reported, true) {
            return;
        }
        let remedy = if receives && !self.forced_multicast {
            "Heartbeats reach it, so check the bandwidth and the MTU of its link"
        } else if self.forced_multicast {
            "Check that multicast reaches it, or set transport.kind = \"auto\" on every node"
        } else {
            "Check that the firewalls pass UDP between the data ports"
        };
        events.data_path_blocked(node, remedy);
    }

    fn report_send_failures(&mut self, now: Nanos, words: &SharedWords, events: &mut EventSink) {
        let (failures, errno) = (load(&words.send_failures), load(&words.send_errno));
        let waited = |(before, at)| now.since(at) >= SEND_FAILURES_NS[usize::from(before == errno)];
        let failing = core::mem::replace(&mut self.send_failures, failures) != failures;
        if failing && errno != 0 && self.send_report.is_none_or(waited) {
            self.send_report = Some((errno, now));
            events.send_failed(errno, failures);
        }
    }

    /// Publishes which voters are silent, for the core to tell clients that it turns away.
    pub(crate) fn share_absent_voters(words: &SharedWords, election: &Election, changes: &Changes) {
        let is_absent = |node| node != changes.own() && election.present().all(|n| n != node);
        let voters = changes.list().members().filter(|member| member.is_voter());
        let absent = voters.map(ListedMember::node).filter(|node| is_absent(*node));
        let mut bits = absent.fold(0, |bits, node| bits | 1 << (usize::from(node.0) % NODES_MAX));
        if election.promised() == Leadership::default() && !changes.is_logged() {
            bits |= REFUSE_BOOTSTRAPPING;
        }
        words.absent_voters.store(bits.into(), Relaxed);
    }

    /// On a leader, each member's transport. Replaces `own`, the configured transport, by the one in use.
    pub(crate) fn transports(
        &self,
        now: Nanos,
        words: &SharedWords,
        own: &mut String,
    ) -> Vec<MemberTransport> {
        let configured = own == transport_name(true);
        let multicast = |row: &FollowerWords| configured || load(&row.multicast) != 0;
        if self.chooses_per_member() {
            let receives =
                self.multicasts.1.is_some_and(|at| now.since(at) <= self.leader_timeout_ns);
            let sends = followers(words).any(|(_, row)| multicast(row));
            transport_name(receives || sends).clone_into(own);
        }
        let member = |(node, row): (NodeId, &FollowerWords)| {
            answer!(MemberTransport {
                node: node.0,
                transport: transport_name(multicast(row)).to_owned(),
                datagram_bytes: load(&row.datagram_bytes),
            })
        };
        followers(words).map(member).collect()
    }
}
