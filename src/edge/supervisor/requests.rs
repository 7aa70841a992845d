//! Requests to supervised module processes: methods, status, output, updates and reloads.

use std::fs::File;
use std::path::PathBuf;

use serde_json::json;

use super::drivers::Capability;
use super::edits;
use super::files::{file_names, replace_files, take_part};
use super::location::{LocationState, Module, Process};
use super::message::Answer;
use super::module::Requester;
use super::output_buffer::cut;
use super::process::SharedState;
use super::repository::{PATCHED, checkout_path};
use crate::api::views::{ModuleStatus, ProcessStatus, to_json};
use quorate_base::frame::locations::RecordId;
use quorate_base::types::Nanos;
use quorate_handoff::{Act, ModuleState};

/// The most bytes of the last output line, and of the other texts, in a status. Even when they are
/// escaped, the status fits into an answer.
const LINE_BYTES_MAX: usize = 400;
const WORD_BYTES_MAX: usize = 200;
/// How long a module may take to confirm an update before it is restarted.
pub(super) const UPDATE_NS: u64 = 10 * Nanos::SECOND;

#[derive(Clone, Copy, Debug)]
pub(super) struct ModuleRequest<'a> {
    pub(super) asker: Requester,
    pub(super) act: Act,
    pub(super) target: &'a str,
    pub(super) method: &'a str,
    pub(super) text: &'a str,
}

impl LocationState {
    /// Handles a request for a module. Returns `None` if the answer comes later.
    pub(super) fn request(
        &mut self,
        now: Nanos,
        wanted: &ModuleRequest<'_>,
        common: &SharedState,
    ) -> Option<Answer> {
        let found = RecordId::new(wanted.target).filter(|id| self.modules.contains_key(id));
        let Some(id) = found.filter(|_| self.schedule.token.is_some()) else {
            let none = || Answer::Done(json!({"state": "none"}).to_string());
            let is_asked = wanted.act == Act::Status;
            return Some(if is_asked {
                none()
            } else {
                Answer::untaken("the module is not running here")
            });
        };
        let (asker, text) = (wanted.asker, wanted.text);
        let module = self.modules.get_mut(&id)?;
        let taken = match wanted.act {
            Act::Call if !module.knows(Capability::Call) => {
                Err("the module does not accept calls from other locations")
            }
            // The module could not tell that line from a change of its record.
            Act::Exec | Act::Call
                if wanted.method == "update" && module.knows(Capability::Update) =>
            {
                Err("`update` is not a method of this module")
            }
            Act::Exec | Act::Call => module.ask(asker, &format!("{} {text}", wanted.method)),
            Act::Update if module.knows(Capability::Update) => module.update(asker),
            Act::Update => Err("the module's driver does not support `update`; use `reload`"),
            Act::Expire if module.knows(Capability::Expire) => module.ask(asker, "expire"),
            Act::Expire => {
                return Some(Answer::Done(
                    "skipped: the module's driver does not support `expire`".into(),
                ));
            }
            Act::Status => return Some(Answer::Done(self.status(now, &id))),
            Act::Output => return Some(Answer::Done(module.said.since(text).to_string())),
            Act::Part => {
                let folder = match module.files(&self.schedule.want.commit, common) {
                    Ok((folder, _)) => folder,
                    Err(refusal) => return Some(refusal),
                };
                let taken = take_part(&folder, text).map_err(|why| why.to_string());
                return Some(Answer::of(taken.map(|()| String::new())));
            }
            Act::Reload => return self.reload(now, &id, wanted, common),
            Act::Commit | Act::Pull | Act::Reset => {
                Err("repository actions apply to a location, not a module")
            }
            Act::Cancel => Err("`cancel` is not a task"),
        };
        taken.err().map(Answer::untaken)
    }

    /// A module's status as JSON.
    fn status(&self, now: Nanos, id: &RecordId) -> String {
        let state = self.schedule.state(now, id).unwrap_or("waiting");
        let has_commit = !self.schedule.want.commit.is_empty();
        let module = self.modules.get(id).map(|module| ProcessStatus {
            module: ModuleStatus {
                state: state.into(),
                restarts: module.starts.saturating_sub(1),
                for_ms: Some(now.since(module.since) / Nanos::MILLISECOND),
                exit: cut(&module.exit, WORD_BYTES_MAX),
                line: cut(module.said.last(), LINE_BYTES_MAX),
                says: cut(&module.says, WORD_BYTES_MAX),
            },
            commit: module.last_start.as_ref().and_then(|start| start.running.clone()),
            edited: module.runs_edits(),
            unmanaged_code: has_commit
                && matches!(&module.process, Process::Runs(_, it) if it.repository.is_none()),
        });
        to_json(&module).to_string()
    }

