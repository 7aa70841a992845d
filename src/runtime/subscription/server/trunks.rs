//! The connections that carry many subscriptions. Each branch is served like any other peer.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use mio::Token;

use super::{Server, candidate};
use crate::subscription::peer::Peer;
use quorate_base::types::Nanos;
use quorate_io::net::eviction;
use quorate_sdk::subscription::trunk::{Branch, News, Trunk};
use quorate_subscription::server::{Connection, LAG_WAIT_NS};

/// A trunk takes one place of `output.subscribers_max`. All trunks together may have this many
/// branches for each place.
const BRANCHES_PER_PLACE: usize = 16;
/// Beyond that, as many more are for the trunks that have less than a quarter of them. So the viewers behind an HTTP
/// gateway do not lock a FIX gateway out.
const SMALL_TRUNK_DIVISOR: usize = 4;
/// The trunks on which nobody has logged in, and the branches of each.
const ANONYMOUS_TRUNKS_MAX: usize = 32;
const ANONYMOUS_BRANCHES_MAX: usize = 64;

struct Line {
    trunk: Trunk,
    address: SocketAddr,
    subscriptions: usize,
    /// When it was opened, or last had a subscription.
    used_at: Nanos,
}

#[derive(Default)]
pub(super) struct Trunks {
    lines: BTreeMap<Token, Line>,
    /// The peers that are branches.
    branches: usize,
    news: Vec<News>,
}

impl Trunks {
    pub(super) fn wake(&mut self, token: Token) {
        if let Some(line) = self.lines.get_mut(&token) {
            line.trunk.wake();
        }
    }

    pub(super) fn can_receive(&self) -> bool {
        self.lines.values().any(|line| line.trunk.can_receive())
    }

    /// Whether the peer's trunk has a place already.
    pub(super) fn has_place(&self, peer: &Peer) -> bool {
        peer.trunk.and_then(|it| self.lines.get(&it)).is_some_and(|line| line.subscriptions > 0)
    }

    pub(super) fn subscribed(&mut self, peer: &Peer) {
        if let Some(line) = peer.trunk.and_then(|it| self.lines.get_mut(&it)) {
            line.subscriptions += 1;
        }
    }

    pub(super) fn forget(&mut self, peer: &Peer) {
        self.branches -= usize::from(peer.trunk.is_some());
        if let Some(line) = peer.trunk.and_then(|it| self.lines.get_mut(&it)) {
            line.subscriptions -= usize::from(peer.subscription.is_some());
        }
    }

    fn in_use(&self) -> impl Iterator<Item = &Line> {
        self.lines.values().filter(|line| line.subscriptions > 0)
    }

    fn close(&mut self, token: Token) {
        if let Some(line) = self.lines.remove(&token) {
            line.trunk.announce_end(&mut self.news);
        }
    }
}

impl Server {
    /// The open TCP connections.
    pub(super) fn connections(&self) -> usize {
        self.peers.len() - self.trunks.branches + self.trunks.lines.len()
    }

    /// The TCP connections on which somebody has logged in.
    pub(super) fn places(&self) -> usize {
        self.peers.len() - self.trunks.branches - self.anonymous.len()
            + self.trunks.in_use().count()
    }

    /// Takes the socket of a peer that has ended, and keeps it if the peer has asked for a trunk.
    pub(super) fn adopt(&mut self, token: Token, peer: Peer, now: Nanos) {
        if !peer.connection.wants_trunk() || peer.trunk.is_some() {
            return;
        }
        let (address, trunk) = (peer.address, Trunk::accept(peer.into_socket()));
        self.trunks.lines.insert(token, Line { trunk, address, subscriptions: 0, used_at: now });
        let anonymous = self.trunks.lines.iter().filter(|(_, line)| line.subscriptions == 0);
        let candidates =
            anonymous.map(|(token, it)| candidate(*token, it.address, now.since(it.used_at)));
        if candidates.clone().count() > ANONYMOUS_TRUNKS_MAX
            && let Some(victim) = eviction::victim(candidates)
        {
            self.trunks.close(victim.key);
        }
    }

    /// Passes what has arrived to the branches, and answers the logins of new ones.
    pub(super) fn read_trunks(&mut self, now: Nanos) {
        let mut last = Token(0);
        while let Some((&token, line)) = self.trunks.lines.range_mut(Token(last.0 + 1)..).next() {
            last = token;
            if line.trunk.receive(&mut self.trunks.news).is_err() {
                self.trunks.close(token);
            }
            self.take_news(Some(token), now);
        }
    }

    /// Writes what the branches have queued, and closes the trunks on which nobody logs in.
    pub(super) fn write_trunks(&mut self, now: Nanos) {
        let Trunks { lines, news, .. } = &mut self.trunks;
        let timeout_ns = self.settings.timeouts.login_ns + LAG_WAIT_NS;
        lines.retain(|_, line| {
            if line.subscriptions > 0 {
                line.used_at = now;
            }
            let stays = line.trunk.send(news).is_ok() && now.since(line.used_at) < timeout_ns;
            if !stays {
                line.trunk.announce_end(news);
            }
            stays
        });
        self.take_news(None, now);
    }

    /// `trunk` is the one that may have new branches.
    fn take_news(&mut self, trunk: Option<Token>, now: Nanos) {
        let mut news = core::mem::take(&mut self.trunks.news);
        // They count as branches of their trunk already.
        let mut waiting = news.iter().filter(|it| matches!(it, News::Opened(_))).count();
        for it in news.drain(..) {
            match it {
                News::Ready(token) => {
                    if let Some(peer) = self.peers.get_mut(&token) {
                        peer.wake();
                        self.runnable.insert(token);
                    }
                }
                News::Opened(branch) => {
                    waiting -= 1;
                    if let Some(trunk) = trunk {
                        self.add_branch(trunk, branch, waiting, now);
                    }
                }
            }
        }
        // Serving a new branch may have closed a trunk.
        news.append(&mut self.trunks.news);
        self.trunks.news = news;
    }

    /// `waiting` later branches of the trunk have not been added yet.
    fn add_branch(&mut self, trunk: Token, mut branch: Branch, waiting: usize, now: Nanos) {
        let Some(line) = self.trunks.lines.get(&trunk) else { return };
        let (count, limit) = if line.subscriptions == 0 {
            (line.trunk.branch_count(), ANONYMOUS_BRANCHES_MAX)
        } else {
            let count = self.trunks.in_use().map(|line| line.trunk.branch_count()).sum();
            let limit = BRANCHES_PER_PLACE * self.capacity.subscribers;
            let is_small = line.trunk.branch_count() - waiting <= limit / SMALL_TRUNK_DIVISOR;
            (count, if is_small { 2 * limit } else { limit })
        };
        let token = Token(self.last_token.0 + 1);
        self.last_token = token;
        branch.set_token(token);
        let connection = Connection::new(self.settings.timeouts, now);
        let mut peer = Peer::new(line.address, Box::new(branch), connection);
        peer.trunk = Some(trunk);
        self.trunks.branches += 1;
        if count - waiting > limit {
            let text =
                format!("the node's trunks have {limit} subscriptions (output.subscribers_max)");
            let is_anonymous = line.subscriptions == 0;
            let text =
                if is_anonymous { "too many connections are waiting to log in" } else { &text };
            return self.turn_away(token, peer, text, now);
        }
        self.peers.insert(token, peer);
        self.serve(token, now);
    }
}
