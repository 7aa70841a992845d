//! The thread that keeps each location's recorded commit checked out, and runs `pull` and `reset`.
//! It works whether or not this host owns the location, so a failover needs no Git server.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};

use super::drivers::DriversError;
use super::edits;
use super::message::{Answer, CheckoutResults, SupervisorEvent};
use super::process::SupervisorOptions;
use super::repository::{GitError, Repository, Watcher, checkout_path, is_complete};
use quorate_base::link::Wake;
use quorate_handoff::{Act, Checkout, CheckoutState, Commit};

const JOBS_MAX: usize = 64;
/// How often a failed checkout is tried again, and a deleted one is noticed.
const RETRY: Duration = Duration::from_secs(10);

/// The recorded commit of each location that has one.
pub(super) type Commits = BTreeMap<String, String>;

/// A repository action that an operator has asked for.
pub(super) struct Job {
    pub(super) number: u64,
    pub(super) act: Act,
    pub(super) location: String,
    pub(super) text: String,
}

pub(super) struct Checkouts {
    commits: Arc<Mutex<Commits>>,
    /// `None` only wakes the thread.
    jobs: Sender<Option<Job>>,
    thread: JoinHandle<()>,
    /// A job is waiting.
    is_asked: Arc<AtomicBool>,
}

impl Checkouts {
    pub(super) fn start(
        options: SupervisorOptions,
        news: Sender<SupervisorEvent>,
        owner: Arc<dyn Wake>,
        ended: Arc<AtomicBool>,
    ) -> io::Result<Self> {
        let commits = Arc::default();
        let (jobs, queued) = bounded(JOBS_MAX);
        let is_asked = Arc::default();
        let worker = Worker {
            options,
            commits: Arc::clone(&commits),
            news,
            owner,
            ended,
            reported: RefCell::default(),
            is_needed: Cell::new(true),
            is_preparing: Cell::new(false),
            is_asked: Arc::clone(&is_asked),
        };
        let thread = thread::Builder::new()
            .name("quorate-code".into())
            .spawn(move || worker.run(&queued))?;
        Ok(Self { commits, jobs, thread, is_asked })
    }

    pub(super) fn keep(&self, commits: &Commits) {
        self.commits.lock().unwrap_or_else(PoisonError::into_inner).clone_from(commits);
        if self.jobs.is_empty() {
            let _ = self.jobs.try_send(None); // fails only if the thread has ended
        }
    }

    /// Returns false if the queue is full.
    pub(super) fn ask(&self, job: Job) -> bool {
        self.is_asked.store(true, Ordering::Relaxed);
        self.jobs.try_send(Some(job)).is_ok()
    }

    pub(super) fn finish(self) {
        drop(self.jobs);
        let _ = self.thread.join(); // a panic has printed its message
    }
}

struct Worker {
    options: SupervisorOptions,
    commits: Arc<Mutex<Commits>>,
    news: Sender<SupervisorEvent>,
    owner: Arc<dyn Wake>,
    ended: Arc<AtomicBool>,
    reported: RefCell<CheckoutResults>,
    /// Whether a driver uses the repository, as of the last round.
    is_needed: Cell<bool>,
    is_preparing: Cell<bool>,
    is_asked: Arc<AtomicBool>,
}

impl Watcher for Worker {
    /// An operator's `reset` must not wait for a background fetch from a silent server.
    fn must_end(&self, is_slow: bool) -> bool {
        (is_slow && self.is_preparing.get() && self.is_asked.load(Ordering::Relaxed))
            || self.ended.load(Ordering::Acquire)
    }

    /// A silent Git server must not hide that code is missing.
    fn still_waiting(&self) {
        let commits = self.commits.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut results = self.results_for(&commits);
        for (location, commit) in commits {
            let error = if self.exists(&commit) { "" } else { "Git has not finished" };
            let result = self.result(&commit, error);
            // The error of an earlier round says more.
            if results.0.get(&location).is_none_or(|known| known.state != result.state) {
                results.0.insert(location, result);
            }
        }
        self.report(results);
    }
}

impl Worker {
    fn exists(&self, commit: &str) -> bool {
        checkout_path(&self.options.folder, commit).is_ok_and(|path| is_complete(&path))
    }

    fn has_withdrawn_edits(&self, commit: &str) -> bool {
        checkout_path(&self.options.folder, commit).is_ok_and(|path| edits::are_withdrawn(&path))
    }

