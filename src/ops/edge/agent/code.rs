//! Restarts the modules that have missed a reload, and sends the leader the edge's reports.

use super::EdgeAgent;
use super::log::LogFetcher;
use crate::edge::supervisor::SupervisorCommand;
use quorate_base::frame::locations::RecordId;
use quorate_base::types::Nanos;
use quorate_edge::{Act, EdgeFrame, Task};

/// No task of the leader or of a client has this number, so its result is dropped.
const UNANSWERED: u64 = 0;

impl EdgeAgent<'_> {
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
