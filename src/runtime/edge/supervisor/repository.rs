//! Runs `git` in the host's module repository, one job at a time.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use super::drivers::{Drivers, DriversError};
use super::message::Answer;
use super::module::Requester;
use super::output_buffer::cut;
use super::process::SharedState;
use quorate_base::types::Nanos;
use quorate_edge::Act;
use quorate_io::process::{contain, end_group};

/// The most queued jobs.
const WAITING_MAX: usize = 64;
/// The time limit of one `git` command. The shorter one applies while modules wait for it.
const STEP_NS: u64 = 300 * Nanos::SECOND;
const CODE_STEP_NS: u64 = 10 * Nanos::SECOND;
/// The file in the modules' directory that receives the output of `git`.
const OUTPUT_NAME: &str = "repository.out";
/// The most bytes of that output in an answer.
const REPORT_BYTES_MAX: usize = 1024;
/// Options for every `git` command, so that it leaves no background process behind.
const ALWAYS: [&str; 4] = ["-c", "gc.auto=0", "-c", "maintenance.auto=false"];

/// Why a repository job cannot start.
#[derive(Debug, thiserror::Error)]
pub(super) enum GitError {
    #[error("invalid commit name {0:?}")]
    Commit(String),
    #[error("too many queued repository jobs; retry later")]
    QueueFull,
    #[error(transparent)]
    Drivers(#[from] DriversError),
    #[error("the drivers file has no `repository`")]
    NoRepository,
    #[error("`{0}` is not installed on this host")]
    NotInstalled(String),
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, #[source] io::Error),
}

/// The repository of this host.
#[derive(Debug, Default)]
pub(super) struct Repository {
    jobs: VecDeque<Job>,
    /// The process group and the deadline of the first job's running command.
    step: Option<(u32, Nanos)>,
}

#[derive(Debug)]
struct Job {
    asker: Requester,
    folder: PathBuf,
    /// The remaining commands. The output of the last one is the job's answer.
    steps: Steps,
}

/// The arguments of each `git` command of a job.
type Steps = VecDeque<Vec<String>>;

/// The commands that carry out `act`.
fn steps(act: Act, text: &str) -> Result<Steps, GitError> {
    let to = if text.is_empty() { "@{upstream}" } else { text };
    let all: &[&[&str]] = match act {
        Act::Pull => &[&["pull", "--ff-only", "--quiet"]],
        Act::Reset => &[&["fetch", "--quiet"], &["reset", "--hard", "--quiet", to]],
        _ => &[],
    };
    steps_to(text, all)
}

/// The commands that fast-forward to `commit`, which never discards local changes.
fn steps_forward(commit: &str, fetches: bool) -> Result<Steps, GitError> {
    let fetch: &[&str] = &["fetch", "--quiet"];
    let merge: &[&str] = &["merge", "--ff-only", "--quiet", commit];
    let all = [fetch, merge];
    steps_to(commit, if fetches { &all } else { &all[1..] })
}

/// Validates `commit`. Returns the commands in `all`, and then one that prints the current commit.
fn steps_to(commit: &str, all: &[&[&str]]) -> Result<Steps, GitError> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
    if commit.starts_with('-') || !commit.bytes().all(plain) {
        return Err(GitError::Commit(commit.into()));
    }
    let last: &[&str] = &["rev-parse", "HEAD"];
    let all = all.iter().copied().chain([last]);
    Ok(all.map(|step| step.iter().map(ToString::to_string).collect()).collect())
}

impl Repository {
    /// Queues a job. After an error, nothing has been done.
    pub(super) fn ask(
        &mut self,
        asker: Requester,
        act: Act,
        text: &str,
        common: &SharedState,
    ) -> Result<(), GitError> {
        self.add(asker, steps(act, text)?, common)
    }

    /// Queues a fast-forward to the commit that a location's modules need.
    pub(super) fn go_forward(
        &mut self,
        place: usize,
        fetches: bool,
        commit: &str,
        common: &SharedState,
    ) -> Result<(), GitError> {
        self.add(Requester::Code(place, fetches), steps_forward(commit, fetches)?, common)
    }

