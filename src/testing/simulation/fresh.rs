//! Applies a run's log again in fresh processes, whose wall clock shows another time.
//!
//! One process applies the start of the log, and hands a snapshot to a second one, as when a node
//! restarts. Neither has the values that the run has left in a `static`.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use zerocopy::{FromBytes, IntoBytes};

use super::audit::RESTART_INTERVAL;
use super::difference::{image_of, state_difference};
use super::history::{Digest, History, Input, Results};
use super::report::{Cause, Failure, Summary, guarded};
use super::{Build, Rng, Setup};
use crate::frame::FrameHeader;
use crate::io::process::false_clock::set_wall_clock;
use crate::io::process::fork_server::{ForkServer, Worker};
use crate::limits::REPLY_BYTES_MAX;
use crate::session::StateLimits;
use crate::types::SessionId;
use quorate_machine::testing::instance::Instance;

/// The wall clocks of the processes, in seconds since 1970. They differ in the year, the month, the
/// day of the week and the hour. In UTC: Saturday 2100-01-02 22:30, Tuesday 1971-07-06 03:00,
/// Wednesday 2033-05-18 15:33 and Sunday 2001-09-09 09:46.
const CLOCKS: [i64; 4] = [4_102_612_200, 47_617_200, 2_000_043_180, 1_000_028_760];
/// How long a process may take, in addition to a multiple of the time of the run.
const PATIENCE: Duration = Duration::from_secs(30);
/// A copy of the process hangs if another thread held a lock that it needs. The next rarely does.
const START_ATTEMPTS: usize = 3;

/// What one process does.
#[derive(Serialize, Deserialize, Default)]
struct Job {
    clock: Option<i64>,
    /// The snapshot to start from.
    image: Option<Vec<u8>>,
    steps: Vec<JobStep>,
}

#[derive(Serialize, Deserialize)]
struct JobStep {
    header: Vec<u8>,
    payload: Vec<u8>,
    query: Option<(SessionId, Vec<u8>)>,
    expected: Digest,
}

#[derive(Serialize, Deserialize)]
enum Verdict {
    /// With the snapshot after the last step.
    Agrees(Vec<u8>),
    Differs(Difference),
    /// The clock cannot be set, for this reason.
    NoClock(String),
}

#[derive(Serialize, Deserialize)]
struct Difference {
    /// The entry's index in the history.
    index: usize,
    what: String,
    /// The text of the results, and the service's snapshot, unless it panicked.
    seen: Option<(String, Vec<u8>)>,
}

/// The source of fresh processes for all seeds of a simulation.
pub(super) struct FreshProcesses {
    server: Option<ForkServer>,
    sets_clock: bool,
}

impl FreshProcesses {
    /// Call this before the service applies anything.
    pub(super) fn start(setup: &Setup, limits: StateLimits, summary: &mut Summary) -> Self {
        let mut this = Self { server: None, sets_clock: true };
        if !setup.uses_processes {
            return this;
        }
        let build = &setup.build;
        let work = |worker: &Worker, request: &[u8]| {
            let job = postcard::from_bytes(request).expect("the parent has encoded a job");
            postcard::to_stdvec(&job_verdict(worker, build, limits, job)).expect("it is plain data")
        };
        let mut attempt = || -> io::Result<ForkServer> {
            let server = ForkServer::start(&work)?;
            let probe = Job { clock: Some(CLOCKS[0]), ..Job::default() };
            if let Verdict::NoClock(why) = call(&server, &probe, PATIENCE)? {
                this.sets_clock = false;
                summary.skip(format!("replays at another time: cannot set the wall clock: {why}"));
            }
            Ok(server)
        };
        let started = (1..START_ATTEMPTS).fold(attempt(), |last, _| last.or_else(|_| attempt()));
        match started {
            Ok(server) => this.server = Some(server),
            Err(error) => summary.skip(format!("replays in a fresh process: {error}")),
        }
        this
    }

    /// Checks a run that has passed, and took `duration`. The first run gets every clock.
    pub(super) fn check(
        &mut self,
        setup: &Setup,
        history: &History,
        duration: Duration,
        summary: &mut Summary,
    ) -> Result<(), Failure> {
        let mut rng = Rng::new(history.seed ^ 0x4652_4553);
        let rounds = if summary.seeds == 1 { CLOCKS.len() } else { 1 };
        (0..rounds).try_for_each(|round| {
            // The audit has restarted at the same entries, so the snapshot itself is not at fault.
            let restarts = history.records.len() as u64 / RESTART_INTERVAL;
            let split = rng.range(restarts / 8..=restarts * 3 / 4) * RESTART_INTERVAL;
            let clock = CLOCKS[(history.seed as usize % CLOCKS.len() + round) % CLOCKS.len()];
            self.replay(setup, history, (clock, split as usize), duration, summary)
        })
    }

    /// Looks for a dependence on the process or the clock behind another failure.
    pub(super) fn explain(
        &mut self,
        setup: &Setup,
        history: &History,
        duration: Duration,
        summary: &mut Summary,
    ) -> Result<(), Failure> {
        let end = history.records.len();
        CLOCKS.iter().try_for_each(|it| self.replay(setup, history, (*it, end), duration, summary))
    }

