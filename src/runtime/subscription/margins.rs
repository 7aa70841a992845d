//! How close retention has come to each subscriber, including those that have disconnected.
//!
//! Retention keeps what a reader with a grant for all streams lacks. Such a reader can move to any node, so the members
//! tell each other its position, and the latest observation counts.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::access::{Access, User};
use super::peer::Peer;
use super::positions::{Position, PositionFile};
use quorate_admin::telemetry::subscribers::{Label, Measured};
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::types::{Generation, Nanos};
use quorate_io::clock::wall_time;
use quorate_journal::output::{Margin, OutputReader};

/// Disconnected subscribers that are remembered. One more replaces the one that left first, and if
/// possible one whose messages are not kept.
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
    /// Retention keeps its messages. Until the node is current, that is assumed of every identity.
    is_kept_for: bool,
    /// See [`OutputReader::unwanted_by`].
    unwanted: u64,
    /// The worst that has been reported since it was last within the retention.
    reported: Option<Lag>,
}

/// How far behind a reader is whose messages retention keeps.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Lag {
    /// Its messages are beyond the retention, and are kept only for it.
    Kept,
    /// The disk had no room for them.
    Lost,
}

/// A reader that has fallen further behind.
pub(crate) struct LateReader {
    pub(crate) identity: IdentityName,
    pub(crate) stream: StreamName,
    pub(crate) next: u64,
    pub(crate) lag: Lag,
}

impl Known {
    const fn new(position: Position, seen_at: Nanos) -> Self {
        Self {
            position,
            will_return: false,
            seen_at,
            is_connected: false,
            margin: None,
            is_kept_for: position.login.is_some(),
            unwanted: 0,
            reported: None,
        }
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
        let position =
            Position { login, stream, next, generation, lost_at: None, seen_at: wall_time() };
        let known = self.known.entry((identity, stream)).or_insert(Known::new(position, now));
        let next = if known.seen_at == now { known.position.next.min(next) } else { next };
        if next < known.position.next {
            known.unwanted = 0;
        }
        (known.position, known.seen_at) = (Position { next, ..position }, now);
        if !known.will_return && (identity.is_some() || peer.connection.has_position()) {
            (known.will_return, self.save_at) = (true, now);
        }
    }

    /// The positions that the other members need, as lines.
    pub(super) fn shared(&self) -> Vec<String> {
        let kept = self
            .known
            .values()
            .filter(|known| known.is_kept_for && known.position.lost_at.is_none());
        kept.map(|known| known.position.line()).collect()
    }

    /// Takes a line from another member, unless this node has seen that reader since.
    pub(super) fn learn(&mut self, line: &str, now: Nanos) {
        let Some(position) = Position::parse(line).filter(|position| position.login.is_some())
        else {
            return;
        };
        let label = (position.login.map(|login| login.name()), position.stream);
        let known = self.known.entry(label).or_insert_with(|| {
            self.save_at = now;
            Known { will_return: true, ..Known::new(position, Nanos(0)) }
        });
        if !known.is_connected && position.seen_at > known.position.seen_at {
            known.position = position;
        }
    }

    /// The readers that have fallen further behind since the last call.
    pub(super) fn take_late(&mut self) -> Vec<LateReader> {
        let late = self.known.iter_mut().filter_map(|(&(identity, stream), known)| {
            let margin = known.margin.filter(|_| known.is_kept_for)?;
            if margin.left_permille > 0 {
                known.reported = None;
                return None;
            }
            let lag = if margin.messages < 0 { Lag::Lost } else { Lag::Kept };
            let is_news = known.reported < Some(lag);
            known.reported = known.reported.max(Some(lag));
            is_news.then_some(LateReader {
                identity: identity?,
                stream,
                next: known.position.next,
                lag,
            })
        });
        late.collect()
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
            if let Some(access) = access {
                known.is_kept_for =
                    position.login.is_some_and(|login| access.identities.reads_all(&login));
            }
            if known.is_kept_for
                && let Ok(unwanted) = output.unwanted_by(label.1, position.next)
            {
                known.unwanted = unwanted;
            }
        }
        // A node that is not current may have yet to hear of a reader.
        if access.is_some() {
            let kept = self.known.values().filter(|known| known.is_kept_for);
            output.keep_from(kept.map(|known| known.unwanted).min().unwrap_or(u64::MAX));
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
            // A reader may be absent while it gets a new credential.
            if let Some((login, access)) =
                known.position.login.zip(access).filter(|_| known.is_kept_for)
            {
                known.position.login = Some(access.identities.renewed(login));
            }
            let is_revoked = (known.position.login.zip(access))
                .is_some_and(|(login, access)| !access.identities.is_valid(&login));
            let is_long_lost = known.position.lost_at.is_some_and(|at| at.0 < long_ago);
            known.is_connected || known.will_return && !is_revoked && !is_long_lost
        });
        let absent = self.known.iter().filter(|(_, known)| !known.is_connected);
        let mut absent: Vec<_> =
            absent.map(|(&label, known)| (known.is_kept_for, known.seen_at, label)).collect();
        absent.sort_unstable();
        for (.., label) in absent.iter().rev().skip(ABSENT_MAX) {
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

    #[test]
    fn latest_observation_of_a_reader_counts_and_survives_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let line =
            |next: u64, seen_at: u64| format!("trades {next} 1.00000001 0 export 3 {seen_at}\n");
        let mut margins = Margins::open(directory.path());
        for (heard, known) in [((50, 2), (50, 2)), ((90, 1), (50, 2)), ((10, 3), (10, 3))] {
            margins.learn(&line(heard.0, heard.1), Nanos(1));
            assert_eq!(margins.shared(), [line(known.0, known.1)]);
        }
        margins.learn("trades 5 1.00000001 0\n", Nanos(1));
        margins.learn("trades five\n", Nanos(1));
        assert_eq!(margins.known.len(), 1);
        margins.close([].into_iter(), Nanos(2));
        assert_eq!(Margins::open(directory.path()).shared(), [line(10, 3)]);
    }
}
