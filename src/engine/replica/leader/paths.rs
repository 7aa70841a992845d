//! How the leader reaches each member: by multicast or unicast, and in datagrams of which size.
//!
//! The decisions are made by [`MulticastTrust`] and [`PathMtu`]. This module feeds them, sends
//! their probes, and turns their results into a plan for sending one batch to all members.

use core::sync::atomic::Ordering::Relaxed;

use crate::core::{Core, Work};
use crate::settings::CoreSettings;
use quorate_base::frame::levels::Capability;
use quorate_base::limits::NODES_MAX;
use quorate_base::link::SharedWords;
use quorate_base::types::{Nanos, NodeId, Position};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::datagram::{
    DatagramHeader, FLAG_AEGIS, FLAG_MTU_PROBE, FLAG_MULTICAST, FLAG_NAK_UNICAST, NakRange,
    STATUS_ENTERING, STATUS_MTU_PROBED, STATUS_OFFERS_AEGIS, STATUS_OVERRUN, StatusBody,
};
use quorate_transport::stream::multicast_trust::MulticastTrust;
use quorate_transport::stream::network::{Destination, Network, PathOptions, Recipients};
use quorate_transport::stream::path_mtu::{PADDING, PROBE_INTERVAL_NS, PathMtu};

#[derive(Clone, Copy, Debug)]
struct Path {
    multicast: MulticastTrust,
    mtu: PathMtu,
    /// The newest send time that the member has echoed.
    echo: Nanos,
    /// The position in its last status. It goes back when the member has lost its log.
    received: Position,
    /// The member has been silent for a leader timeout. It gets only heartbeats by unicast, so
    /// that a dead member does not double the work of a leader that multicasts.
    silent: bool,
    /// Since when the member has dropped new data, because it is outside the stream or far behind in it.
    dropping_since: Option<Nanos>,
    /// That has lasted for a leader timeout, as a catch-up does. The member gets only heartbeats by
    /// unicast, because it would drop the data, and its catch-up needs the link.
    is_outside: bool,
}

/// Who gets a batch, and how.
#[derive(Clone, Copy, Debug)]
struct Plan {
    /// Datagram size for the multicast copy, if there is one.
    group: Option<usize>,
    /// Members that get unicast copies: first `full` at `full_bytes`, then up to `count` at their
    /// own size.
    unicast: [NodeId; NODES_MAX],
    full: usize,
    full_bytes: usize,
    count: usize,
}

/// The paths from this node to the members, by node id.
#[derive(Debug)]
pub(crate) struct Paths {
    options: Option<PathOptions>,
    interval_ns: u64,
    members: [Path; NODES_MAX],
    /// `None`: [`Destination::Members`] at the configured size will do.
    plan: Option<Plan>,
    probe_at: Nanos,
    mtu_probe_at: Nanos,
    /// One bit for each member whose last status did not offer AEGIS. All members get the same datagrams, and
    /// so the same MAC. A member that has sent no status has no bit, so that a dead one slows nobody down.
    slow_at_aegis: u64,
}

const _: () = assert!(NODES_MAX <= u64::BITS as usize);

/// A leader's flag for the MAC towards peers that compute AEGIS quickly, or do not.
pub(crate) fn mac_flag(level: u64, network: &impl Network, peers_offer_aegis: bool) -> u8 {
    let is_enabled = Capability::AegisMac.is_enabled_at(level);
    if peers_offer_aegis && is_enabled && network.offers_aegis() { FLAG_AEGIS } else { 0 }
}

const fn bit(node: NodeId) -> u64 {
    1 << (node.0 as usize % NODES_MAX)
}

impl Paths {
    pub(crate) fn new(settings: &CoreSettings, options: Option<PathOptions>) -> Self {
        let mtu = PathMtu::new(options.map_or(usize::MAX, |options| options.datagram_bytes));
        let path = Path {
            multicast: MulticastTrust::default(),
            mtu,
            echo: Nanos(0),
            received: Position(0),
            silent: false,
            dropping_since: None,
            is_outside: false,
        };
        let interval_ns = settings.resting_heartbeat_ns();
        let members = [path; NODES_MAX];
        Self {
            options,
            interval_ns,
            members,
            plan: None,
            probe_at: Nanos(u64::MAX),
            mtu_probe_at: Nanos(0),
            slow_at_aegis: 0,
        }
    }

    /// When [`Self::probe`] has work.
    pub(crate) const fn deadline(&self) -> Nanos {
        self.probe_at
    }

    fn path(&mut self, node: NodeId) -> &mut Path {
        &mut self.members[usize::from(node.0) % NODES_MAX]
    }

