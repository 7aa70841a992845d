//! The thread that starts an attempt for each counterparty with `connect`. It paces the attempts only
//! under rules without a queue, and while the cluster does not let it dial.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, TryRecvError, bounded};

use super::attempt::{Attempt, Ending, Outcome};
use super::config::Counterparty;
use super::connection::Arrival;
use super::event_loop::{Inbox, Mail};
use super::link::Link;
use super::logon_hook::shielded;
use super::reader::Reader;
use super::roster::{Member, Roster};
use super::shared::Shared;
use super::socket::Socket;
use super::timetable::Timetable;
use super::{Result, TICK, wall_time};
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_machine::fix::additions::LogonHook;
use quorate_sdk::security::credential::Credential;

/// A connection that ends sooner counts as a failed attempt, so that the pauses keep growing.
const STABLE: Duration = Duration::from_secs(10);
/// After the cluster has not answered, or has refused the right to dial.
const CLUSTER_PAUSE: Duration = Duration::from_secs(2);
/// Each request has the cluster give up stale orders, so a closed session is asked for too.
const CLOSED_PAUSE_MAX: Duration = Duration::from_secs(60);
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The attempts for one counterparty.
struct Series {
    party: Counterparty,
    hook: LogonHook,
    running: Option<Receiver<Ending>>,
    due_at: Instant,
    /// Since the last stable connection. It also selects the address.
    failures: usize,
    /// The settings have changed since the last attempt began.
    is_changed: bool,
    /// When each text was last reported.
    reported: BTreeMap<String, Instant>,
}

pub(super) fn run(shared: &Arc<Shared>, inbox: &Inbox, stop: &AtomicBool) {
    let mut all = BTreeMap::<String, Series>::new();
    while !stop.load(Relaxed) {
        let roster = shared.roster();
        for member in roster.members().filter(|it| it.party.is_dialled()) {
            let series = all.entry(member.party.comp_id.clone()).or_insert_with(|| Series {
                party: member.party.clone(),
                hook: shielded(shared.complete_logon, &shared.has_hook_panicked),
                running: None,
                due_at: Instant::now(),
                failures: 0,
                is_changed: false,
                reported: BTreeMap::new(),
            });
            series.advance(shared, &roster, member, inbox);
        }
        thread::sleep(TICK);
    }
}

impl Series {
    fn advance(
        &mut self,
        shared: &Arc<Shared>,
        roster: &Arc<Roster>,
        member: Member<'_>,
        inbox: &Inbox,
    ) {
        match self.running.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return,
            Some(Err(TryRecvError::Disconnected)) => self.finish(shared, Outcome::Abandoned),
            Some(Ok(Ending { outcome, failures })) => {
                self.failures = failures.unwrap_or(self.failures);
                self.finish(shared, outcome);
                if failures.is_some() {
                    self.due_at = Instant::now();
                }
            }
            None => {}
        }
        // A corrected setting must not wait for a long pause.
        if self.party != *member.party {
            (self.party, self.due_at, self.failures) = (member.party.clone(), Instant::now(), 0);
            self.is_changed = true;
            self.hook = shielded(shared.complete_logon, &shared.has_hook_panicked);
        }
        if self.due_at <= Instant::now() {
            match self.start(shared, roster, member) {
                Ok(arrival) => inbox.send(Mail::Arrival(Box::new(arrival))),
                Err(why) => self.finish(shared, Outcome::Failed(why.to_string())),
            }
        }
    }

    fn address(&self) -> &str {
        self.party.address(self.failures)
    }

    fn start(
        &mut self,
        shared: &Arc<Shared>,
        roster: &Arc<Roster>,
        member: Member<'_>,
    ) -> Result<Arrival> {
        let dialect = roster.dialects.all(member.party).first().ok_or("it has no dictionary")?;
        let credential = Credential::load(&member.party.credential)?;
        let mut link = Link::new(shared, roster, member, dialect, credential, self.address())?;
        let (sender, receiver) = bounded(1);
        link.attempt =
            Some(Box::new(Attempt::new(&link, Arc::clone(&self.hook), self.is_changed, sender)?));
        self.is_changed = false;
        self.running = Some(receiver);
        Ok(Arrival {
            link,
            socket: Socket::unconnected(),
            reader: Reader::for_venue(),
            logon: None,
        })
    }

    fn finish(&mut self, shared: &Shared, outcome: Outcome) {
        let pause = match outcome {
            Outcome::Ended(duration) => {
                self.reported.clear();
                if duration >= STABLE {
                    self.failures = 0;
                    Duration::ZERO
                } else {
                    self.count_failure()
                }
            }
            Outcome::Failed(why) => {
                shared.report.refused.increment();
                self.report(shared, EventCode::FIX_DIAL_FAILED, &why);
                self.count_failure()
            }
            Outcome::NoCluster(why) => {
                self.report(shared, EventCode::FIX_DIAL_FAILED, &why);
                CLUSTER_PAUSE
            }
            Outcome::Refused(why) => {
                self.report(shared, EventCode::FIX_NOT_DIALLING, &why);
                self.until_opening().unwrap_or(CLUSTER_PAUSE)
            }
            Outcome::Abandoned => Duration::ZERO,
        };
        (self.running, self.due_at) = (None, Instant::now() + pause);
    }

    /// Turns to the next address, and returns the pause before it is tried.
    fn count_failure(&mut self) -> Duration {
        self.failures += 1;
        let count = self.party.connect.len();
        let pause = if self.failures.is_multiple_of(count) {
            self.party.pause(self.failures / count)
        } else {
            TICK
        };
        pause.max(Duration::from_secs(self.party.reconnect_min_s.unwrap_or(0).into()))
    }

    /// Returns `None` if the session is open by the gateway's clock.
    fn until_opening(&self) -> Option<Duration> {
        let now = wall_time();
        let opens_at = Timetable::of(&self.party).ok()?.schedule(now).period_at(now).err()?;
        Some(
            Duration::from_nanos(opens_at.map_or(u64::MAX, |at| at.0 - now.0))
                .min(CLOSED_PAUSE_MAX),
        )
    }

    fn report(&mut self, shared: &Shared, code: EventCode, why: &str) {
        let subject = format!("{} at {}", self.party.comp_id, self.address());
        let is_failure = code == EventCode::FIX_DIAL_FAILED;
        let text = if is_failure { format!("{subject}: {why}") } else { why.to_owned() };
        // That a session is closed needs no reminder.
        self.reported
            .retain(|known, at| at.elapsed() < REPEAT_INTERVAL || !is_failure && *known == text);
        self.reported.entry(text).or_insert_with(|| {
            shared.report.event(code, subject, why);
            Instant::now()
        });
    }
}
