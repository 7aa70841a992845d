//! Channels whose commands the leader leaves unread: their order, and how long they have waited.

use std::collections::VecDeque;

use crate::core::{Core, Now};
use crate::waits::Cause;
use quorate_base::types::{Nanos, Position};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_stream::channel::message::AnswerHeader;
use quorate_stream::channel::table::ChannelIndex;
use quorate_stream::transport::network::Network;

/// A waiting client hears this often that it is not forgotten. It would reconnect after a second, ns.
const REASSURE_NS: u64 = 250 * Nanos::MILLISECOND;

/// A queue that holds each channel at most once. A channel may have closed since it joined.
#[derive(Debug)]
pub(super) struct WaitingList {
    order: VecDeque<ChannelIndex>,
    is_listed: Box<[bool]>,
}

impl WaitingList {
    pub(super) fn new(channels: usize) -> Self {
        Self { order: VecDeque::with_capacity(channels), is_listed: vec![false; channels].into() }
    }

    /// Returns false if the channel already has a place.
    pub(super) fn join(&mut self, channel: ChannelIndex) -> bool {
        let is_new = !core::mem::replace(&mut self.is_listed[channel.0 as usize], true);
        if is_new {
            self.order.push_back(channel);
        }
        is_new
    }

    pub(super) fn pop(&mut self) -> Option<ChannelIndex> {
        let channel = self.order.pop_front()?;
        self.is_listed[channel.0 as usize] = false;
        Some(channel)
    }

    pub(super) fn get(&self, place: usize) -> Option<ChannelIndex> {
        self.order.get(place).copied()
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    #[inline(always)]
    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

/// Bounds the wait of a channel's first command, without a time for each command.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Unread {
    cause: Cause,
    /// No unread command has waited since before this.
    since: Nanos,
    /// The commands from this position on arrived after this time.
    mark: (Position, Nanos),
    /// The end of the commands that were seen to wait.
    end: Position,
}

impl Unread {
    fn note(&mut self, now: Nanos, cause: Cause, consumed: Position, received: Position) {
        if consumed >= self.mark.0 {
            self.since = if consumed >= self.end { now } else { self.mark.1 };
            self.mark = (received, now);
            self.cause = cause;
        }
        // A command that has waited for the handler then waits only briefly for its turn.
        if cause == Cause::Events {
            self.cause = cause;
        }
        self.end = received;
    }

    /// Why the command at `consumed` has waited, and since when at most.
    pub(super) fn wait(&self, consumed: Position) -> Option<(Cause, Nanos)> {
        (consumed < self.end).then_some((self.cause, self.since))
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub(super) fn note_unread(&mut self, now: Now, channel: ChannelIndex, cause: Cause) {
        let end = self.clients.channels.end(channel);
        let unread = &mut self.clients.ingress[channel.0 as usize].unread;
        unread.note(now.at, cause, end.consumed(), end.receiver().received().0);
    }

    pub(super) fn is_channel_open(&self, channel: ChannelIndex) -> bool {
        let session = self.clients.ingress[channel.0 as usize].session;
        self.clients.channels.find(session) == Some(channel)
    }

    /// Waiting commands occupy memory that all channels share.
    pub(super) fn is_short_of_input_memory(&self) -> bool {
        let [input, _] = self.clients.channels.pools();
        input.free_count() < input.chunk_count() / 2
    }

    pub(super) fn reassure(&mut self, now: Now, channel: ChannelIndex) {
        let index = channel.0 as usize;
        if now.at.since(self.clients.ingress[index].reassured_at) >= REASSURE_NS
            && self.is_channel_open(channel)
        {
            self.clients.ingress[index].reassured_at = now.at;
            // A client without room for it has other answers to receive.
            let _ = self.clients.channels.answer(channel, AnswerHeader::still_waiting(), &[]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bound_of_a_steady_wait_is_at_most_twice_that_wait() {
        let mut unread = Unread::default();
        // Each byte arrives at the time of its position, and is read 100 ns later.
        for now in 1..1000_u64 {
            let consumed = Position(now.saturating_sub(100));
            unread.note(Nanos(now), Cause::Overload, consumed, Position(now));
            let (_, since) = unread.wait(consumed).unwrap();
            assert!(now <= 100 || (100..=200).contains(&(now - since.0)), "{now} {since:?}");
        }
        assert_eq!(unread.wait(Position(999)), None);
        unread.note(Nanos(5000), Cause::Events, Position(999), Position(1000));
        assert_eq!(unread.wait(Position(999)), Some((Cause::Events, Nanos(5000))));
    }
}
