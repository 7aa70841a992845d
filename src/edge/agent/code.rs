//! Restarts the modules that have missed a reload, and sends the leader the edge's reports.

use super::log::LogFetcher;
use super::{EdgeAgent, MODULES_FOLDER};
use crate::supervisor::{SupervisorCommand, withdraw_edits};
use quorate_base::frame::locations::{Body, RecordId};
use quorate_base::types::Nanos;
use quorate_handoff::{Act, EdgeFrame, ModuleCounts, Task};

/// No task of the leader or of a client has this number, so its result is dropped.
const UNANSWERED: u64 = 0;

/// The counts of the edge's modules, and what the leader knows of them.
#[derive(Default)]
pub(super) struct CountsReport {
    pub(super) current: ModuleCounts,
    is_invited: bool,
    sent: Option<ModuleCounts>,
}

impl CountsReport {
    pub(super) const fn connected(&mut self) {
        self.is_invited = false;
        self.sent = None;
    }

    pub(super) const fn invited(&mut self) {
        self.is_invited = true;
    }

    fn take_due(&mut self) -> Option<ModuleCounts> {
        let is_due = self.is_invited && self.sent.replace(self.current) != Some(self.current);
        is_due.then_some(self.current)
    }
}

impl EdgeAgent<'_> {
    /// Keeps modules from starting until the recorded commit's files have been restored.
    pub(super) fn withdraw_edits(&mut self) {
        let folder = self.options.data_dir.join(MODULES_FOLDER);
        for record in self.records.known() {
            let Some(Body::Location(location)) = record.body() else { continue };
            match withdraw_edits(&folder, location.commit.as_str()) {
                Ok(false) => {}
                Ok(true) => (self.tell)("undoing `reload --file`, because the code was reloaded"),
                Err(error) => (self.tell)(&format!(
                    "cannot undo `reload --file` in {}: {error}",
                    folder.display()
                )),
            }
        }
    }

    pub(super) fn follow_code(&mut self, now: Nanos) {
        if let Some(supervisor) = &self.supervisor
            && self.driven.1.is_some()
        {
            for target in self.code.take_restarts() {
                (self.tell)(&format!("restarting module {target:?}, which has missed a reload"));
                let task = Task {
                    act: Act::Reload,
                    target,
                    method: RecordId::default(),
                    text: String::new(),
                };
                supervisor.order(SupervisorCommand::task(0, UNANSWERED, &task));
            }
        }
        if let Some((_, line)) = &mut self.link
            && let Some(report) =
                self.code.take_report(now, self.log.as_ref().map(LogFetcher::position))
            && let Err(error) = line.say(&EdgeFrame::Report(Box::new(report)))
        {
            self.lost(now, &error);
        }
        if let Some((_, line)) = &mut self.link
            && let Some(counts) = self.counts.take_due()
            && let Err(error) = line.say(&EdgeFrame::Counts(counts))
        {
            self.lost(now, &error);
        }
    }
}
