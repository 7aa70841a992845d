//! Bars the clients that keep making the service panic, so that they cannot keep the cluster paused.
//!
//! Each skipped command adds to a debt of cluster time. After a few of them, the clients that have
//! caused one are rejected until that time has passed. This is replicated state, because their next
//! commands are in the log already.

use std::io::{self, Read, Write};

use crate::service::hash::Fingerprint;
use crate::service::identities::Identities;
use crate::service::image::{read_words, require, write_words};
use quorate_base::frame::skip::SKIPPED_MAX;
use quorate_base::types::{Nanos, SessionId, Timestamp};

/// Clients are barred from this many skipped commands on.
pub(super) const STRIKES: u64 = 8;
/// What one skipped command adds to the debt.
const COST_NS: u64 = 200 * Nanos::MILLISECOND;
/// The cost grows by [`COST_NS`] with this many skipped commands, so that [`SKIPPED_MAX`] lasts over a year.
const SKIPS_PER_STEP: u64 = 1024;
/// The debt is at least this multiple of the pause that the command has caused.
const PAUSES: u64 = 4;
/// The largest debt. After as long without a debt, all clients are forgiven.
const DEBT_MAX_NS: u64 = 60 * Nanos::SECOND;
/// Marks the key of an identity. No session's id is this large.
const IDENTITY: u64 = 1 << 63;

/// An identity with all its sessions, or one anonymous session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Client(u64);

impl Client {
    pub(super) fn of(session: SessionId, identities: &Identities) -> Self {
        Self(identities.of_session(session).map_or(session.0, |(name, _)| {
            Fingerprint::new(0x0FFE).bytes(name.as_str().as_bytes()).finish() | IDENTITY
        }))
    }

    fn anonymous_session(self) -> Option<SessionId> {
        (self.0 < IDENTITY).then_some(SessionId(self.0))
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Offenders {
    /// The commands that were ever skipped.
    total: u64,
    /// Those since all clients were last forgiven.
    strikes: u64,
    /// The time of the last one.
    last_at: Timestamp,
    paid_at: Timestamp,
    /// Equals `paid_at` from [`STRIKES`] on.
    barred_until: Timestamp,
    /// The last this many anonymous offenders were new ones. A client may be evading the bar with new sessions.
    newcomers: u64,
    /// Sorted. It allocates only when a command is skipped.
    clients: Vec<Client>,
}

impl Offenders {
    /// Whether any client is barred at `time`.
    #[inline(always)]
    pub(super) fn bar_any(&self, time: Timestamp) -> bool {
        time < self.barred_until
    }

    #[cold]
    pub(super) fn bar(&self, client: Client, time: Timestamp) -> bool {
        self.bar_any(time) && self.clients.binary_search(&client).is_ok()
    }

    pub(super) fn delay_anonymous_sessions(&self, time: Timestamp) -> bool {
        self.newcomers >= STRIKES && self.bar_any(time)
    }

    /// A command of `client` with this time is skipped.
    pub(super) fn note_command(
        &mut self,
        client: Client,
        time: Timestamp,
        is_open: impl Fn(SessionId) -> bool,
    ) {
        if time.0 > self.paid_at.0.saturating_add(DEBT_MAX_NS) {
            self.strikes = 0;
            self.newcomers = 0;
            self.clients.clear();
        }
        self.clients.retain(|known| known.anonymous_session().is_none_or(&is_open));
        let found = self.clients.binary_search(&client);
        if let Err(place) = found {
            self.clients.insert(place, client);
        }
        if client.anonymous_session().is_some() {
            self.newcomers = if found.is_err() { self.newcomers + 1 } else { 0 };
        }
        self.total += 1;
        self.strikes += 1;
        self.last_at = time;
        let cost_ns = COST_NS * (1 + self.total / SKIPS_PER_STEP);
        self.owe(time, self.paid_at.0.saturating_sub(time.0) + cost_ns);
    }

    /// The record that skips a command has this time, so the pause has lasted until then.
    pub(super) fn note_record(&mut self, time: Timestamp) {
        if self.total > 0 {
            self.owe(time, time.0.saturating_sub(self.last_at.0).saturating_mul(PAUSES));
        }
    }

    fn owe(&mut self, time: Timestamp, debt_ns: u64) {
        self.paid_at = self.paid_at.max(Timestamp(time.0.saturating_add(debt_ns.min(DEBT_MAX_NS))));
        self.update_bar();
    }

    fn update_bar(&mut self) {
        self.barred_until = if self.strikes >= STRIKES { self.paid_at } else { Timestamp(0) };
    }

    fn words(&self) -> [u64; 6] {
        let clients = self.clients.len() as u64;
        [self.total, self.strikes, self.last_at.0, self.paid_at.0, self.newcomers, clients]
    }

    /// The clients are left out, so that this takes constant time. They show in the sessions' replies.
    pub(super) fn add_to_hash(&self, hash: Fingerprint) -> Fingerprint {
        if self.total == 0 { hash } else { self.words().into_iter().fold(hash, Fingerprint::word) }
    }

    pub(super) fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &self.words())?;
        self.clients.iter().try_for_each(|client| write_words(writer, &[client.0]))
    }

