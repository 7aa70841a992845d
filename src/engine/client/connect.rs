//! How a client finds the leader: hello to the one it believes in, then to all, at growing intervals; redirects are
//! followed at once, but not in circles. A leader that is named and does not answer may be out of reach: then a node that
//! named it is asked to pass on what client and leader say to each other, in turn with asking all.
//!
//! Changing between these routes starts a new epoch, which invalidates the answers that are still in flight. The search
//! therefore keeps each route for at least two round trips.

use core::net::SocketAddr;

use quorate_base::limits::{LEADER_TIMEOUT_NS_DEFAULT, scaled_wait_ns};
use quorate_base::types::Nanos;
use quorate_transport::stream::round_trip;

/// First wait for an answer to a hello, in nanoseconds; it doubles with each round.
const WAIT_MIN_NS: u64 = Nanos::MILLISECOND;
/// For as many rounds it doubles, and then stays for as long as an election takes: whoever lost a leader finds the next one
/// soon.
const ROUNDS_QUICK: u32 = 4;
/// See [`ROUNDS_QUICK`].
const ROUNDS_STEADY: u32 = 5;
/// Longest wait, in nanoseconds.
const WAIT_MAX_NS: u64 = 500 * Nanos::MILLISECOND;
/// Redirects followed between two rounds. The same limit applies to invitations.
const REDIRECTS_MAX: u32 = 4;
/// A node that passes on is given at least so long, ns: its leader may be far.
const WAIT_THROUGH_NS: u64 = 50 * Nanos::MILLISECOND;

/// The search.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Search {
    /// Names the channel that the welcome begins: the same as long as the same way is tried, so that a welcome to any of its
    /// hellos will do. To the leader each way is an address of its own: the last one to be tried must win.
    pub(crate) epoch: u64,
    /// Who is asked to pass on, in this round.
    through: Option<SocketAddr>,
    /// Who may be asked next, because it named a leader.
    forwarder: Option<SocketAddr>,
    /// Who was asked last.
    tried: Option<SocketAddr>,
    /// How long after the first redirect one is asked, ns; `u64::MAX`: never.
    forward_after_ns: u64,
    forward_at: Option<Nanos>,
    /// Whom to ask first.
    preferred: Option<SocketAddr>,
    round: u32,
    redirects: u32,
    invitations: u32,
    next: Nanos,
    leader_timeout_ns: u64,
    /// When the first hello was sent.
    began: Option<Nanos>,
    /// The round trip of the last channel, or an upper bound from the answers to this search.
    round_trip_ns: Option<u64>,
    /// The route does not change before this time.
    held_until: Nanos,
}

/// Whom to say hello to now.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Ask {
    One(SocketAddr),
    All,
    /// This one, to pass on what is said.
    Through(SocketAddr),
}