    /// Starts a term with unicast to every member. Datagram sizes are kept.
    pub(super) fn restart(&mut self, now: Nanos, settings: &CoreSettings, words: &SharedWords) {
        for path in &mut self.members {
            path.multicast = MulticastTrust::default();
            path.echo = now;
            path.silent = false;
            path.dropping_since = None;
            path.is_outside = false;
            path.mtu.restart();
        }
        self.probe_at = self.options.map_or(Nanos(u64::MAX), |_| now);
        self.plan(settings, words);
    }

    /// Recomputes the plan, and publishes each member's transport.
    pub(super) fn plan(&mut self, settings: &CoreSettings, words: &SharedWords) {
        let Some(options) = self.options else { return };
        let own = settings.identity.node;
        let mut plan =
            Plan { group: None, unicast: [own; NODES_MAX], full: 0, full_bytes: 0, count: 0 };
        let mut is_adapted = false;
        let rows = words.followers.iter().zip(&settings.peers);
        for (row, peer) in rows.filter(|(_, peer)| peer.node != own) {
            let path = self.path(peer.node);
            let multicast = settings.multicast || path.multicast.is_trusted();
            // A probe says nothing about the group's path, and unicast repairs would hide the losses.
            let most = if multicast { options.datagram_bytes } else { usize::MAX };
            let bytes = path.mtu.datagram_bytes().min(most);
            row.multicast.store(u64::from(multicast), Relaxed);
            row.datagram_bytes.store(bytes as u64, Relaxed);
            is_adapted |= bytes != options.datagram_bytes || (path.is_outside && !multicast);
            if multicast {
                plan.group = Some(plan.group.map_or(bytes, |least| least.min(bytes)));
            } else if !path.silent && !path.is_outside {
                plan.unicast[plan.count] = peer.node;
                if bytes > plan.full_bytes {
                    plan.full = 0;
                    plan.full_bytes = bytes;
                }
                if bytes == plan.full_bytes {
                    plan.unicast.swap(plan.full, plan.count);
                    plan.full += 1;
                }
                plan.count += 1;
            }
        }
        self.plan = (is_adapted || options.optional_multicast).then_some(plan);
    }

    /// Sends the probes that are due, as copies of the heartbeat `header`, and notices silent members.
    #[cold]
    pub(super) fn probe(
        &mut self,
        now: Nanos,
        header: DatagramHeader,
        network: &mut impl Network,
        settings: &CoreSettings,
        words: &SharedWords,
    ) {
        let Some(options) = self.options else { return };
        let own = settings.identity.node;
        let interval_ns = self.interval_ns;
        let probes_mtu = now >= self.mtu_probe_at;
        if probes_mtu {
            self.mtu_probe_at = now.plus(PROBE_INTERVAL_NS);
        }
        let mut probed = [own; NODES_MAX];
        let mut count = 0;
        let mut wait_ns = interval_ns;
        let others = settings.peers.iter().map(|peer| peer.node).filter(|node| *node != own);
        for node in others.take(NODES_MAX) {
            let path = self.path(node);
            let quiet_ns = now.since(path.echo);
            path.silent = options.optional_multicast && quiet_ns > settings.leader_timeout_ns;
            // Under load there are no other heartbeats, and all of the data may be too large.
            let starved = quiet_ns > 2 * interval_ns || path.is_outside;
            if (options.optional_multicast && path.multicast.needs_probe(now, interval_ns))
                || starved
            {
                probed[count] = node;
                count += 1;
                if path.multicast.is_trusted() && !path.silent {
                    wait_ns = settings.heartbeat_ns;
                }
            }
            let is_unicast = !settings.multicast && !path.multicast.is_trusted();
            let of_path = options.with_jumbo(options.has_jumbo && is_unicast);
            if probes_mtu && let Some(size) = path.mtu.probe(of_path) {
                let probe = DatagramHeader { flags: header.flags | FLAG_MTU_PROBE, ..header };
                let body = network.body_bytes(0) + (size - options.datagram_bytes);
                let to = Recipients::Destination(Destination::Node(node));
                network.send_on_path((to, size), &probe, &[], &PADDING[..body.min(PADDING.len())]);
            }
        }
        self.probe_at = now.plus(wait_ns);
        let full = options.datagram_bytes;
        if count > 0 && options.optional_multicast {
            let probe = DatagramHeader { flags: header.flags | FLAG_MULTICAST, ..header };
            network.send_on_path((Recipients::Group, full), &probe, &[], &[]);
        }
        if count > 0 {
            // With forced multicast, a unicast heartbeat would hide that the log does not arrive.
            let to = if settings.multicast {
                Recipients::Group
            } else {
                Recipients::Nodes(&probed[..count])
            };
            network.send_on_path((to, full), &header, &[], &[]);
        }
        self.plan(settings, words);
    }

