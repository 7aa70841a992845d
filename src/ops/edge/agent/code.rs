//! Restarts the modules that have missed a reload, and sends the leader the edge's reports.

use super::log::LogFetcher;
use super::{EdgeAgent, MODULES_FOLDER};
use crate::edge::supervisor::{SupervisorCommand, withdraw_edits};
use quorate_base::frame::locations::{Body, RecordId};
use quorate_base::types::Nanos;
use quorate_edge::{Act, EdgeFrame, Task};

/// No task of the leader or of a client has this number, so its result is dropped.
const UNANSWERED: u64 = 0;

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
    }
}
