//! Decides when a client whose traffic a follower forwards can go to the leader directly again.
//!
//! A short stall of the leader is enough to start forwarding, so the client keeps asking all members about a
//! channel that cannot exist. A follower names the leader, and the leader refuses. The question does not
//! disturb the open channel. It goes in several full datagrams, and the leader must refuse each of them,
//! so that the client does not leave a working follower for a path that loses many datagrams or the large ones.

use core::net::SocketAddr;

use quorate_base::types::{Leadership, Nanos, SessionId};
use quorate_transport::channel::redirect::parse_redirect;
use quorate_transport::stream::datagram::{DatagramHeader, DatagramKind};

/// The session that the questions name. No session has this id.
pub(super) const NO_SESSION: SessionId = SessionId(0);
/// The datagrams of one question.
pub(super) const COPIES: u32 = 8;
/// The wait before the first question. It doubles with each one, so a path that comes and goes is seldom tried.
const WAIT_MIN_NS: u64 = Nanos::SECOND;
const WAIT_MAX_NS: u64 = 16 * Nanos::SECOND;
/// The wait starts again from its minimum once no question has been asked for this long.
const MEMORY_NS: u64 = 60 * Nanos::SECOND;
const NEVER: Nanos = Nanos(u64::MAX);

#[derive(Debug)]
pub(super) struct Detour {
    /// When to ask next. It is [`NEVER`] unless the last channel went through a follower.
    due: Nanos,
    wait_ns: u64,
    asked_at: Nanos,
    /// The leader's answers since then.
    refusals: u32,
    /// The leader that a follower has named. The client's list of members may lack it.
    named: Option<SocketAddr>,
}

impl Detour {
    pub(super) fn new() -> Self {
        Self { due: NEVER, wait_ns: WAIT_MIN_NS, asked_at: Nanos(0), refusals: 0, named: None }
    }

    /// Whether the last channel went through a follower.
    pub(super) fn is_taken(&self) -> bool {
        self.due != NEVER
    }

    /// Notes a channel that begins through a follower.
    pub(super) fn begin(&mut self, now: Nanos) {
        if now.since(self.asked_at) >= MEMORY_NS {
            self.wait_ns = WAIT_MIN_NS;
        }
        self.due = now.plus(self.wait_ns);
    }

    pub(super) fn end(&mut self) {
        self.due = NEVER;
    }

    #[inline]
    pub(super) fn due(&self) -> Nanos {
        self.due
    }

    /// Returns whom to ask now, and schedules the next question.
    pub(super) fn ask(
        &mut self,
        now: Nanos,
        members: &[SocketAddr],
    ) -> impl Iterator<Item = SocketAddr> {
        self.asked_at = now;
        self.refusals = 0;
        self.wait_ns = (2 * self.wait_ns).min(WAIT_MAX_NS);
        self.due = now.plus(self.wait_ns);
        let unlisted = self.named.filter(|leader| !members.contains(leader));
        members.iter().copied().chain(unlisted)
    }

    /// Takes an answer to a question. Returns whether its sender leads the open channel, and has answered every copy.
    pub(super) fn finds_leader(
        &mut self,
        channel: Leadership,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
    ) -> bool {
        if !self.is_taken() || header.leadership() != channel {
            return false;
        }
        if kind == DatagramKind::Redirect {
            self.named = parse_redirect(body).ok().flatten();
        }
        let is_refusal = kind == DatagramKind::Refuse;
        self.refusals = self.refusals.saturating_add(is_refusal.into());
        is_refusal && self.refusals == COPIES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::types::{GroupId, Term};

    const SECOND: u64 = Nanos::SECOND;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn answer(detour: &mut Detour, term: u32, kind: DatagramKind, body: &[u8]) -> bool {
        let leadership = |term| Leadership { term: Term(term), ..Leadership::default() };
        let header = DatagramHeader::new(kind, GroupId(1), None, leadership(term));
        detour.finds_leader(leadership(4), &header, kind, body)
    }

    #[test]
    fn questions_grow_rarer_until_the_direct_path_has_held_for_a_minute() {
        let mut detour = Detour::new();
        detour.begin(Nanos(0));
        let asked = [(); 6].map(|()| {
            let now = detour.due();
            assert_eq!(detour.ask(now, &[address(1)]).count(), 1);
            now.0 / SECOND
        });
        assert_eq!(asked, [1, 3, 7, 15, 31, 47]);
        for (now, due) in [(106, 122), (107, 108)] {
            detour.end();
            detour.begin(Nanos(now * SECOND));
            assert_eq!(detour.due(), Nanos(due * SECOND));
        }
    }

    #[test]
    fn leader_of_a_forwarded_channel_must_refuse_every_copy_of_one_question() {
        let mut detour = Detour::new();
        let refuse = |detour: &mut Detour, term, copies| {
            (0..copies).any(|_| answer(detour, term, DatagramKind::Refuse, b""))
        };
        detour.begin(Nanos(0));
        detour.end();
        assert!(!refuse(&mut detour, 4, COPIES));
        detour.begin(Nanos(0));
        assert!(!refuse(&mut detour, 3, COPIES));
        assert!(!refuse(&mut detour, 4, COPIES - 1));
        assert_eq!(detour.ask(Nanos(0), &[]).count(), 0);
        assert!(!refuse(&mut detour, 4, COPIES - 1));
        assert!(!answer(&mut detour, 4, DatagramKind::Redirect, b"127.0.0.1:2"));
        assert!(refuse(&mut detour, 4, 1));
    }

    #[test]
    fn leader_that_is_not_listed_is_asked_too() {
        let mut detour = Detour::new();
        detour.begin(Nanos(0));
        answer(&mut detour, 4, DatagramKind::Redirect, b"127.0.0.1:2");
        for members in [&[address(1)][..], &[address(1), address(2)]] {
            assert_eq!(detour.ask(Nanos(0), members).collect::<Vec<_>>(), [address(1), address(2)]);
        }
    }
}
