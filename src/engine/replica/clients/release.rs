//! Frees the stored replies of idle sessions.
//!
//! Only a command entry can tell the session table which replies its client has. For an idle session
//! the leader appends one itself: an empty batch under the number of the last applied command. Every
//! release treats that as a resent command, so the service sees nothing, and all replies but the last
//! are dropped. The leader does this only while space is short, so most logs have no such entry, and
//! a client that takes a session over usually finds more replies.
//!
//! From feature level 11 the entry also drops the last reply if that is large, and half of the space
//! is in use. Otherwise a few idle sessions could hold all of it.
//!
//! # Invariants
//!
//! * Only replies that the session's client has received are released.
//! * The entry never has a new number: the session has applied that command before it is appended.

use zerocopy::IntoBytes;

use super::Clients;
use crate::core::{Core, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::types::ClientSequence;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::network::Network;

/// The channels that one call looks at.
const LOOKS: usize = 128;
/// A last reply of up to this size is always kept, for a client that takes the session over.
const LAST_REPLY_BYTES_MAX: usize = 4096;

impl Clients {
    /// The entry for a channel whose session is idle and has replies to release.
    fn release_entry(
        &self,
        channel: ChannelIndex,
        state: &State<impl Service>,
    ) -> Option<CommandPrefix> {
        let sessions = state.sessions();
        let channels = &self.channels;
        let ingress = &self.ingress[channel.0 as usize];
        let info = sessions.info(ingress.session)?;
        if channels.find(ingress.session) != Some(channel)
            || ingress.appended > info.last
            || ingress.closing
            || ingress.comparison.is_some_and(|it| it.mismatched)
        {
            return None;
        }
        // A client with a channel of its own delivers a reply before it acknowledges the bytes.
        let end = channels.end(channel);
        let has_all = channels.is_direct(channel)
            && ingress.answered == Some(info.last)
            && end.acknowledged() == end.sender().tail();
        let received = if has_all { info.last } else { ingress.confirmed };
        let keeps_last = !Capability::LastReplyRelease.is_enabled_at(state.feature_level())
            || !sessions.is_very_short_of_reply_space()
            || sessions
                .reply(info.id, info.last)
                .is_none_or(|it| it.length <= LAST_REPLY_BYTES_MAX);
        let through = received.0.min(info.last.0.saturating_sub(keeps_last.into()));
        (through > info.forgotten_through.max(ingress.released).0).then(|| CommandPrefix {
            session: ingress.session.0.into(),
            client_sequence: info.last.0.into(),
            received_through: through.into(),
        })
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Looks at the next few channels, and releases the replies that their clients have received.
    #[cold]
    pub(super) fn release_replies(&mut self, now: Now) {
        let accepts = matches!(&self.work, Work::Leader(leading) if leading.accepts(now.at));
        if !accepts {
            return;
        }
        let count = self.clients.ingress.len();
        for _ in 0..LOOKS.min(count) {
            let index = (self.clients.release_cursor + 1) % count;
            self.clients.release_cursor = index;
            let channel = ChannelIndex(index as u32);
            let Some(entry) = self.clients.release_entry(channel, &self.state) else {
                continue;
            };
            if !self.append_entry(now, Kind::CommandBatch, &[entry.as_bytes()]) {
                return;
            }
            self.clients.ingress[index].released = ClientSequence(entry.received_through.get());
        }
    }
}