impl Search {
    /// A search that begins at `now`.
    pub(crate) fn new(
        now: Nanos,
        epoch: u64,
        preferred: Option<SocketAddr>,
        forward_after_ns: u64,
    ) -> Self {
        let (through, forwarder, tried, forward_at) = (None, None, None, None);
        Self {
            epoch,
            through,
            forwarder,
            tried,
            forward_after_ns,
            forward_at,
            preferred,
            round: 0,
            redirects: 0,
            invitations: 0,
            next: now,
            leader_timeout_ns: LEADER_TIMEOUT_NS_DEFAULT,
            began: None,
            round_trip_ns: None,
            held_until: Nanos(0),
        }
    }
    /// Shortens the waits during an election to suit the group's leader timeout.
    pub(crate) fn with_leader_timeout(self, leader_timeout_ns: u64) -> Self {
        Self { leader_timeout_ns, ..self }
    }
    /// Starts with the round trip of the last channel, if there was one.
    pub(crate) fn with_round_trip(self, round_trip_ns: Option<u64>) -> Self {
        Self { round_trip_ns, ..self }
    }
    /// An upper bound of the round trip to a node whose answer arrives now. An answer does not say
    /// which hello it belongs to, so the bound counts from the first one.
    pub(crate) fn round_trip_bound_ns(&self, now: Nanos) -> u64 {
        self.began.map_or(0, |began| now.since(began)).min(round_trip::LONGEST_NS)
    }
    /// Notes an answer of any node. The first one estimates the round trip of a new client.
    pub(crate) fn on_answer(&mut self, now: Nanos) {
        self.round_trip_ns = self.round_trip_ns.or(Some(self.round_trip_bound_ns(now)));
    }
    /// Notes an answer of the leader that does not end the search: an invitation, or the welcome to an
    /// earlier epoch. The leader may be much further away than the nodes that answered first.
    pub(crate) fn on_answer_of_leader(&mut self, now: Nanos) {
        self.round_trip_ns = Some(self.round_trip_bound_ns(now));
        self.hold(now);
    }
    /// Notes that the leader behind `from` has no quorum. If `from` forwards, no other answer is in flight, and
    /// the invitations of a deposed leader must not keep the search on that route.
    pub(crate) fn on_no_quorum(&mut self, now: Nanos, from: SocketAddr) {
        if self.through == Some(from) {
            self.held_until = now;
        }
    }
    /// Keeps the current route until a hello that is sent now can have been answered.
    fn hold(&mut self, now: Nanos) {
        self.held_until = self.held_until.max(now.plus(2 * self.round_trip_ns.unwrap_or(0)));
    }
    /// Alternates between asking all members and asking one to forward, once forwarding is due.
    fn choose_route(&mut self, now: Nanos) {
        let before = self.through.take();
        if self.forward_at.is_some_and(|at| now >= at) {
            self.through = self.forwarder.take();
        }
        if self.through != before {
            self.epoch += 1;
            self.hold(now);
        }
    }
    /// Who passes on what is said now.
    pub(crate) fn through(&self) -> Option<SocketAddr> {
        self.through
    }
    /// When [`Search::poll`] has something to say.
    pub(crate) fn deadline(&self) -> Nanos {
        self.next
    }
    /// Whom to ask now, if it is time. `random` spreads the clients of a group that lost its leader.
    pub(crate) fn poll(&mut self, now: Nanos, random: u64) -> Option<Ask> {
        if now < self.next {
            return None;
        }
        let later = self.round.saturating_sub(ROUNDS_QUICK + ROUNDS_STEADY);
        let quick = WAIT_MIN_NS << self.round.min(ROUNDS_QUICK);
        let wait = (scaled_wait_ns(quick, self.leader_timeout_ns) << later.min(9)).min(WAIT_MAX_NS);
        self.next = now.plus(wait * 3 / 4 + random % (wait / 2));
        (self.redirects, self.invitations) = (0, 0);
        self.began.get_or_insert(now);
        let first = self.round == 0;
        self.round += 1;
        if now >= self.held_until {
            self.choose_route(now);
        }
        if let Some(forwarder) = self.through {
            self.tried = Some(forwarder);
            self.next = self.next.max(now.plus(WAIT_THROUGH_NS));
            return Some(Ask::Through(forwarder));
        }
        Some(match self.preferred.take() {
            Some(address) if first => Ask::One(address),
            _ => Ask::All,
        })
    }
    /// A node wants to hear the hello again at once: whom to say it to, unless that has been tried too often, or is no longer
    /// the way.
    pub(crate) fn on_invitation(&mut self, now: Nanos, from: SocketAddr) -> Option<Ask> {
        self.on_answer_of_leader(now);
        if self.invitations >= REDIRECTS_MAX
            || self.through.is_some_and(|forwarder| forwarder != from)
        {
            return None;
        }
        self.invitations += 1;
        Some(self.through.map_or(Ask::One(from), Ask::Through))
    }
    /// A node named the leader: whom to ask now, unless too many have been believed.
    pub(crate) fn on_redirect(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        leader: SocketAddr,
    ) -> Option<Ask> {
        if self.through.is_some() {
            return None; // asked now, the leader would know this channel at two addresses
        }
        // Another one than last time, if there is one.
        if self.forwarder.is_none_or(|forwarder| Some(forwarder) == self.tried) {
            self.forwarder = Some(from);
        }
        if self.forward_at.is_none() {
            self.forward_at = Some(Nanos(now.0.saturating_add(self.forward_after_ns)));
            self.hold(now);
        }
        if self.redirects >= REDIRECTS_MAX {
            return None;
        }
        self.redirects += 1;
        Some(Ask::One(leader))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn the_preferred_node_first_then_all_at_growing_intervals() {
        let mut search = Search::new(Nanos(0), 1, Some(address(7)), u64::MAX);
        assert_eq!(search.poll(Nanos(0), 5), Some(Ask::One(address(7))));
        let mut last = 0;
        for round in 1..20 {
            let due = search.deadline();
            assert_eq!(search.poll(Nanos(due.0 - 1), 5), None);
            assert_eq!(search.poll(due, 5), Some(Ask::All));
            let wait = search.deadline().since(due);
            assert!(wait >= last && wait <= WAIT_MAX_NS, "round {round}: {wait}");
            last = wait;
        }
        assert!(last > WAIT_MAX_NS / 2);
    }

    #[test]
    fn search_leaves_a_forwarder_whose_leader_invites_and_has_no_quorum() {
        let mut search = Search::new(Nanos(0), 1, None, 0);
        search.poll(Nanos(0), 0);
        search.on_redirect(Nanos(0), address(1), address(9));
        let now = Nanos(Nanos::SECOND);
        assert_eq!(search.poll(now, 0), Some(Ask::Through(address(1))));
        search.on_invitation(now, address(1));
        // A late refusal from another node says nothing about this route.
        search.on_no_quorum(now, address(2));
        let now = search.deadline();
        assert_eq!(search.poll(now, 0), Some(Ask::Through(address(1))));
        search.on_invitation(now, address(1));
        search.on_no_quorum(now, address(1));
        assert_eq!(search.poll(search.deadline(), 0), Some(Ask::All));
    }

    #[test]
    fn redirects_are_followed_but_not_in_circles() {
        let mut search = Search::new(Nanos(0), 1, None, u64::MAX);
        assert_eq!(search.poll(Nanos(0), 0), Some(Ask::All));
        for _ in 0..REDIRECTS_MAX {
            assert_eq!(
                search.on_redirect(Nanos(0), address(1), address(9)),
                Some(Ask::One(address(9)))
            );
        }
        assert_eq!(search.on_redirect(Nanos(0), address(1), address(9)), None);
        let due = search.deadline();
        assert_eq!(search.poll(due, 0), Some(Ask::All));
        assert!(search.on_redirect(Nanos(0), address(1), address(9)).is_some());
    }

    #[test]
    fn a_node_that_names_a_leader_out_of_reach_is_asked_to_pass_on_and_another_one_the_next_time() {
        let after = 20 * Nanos::MILLISECOND;
        let mut search = Search::new(Nanos(0), 1, None, after);
        let (mut asked, mut epochs) = (Vec::new(), vec![1]);
        while asked.len() < 3 {
            let now = search.deadline();
            let ask = search.poll(now, 0).expect("it is time");
            if let Ask::Through(node) = ask {
                assert!(now.0 >= after, "first it is left to the redirect");
                assert!(search.deadline() >= now.plus(WAIT_THROUGH_NS));
                assert_eq!(search.through(), Some(node));
                assert_eq!(search.on_redirect(now, address(1), address(9)), None);
                asked.push(node);
            } else {
                assert_eq!((ask, search.through()), (Ask::All, None), "in turn with all");
                for node in [1, 2] {
                    search.on_redirect(now, address(node), address(9));
                }
            }
            if Some(&search.epoch) != epochs.last() {
                epochs.push(search.epoch);
            }
        }
        assert_eq!(asked, [address(1), address(2), address(1)]);
        assert_eq!(epochs, [1, 2, 3, 4, 5, 6], "each way has a lane of its own");
    }

    #[test]
    fn nobody_is_asked_to_pass_on_by_a_client_that_does_not_want_it() {
        let mut search = Search::new(Nanos(0), 1, None, u64::MAX);
        for _ in 0..100 {
            let now = search.deadline();
            assert_eq!(search.poll(now, 0), Some(Ask::All));
            search.on_redirect(now, address(1), address(9));
        }
        assert_eq!(search.epoch, 1);
    }
}
