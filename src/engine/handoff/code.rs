//! Compares the code that an edge runs with its location's record. It decides which modules have
//! missed a reload, and what to report to the leader.
//!
//! # Invariants
//!
//! * A new commit alone restarts nothing, because an operator may have staged it.
//! * A module is restarted only once its new code is there.
//! * A reload that is recorded during a connection is left to the operator's own requests.

use std::collections::BTreeSet;

use super::report::{
    CertificateProblem, Checkout, CheckoutState, Commit, EdgeReport, RUNNING_MAX, error_line,
};
use quorate_base::frame::locations::{Body, Record, RecordId};
use quorate_base::types::{Nanos, Position};

/// The shortest time between two reports on one connection.
const REPORT_NS: u64 = Nanos::SECOND;

/// The last attempt to start a module.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ModuleStart {
    /// The module's id.
    pub id: RecordId,
    /// The number of the supervisor's command that was in force.
    pub command: u64,
    /// The commit, while the module runs from a checkout.
    pub running: Option<Commit>,
    /// The attempt failed for lack of the checkout.
    pub lacks_code: bool,
}

/// How an edge has learnt of a reload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reload {
    /// It was recorded while the edge was away.
    Missed,
    /// It was recorded during this connection, so the operator's requests have gone to the owner.
    Witnessed,
}

/// What the current connection has brought and carried.
#[derive(Debug, Default)]
struct Connection {
    has_records: bool,
    is_invited: bool,
    reported: Option<EdgeReport>,
    report_at: Nanos,
}

/// The code of one edge.
#[derive(Debug, Default)]
pub struct EdgeCode {
    has_drivers: bool,
    commit: Commit,
    reload_id: u32,
    /// A module that was started under an earlier command of the supervisor has another reload ID.
    reloaded_from: u64,
    /// The modules that have been restarted to catch up. `None` while the operator's requests do that.
    restarted: Option<BTreeSet<RecordId>>,
    checkout: Checkout,
    certificate: Option<CertificateProblem>,
    modules: Vec<ModuleStart>,
    connection: Connection,
}

impl EdgeCode {
    /// Starts with the edge's stored records. An edge without a drivers file needs no checkout.
    #[must_use]
    pub fn new(has_drivers: bool, records: &[Record]) -> Self {
        let mut code = Self { has_drivers, ..Self::default() };
        code.recorded(records, 0);
        code
    }

    /// Begins a connection to a leader.
    pub fn connected(&mut self) {
        self.connection = Connection::default();
    }

    /// The leader accepts reports on this connection.
    pub const fn invited(&mut self) {
        self.connection.is_invited = true;
    }

    /// Takes a complete list of records, which the supervisor has from `next_command` on.
    /// Returns the reload that is new in them, if there is one.
    pub fn recorded(&mut self, records: &[Record], next_command: u64) -> Option<Reload> {
        let mut reload = None;
        for record in records {
            let Some(Body::Location(location)) = record.body() else { continue };
            self.commit = location.commit;
            // IDs have no order, because a restore brings an earlier one back.
            if self.reload_id != record.reload_id() {
                self.reload_id = record.reload_id();
                self.reloaded_from = next_command;
                self.restarted = None;
                reload = Some(Reload::Witnessed);
            }
        }
        if !core::mem::replace(&mut self.connection.has_records, true) {
            self.restarted.get_or_insert_default();
            reload = reload.and(Some(Reload::Missed));
        }
        reload
    }

    /// Takes the latest result of checking a commit out.
    pub fn checked_out(&mut self, mut checkout: Checkout) {
        checkout.error = error_line(&checkout.error);
        self.checkout = checkout;
    }

    /// Takes the latest verdict on the certificate for panels, which travels in the same report.
    pub fn certificate_checked(&mut self, problem: Option<CertificateProblem>) {
        self.certificate = problem;
    }

    /// Takes the supervisor's list of the modules that run, or that it has tried to start.
    pub fn started(&mut self, modules: Vec<ModuleStart>) {
        self.modules = modules;
    }

    /// The modules to restart now. Each is returned once. Call it only while the edge is the owner.
    pub fn take_restarts(&mut self) -> Vec<RecordId> {
        if self.state() == CheckoutState::Missing {
            return Vec::new();
        }
        let mut due: Vec<_> = self.awaiting_reload().collect();
        due.retain(|id| self.restarted.as_mut().is_some_and(|restarted| restarted.insert(*id)));
        due
    }

