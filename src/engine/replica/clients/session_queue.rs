//! A queue of sessions whose channels wait for something.
//!
//! A channel may close while it waits, and another session may get its index. The queue therefore
//! returns the session, and the caller looks its channel up.

use std::collections::VecDeque;

use quorate_base::types::SessionId;
use quorate_transport::channel::table::ChannelIndex;

/// It has at most one place for each channel index, so it never allocates.
#[derive(Debug)]
pub(crate) struct SessionQueue {
    order: VecDeque<ChannelIndex>,
    /// By channel index, the session that has its place.
    sessions: Box<[Option<SessionId>]>,
}

impl SessionQueue {
    pub(crate) fn new(channels: usize) -> Self {
        Self { order: VecDeque::with_capacity(channels), sessions: vec![None; channels].into() }
    }

    /// Does nothing if the session has a place. It takes over that of a closed channel with this index.
    pub(crate) fn join(&mut self, channel: ChannelIndex, session: SessionId) {
        if self.sessions[channel.0 as usize].replace(session).is_none() {
            self.order.push_back(channel);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<SessionId> {
        self.sessions[self.order.pop_front()?.0 as usize].take()
    }

    pub(crate) fn contains(&self, channel: ChannelIndex, session: SessionId) -> bool {
        self.sessions[channel.0 as usize] == Some(session)
    }

    pub(crate) fn clear(&mut self) {
        while self.pop().is_some() {}
    }

    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}
