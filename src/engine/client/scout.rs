//! Finds a new leader while the channel to a silent one stays open.
//!
//! The client sends an empty heartbeat of its channel to the other members. A follower answers with
//! a redirect and a leader with a refusal, and both answers name a term. Only a term newer than the
//! channel's makes the client leave, so a slow leader costs a few datagrams and no reconnect.
//!
//! It also knows the channel's round trip, by which a distant client extends its timeouts.

use core::net::SocketAddr;

use zerocopy::IntoBytes;

use quorate_base::limits::{LEADER_TIMEOUT_NS_DEFAULT, scaled_wait_ns};
use quorate_base::types::{Leadership, Nanos, SessionId};
use quorate_transport::ChannelEnd;
use quorate_transport::channel::redirect::parse_redirect;
use quorate_transport::stream::datagram::{ChannelHeader, DatagramHeader, DatagramKind, FLAG_LANE};
use quorate_transport::stream::network::{Destination, Network};

/// Silence before the first question, at the default leader timeout. No election ends sooner.
const SILENCE_NS: u64 = 18 * Nanos::MILLISECOND;
/// Questions are repeated after this fraction of the silence so far.
const REPEAT_PARTS: u64 = 12;
/// Wait before a new channel after a temporary refusal, at the default leader timeout.
const RETRY_NS: u64 = 5 * Nanos::MILLISECOND;

/// What the last welcome said about the leader, and when the other members were last asked.
#[derive(Debug)]
pub(super) struct Scout {
    leadership: Leadership,
    leader_timeout_ns: u64,
    silence_ns: u64,
    asked_at: Option<Nanos>,
    /// The shortest time in which the node has answered on this channel or in its handshake. It is
    /// valid from the welcome on, whereas the channel's smoothed estimate needs many samples to follow
    /// a longer path. `None` before the first welcome.
    shortest_ns: Option<u64>,
}

impl Scout {
    /// Before the first welcome.
    pub(super) fn new() -> Self {
        Self::with(Leadership::default(), LEADER_TIMEOUT_NS_DEFAULT)
    }

    /// For the channel that this welcome opens. A leader timeout of 0 stands for the default.
    /// `handshake_ns` is an upper bound of the round trip.
    pub(super) fn welcomed(header: &DatagramHeader, handshake_ns: u64) -> Self {
        let sent = header.position.get();
        let timeout_ns = if sent == 0 { LEADER_TIMEOUT_NS_DEFAULT } else { sent };
        Self { shortest_ns: Some(handshake_ns), ..Self::with(header.leadership(), timeout_ns) }
    }

    fn with(leadership: Leadership, leader_timeout_ns: u64) -> Self {
        let silence_ns = scaled_wait_ns(SILENCE_NS, leader_timeout_ns);
        Self { leadership, leader_timeout_ns, silence_ns, asked_at: None, shortest_ns: None }
    }

    /// Whether the handshake took so long that the round trip should be measured at once. The cause
    /// may have been an election, which must not lengthen the timeouts.
    pub(super) fn needs_measurement(&self) -> bool {
        self.shortest_ns.is_some_and(|shortest_ns| shortest_ns > SILENCE_NS)
    }

    /// Measures the round trip by a status that `end` has just taken.
    pub(super) fn on_status(&mut self, now: Nanos, end: &ChannelEnd) {
        if let Some(sent) = end.sender().last_echo(0) {
            self.shortest_ns = self.shortest_ns.min(Some(now.since(sent)));
        }
    }

    /// The round trip to the node of the current or last channel.
    pub(super) fn round_trip_ns(&self, end: &ChannelEnd) -> Option<u64> {
        Some(self.shortest_ns?.max(end.sender().round_trip(0).smoothed_ns()))
    }

    pub(super) fn leadership(&self) -> Leadership {
        self.leadership
    }

    pub(super) fn leader_timeout_ns(&self) -> u64 {
        self.leader_timeout_ns
    }

    /// The shortest silence after which the other members are asked.
    pub(super) fn silence_ns(&self) -> u64 {
        self.silence_ns
    }

    /// The wait before a new channel after a temporary refusal.
    pub(super) fn retry_ns(&self) -> u64 {
        scaled_wait_ns(RETRY_NS, self.leader_timeout_ns)
    }