    fn reload(
        &mut self,
        now: Nanos,
        id: &RecordId,
        wanted: &ModuleRequest<'_>,
        common: &SharedState,
    ) -> Option<Answer> {
        if !wanted.text.is_empty()
            && let Some(failure) = self.patch(id, wanted.text, common)
        {
            return Some(failure);
        }
        self.modules.get_mut(id)?.reloads.push(wanted.asker);
        self.start_anew(now, id);
        None
    }

    /// Replaces a module's files. Returns the answer if that fails.
    fn patch(&mut self, id: &RecordId, files: &str, common: &SharedState) -> Option<Answer> {
        let want = &self.schedule.want;
        let (folder, lock) = match self.modules.get(id)?.files(&want.commit, common) {
            Ok(found) => found,
            Err(refusal) => return Some(refusal),
        };
        // The marks come first, so that a crash leaves no patch that is unknown.
        if let Ok(checkout) = checkout_path(&common.options.folder, &want.commit)
            && folder.starts_with(&checkout)
        {
            let mut marked = edits::record(&checkout, &folder, file_names(files));
            if want.is_on_node {
                self.patched = lock;
                marked = marked.and_then(|()| std::fs::write(checkout.join(PATCHED), ""));
            }
            if let Err(why) = marked {
                return Some(Answer::Failed(format!("cannot mark the checkout as changed: {why}")));
            }
        }
        replace_files(&folder, files).err().map(|why| Answer::Failed(why.to_string()))
    }

    /// Restarts a module without a delay.
    pub(super) fn start_anew(&mut self, now: Nanos, id: &RecordId) {
        if let Some(module) = self.modules.get_mut(id) {
            module.update_by = None;
            self.schedule.restart(now, id);
        }
    }

    /// Handles a module's answer to an update. It is restarted unless it has applied the update.
    pub(super) fn updated(&mut self, now: Nanos, id: &RecordId, answer: &Answer) {
        if matches!(answer, Answer::Done(_)) {
            if let Some(module) = self.modules.get_mut(id) {
                module.update_by = None;
            }
        } else {
            self.start_anew(now, id);
        }
    }

    /// Answers the reloads that have finished, and restarts the modules that have not confirmed an update in time.
    pub(super) fn look_at_reloads(&mut self, now: Nanos, common: &mut SharedState) {
        let mut late = Vec::new();
        for (id, module) in &mut self.modules {
            if module.update_by.is_some_and(|by| now >= by) {
                late.push(*id);
            }
            if module.reloads.is_empty() {
                continue;
            }
            let revision = self.schedule.revision(id);
            let is_up = self.schedule.supervisor.state(now, id) == Some(ModuleState::Up);
            let answer = match &module.process {
                _ if self.schedule.token.is_none() || revision.is_none() => {
                    Answer::Failed("the module was stopped before the reload finished".into())
                }
                Process::Runs(running, _) if is_up && module.started == revision => {
                    Answer::Done(format!("restarted as process {}", running.pid))
                }
                _ => continue,
            };
            module.answer_reloads(&answer, common);
        }
        for id in &late {
            self.start_anew(now, id);
        }
    }
}

impl Module {
    fn ask(&mut self, asker: Requester, line: &str) -> Result<(), &'static str> {
        match &mut self.process {
            Process::Runs(running, _) => running.ask(asker, line),
            Process::None | Process::Clearing(..) => Err("the module is not running"),
        }
    }

    /// Cancels a task, if this module has it and supports cancellation.
    pub(super) fn cancel(&mut self, asker: Requester) {
        if let Process::Runs(running, driver) = &mut self.process
            && driver.knows(Capability::Cancel)
        {
            running.cancel(asker);
        }
    }

    pub(super) fn knows(&self, task: Capability) -> bool {
        matches!(&self.process, Process::Runs(_, driver) if driver.knows(task))
    }

    /// Sends the module its current record.
    pub(super) fn update(&mut self, asker: Requester) -> Result<(), &'static str> {
        let line = format!("update {}", self.order.data());
        self.ask(asker, &line)
    }

    /// The directory that a reload may change, and the lock of the module's checkout.
    fn files(&self, commit: &str, common: &SharedState) -> Result<(PathBuf, Option<File>), Answer> {
        let (driver, lock) =
            self.driver(commit, common).map_err(|why| Answer::untaken(why.to_string()))?;
        let folder = driver
            .files
            .ok_or_else(|| Answer::untaken("the module's driver has no `files` directory"))?;
        Ok((folder, lock))
    }

    pub(super) fn answer_reloads(&mut self, answer: &Answer, common: &mut SharedState) {
        let askers = self.reloads.drain(..);
        common.answers.extend(askers.map(|asker| (asker, answer.clone())));
    }
}
