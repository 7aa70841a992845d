//! Reads the control port: authenticates each datagram, and passes it to the controller or answers it.
//! The messages between programs use this port too.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use super::subscribers::SubscriberHandler;
use super::thread::ControlThread;
use crate::erased::AnyControl;
use quorate_base::frame::levels::Capability;
use quorate_base::types::Nanos;
use quorate_control::controller::Admission;
use quorate_control::datagram::Datagram;
use quorate_control::message::ControlDatagram;
use quorate_control::program_message::{self, Topic};
use quorate_monitoring::doctor::NodeState;
use quorate_sdk::environment::ControlNetwork;

impl ControlThread {
    pub(super) fn receive_datagrams(&mut self, network: &mut AnyControl, now: Nanos) {
        let mut buffer = [0; 2048];
        while let Some((length, from)) = network.receive(&mut buffer) {
            let bytes = &mut buffer[..length];
            let answered = self.answer_doctor(network, bytes, from, now);
            if !answered.unwrap_or_else(|| self.receive_datagram(bytes, from, now)) {
                self.shared.words().control_refused.fetch_add(1, Ordering::Relaxed);
            }
        }
        self.monitor.dropped.report(now, &mut self.events);
        self.security.keys.report_refusals(now, self.shared.words(), &mut self.events);
    }

    pub(super) fn send_messages(&mut self, network: &mut AnyControl) {
        self.messages.follow(&self.controller);
        let own = self.controller.members().own();
        let is_shared = Capability::SharedReaders.is_enabled_at(self.controller.levels().in_use());
        let positions =
            self.subscribers.as_mut().filter(|_| is_shared).map(SubscriberHandler::take_positions);
        let positions =
            positions.into_iter().flatten().map(|text| (None, Topic::Readers, text.into_bytes()));
        let of_program =
            self.messages.outgoing().map(|(to, payload)| (to, Topic::Program, payload));
        for (to, topic, payload) in of_program.chain(positions) {
            if to == Some(own) {
                self.messages.deliver(own, &payload);
            }
            let others =
                self.cluster.members.addresses.located().members().filter(|it| it.node() != own);
            for member in others.filter(|it| to.is_none_or(|to| to == it.node())) {
                let mut bytes =
                    program_message::encode(self.group, own, member.node(), topic, &payload);
                self.security.keys.protect(own, &mut bytes);
                network.send(member.control.into(), &bytes);
            }
        }
    }

    /// Replies if `bytes` is a request of `quorate doctor`, and returns whether it is authentic. `None` for other datagrams.
    fn answer_doctor(
        &mut self,
        network: &mut AnyControl,
        bytes: &[u8],
        from: SocketAddr,
        now: Nanos,
    ) -> Option<bool> {
        let state = || NodeState {
            node: self.controller.members().own(),
            leader: self.monitor.view.leader(),
            hears: self.controller.election().present().collect(),
            apart: self.controller.histories().all_apart(now).collect(),
            tls: self.security.has_certificate(),
        };
        let credentials = (self.group, self.security.keys.guard.keys());
        self.monitor
            .responder
            .answer(now, bytes, credentials, state, |reply| network.send(from, reply))
    }

    /// Returns whether the datagram was accepted.
    fn receive_datagram(&mut self, bytes: &mut [u8], from: SocketAddr, now: Nanos) -> bool {
        let addresses = &mut self.cluster.members.addresses;
        let is_elsewhere = |node| addresses.control_address(node).is_some_and(|at| at != from);
        let is_listed = |node| addresses.control_address(node) == Some(from);
        let Some(bytes) = self.security.keys.admit(now, bytes, is_elsewhere, is_listed) else {
            return false;
        };
        if let Some((sender, topic, payload)) =
            program_message::decode(bytes, self.group, self.controller.members().own())
        {
            match (topic, &self.subscribers) {
                _ if !is_listed(sender) => {}
                (Topic::Program, _) => self.messages.deliver(sender, payload),
                (Topic::Readers, Some(subscribers)) => subscribers.receive_positions(payload),
                (Topic::Readers, None) => {}
            }
            return is_listed(sender);
        }
        let datagram = match Datagram::decode(bytes, self.group) {
            Ok(datagram) => datagram,
            Err(error) => {
                self.monitor.dropped.count(error);
                return false;
            }
        };
        if let Datagram::Election(envelope, _) = &datagram {
            let resolve = |host: &str| addresses.look_up_configured(now, envelope.from, host, from);
            if self.controller.follow_sender(now, from, envelope, resolve) {
                self.update_addresses(now);
            }
        }
        let addresses = &mut self.cluster.members.addresses;
        let receipt =
            addresses.receive(now, from, &datagram, &mut self.controller, &mut self.events);
        if receipt.is_from_stranger {
            self.monitor.dropped.count_stranger();
        }
        if let (Admission::Admitted, Datagram::Election(envelope, _)) =
            (receipt.admission, &datagram)
        {
            if let Some(wall) = ControlDatagram::clock(bytes) {
                self.monitor.clock.hear(envelope.from, wall);
            }
            self.storage.retention.hear(envelope);
        }
        receipt.admission != Admission::Rejected
    }
}
