//! The thread that serves a shared client's local reads. They need no session and no leader.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use crossbeam_channel::{Receiver, Sender, bounded};

use super::json::{self, Decoder, Fetched};
use super::line;
use super::operation::{Operation, Response};
use super::pending::ClientError;
use crate::client::file::ClientConfig;
use crate::client::reader::UdpReader;
use crate::client::schema;
use crate::names::LiveMembers;
use quorate_base::types::{Nanos, NodeId};
use quorate_client::{Outcome, READS_MAX, ReadConsistency, ReadOutcome};
use quorate_io::clock::SystemClock;
use quorate_io::process::host_process::spawn_without_signals;
use quorate_io::wake::{Parker, Waker, parking};
use quorate_machine::service::Rejection;
use quorate_machine::typed::Schema;

/// The most reads that may wait to be sent.
const QUEUE_MAX: usize = 4096;
/// The most requests for the schema at one time. Each has a thread.
const FETCHES_MAX: usize = 64;

struct Job {
    read: line::Job,
    /// `None` for a JSON read means that the schema is being fetched.
    decoder: Option<Decoder>,
    has_fetched: bool,
    /// The only member that may answer.
    node: Option<NodeId>,
    /// The index of the member that is asked, and how many were asked before it.
    member: usize,
    tried: usize,
}

impl Job {
    fn not_sent(self, reason: impl std::fmt::Display) {
        self.read.responder.not_sent(reason);
    }
}

/// Starts the thread at the first read. The thread ends when this is dropped.
pub(super) struct LocalReads {
    /// Each thread that fetches the schema holds a reference.
    config: Arc<ClientConfig>,
    thread: Mutex<Option<(Sender<Job>, Waker)>>,
}

impl LocalReads {
    pub(super) fn new(config: ClientConfig) -> Self {
        Self { config: Arc::new(config), thread: Mutex::default() }
    }

    /// Starts to fetch the schema, without blocking.
    pub(super) fn fetch_schema(&self, job: line::Job) {
        if Arc::strong_count(&self.config) > FETCHES_MAX {
            return job.responder.not_sent("too many requests for the schema are in progress");
        }
        let config = Arc::clone(&self.config);
        // If the thread cannot start, the dropped job ends as unknown.
        drop(spawn_without_signals("quorate-schema", move || {
            let answer = schema::fetch(&config, job.deadline)
                .map_err(|error| ClientError::NotSent(format!("no node sent the schema: {error}")));
            job.responder.end(answer.map(|bytes| Response { bytes, ..Response::default() }));
        }));
    }

    /// Queues a read without blocking.
    pub(super) fn submit(&self, read: line::Job, node: Option<NodeId>) {
        let job = Job { read, decoder: None, has_fetched: false, node, member: 0, tried: 0 };
        match self.thread() {
            Ok((jobs, waker)) => match jobs.try_send(job) {
                Ok(()) => waker.wake(),
                Err(full) => {
                    let job = full.into_inner();
                    job.not_sent(format_args!("{QUEUE_MAX} local reads are already queued"));
                }
            },
            Err(error) => job.not_sent(error),
        }
    }

    fn thread(&self) -> io::Result<(Sender<Job>, Waker)> {
        Ok(match &mut *self.thread.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(started) => started.clone(),
            absent => absent.insert(start(ClientConfig::clone(&self.config))?).clone(),
        })
    }
}

fn start(config: ClientConfig) -> io::Result<(Sender<Job>, Waker)> {
    let ((jobs, inbox), (parker, waker)) = (bounded(QUEUE_MAX), parking()?);
    let live = config.live_members()?;
    spawn_without_signals("quorate-reads", move || serve(&config, &live, &inbox, &parker))?;
    Ok((jobs, waker))
}

fn serve(config: &ClientConfig, live: &LiveMembers, inbox: &Receiver<Job>, parker: &Parker) {
    let (mut preferred, mut next) = (0, None);
    while let Ok(first) = next.take().map_or_else(|| inbox.recv(), Ok) {
        let listed = live.changed_from(&[]).unwrap_or_default();
        match config.reader() {
            Ok((host, members)) => {
                let mut reads = Reads {
                    host,
                    members,
                    preferred,
                    in_flight: BTreeMap::new(),
                    is_outdated: false,
                    schema: None,
                };
                reads.begin(first);
                next = reads.run(inbox, parker, || live.changed_from(&listed).is_some());
                preferred = reads.preferred;
            }
            Err(error) => first.not_sent(error),
        }
    }
}

struct Reads {
    host: UdpReader,
    members: Vec<(NodeId, SocketAddr)>,
    /// The index of the member that is asked first.
    preferred: usize,
    in_flight: BTreeMap<u64, Job>,
    /// A node was silent, so the key file and the DNS names must be read again.
    is_outdated: bool,
    schema: Option<Fetched>,
}

