//! Finds the channel of a frozen or dead client for which other clients wait.
//!
//! Its session may last for minutes. The channel need not, because a client that returns opens a new
//! one and repeats its requests, as after a failover.

use super::{ChannelIndex, ChannelTable};
use quorate_base::types::{Nanos, SessionId};

/// How long a silent client may hold up others, in nanoseconds: three default keep-alive intervals.
const SILENCE_NS: u64 = 3 * Nanos::SECOND;

impl ChannelTable {
    /// A silent channel that has held up others since the last call. `unanswered` is a session whose
    /// request leads a shared queue, and had no room for its answer.
    #[inline]
    pub fn take_silent_blocker(
        &mut self,
        now: Nanos,
        unanswered: Option<SessionId>,
    ) -> Option<ChannelIndex> {
        let of_output = self.output_pool.take_awaited_holder().map(ChannelIndex);
        let of_input = self.input_pool.take_awaited_holder().map(ChannelIndex);
        // A complete request waits for this node, and not for its client.
        let of_input = of_input.filter(|channel| !self.end(*channel).has_message());
        let of_queue = unanswered.and_then(|session| self.find(session));
        let silent = |channel: Option<ChannelIndex>| {
            let channel = self.sending_channel(channel?);
            (now.since(self.end(channel).heard()) >= SILENCE_NS).then_some(channel)
        };
        silent(of_output).or_else(|| silent(of_input)).or_else(|| silent(of_queue))
    }
}
