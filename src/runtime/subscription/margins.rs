//! How close retention has come to each subscriber, including those that have disconnected.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::access::{Access, User};
use super::peer::Peer;
use super::positions::{Position, PositionFile};
use quorate_admin::telemetry::subscribers::{Label, Measured};
use quorate_base::types::{Generation, Nanos};
use quorate_io::clock::wall_time;
use quorate_journal::output::{Margin, OutputReader};

/// Disconnected subscribers that are remembered. One more replaces the one that left first.
const ABSENT_MAX: usize = 1024;
/// How long an absent subscriber is remembered after it has lost messages.
const LOST_NS: u64 = 24 * 3600 * Nanos::SECOND;
/// Each measurement may search index files, while other subscribers wait.
const MEASURED_PER_TICK: usize = 16;
/// How often the positions are saved while the same subscribers stay connected.
const SAVE_NS: u64 = 10 * Nanos::SECOND;

struct Known {
    /// That of the connection that is furthest behind.
    position: Position,
    /// It has an identity or has resumed from a position, which a passing reader does not.
    will_return: bool,
    seen_at: Nanos,
    is_connected: bool,
    margin: Option<Margin>,
}

impl Known {
    const fn new(position: Position, seen_at: Nanos) -> Self {
        Self { position, will_return: false, seen_at, is_connected: false, margin: None }
    }
}

pub(super) struct Margins {
    known: BTreeMap<Label, Known>,
    /// The node's generation at the last tick.
    generation: Generation,
    file: PositionFile,
    save_at: Nanos,
    /// What the current round has yet to measure.
    due: Vec<Label>,
    round_at: Nanos,
}

impl Margins {
    /// Starts with the subscribers that the node had before, all of them absent.
    pub(super) fn open(data_dir: &Path) -> Self {
        let (file, positions) = PositionFile::open(data_dir);
        let known = positions.into_iter().map(|position| {
            let known = Known { will_return: true, ..Known::new(position, Nanos(0)) };
            ((position.login.map(|login| login.name()), position.stream), known)
        });
        Self {
            known: known.collect(),
            generation: Generation::default(),
            file,
            save_at: Nanos(0),
            due: Vec::new(),
            round_at: Nanos(0),
        }
    }

    /// Saves the last positions when the node ends.
    pub(super) fn close<'a>(mut self, peers: impl Iterator<Item = &'a Peer>, now: Nanos) {
        peers.for_each(|peer| self.note(peer, now));
        self.file.finish();
        self.save();
        self.file.finish();
    }

    /// Returns a problem with the file of positions, once.
    pub(super) fn take_problem(&mut self) -> Option<String> {
        self.file.problem.take()
    }

    fn save(&mut self) {
        let returning = self.known.values().filter(|known| known.will_return);
        self.file.save(returning.map(|known| known.position));
    }

    /// Notes a subscriber's position. The log has its own retention, and is left out.
    pub(super) fn note(&mut self, peer: &Peer, now: Nanos) {
        let Some(subscription) = &peer.subscription else { return };
        let Some(next) = subscription.next_number() else { return };
        let next = peer.connection.unread_from().map_or(next, |unread| unread.min(next));
        let identity = subscription.user.identity();
        let login = if let User::Identity(login) = subscription.user { Some(login) } else { None };
        let (stream, generation) = (subscription.stream, self.generation);
        let position = Position { login, stream, next, generation, lost_at: None };
        let known = self.known.entry((identity, stream)).or_insert(Known::new(position, now));
        let next = if known.seen_at == now { known.position.next.min(next) } else { next };
        (known.position, known.seen_at) = (Position { next, ..position }, now);
        if !known.will_return && (identity.is_some() || peer.connection.has_position()) {
            (known.will_return, self.save_at) = (true, now);
        }
    }

    /// Continues the round, which starts at most once a second. Returns its result when it ends.
    /// A node that is not current passes no `access`, because it may lack a credential.
    pub(super) fn tick<'a>(
        &mut self,
        peers: impl Iterator<Item = &'a Peer>,
        (output, access): (&mut OutputReader, Option<&Access>),
        now: Nanos,
    ) -> Option<Arc<[Measured]>> {
        self.generation = output.generation();
        if self.due.is_empty() {
            if now < self.round_at {
                return None;
            }
            peers.for_each(|peer| self.note(peer, now));
            self.forget_absent(access, now);
            if now >= self.save_at {
                self.save();
                self.save_at = now.plus(SAVE_NS);
            }
            self.due.extend(self.known.keys());
            self.round_at = now.plus(Nanos::SECOND);
        }
        for label in self.due.split_off(self.due.len().saturating_sub(MEASURED_PER_TICK)) {
            let Some(known) = self.known.get_mut(&label) else { continue };
            let (position, time) = (&mut known.position, wall_time());
            position.follow(output.history(label.1));
            // The store reports an index that it cannot read, and the last margin stays.
            if let Ok(margin) = output.margin(label.1, position.next, time) {
                position.lost_at = (margin.messages < 0).then(|| position.lost_at.unwrap_or(time));
                known.margin = Some(margin);
            }
        }
        let measured = self.known.iter().filter_map(|(&label, known)| {
            Some(Measured { label, is_connected: known.is_connected, margin: known.margin? })
        });
        self.due.is_empty().then(|| measured.collect())
    }

    fn forget_absent(&mut self, access: Option<&Access>, now: Nanos) {
        let long_ago = wall_time().0.saturating_sub(LOST_NS);
        self.known.retain(|_, known| {
            if known.is_connected && known.seen_at != now {
                self.save_at = now;
            }
            known.is_connected = known.seen_at == now;
            let is_revoked = (known.position.login.zip(access))
                .is_some_and(|(login, access)| !access.identities.is_valid(&login));
            let is_long_lost = known.position.lost_at.is_some_and(|at| at.0 < long_ago);
            known.is_connected || known.will_return && !is_revoked && !is_long_lost
        });
        let absent = self.known.iter().filter(|(_, known)| !known.is_connected);
        let mut absent: Vec<_> = absent.map(|(&label, known)| (known.seen_at, label)).collect();
        absent.sort_unstable();
        for (_, label) in absent.iter().rev().skip(ABSENT_MAX) {
            self.known.remove(label);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_subscriber_is_forgotten_a_day_after_its_loss_also_across_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let ago = |hours: u64| wall_time().0 - hours * 3600 * Nanos::SECOND;
        let lines = [("old", ago(25)), ("recent", ago(23)), ("whole", 0)];
        let lines = lines.map(|(stream, lost_at)| format!("{stream} 5 1.00000001 {lost_at}\n"));
        std::fs::write(directory.path().join(".subscribers"), lines.concat()).unwrap();
        let mut margins = Margins::open(directory.path());
        margins.forget_absent(None, Nanos(1));
        let mut left: Vec<_> = margins.known.keys().map(|label| label.1.to_string()).collect();
        left.sort_unstable();
        assert_eq!(left, ["recent", "whole"]);
    }
}
