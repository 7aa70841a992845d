//! Applies a mixed run. Each command takes the path that it would take in a frame of its own.

use super::{Reach, Replied};
use crate::service::Service;
use crate::session::{Answer, Outcome, State};
use quorate_base::frame::run::mixed::sessions;
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::limits::COMMAND_PREFIX_BYTES;
use quorate_base::types::{ClientSequence, Sequence, SessionId};

impl<S: Service> State<S> {
    /// [`State::apply_run`] for a mixed run. The commands are of different sessions, so `replied`
    /// is called after each one that has a reply, while [`State::last_reply`] still has it.
    ///
    /// `replied` takes separate arguments, which stay in registers. Copying a tuple that was just
    /// written field by field would wait until all earlier stores have reached the cache.
    #[inline(never)]
    pub fn apply_mixed_run(
        &mut self,
        header: &FrameHeader,
        payload: &[u8],
        reach: Reach<'_>,
        other: &mut Outcome,
        entering: &mut dyn FnMut(Sequence),
        replied: &mut dyn FnMut(&Self, SessionId, ClientSequence, Answer),
    ) -> Option<Replied> {
        let mut sequence = self.sequence.next();
        let index = sequence.0.wrapping_sub(header.first_sequence().0);
        assert!(index < header.entries(), "entries are applied in order, each once");
        let skip = self
            .start_entry(Kind::Command, &FrameHeader { sequence: sequence.0.into(), ..*header });
        // Only the first command of a call can be skipped.
        let has_skip = self.skipped.touches(sequence, header);
        let mut reach = reach.at_most(if has_skip { sequence } else { header.sequence() });
        let body = payload.get(COMMAND_PREFIX_BYTES..).unwrap_or_default();
        let mut items = self.items_from(body, index);
        if index == 0 {
            self.sessions.prefetch(sessions(payload));
        }
        let mut place = index as u8;
        loop {
            entering(sequence);
            self.sessions.try_prefetched(place);
            place = place.wrapping_add(1);
            let reply = self.command(Kind::Command, items.next().unwrap_or_default(), skip, other);
            if let Some((session, command, answer)) = reply {
                replied(self, session, command, answer);
            }
            let output = self.output.get_mut();
            if reply.is_none() || output.exceeds(reach.output_bytes) || reach.ends_with(sequence) {
                self.run_next = (sequence.next(), body.len() - items.0.len());
                return reply;
            }
            output.next_entry();
            sequence = sequence.next();
            self.sequence = sequence;
        }
    }
}