    fn result(&self, commit: &str, error: &str) -> Checkout {
        let state = if !self.is_needed.get() {
            CheckoutState::Unneeded
        } else if self.exists(commit) {
            CheckoutState::Present
        } else {
            CheckoutState::Missing
        };
        Checkout { commit: Commit::new(commit).unwrap_or_default(), state, error: error.into() }
    }

    /// The reported results that are about these commits.
    fn results_for(&self, commits: &Commits) -> CheckoutResults {
        let mut results = self.reported.borrow().clone();
        results.0.retain(|location, result| {
            commits.get(location).is_some_and(|commit| commit == result.commit.as_str())
        });
        results
    }

    fn report(&self, results: CheckoutResults) {
        if self.reported.replace(results.clone()) != results {
            self.tell(SupervisorEvent::Checkouts(results));
        }
    }

    fn run(self, jobs: &Receiver<Option<Job>>) {
        let mut prepared = Commits::new();
        let mut retry_at = Instant::now() + RETRY;
        while !self.ended.load(Ordering::Acquire) {
            let job = match jobs.recv_deadline(retry_at) {
                Err(RecvTimeoutError::Disconnected) => return,
                job => job.ok().flatten(),
            };
            let commits = self.commits.lock().unwrap_or_else(PoisonError::into_inner).clone();
            if let Some(job) = job {
                self.is_asked.store(false, Ordering::Relaxed);
                let end = self.answer(&job, &commits).fitted();
                self.tell(SupervisorEvent::Answered { number: job.number, end });
                // The new checkout must not be pruned before the caller has recorded its commit.
                retry_at = Instant::now() + RETRY;
            }
            if commits != prepared
                || commits.values().any(|commit| self.has_withdrawn_edits(commit))
                || Instant::now() >= retry_at
            {
                // The checkout of a commit that is no longer recorded is about to be deleted.
                self.report(self.results_for(&commits));
                self.is_preparing.set(true);
                self.report(self.prepare(&commits));
                self.is_preparing.set(false);
                prepared = commits;
                retry_at = Instant::now() + RETRY;
            }
        }
    }

    fn answer(&self, job: &Job, commits: &Commits) -> Answer {
        let repository = match Repository::open(&self.options, self) {
            Ok(repository) => repository,
            Err(why) => return Answer::untaken(why.to_string()),
        };
        let recorded = commits.get(&job.location).map_or("", String::as_str);
        let commit = match job.act {
            Act::Pull => repository.pull(recorded),
            Act::Reset => repository.reset(recorded, &job.text),
            _ => repository.current(recorded),
        };
        match commit {
            Ok(commit) => Answer::Done(commit),
            Err(why @ GitError::Name(_)) => Answer::untaken(why.to_string()),
            Err(why) => Answer::Failed(why.to_string()),
        }
    }

    /// Checks each commit out.
    fn prepare(&self, commits: &Commits) -> CheckoutResults {
        let repository = match Repository::open(&self.options, self) {
            // Such a host runs no programs as modules.
            Err(GitError::Drivers(DriversError::NoFile)) => {
                return CheckoutResults::default();
            }
            repository => repository,
        };
        self.is_needed.set(match &repository {
            Ok(repository) => repository.is_used,
            Err(why) => !matches!(why, GitError::NoRepository),
        });
        if let Ok(repository) = &repository {
            let path = |commit: &String| checkout_path(&self.options.folder, commit).ok();
            // First, because the disk may be full. A failure only costs space until the next round.
            let _ = repository.prune(&commits.values().filter_map(path).collect::<Vec<_>>());
        }
        let mut failures = BTreeMap::new();
        let result = |(location, commit): (&String, &String)| {
            let failure = failures.entry(commit.clone()).or_insert_with(|| match &repository {
                Ok(repository) => repository
                    .prepare(commit)
                    .and_then(|()| repository.check_binding(commit))
                    .err()
                    .map(|why| why.to_string()),
                Err(why) => Some(why.to_string()),
            });
            (location.clone(), self.result(commit, failure.as_deref().unwrap_or_default()))
        };
        CheckoutResults(commits.iter().map(result).collect())
    }

    fn tell(&self, event: SupervisorEvent) {
        let _ = self.news.send(event); // fails only if the owner has ended
        self.owner.wake();
    }
}