    pub(super) fn read(reader: &mut dyn Read) -> io::Result<Self> {
        let [total, strikes, last_at, paid_at, newcomers, count] = read_words(reader)?;
        require(total <= u32::MAX.into() && strikes <= total, "number of skipped commands", total)?;
        require(newcomers <= strikes, "number of new offenders", newcomers)?;
        require(count <= strikes.min(SKIPPED_MAX as u64), "number of offenders", count)?;
        let clients = (0..count).map(|_| read_words(reader).map(|[key]| Client(key)));
        let mut offenders = Self {
            total,
            strikes,
            last_at: Timestamp(last_at),
            paid_at: Timestamp(paid_at),
            barred_until: Timestamp(0),
            newcomers,
            clients: clients.collect::<io::Result<_>>()?,
        };
        require(offenders.clients.is_sorted(), "order of the offenders", count)?;
        offenders.update_bar();
        Ok(offenders)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Timestamp {
        Timestamp((1_000_000 + ms) * Nanos::MILLISECOND)
    }

    fn after(strikes: u64, client: impl Fn(u64) -> Client) -> Offenders {
        let mut offenders = Offenders::default();
        (0..strikes).for_each(|index| offenders.note_command(client(index), at(0), |_| true));
        offenders
    }

    #[test]
    fn only_a_client_that_has_caused_a_panic_is_barred_and_only_after_many() {
        assert!(!after(STRIKES - 1, |_| Client(5)).bar(Client(5), at(0)));
        let offenders = after(STRIKES, |_| Client(5));
        assert!(offenders.bar(Client(5), at(1599)) && !offenders.bar(Client(5), at(1600)));
        assert!(!offenders.bar(Client(6), at(0)));
        assert!(!offenders.delay_anonymous_sessions(at(0)));
    }

    #[test]
    fn new_anonymous_sessions_wait_only_if_such_sessions_cause_the_panics() {
        assert!(after(STRIKES, Client).delay_anonymous_sessions(at(1599)));
        assert!(!after(STRIKES, |index| Client(index.max(1))).delay_anonymous_sessions(at(0)));
        assert!(!after(STRIKES, Client).delay_anonymous_sessions(at(1600)));
        assert!(!after(STRIKES, |index| Client(index | IDENTITY)).delay_anonymous_sessions(at(0)));
    }

    #[test]
    fn long_pause_costs_a_multiple_of_itself_up_to_a_minute() {
        let mut offenders = after(STRIKES, |_| Client(5));
        offenders.note_record(at(2000));
        assert!(offenders.bar_any(at(9999)) && !offenders.bar_any(at(10_000)));
        offenders.note_record(at(500_000));
        assert!(offenders.bar_any(at(559_999)) && !offenders.bar_any(at(560_000)));
    }

    #[test]
    fn quiet_minute_forgives_all() {
        for (time, is_barred) in [(at(61_600), true), (at(61_601), false)] {
            let mut offenders = after(STRIKES, |_| Client(5));
            offenders.note_command(Client(5), time, |_| true);
            assert_eq!(offenders.bar(Client(5), time), is_barred);
        }
    }

    #[test]
    fn closed_sessions_are_forgotten() {
        let mut offenders = after(STRIKES, |index| Client(index | ((index & 1) * IDENTITY)));
        offenders.note_command(Client(2), at(0), |session| session.0 == 2);
        assert_eq!(offenders.clients.len(), 5);
    }

    #[test]
    fn client_that_never_stops_needs_over_a_year_for_all_skips() {
        let mut offenders = Offenders::default();
        let mut time = at(0);
        for _ in 0..SKIPPED_MAX {
            offenders.note_command(Client(5), time, |_| true);
            time = time.max(offenders.barred_until);
        }
        assert!(time.0 - at(0).0 > 365 * 86_400 * Nanos::SECOND);
    }

    #[test]
    fn image_round_trips() {
        let offenders = after(STRIKES, Client);
        let mut bytes = Vec::new();
        offenders.snapshot(&mut bytes).unwrap();
        assert_eq!(Offenders::read(&mut &bytes[..]).unwrap(), offenders);
        bytes[48] = 9;
        assert!(Offenders::read(&mut &bytes[..]).is_err());
    }
}
