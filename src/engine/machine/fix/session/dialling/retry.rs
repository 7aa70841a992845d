//! The retry clock of a line. It decides for all gateways when the next attempt starts, and with
//! which address, password and number.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::dial::TEXT_BYTES_MAX;
use super::initiator::Initiator;
use super::line::Line;
use crate::fix::record::{DISCONNECTED, Instruction};
use crate::fix::session::layer::logout::Phase;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, Gap, Party};
use crate::fix::terms::LineTerms;
use crate::fix::{Message, tag};
use crate::service::IdentityName;
use quorate_base::types::{Nanos, Timestamp};

/// A connection that ends sooner counts as a failed attempt, so that the pauses keep growing.
const STABLE: Duration = Duration::from_secs(10);
/// The first and the longest pause after failures, in seconds.
const FAILURE_PAUSES_S: (u64, u64) = (1, 30);
/// The same after refusals by a Logout, and below feature level 8 after any failed Logon.
const REFUSAL_PAUSES_S: (u64, u64) = (5, 300);
/// The pause after the first failed Logon, and after each further one.
const LOGON_PAUSES_S: (u64, u64) = (5, 20);
/// CME closes a session's ports at the fifth invalid Logon in 60 seconds.
const FAILED_LOGONS_MAX: usize = 4;
const FAILED_LOGONS_WINDOW_S: u64 = 62;
/// A waiting gateway asks this often, because each request gives up stale orders.
const POLL_MS: u64 = 1000;
const SESSION_STATUS: u32 = 1409;
const PASSWORD_CHANGED: u64 = 1;
/// The `SessionStatus` for a new password that does not comply with the venue's policy.
const PASSWORD_NOT_CHANGED: u64 = 3;
/// The `SessionStatus` of a venue that takes no Logons at this time.
const NOT_OPEN: u64 = 7;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::fix::session) struct Retry {
    /// When the last attempt or connection ended.
    ended_at: Option<Timestamp>,
    logged_on_at: Option<Timestamp>,
    /// The attempts since the last stable connection. It also selects the address.
    failures: u64,
    /// The Logons since the last accepted one.
    refusals: u64,
    /// The number of the last accepted Logon, and the refusals before it.
    accepted: (u64, u64),
    /// The cause may have been removed, so the next attempt waits only for the minimum.
    pub(in crate::fix::session) is_hurried: bool,
    /// The highest number that a Logon has used, while none has been accepted since a reset.
    pub(in crate::fix::session) opening: Option<u64>,
    /// The last refusal has said that the number is too low.
    pub(in crate::fix::session) was_too_low: bool,
    /// The digest of the new password, and what is known about it.
    password: Option<(u64, PasswordChange)>,
    /// What that was before the last accepted Logon, which the venue may still refuse.
    earlier_password: Option<(u64, PasswordChange)>,
}

/// What a line remembers of its failed Logons, from feature level 8.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::fix::session) struct Setbacks {
    /// Oldest first. An accepted Logon keeps them, because a venue's count may go on.
    failed_at: [Option<Timestamp>; FAILED_LOGONS_MAX],
    /// A Logout has refused either the Logon or the ResendRequest that followed it. Until the gap is
    /// closed, only a stable connection requests it.
    pub(in crate::fix::session) delays_resend: bool,
}

impl Setbacks {
    /// A hurried Logon must leave room for the next two at their usual pause. Otherwise a repeated
    /// `fix kill` would use up the window at once, and then wait for a minute.
    fn next_logon_at(&self, is_hurried: bool) -> Option<Timestamp> {
        let reserved: u64 = if is_hurried { 2 } else { 0 };
        let limits = (0..=reserved).zip(self.failed_at).filter_map(|(later, failed_at)| {
            let wait_s = FAILED_LOGONS_WINDOW_S - later * LOGON_PAUSES_S.1;
            failed_at.map(|at| at + Duration::from_secs(wait_s))
        });
        limits.max()
    }
}

/// The refusals after which a venue may lock the account, from feature level 9.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::fix::session) struct Lockout {
    /// How many Logons a Logout has refused since the last accepted one.
    logouts: u64,
    /// The cluster began at feature level 8, so its operators rely on that level's short pauses.
    pub(in crate::fix::session) is_ignored: bool,
}

impl Initiator {
    /// The Logon that has just failed was answered with this message.
    pub(in crate::fix::session) fn note_logout(&mut self, name: IdentityName, answer: Message<'_>) {
        if answer.kind() == "5" && answer.number(SESSION_STATUS) != Some(NOT_OPEN) {
            self.revised.update(&name, |it| it.lockout.logouts += 1);
        }
    }

