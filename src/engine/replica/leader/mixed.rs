//! Appends the single commands of gateways' sessions as [mixed runs](quorate_base::frame::run::mixed).
//!
//! A command joins a run only if it is plainly the next one of its session. Every other request,
//! such as a resent command or one that must be refused, is left to `requests.rs`.
//!
//! A command counts as appended once it has joined. So a run is appended before the function that
//! began it does anything else, and that cannot fail: it is built in the log itself.

use super::admission::{SAMPLE_STRIDE, UNSAMPLED_MAX};
use super::gate::Gate;
use crate::clients::{Clients, Ingress};
use crate::core::{Core, Now, Work};
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::frame::run::mixed::Mixer;
use quorate_base::types::{ClientSequence, Sequence, Timestamp};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::channel::message::{RequestHeader, RequestKind};
use quorate_transport::channel::pool::Parts;
use quorate_transport::channel::table::{ChannelIndex, Offer};
use quorate_transport::stream::network::Network;

/// The limits on the commands of the next mixed run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    /// The most commands in the run; at least 1.
    commands: u64,
    /// The most unapplied commands of one session.
    pipeline_depth: u64,
    command_bytes_max: usize,
    /// The leader's clock, which checks deadlines.
    time: Timestamp,
    /// The entry before the run.
    tail: Sequence,
}

impl Allowance {
    /// Adds a request of the channel with this `ingress` to the run, if it may join. `applied` is
    /// the last applied command of its session, unless that is closed.
    #[inline(always)]
    pub(crate) fn offer(
        &self,
        mixer: &mut Mixer<'_>,
        applied: Option<ClientSequence>,
        ingress: &mut Ingress,
        request: &RequestHeader,
        payload: Parts<'_>,
        mut gate: Gate<'_, impl Service>,
    ) -> Offer {
        let Some(applied) = applied else { return Offer::Declined };
        let (appended, bytes) = (ingress.appended.max(applied).0, payload.len());
        let unapplied = appended - applied.0;
        let is_next = request.kind == RequestKind::Command as u8
            && request.client_sequence.get() == appended + 1
            && request.received_through.get() <= appended
            && unapplied < self.pipeline_depth
            && bytes <= self.command_bytes_max
            && ingress.comparison.is_none()
            && !ingress.deadline.is_missed(request.client_sequence(), self.time)
            && !ingress.closing;
        if !is_next {
            return Offer::Declined;
        }
        let before = Sequence(self.tail.0 + mixer.count() as u64);
        let is_booked = gate.admission.is_active();
        let is_sample = unapplied >= UNSAMPLED_MAX
            && (unapplied == UNSAMPLED_MAX || appended.is_multiple_of(SAMPLE_STRIDE));
        if (is_booked || is_sample) && !gate.admits(&payload, before, unapplied) {
            return Offer::Declined;
        }
        let prefix = CommandPrefix {
            session: ingress.session.0.into(),
            client_sequence: request.client_sequence,
            received_through: request.received_through,
        };
        let Some(place) = mixer.push(&prefix, bytes) else { return Offer::Declined };
        payload.copy_to(place);
        if is_booked {
            gate.admission.on_appended(gate.channel, 1, before.next());
        }
        ingress.answered.get_or_insert(ClientSequence(appended));
        ingress.appended = request.client_sequence();
        // The next command probably has the same size.
        let has_room = (mixer.count() as u64) < self.commands && mixer.has_room(bytes);
        if has_room { Offer::Taken } else { Offer::TakenLast }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// What a mixed run may hold now, or `None` if none may begin.
    pub(crate) fn mixing_allowance(&self, now: Now) -> Option<Allowance> {
        let admission = &self.as_leader.admission;
        let tail = self.log.tail().sequence;
        let commands =
            self.as_leader.event_room.open_commands(tail).min(admission.open_commands(tail));
        let may_begin = self.clients.pack_runs
            && commands > 0
            && self.work.cycle_room(self.log.tail().position) > 0
            && matches!(&self.work, Work::Leader(leading) if leading.accepts(now.at));
        may_begin.then(|| Allowance {
            commands,
            pipeline_depth: self.pipeline_depth(),
            command_bytes_max: self.settings.command_bytes_max,
            time: now.time,
            tail,
        })
    }

    /// Takes requests from the channel of a gateway, or of a session that one carries. Returns their
    /// number, or `None` if the first one must be handled as on any other channel.
    #[inline(never)]
    pub(super) fn take_through_gateway(
        &mut self,
        now: Now,
        channel: ChannelIndex,
    ) -> Option<usize> {
        if self.clients.channels.is_carried(channel) {
            return self.take_carried(now, channel);
        }
        // After an envelope, the first message looks like a request of the gateway's own session.
        let is_enveloped = self.clients.channels.has_open_envelope(channel);
        is_enveloped.then(|| self.serve_gateway(now, channel, true).max(1))
    }

    /// Appends one run of the commands that wait in carried channels: in `first`, and then in the
    /// ready ones in turn. Returns their number, or `None` if `first` has none that can join.
    fn take_carried(&mut self, now: Now, first: ChannelIndex) -> Option<usize> {
        let allowance = self.mixing_allowance(now)?;
        let Clients { channels, ingress, .. } = &mut self.clients;
        let lent = self.network.lent();
        let mut mixer = Mixer::new(self.log.unwritten(), self.settings.run_bytes_max());
        let mut next = Some(first);
        while let Some(channel) = next {
            let front =
                channels.messages(channel, &lent).next().filter(|_| channels.is_carried(channel));
            let offer = front.map_or(Offer::Declined, |message| {
                let (ingress, request) = (&mut ingress[channel.0 as usize], message.request());
                let applied = self.state.sessions().info(ingress.session).map(|info| info.last);
                let admission = &mut self.as_leader.admission;
                let gate = Gate { admission, service: self.state.service(), channel };
                allowance.offer(&mut mixer, applied, ingress, &request, message.payload, gate)
            });
            if offer == Offer::Declined {
                if mixer.count() == 0 {
                    return None;
                }
                channels.put_back(channel);
                break;
            }
            channels.consume_front(now.at, channel, &lent);
            next = if offer == Offer::Taken { channels.next_ready() } else { None };
        }
        let (further, bytes) = mixer.finish()?;
        Some(self.append_mixed(now, further, bytes))
    }

    /// Appends the commands that have joined the run. Returns their number.
    pub(crate) fn append_mixed(&mut self, now: Now, further: u8, payload_bytes: usize) -> usize {
        let before = self.log.tail();
        let time = self.cluster_time(now);
        self.log.append_mixed(self.fence.term, time, further, payload_bytes);
        self.stages.frames_joined(before, &self.log, now.at, &self.shared);
        self.as_leader.event_room.note_sent(self.log.tail().sequence);
        usize::from(further) + 1
    }
}
