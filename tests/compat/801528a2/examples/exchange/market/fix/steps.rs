//! Continues mass requests in later transactions, so that none delays other commands for long.

use quorate::typed::prelude::*;

use super::super::{Context, Exchange};
use super::Fix;

pub(super) const TIMER: u64 = super::super::TIMER + 2;

/// Unfinished work of an account. The timer is pending while there is any.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Task {
    Cancel(u32),
    List(u32),
}

impl Fix {
    pub(super) fn continue_later(&mut self, cx: &mut Context<'_>, task: Task) {
        if self.tasks.is_empty() {
            cx.schedule(TIMER, Duration::ZERO);
        }
        self.tasks.push_back(task);
    }
}

impl Exchange {
    /// Handles the timer. The tasks take turns, and wait while earlier reports do.
    pub(super) fn take_step(&mut self, cx: &mut Context<'_>) {
        if self.fix.send_waiting(cx)
            && let Some(task) = self.fix.tasks.pop_front()
        {
            let has_more = match task {
                Task::Cancel(account) => self.continue_revocations(cx, account),
                Task::List(asker) => self.continue_listing(cx, asker),
            };
            if has_more {
                self.fix.tasks.push_back(task);
            }
        }
        if !self.fix.tasks.is_empty() {
            cx.schedule(TIMER, Duration::ZERO);
        }
    }
}
