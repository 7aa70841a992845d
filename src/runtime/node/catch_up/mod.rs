//! Catch-up over TCP: the handler on the control thread, and the transport thread that it drives.

pub(crate) mod connection;
#[cfg(feature = "main")]
pub(crate) mod failure_notice;
pub(crate) mod stats;
pub(crate) mod transport;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use self::transport::{Passed, TlsFailure, TransferCommand, TransferLink};
use super::maintenance::scrub::RepairHandler;
use crate::node::answer::answer;
use quorate_admin::forward::Forwarded;
use quorate_admin::status::{CatchUp, Transfer};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::members::MemberList;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::catch_up::{CatchUpInput, CatchUpMachine, Progress};
use quorate_sdk::security::certificates::Credentials;

/// How long a command that must not be dropped waits for room in the queue.
const ORDER_TIMEOUT: Duration = Duration::from_secs(1);
/// The time between two events about a snapshot that cannot be stored, in nanoseconds.
const NOT_STORED_NS: u64 = 60 * Nanos::SECOND;

/// The control thread's end of the catch-up transport.
pub(crate) struct CatchUpHandler {
    /// `None` if the environment has no catch-up transport.
    carrier: Option<TransferLink>,
    /// Without a transport: the nodes to which a request has failed.
    unreachable: Vec<NodeId>,
    /// Repairs this node's files from its peers.
    pub(crate) repairs: RepairHandler,
    report_not_stored_at: Nanos,
}

impl CatchUpHandler {
    pub(crate) const fn new(carrier: Option<TransferLink>, repairs: RepairHandler) -> Self {
        Self { carrier, unreachable: Vec::new(), repairs, report_not_stored_at: Nanos(0) }
    }

    /// The next input from the transport, after the repairs and forwarded commands have seen it.
    pub(crate) fn receive(
        &mut self,
        now: Nanos,
        forwarded: &mut Forwarded,
    ) -> Option<CatchUpInput> {
        let input = match &self.carrier {
            Some(link) => link.news.try_recv().ok()?,
            None => CatchUpInput::Broken(self.unreachable.pop()?),
        };
        forwarded.on_catch_up(&input);
        self.repairs.on_lane(now, &input);
        Some(input)
    }

    /// Advances the repair of damaged files, and reports a fetched snapshot that the disk has refused.
    pub(crate) fn repair(&mut self, now: Nanos, events: &mut EventSink) {
        if let Some(error) = self.carrier.as_ref().and_then(|link| link.not_stored.try_recv().ok())
            && now >= self.report_not_stored_at
        {
            self.report_not_stored_at = now.plus(NOT_STORED_NS);
            events.snapshot_not_stored(&error);
        }
        if let Some(position) = self.carrier.as_ref().and_then(|link| link.counts.take_unreadable())
        {
            self.repairs.suspect(position);
        }
        for (to, order) in self.repairs.turn(now, events) {
            self.order(to, order);
        }
    }

    /// Sends something to `to`. If the transport's queue is full it is dropped, and its sender tries again.
    pub(crate) fn order(&mut self, to: NodeId, order: TransferCommand) {
        if let Some(link) = &self.carrier {
            let _ = link.orders.try_send(order);
            self.wake();
        } else if !self.unreachable.contains(&to) {
            self.unreachable.push(to);
        }
    }

    /// Tells the transport to report its partly received snapshot, or to discard it.
    pub(crate) fn snapshot(&mut self, order: TransferCommand) {
        if let Some(link) = &self.carrier {
            let _ = link.orders.try_send(order); // if dropped, the transfer starts again
            self.wake();
        }
    }

    /// The members serve catch-up at the addresses in `list` from now on.
    pub(crate) fn set_addresses(&self, list: &MemberList) {
        let addresses = list.members().map(|member| (member.node(), member.catch_up.into()));
        self.insist(TransferCommand::Addresses(addresses.collect()));
    }

    /// Makes the transport use these certificates from now on.
    pub(crate) fn renew(&self, credentials: Arc<Credentials>) {
        self.insist(TransferCommand::Renew(credentials));
    }

    /// Sets the DNS names that identify members in certificates.
    pub(crate) fn set_hosts(&self, hosts: Vec<(NodeId, String)>) {
        self.insist(TransferCommand::Hosts(hosts));
    }

    fn insist(&self, order: TransferCommand) {
        if let Some(link) = &self.carrier {
            // The transport empties its queue in every turn, so the wait is short.
            let _ = link.orders.send_timeout(order, ORDER_TIMEOUT);
        }
        self.wake();
    }

    /// Wakes the transport thread.
    pub(crate) fn wake(&self) {
        if let Some(link) = &self.carrier {
            // This fails only if the eventfd counter is full, and then the thread is already awake.
            let _ = link.waker.wake();
        }
    }

    /// The position that catch-up is heading for. The segment allocator reads it.
    pub(crate) fn coming(&self) -> Arc<AtomicU64> {
        self.carrier.as_ref().map(|link| Arc::clone(&link.coming)).unwrap_or_default()
    }

    /// The next admin command that another node has forwarded, or the next answer to one of ours.
    pub(crate) fn passed(&self) -> Option<Passed> {
        self.carrier.as_ref()?.passed.try_recv().ok()
    }

    /// The next peer that failed TLS authentication, with the cause.
    pub(crate) fn unproven(&self) -> Option<TlsFailure> {
        self.carrier.as_ref()?.unproven.try_recv().ok()
    }

    pub(crate) fn status(&self, now: Nanos, machine: &CatchUpMachine) -> CatchUp {
        let transfer = |progress: Progress| {
            answer!(Transfer {
                from: progress.from.0,
                purpose: match (progress.leader_sync, progress.snapshot) {
                    (true, _) => "leader-sync",
                    (false, Some(_)) => "snapshot",
                    (false, None) => "catch-up",
                }
                .to_owned(),
                snapshot: progress.snapshot.map(|at| at.0),
                position: progress.position.0,
                goal: progress.goal.0,
                bytes_per_second: progress.bytes_per_second,
            })
        };
        answer!(CatchUp {
            behind: machine.is_behind(),
            taking: machine.progress(now).map(transfer),
            ..self.carrier.as_ref().map(|link| link.counts.status()).unwrap_or_default()
        })
    }
}