    /// Replays the log with a restart after `split` entries.
    fn replay(
        &mut self,
        setup: &Setup,
        history: &History,
        (clock, split): (i64, usize),
        duration: Duration,
        summary: &mut Summary,
    ) -> Result<(), Failure> {
        let Some(server) = &self.server else { return Ok(()) };
        let clock = self.sets_clock.then_some(clock);
        let attempt =
            |clock| first_difference(server, history, clock, split, PATIENCE + 4 * duration);
        // The clock is the cause only if the difference goes away with it.
        let found = attempt(clock).and_then(|found| {
            let Some(shifted) = found else { return Ok(None) };
            Ok(Some(attempt(None)?.map_or((shifted, clock), |plain| (plain, None))))
        });
        match found {
            Ok(None) => summary.fresh_replays += 1,
            Ok(Some((difference, clock))) => {
                return Err(report(setup, history, difference, clock, split));
            }
            Err(error) => {
                self.server = None;
                let seed = history.seed;
                summary.skip(format!("replays in a fresh process, from seed {seed} on: {error}"));
            }
        }
        Ok(())
    }
}

fn call(server: &ForkServer, job: &Job, timeout: Duration) -> io::Result<Verdict> {
    let reply = server.call(&postcard::to_stdvec(job).map_err(io::Error::other)?, timeout)?;
    postcard::from_bytes(&reply).map_err(io::Error::other)
}

fn first_difference(
    server: &ForkServer,
    history: &History,
    clock: Option<i64>,
    split: usize,
    timeout: Duration,
) -> io::Result<Option<Difference>> {
    let (mut image, (before, after)) = (None, history.records.split_at(split));
    for (start, records) in [(0, before), (split, after)] {
        if records.is_empty() {
            continue;
        }
        let steps = records.iter().map(|(Input { frame, query }, results)| JobStep {
            header: frame.0.as_bytes().to_vec(),
            payload: frame.1.clone(),
            query: query.clone(),
            expected: results.digest(),
        });
        match call(server, &Job { clock, image: image.take(), steps: steps.collect() }, timeout)? {
            Verdict::Agrees(next) => image = Some(next),
            Verdict::Differs(it) => return Ok(Some(Difference { index: start + it.index, ..it })),
            Verdict::NoClock(why) => return Err(io::Error::other(why)),
        }
    }
    Ok(None)
}

/// Runs in the fresh process.
fn job_verdict(worker: &Worker, build: &Build, limits: StateLimits, job: Job) -> Verdict {
    if let Some(Err(error)) = job.clock.map(|clock| set_wall_clock(worker, clock)) {
        return Verdict::NoClock(error.to_string());
    }
    let (mut instance, mut buffer) = (Instance::new(build(), limits), vec![0; REPLY_BYTES_MAX]);
    let fails = |index, what| Verdict::Differs(Difference { index, what, seen: None });
    if let Some(image) = job.image {
        let restored = guarded("`restore`", || instance.state.restore(&mut &image[..]));
        let restored = restored.map(|it| it.map_err(|error| format!("`restore` fails: {error}")));
        if let Err(what) = restored.flatten() {
            return fails(0, what);
        }
    }
    for (index, JobStep { header, payload, query, expected }) in job.steps.into_iter().enumerate() {
        let header = FrameHeader::read_from_bytes(&header).expect("the parent has sent a header");
        let input = Input { frame: (header, payload), query };
        let results = match Results::of(&mut instance, &input, &mut buffer) {
            Ok(results) => results,
            Err(panic) => return fails(index, panic),
        };
        if let Err(what) = results.compare_digest(&expected) {
            let service = instance.service();
            let seen = Some((results.text(service.text_form()), image_of(service)));
            return Verdict::Differs(Difference { index, what, seen });
        }
    }
    let mut image = Vec::new();
    // An incomplete image fails the next process. The audit reports a snapshot that always fails.
    let _ = guarded("", || instance.state.snapshot(&mut image));
    Verdict::Agrees(image)
}

fn report(
    setup: &Setup,
    history: &History,
    Difference { index, what, seen }: Difference,
    clock: Option<i64>,
    split: usize,
) -> Failure {
    let expected = &history.records[index].1;
    let mut parts = vec![match clock.and_then(|clock| jiff::Timestamp::from_second(clock).ok()) {
        Some(time) => format!("the service reads the wall clock: if that shows {time}, {what}"),
        None if index >= split && split > 0 => format!(
            "the service keeps state in a `static` or outside the process: after a restart in a \
             fresh process at entry {split}, {what}"
        ),
        None => format!(
            "the service keeps state in a `static` or outside the process: when a fresh process \
             applies the same log, {what}"
        ),
    }];
    if let Some((text, image)) = seen {
        parts.extend(expected.contrast(&text, (setup.build)().inner.text_form()));
        let reference = history.instance_after(setup, index);
        let reference = reference.filter(|it| it.service().state_hash() == expected.service_hash);
        parts.extend(reference.and_then(|it| state_difference(it.service(), &image)));
    }
    history.failure(setup, expected.entry.sequence, (Cause::Nondeterminism, parts.join("; ")))
}