    /// Takes what a member's status says about the path to it. Returns whether a new plan is needed.
    pub(super) fn on_status(
        &mut self,
        now: Nanos,
        node: NodeId,
        status: &StatusBody,
        hot_base: Position,
        settings: &CoreSettings,
    ) -> bool {
        let member = bit(node);
        let is_slow = status.flags.get() & STATUS_OFFERS_AEGIS == 0;
        self.slow_at_aegis &= !member;
        self.slow_at_aegis |= if is_slow { member } else { 0 };
        let Some(options) = self.options else { return false };
        let echo = Nanos(status.echo.get());
        let interval_ns = self.interval_ns;
        let path = self.path(node);
        let returns = path.silent && echo > path.echo;
        path.echo = path.echo.max(echo);
        path.silent &= !returns;
        if path.received < hot_base {
            // Only a catch-up can fill that gap, which says nothing about the datagrams.
            path.mtu.abandon_gap();
        }
        path.received = Position(status.received.get());
        let mut changed = returns | path.mtu.on_status(path.received, echo);
        let drops = status.flags.get() & (STATUS_ENTERING | STATUS_OVERRUN) != 0;
        path.dropping_since = path.dropping_since.or(Some(now)).filter(|_| drops);
        let has_lasted = |since| now.since(since) > settings.leader_timeout_ns;
        let is_outside = path.dropping_since.is_some_and(has_lasted);
        changed |= core::mem::replace(&mut path.is_outside, is_outside) != is_outside;
        if options.optional_multicast {
            changed |= path.multicast.on_status(now, status.reserved.get(), echo, interval_ns);
        }
        if status.flags.get() & STATUS_MTU_PROBED != 0 {
            path.mtu.on_probed();
            // The next size need not wait.
            self.mtu_probe_at = now;
            changed = true;
        }
        changed
    }

    /// Takes what a member's NAK says about the path to it.
    pub(super) fn on_nak(
        &mut self,
        now: Nanos,
        node: NodeId,
        ranges: &[NakRange],
        hot_base: Position,
    ) {
        let path = self.path(node);
        if path.received < hot_base {
            // No repair is sent for these bytes, so none is lost.
            return path.mtu.abandon_gap();
        }
        path.mtu.on_nak(now, path.received, ranges);
    }

    /// Sends bytes of the log, or a heartbeat, on the paths that reach `to`.
    #[inline]
    pub(crate) fn send(
        &mut self,
        network: &mut impl Network,
        to: Destination,
        header: &DatagramHeader,
        bytes: &[u8],
    ) {
        if self.plan.is_none() {
            return network.send(to, header, &[], bytes);
        }
        self.send_by_plan(network, to, header, bytes);
    }

    fn send_by_plan(
        &mut self,
        network: &mut impl Network,
        to: Destination,
        header: &DatagramHeader,
        bytes: &[u8],
    ) {
        let Some(plan) = self.plan else { return };
        let individually = match &to {
            Destination::Node(node) => core::slice::from_ref(node),
            Destination::Address(_) => return network.send(to, header, &[], bytes),
            Destination::Members => {
                if let Some(size) = plan.group {
                    let header = DatagramHeader { flags: header.flags | FLAG_MULTICAST, ..*header };
                    network.send_on_path((Recipients::Group, size), &header, &[], bytes);
                }
                if plan.full > 0 {
                    let to = Recipients::Nodes(&plan.unicast[..plan.full]);
                    network.send_on_path((to, plan.full_bytes), header, &[], bytes);
                }
                &plan.unicast[plan.full..plan.count]
            }
        };
        for node in individually {
            let to = Recipients::Destination(Destination::Node(*node));
            network.send_on_path((to, self.path(*node).mtu.datagram_bytes()), header, &[], bytes);
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Follows a change of the member list.
    pub(crate) fn relist_paths(&mut self) {
        let listed = self.settings.peers.iter().fold(0, |bits, peer| bits | bit(peer.node));
        self.as_leader.paths.slow_at_aegis &= listed;
        if matches!(self.work, Work::Leader(_)) {
            self.publish_role();
            self.as_leader.paths.plan(&self.settings, self.shared.words());
        }
    }

    /// A data or heartbeat header's flags that depend on the transport.
    pub(super) fn transport_flags(&self) -> u8 {
        let nak_flag = if self.settings.multicast { 0 } else { FLAG_NAK_UNICAST };
        let all_offer_aegis = self.as_leader.paths.slow_at_aegis == 0;
        nak_flag | mac_flag(self.state.feature_level(), &self.network, all_offer_aegis)
    }
}