impl Reads {
    /// Returns when the reader must be replaced, or the client is gone. A returned job has not begun.
    fn run(
        &mut self,
        inbox: &Receiver<Job>,
        parker: &Parker,
        have_members_changed: impl Fn() -> bool,
    ) -> Option<Job> {
        loop {
            if self.host.reader.unanswered() == 0 {
                let job = inbox.recv().ok()?;
                if self.is_outdated || have_members_changed() {
                    return Some(job);
                }
                self.begin(job);
                continue;
            }
            while self.has_room()
                && let Ok(job) = inbox.try_recv()
            {
                self.begin(job);
            }
            if self.poll() == 0 {
                let (reader, network) = (&self.host.reader, self.host.reader.network());
                let until = self
                    .in_flight
                    .values()
                    .map(|job| job.read.deadline)
                    .fold(reader.deadline(), Nanos::min);
                parker.park(network.descriptors(), Some(until.since(SystemClock.now())), || {
                    network.waits() || (self.has_room() && !inbox.is_empty())
                });
            }
        }
    }

    fn has_room(&self) -> bool {
        !self.is_outdated && self.host.reader.unanswered() < READS_MAX
    }

    fn begin(&mut self, job: Job) {
        let Some(node) = job.node else { return self.ask(job, self.preferred) };
        match self.members.iter().position(|(member, _)| *member == node) {
            Some(member) => self.ask(job, member),
            None => job.not_sent(format_args!("the client has no address of node {node}")),
        }
    }

    fn ask(&mut self, job: Job, member: usize) {
        let (now, member) = (SystemClock.now(), member % self.members.len());
        if now >= job.read.deadline {
            return job.not_sent("timed out behind earlier reads");
        }
        let schema = self.schema.as_ref().filter(|_| job.read.is_json);
        let (encoded, decoder) = match schema.map(|it| json::encode(it, &job.read.operation)) {
            Some(Err(error)) if job.has_fetched => return job.read.responder.end(Err(error)),
            converted => converted.and_then(Result::ok).unzip(),
        };
        let (query, demand) = match encoded.as_ref().unwrap_or(&job.read.operation) {
            Operation::LocalQuery(query, demand) if job.read.is_json == decoder.is_some() => {
                (&query[..], *demand)
            }
            _ => (Schema::QUERY, ReadConsistency::default()),
        };
        let demand =
            ReadConsistency { wait_ns: demand.wait_ns.min(job.read.deadline.since(now)), ..demand };
        match self.host.reader.ask(now, self.members[member].1, query, demand) {
            Ok(number) => drop(self.in_flight.insert(number, Job { decoder, member, ..job })),
            Err(refusal) => job.not_sent(refusal),
        }
    }

    fn poll(&mut self) -> usize {
        let (now, mut failed, mut again) = (SystemClock.now(), Vec::new(), Vec::new());
        let work = self.host.reader.poll(now, |reading| {
            self.is_outdated |= reading.outcome == ReadOutcome::Silent;
            let Some(job) = self.in_flight.remove(&reading.number) else { return };
            let (outcome, lag) = match (reading.outcome, reading.lag) {
                (ReadOutcome::Answered, Some(lag)) => (Outcome::Applied, lag),
                (ReadOutcome::Rejected { code }, Some(lag)) if code != Rejection::DIVERGED.0 => {
                    (Outcome::Rejected { code }, lag)
                }
                (why, _) => return failed.push((job, why)),
            };
            let result = Response::of(outcome, lag.sequence, reading.reply.to_vec());
            let mut result = result.map(|response| Response { lag: Some(lag.into()), ..response });
            let mut is_stale = false;
            if let Some(decoder) = &job.decoder {
                result = decoder.decode(result, &mut is_stale);
            } else if job.read.is_json {
                self.schema = Some(json::fetched(reading.reply));
                return again.push(Job { has_fetched: true, ..job });
            }
            if is_stale && !job.has_fetched {
                self.schema = None;
                return again.push(job);
            }
            job.read.responder.end(result);
        });
        for job in again {
            let member = job.member;
            self.ask(job, member);
        }
        let late = self.in_flight.iter().filter(|(_, job)| now >= job.read.deadline);
        for number in late.map(|(number, _)| *number).collect::<Vec<_>>() {
            failed.extend(self.in_flight.remove(&number).map(|job| (job, ReadOutcome::Silent)));
        }
        for (mut job, why) in failed {
            job.tried += 1;
            if job.node.is_none() {
                self.preferred = job.member + 1;
            }
            if job.node.is_none() && job.tried < self.members.len() && now < job.read.deadline {
                self.ask(job, self.preferred);
            } else {
                job.read.responder.end(Err(ClientError::Unanswered(why)));
            }
        }
        work
    }
}