    /// The refusals that lengthen the pause up to its maximum.
    fn locking_refusals(&self, name: IdentityName, is_killing: bool) -> u64 {
        let refusals = self.line(name).map_or(0, |line| line.retry.refusals);
        match self.revised.get(&name) {
            Some(it) if !it.lockout.is_ignored && !is_killing => it.lockout.logouts.min(refusals),
            _ if self.keeps_evidence(name) => 0,
            _ => refusals,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum PasswordChange {
    /// The venue has accepted a Logon that asked for it, but may have ignored the request.
    Presumed,
    /// The venue has confirmed it, or has accepted the new password.
    Made,
    /// The venue has refused it, or has accepted the old password afterwards.
    NotMade,
}

impl Line {
    /// When the current connection will have shown that the venue has accepted its Logon for good.
    pub(in crate::fix::session) fn stable_at(&self) -> Option<Timestamp> {
        self.retry.logged_on_at.map(|at| at + STABLE)
    }

    /// Takes over a connection that has begun under the rules of feature level 6.
    pub(in crate::fix::session) fn continue_connection(
        &mut self,
        gap: Option<Gap>,
        now: Timestamp,
    ) {
        self.retry.logged_on_at = Some(now);
        self.inflow.highest = gap.map_or(0, |gap| gap.last);
    }

    fn pause(&self, is_killing: bool, locking_refusals: u64) -> Duration {
        let Self { terms, retry, .. } = self;
        let minimum = u64::from(terms.reconnect_min_s.unwrap_or(0));
        let grown = |(first, longest): (u64, u64), doublings: u64| {
            (first.max(minimum) << doublings.min(12))
                .min(terms.reconnect_max_s.map_or(longest, u64::from))
        };
        let seconds = if retry.failures == 0 {
            // The last connection's messages may still count against the venue's limit.
            u64::from(terms.rate.is_some())
        } else if retry.is_hurried || is_killing && retry.refusals == 0 {
            1
        } else if retry.refusals > 0 && locking_refusals == 0 {
            let (first, further) = LOGON_PAUSES_S;
            if !is_killing && terms.reconnect_max_s.is_some_and(|it| u64::from(it) > further) {
                grown(LOGON_PAUSES_S, retry.refusals - 1)
            } else if retry.refusals == 1 {
                first
            } else {
                further
            }
        } else if retry.refusals > 0 {
            // A short `reconnect_max_s` must not lock the account.
            let least =
                (REFUSAL_PAUSES_S.0 << (locking_refusals - 1).min(3)).min(FAILURE_PAUSES_S.1);
            grown(REFUSAL_PAUSES_S, locking_refusals - 1).max(least)
        } else {
            grown(FAILURE_PAUSES_S, (retry.failures - 1) / u64::from(terms.addresses.max(1)))
        };
        Duration::from_secs(seconds.max(minimum))
    }

    /// What takes turns changes once for each round, so that every address gets each variant.
    fn refused_rounds(&self) -> u64 {
        self.retry.refusals / u64::from(self.terms.addresses.max(1))
    }

    fn password_change(&self) -> Option<PasswordChange> {
        let (digest, change) = self.retry.password?;
        (self.terms.new_password == Some(digest)).then_some(change)
    }

    /// Until the change is certain, the two passwords take turns, and the likelier one begins.
    fn uses_new_password(&self) -> bool {
        let is_first_choice = self.refused_rounds().is_multiple_of(2);
        match self.password_change() {
            Some(PasswordChange::Made) => true,
            Some(PasswordChange::Presumed) => is_first_choice,
            Some(PasswordChange::NotMade) | None => {
                self.terms.new_password.is_some() && !is_first_choice
            }
        }
    }

    /// What an accepted Logon with this `SessionStatus` shows about the new password.
    fn password_after_logon(&self, status: Option<u64>) -> Option<(u64, PasswordChange)> {
        let change = if self.uses_new_password() || status == Some(PASSWORD_CHANGED) {
            PasswordChange::Made
        } else if status == Some(PASSWORD_NOT_CHANGED) || self.password_change().is_some() {
            PasswordChange::NotMade
        } else {
            PasswordChange::Presumed
        };
        self.terms.new_password.map(|digest| (digest, change)).or(self.retry.password)
    }
}

impl<A: Application> Turn<'_, '_, A> {
    /// Starts the rules of feature level 7, or takes a gateway's current settings.
    pub(in crate::fix::session) fn set_line_terms(&mut self, terms: LineTerms) {
        let mut line = Line { terms, ..self.line().unwrap_or_default() };
        line.retry.is_hurried |= terms.is_changed;
        self.service.sessions().initiator.lines.insert(self.name, line);
    }

    pub(in crate::fix::session) fn setbacks(&mut self) -> Setbacks {
        self.service.sessions().initiator.setbacks.get(&self.name).copied().unwrap_or_default()
    }

    pub(in crate::fix::session) fn change_setbacks(&mut self, change: impl FnOnce(&mut Setbacks)) {
        if self.keeps_evidence() {
            let mut setbacks = self.setbacks();
            change(&mut setbacks);
            self.service.sessions().initiator.setbacks.insert(self.name, setbacks);
        }
    }

    /// Tells the gateway why the last Logon has failed, or that it has not.
    pub(in crate::fix::session) fn report_refusal(&mut self) {
        let text = self.service.sessions().initiator.refusals.get(&self.name).cloned();
        self.instruct(Instruction::Refused(text.unwrap_or_default().as_bytes()));
    }

    /// Returns whether an attempt may start now, and instructs the gateway in either case. One of
    /// release 0.1.4 cannot wait, and asks again by itself.
    pub(in crate::fix::session) fn start_attempt(&mut self, can_wait: bool) -> bool {
        let Some(line) = self.line() else { return true };
        let is_killing = self.service.sessions().is_killing(self.name);
        let locking = self.service.sessions().initiator.locking_refusals(self.name, is_killing);
        let pause = line.pause(is_killing, locking);
        let allowed_at = self.setbacks().next_logon_at(line.retry.is_hurried);
        let due_at = line.retry.ended_at.map(|at| at + pause).max(allowed_at);
        let left_ns = due_at.map_or(0, |at| at.0.saturating_sub(self.cx.time.0));
        self.instruct(if left_ns == 0 {
            Instruction::Attempt {
                failures: line.retry.failures,
                uses_new_password: line.uses_new_password(),
            }
        } else if can_wait {
            Instruction::Retry { after_ms: left_ns.div_ceil(Nanos::MILLISECOND).min(POLL_MS) }
        } else {
            Instruction::Close(b"The next attempt is not due yet")
        });
        left_ns == 0
    }

    /// Some venues accept only the number 1 after a reset, and others count a Logon that has failed.
    /// So 1 is repeated, and takes turns with the next unused number if that does not help.
    pub(in crate::fix::session) fn choose_logon_number(&mut self) {
        let Some(line @ Line { retry, .. }) = self.line() else { return };
        let Party { sent, received, .. } = self.party();
        let opening =
            if sent == 0 && received == 0 { Some(0) } else { retry.opening.map(|it| it.max(sent)) };
        self.change_line(|line| line.retry.opening = opening);
        if let Some(highest) = opening {
            // The passwords take turns with a period of two, so this period must differ.
            let goes_on = retry.was_too_low || line.refused_rounds() % 3 == 2;
            self.update(|party| party.sent = if goes_on { highest } else { 0 });
        }
    }

    pub(in crate::fix::session) fn note_logon(&mut self, answer: Message<'_>) {
        let now = self.cx.time;
        self.service.sessions().initiator.refusals.remove(&self.name);
        self.change_line(|line| {
            line.retry = Retry {
                logged_on_at: Some(now),
                accepted: (
                    answer.number(tag::MSG_SEQ_NUM).unwrap_or_default(),
                    line.retry.refusals,
                ),
                failures: line.retry.failures,
                password: line.password_after_logon(answer.number(SESSION_STATUS)),
                earlier_password: line.retry.password,
                ..Retry::default()
            };
            line.inflow.highest = 0;
            line.outflow.used_until_ns = 0;
            line.wake_at = None;
        });
    }

    /// A Logon has failed. Some venues refuse one by closing the connection.
    pub(in crate::fix::session) fn note_refusal(&mut self, reason: &[u8]) {
        let text = match String::from_utf8_lossy(reason) {
            text if text == DISCONNECTED => {
                "The counterparty has not answered the Logon".to_owned()
            }
            text => text.into_owned(),
        };
        // An accepted Logon cannot restart the count, because the venue may still refuse that one.
        if self.line().is_some_and(|line| line.retry.refusals == 0) {
            let revised = &mut self.service.sessions().initiator.revised;
            revised.update(&self.name, |it| it.lockout.logouts = 0);
        }
        self.change_line(|line| {
            line.retry.refusals += 1;
            line.retry.was_too_low = text.contains("too low");
        });
        let now = self.cx.time;
        self.change_setbacks(|setbacks| {
            setbacks.failed_at[0] = Some(now);
            setbacks.failed_at.rotate_left(1);
        });
        self.service.sessions().initiator.refusals.insert(self.name, text);
    }

    /// Some venues answer a Logon first, and refuse it with their next message.
    pub(in crate::fix::session) fn take_late_refusal(&mut self, number: u64, logout: Message<'_>) {
        let unexplained = b"The counterparty logged out right after its Logon".as_slice();
        let text = logout.get(tag::TEXT).or(self.keeps_evidence().then_some(unexplained));
        let Some((line, text)) = self.line().zip(text) else { return };
        let (logon, refusals) = line.retry.accepted;
        let is_prompt = line.stable_at().is_some_and(|at| self.cx.time < at);
        if is_prompt && number == logon + 1 && self.phase() == Some(Phase::Open) {
            self.change_line(|line| {
                line.retry.refusals = refusals;
                line.retry.password = line.retry.earlier_password;
            });
            self.note_refusal(&text[..text.len().min(TEXT_BYTES_MAX)]);
            self.service.sessions().initiator.note_logout(self.name, logout);
        }
    }

    /// An attempt or a connection has ended.
    pub(in crate::fix::session) fn start_pause(&mut self) {
        let now = self.cx.time;
        self.change_line(|Line { retry, .. }| {
            let was_stable = retry.logged_on_at.take().is_some_and(|at| at + STABLE <= now);
            retry.failures = if was_stable { 0 } else { retry.failures + 1 };
            retry.ended_at = Some(now);
            retry.is_hurried = false;
        });
    }
}