    /// The report to send now, if one is due. `copied` is the end of the edge's copy of the log.
    pub fn take_report(&mut self, now: Nanos, copied: Option<Position>) -> Option<EdgeReport> {
        let Connection { has_records, is_invited, report_at, .. } = self.connection;
        if !has_records || !is_invited || now < report_at {
            return None;
        }
        let count = |modules: usize| u16::try_from(modules).unwrap_or(u16::MAX);
        let running: BTreeSet<_> =
            self.modules.iter().filter_map(|module| module.running).collect();
        let error = self.current_checkout().map(|it| it.error.clone()).unwrap_or_default();
        let report = EdgeReport {
            checkout: Checkout { commit: self.commit, state: self.state(), error },
            running: running.into_iter().take(RUNNING_MAX).collect(),
            without_code: count(self.modules.iter().filter(|module| module.lacks_code).count()),
            awaiting_reload: count(self.awaiting_reload().count()),
            copied,
            certificate: self.certificate.clone(),
        };
        if self.connection.reported.as_ref() == Some(&report) {
            return None;
        }
        self.connection.report_at = now.plus(REPORT_NS);
        self.connection.reported = Some(report.clone());
        Some(report)
    }

    fn current_checkout(&self) -> Option<&Checkout> {
        (self.checkout.commit == self.commit).then_some(&self.checkout)
    }

    fn state(&self) -> CheckoutState {
        if self.commit.is_empty() || !self.has_drivers {
            return CheckoutState::Unneeded;
        }
        self.current_checkout().map_or(CheckoutState::Missing, |checkout| checkout.state)
    }

    /// Leaves out the modules that lack code, which the supervisor starts as soon as that is there.
    fn awaiting_reload(&self) -> impl Iterator<Item = RecordId> {
        let earlier = self.modules.iter().filter(|module| module.command < self.reloaded_from);
        earlier.filter(|module| !module.lacks_code).map(|module| module.id)
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::FromZeros;

    use super::*;
    use crate::report::ERROR_BYTES_MAX;
    use quorate_base::frame::locations::{LocationRecord, Ordered, Text};

    fn text<const N: usize>(text: &str) -> Text<N> {
        Text::new(text).unwrap()
    }

    fn records(commit: &str, reload_id: u32) -> [Record; 1] {
        let location = LocationRecord {
            name: text("a"),
            commit: text(commit),
            ..LocationRecord::new_zeroed()
        };
        let record = Record::new(text("a"), Ordered::default(), &Body::Location(&location));
        [record.unwrap().with_reload_id(reload_id)]
    }

    fn present(commit: &str) -> Checkout {
        Checkout { commit: text(commit), state: CheckoutState::Present, error: String::new() }
    }

    /// An edge that runs the commit `bad` of reload 7, and has just connected.
    fn returned() -> EdgeCode {
        let mut code = EdgeCode::new(true, &records("bad", 7));
        code.checked_out(present("bad"));
        let running = Some(text("bad"));
        code.started(vec![ModuleStart {
            id: text("lamp"),
            command: 1,
            running,
            lacks_code: false,
        }]);
        code.connected();
        code
    }

    #[test]
    fn missed_or_undone_reload_restarts_once_when_the_code_is_there() {
        for reload_id in [8, 6, 0] {
            let mut code = returned();
            assert_eq!(code.recorded(&records("good", reload_id), 2), Some(Reload::Missed));
            assert!(code.take_restarts().is_empty());
            code.checked_out(present("good"));
            assert_eq!(code.take_restarts(), [text::<32>("lamp")]);
            assert!(code.take_restarts().is_empty());
        }
    }

    #[test]
    fn staged_commit_and_reload_during_a_connection_restart_nothing() {
        let mut code = returned();
        code.invited();
        code.checked_out(present("good"));
        for (reload_id, awaiting) in [(7, 0), (8, 1)] {
            let reload = code.recorded(&records("good", reload_id), 2);
            assert_eq!(reload, (awaiting > 0).then_some(Reload::Witnessed));
            assert!(code.take_restarts().is_empty());
            let report = code.take_report(Nanos(u64::from(reload_id) * REPORT_NS), None).unwrap();
            assert_eq!(report.awaiting_reload, awaiting);
        }
        // The operator's request was lost with the connection.
        code.connected();
        code.recorded(&records("good", 8), 3);
        assert_eq!(code.take_restarts().len(), 1);
    }

    #[test]
    fn report_needs_an_invitation_a_change_and_a_pause() {
        let mut code = returned();
        code.recorded(&records("bad", 7), 2);
        assert_eq!(code.take_report(Nanos(0), None), None);
        code.invited();
        assert!(code.take_report(Nanos(0), None).is_some());
        code.checked_out(Checkout { error: "é\n".repeat(999), ..present("bad") });
        assert_eq!(code.take_report(Nanos(1), None), None);
        let error = code.take_report(Nanos(REPORT_NS), None).unwrap().checkout.error;
        assert!(error.len() <= ERROR_BYTES_MAX && !error.contains('\n'));
        assert_eq!(code.take_report(Nanos(9 * REPORT_NS), None), None);
    }
}