    /// When to ask next, if a reply has been awaited since `waits_since`.
    pub(super) fn due(&self, end: &ChannelEnd, waits_since: Nanos) -> Nanos {
        let since = end.heard().max(waits_since);
        match self.asked_at.filter(|at| *at > since) {
            Some(at) => at.plus((at.since(since) / REPEAT_PARTS).max(Nanos::MILLISECOND)),
            None => since.plus(self.silence_ns).plus(end.sender().round_trip(0).smoothed_ns()),
        }
    }

    /// Asks every member except the channel's peer.
    pub(super) fn ask(
        &mut self,
        now: Nanos,
        end: &ChannelEnd,
        template: &DatagramHeader,
        members: &[SocketAddr],
        network: &mut impl Network,
    ) {
        self.asked_at = Some(now);
        let others = members.iter().copied().filter(|member| *member != end.peer());
        ask_about_channel(end.session(), end.epoch(), others, template, &[], network);
    }

    /// Whether other members may send datagrams about this channel.
    pub(super) fn has_asked(&self) -> bool {
        self.asked_at.is_some()
    }

    /// The address of a newer leader, if another member's answer reveals one.
    pub(super) fn successor(
        &self,
        from: SocketAddr,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
    ) -> Option<SocketAddr> {
        let theirs = header.leadership();
        if theirs.generation != self.leadership.generation || theirs <= self.leadership {
            return None;
        }
        match kind {
            DatagramKind::Redirect => parse_redirect(body).ok()?,
            DatagramKind::Refuse => Some(from),
            _ => None,
        }
    }
}

/// Sends a heartbeat of a channel to `nodes`. One that does not serve the channel redirects or refuses.
pub(super) fn ask_about_channel(
    session: SessionId,
    epoch: u64,
    nodes: impl Iterator<Item = SocketAddr>,
    template: &DatagramHeader,
    padding: &[u8],
    network: &mut impl Network,
) {
    let channel = ChannelHeader { session: session.0.into(), epoch: epoch.into() };
    let mut header = *template;
    header.kind = DatagramKind::Heartbeat as u8;
    header.flags |= FLAG_LANE;
    for node in nodes {
        network.send(Destination::Address(node), &header, channel.as_bytes(), padding);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::types::{GroupId, Term};
    use quorate_transport::EndSettings;

    const MS: u64 = Nanos::MILLISECOND;

    fn header(term: u32, leader_timeout_ns: u64) -> DatagramHeader {
        let leadership = Leadership { term: Term(term), ..Leadership::default() };
        let mut header = DatagramHeader::new(DatagramKind::Welcome, GroupId(1), None, leadership);
        header.position = leader_timeout_ns.into();
        header
    }

    #[test]
    fn only_an_answer_with_a_newer_term_names_a_successor() {
        let scout = Scout::welcomed(&header(4, 0), 0);
        let from = SocketAddr::from(([127, 0, 0, 1], 1));
        let named = |term, kind, body: &[u8]| scout.successor(from, &header(term, 0), kind, body);
        assert_eq!(named(4, DatagramKind::Redirect, b"127.0.0.1:2"), None);
        assert_eq!(named(3, DatagramKind::Refuse, b""), None);
        assert_eq!(named(5, DatagramKind::Redirect, b""), None);
        assert_eq!(named(5, DatagramKind::Redirect, b"127.0.0.1:2"), "127.0.0.1:2".parse().ok());
        assert_eq!(named(5, DatagramKind::Refuse, b""), Some(from));
    }

    #[test]
    fn waits_shrink_with_the_leader_timeout_and_never_grow() {
        let end = ChannelEnd::new(&EndSettings::default(), 0, 1);
        let waits = |timeout_ms| {
            let scout = Scout::welcomed(&header(1, timeout_ms * MS), 0);
            (scout.due(&end, Nanos(0)).0 / MS, scout.retry_ns() / MS)
        };
        assert_eq!([0, 150, 60_000].map(waits), [(18, 5); 3]);
        assert_eq!([50, 3].map(waits), [(6, 1), (1, 1)]);
    }
}
