//! Routes calls from modules and location clients to the side on which the target module runs.
//!
//! A call arrives in `from_modules` or `from_clients`, and runs as a task. `answers` returns its outcome.

mod answers;
mod from_clients;
mod from_modules;

use super::state::{Caller, LocationHandler};
use crate::net::secret::random_id;
use quorate_base::types::Nanos;
use quorate_handoff::{End, Task, TaskReport};

impl LocationHandler {
    fn begin_call(&mut self, now: Nanos, caller: Caller, task: Task, within_ms: u32) {
        let number = random_id();
        match self.start_task(now, number, task, within_ms.into()) {
            Ok(()) => drop(self.tasks.callers.insert(number, caller)),
            Err(why) => self
                .tasks
                .called
                .push((caller, End::Answered(TaskReport::untaken(why.to_string())))),
        }
    }
}
