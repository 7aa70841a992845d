//! Shows the kinds of a channel's next commands to [admission](super::admission).

use super::admission::{Admission, CommandKind, SAMPLE_STRIDE, Wait, first_sample};
use crate::clients::Clients;
use quorate_base::types::{ClientSequence, Sequence};
use quorate_machine::service::Service;
use quorate_transport::channel::loans::Lent;
use quorate_transport::channel::message::{Request, RequestHeader};
use quorate_transport::channel::packed::REQUEST_RUN;
use quorate_transport::channel::pool::Parts;
use quorate_transport::channel::table::ChannelIndex;

pub(crate) struct Gate<'a, S> {
    pub(crate) admission: &'a mut Admission,
    pub(crate) service: &'a S,
    pub(crate) channel: ChannelIndex,
}

/// What the samples of a burst have shown.
#[derive(Clone, Copy, Debug)]
pub(super) enum Samples {
    /// So many commands may enter the log.
    Passed(u64),
    /// The command after so many others must wake the controller.
    Suspect(u64),
}

impl<S: Service> Gate<'_, S> {
    /// Samples the commands from `first` on. Their session has `unapplied` ones in the log.
    #[inline(never)]
    pub(super) fn take_samples(
        &mut self,
        clients: &Clients,
        lent: &Lent<'_>,
        first: &RequestHeader,
        tail: Sequence,
        unapplied: u64,
    ) -> Samples {
        let mut count = SAMPLE_STRIDE;
        let suspect = if first.kind == REQUEST_RUN
            && let Some(run) = clients.channels.front_request(self.channel, lent)
        {
            let known = first.client_sequence.get() - run.client_sequence.get();
            count = run.run_commands() - known;
            let mut commands = clients.packed(self.channel, lent, &run, known);
            let first_place = first_sample(tail, count);
            (first_place..count).step_by(SAMPLE_STRIDE as usize).find_map(|place| {
                // It skips the commands since the run's start, or since the last sample.
                let command = commands.nth(place.min(SAMPLE_STRIDE - 1) as usize)?;
                let kind = CommandKind::of_parts(self.service, &command);
                let before = Sequence(tail.0 + place);
                self.admission.must_wake(kind, before, unapplied + count).then_some(place)
            })
        } else {
            let payload = clients.channels.front_payload(self.channel, lent, first);
            let kind = kind_of(self.service, first, &payload);
            kind.filter(|kind| self.admission.must_wake(*kind, tail, unapplied + count)).map(|_| 0)
        };
        suspect.map_or(Samples::Passed(count), Samples::Suspect)
    }

    /// Asks the active controller how many commands, from `first` on, may follow `tail`, up to `room`.
    #[cold]
    #[inline(never)]
    pub(super) fn allow(
        &mut self,
        clients: &Clients,
        lent: &Lent<'_>,
        first: ClientSequence,
        tail: Sequence,
        room: u64,
    ) -> Result<u64, Wait> {
        // The log has room to wait in. A refusal would make the client send everything again.
        let must_drain = clients.is_short_of_input_memory();
        let front = clients.channels.front_request(self.channel, lent);
        if let Some(run) = front.filter(|it| it.decode() == Request::Packed) {
            let known = first.0.saturating_sub(run.client_sequence.get());
            let commands = clients.packed(self.channel, lent, &run, known);
            let kinds = commands.map(|command| CommandKind::of_parts(self.service, &command));
            self.admission.allow(self.channel, tail, kinds.take(room as usize), must_drain)
        } else {
            let messages = clients.channels.messages(self.channel, lent);
            let kinds = messages.map_while(|it| kind_of(self.service, &it.request(), &it.payload));
            self.admission.allow(self.channel, tail, kinds.take(room as usize), must_drain)
        }
    }

    /// Whether one command of a mixed run may follow `tail`. If not, `requests.rs` finds the same reason.
    #[cold]
    #[inline(never)]
    pub(super) fn admits(&mut self, command: &Parts<'_>, tail: Sequence, unapplied: u64) -> bool {
        let kind = CommandKind::of_parts(self.service, command);
        if self.admission.is_active() {
            self.admission.allow(self.channel, tail, core::iter::once(kind), false).is_ok()
        } else {
            !self.admission.must_wake(kind, tail, unapplied + SAMPLE_STRIDE)
        }
    }
}

/// The kind of a request that is one command or one batch.
fn kind_of(
    service: &impl Service,
    request: &RequestHeader,
    payload: &Parts<'_>,
) -> Option<CommandKind> {
    match request.decode() {
        Request::Command => Some(CommandKind::of_parts(service, payload)),
        Request::Batch => {
            let mut buffer = [0; CommandKind::BYTES];
            let start = &mut buffer[..payload.len().min(CommandKind::BYTES)];
            payload.truncated(start.len()).copy_to(start);
            Some(CommandKind::of_batch(service, start, payload.len()))
        }
        _ => None,
    }
}