    fn add(
        &mut self,
        asker: Requester,
        steps: Steps,
        common: &SharedState,
    ) -> Result<(), GitError> {
        if self.jobs.len() == WAITING_MAX {
            return Err(GitError::QueueFull);
        }
        let drivers = Drivers::read(common.options.drivers.as_deref())?;
        let folder = drivers.repository.ok_or(GitError::NoRepository)?;
        self.jobs.push_back(Job { asker, folder, steps });
        Ok(())
    }

    /// Whether this process group is the running `git` command.
    pub(super) fn has(&self, group: u32) -> bool {
        self.step.is_some_and(|(own, _)| own == group)
    }

    /// Kills a command that has timed out, or starts the next one.
    pub(super) fn turn(&mut self, now: Nanos, common: &mut SharedState) {
        match self.step {
            Some((group, until)) if now >= until => end_group(group, true),
            Some(_) => {}
            None => {
                while self.step.is_none()
                    && let Some(job) = self.jobs.front_mut()
                {
                    let step = job.steps.pop_front().unwrap_or_default();
                    let output = common.options.folder.join(OUTPUT_NAME);
                    match start("git", &job.folder, &step, &output) {
                        Ok(group) => {
                            let waits = matches!(job.asker, Requester::Code(..));
                            let step_ns = if waits { CODE_STEP_NS } else { STEP_NS };
                            self.step = Some((group, now.plus(step_ns)));
                        }
                        Err(why) => self.end(Answer::Failed(why.to_string()), common),
                    }
                }
            }
        }
    }

    fn end(&mut self, answer: Answer, common: &mut SharedState) {
        common.answers.extend(self.jobs.pop_front().map(|job| (job.asker, answer)));
    }

    /// Handles the exit of the running command.
    pub(super) fn ended(&mut self, status: ExitStatus, common: &mut SharedState) {
        self.step = None;
        let output = fs::read(common.options.folder.join(OUTPUT_NAME)).unwrap_or_default();
        let output = String::from_utf8_lossy(&output).trim().replace('\n', "; ");
        let output = cut(&output, REPORT_BYTES_MAX);
        if !status.success() {
            self.end(Answer::Failed(format!("git: {output} ({status})")), common);
        } else if self.jobs.front().is_some_and(|job| job.steps.is_empty()) {
            self.end(Answer::Done(output), common);
        }
    }
}

fn start(git: &str, folder: &Path, step: &[String], output: &Path) -> Result<u32, GitError> {
    let file = File::create(output).map_err(|error| GitError::File(output.into(), error))?;
    let mut command = Command::new(git);
    command.args(ALWAYS).arg("-C").arg(folder).args(step);
    // Nobody could answer a password prompt.
    command.env("GIT_TERMINAL_PROMPT", "0").stdin(Stdio::null()).stdout(file);
    contain(&mut command);
    match command.spawn() {
        Ok(child) => Ok(child.id()),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(GitError::NotInstalled(git.into()))
        }
        Err(error) => Err(GitError::File(git.into(), error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_io::disk::test_directory::TestDirectory;

    #[test]
    fn a_host_without_git_is_told_so() {
        let folder = TestDirectory::new("no-git");
        let started = start("git-of-nobody", folder.path(), &[], &folder.path().join("out"));
        assert_eq!(
            started.unwrap_err().to_string(),
            "`git-of-nobody` is not installed on this host"
        );
    }

    #[test]
    fn a_commit_is_a_name_and_never_an_option() {
        for (act, text, count) in
            [(Act::Commit, "", 1), (Act::Pull, "", 2), (Act::Reset, "v1.2/x", 3)]
        {
            assert_eq!(steps(act, text).expect("it can be asked").len(), count);
        }
        for text in ["--upload-pack=x", "a b", "a;b", "$(a)", "a\u{e9}"] {
            assert!(steps(Act::Reset, text).is_err(), "{text}");
            assert!(steps_forward(text, true).is_err(), "{text}");
        }
    }
}
