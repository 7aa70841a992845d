//! One seed: feeds the workload to a simulated cluster, and the cluster's log to the audit.

use super::audit::Audit;
use super::history::{History, Input};
use super::report::{Cause, Failure, Finding, Summary, guarded};
use super::{Build, Generator, Rng, Setup};
use crate::service::{CloseReason, IdentityName};
use crate::sim::workload::guest::{self, COMMAND_BYTES_MAX, Cluster, Frame, Guest};
use crate::types::{Nanos, SessionId, Timestamp};
use quorate_machine::testing::entries::{self, Draft};
use quorate_machine::testing::step::Action;

/// One request in this many is a batch.
const BATCH_EVERY: u64 = 10;
const BATCH_COMMANDS_MAX: u64 = 4;
/// The most entries of a run. The clients account for under a thousand.
const ENTRIES_MAX: u64 = 100_000;
/// The most timers that fire after the cluster's run. A periodic timer would never end.
const FINAL_TIMERS_MAX: usize = 256;
/// Timers that are due later than this after the run, about ten years, count as "never". In ns.
const HORIZON_NS: u64 = 3650 * 86_400 * Nanos::SECOND;

struct Run<'a> {
    setup: &'a Setup,
    cluster: Cluster,
    audit: Audit<'a>,
    commands: Rng,
    queries: Rng,
}

pub(super) fn guest(setup: &Setup, seed: u64) -> Guest {
    let hosted = |build: Build| -> guest::Build { Box::new(move || Box::new(build())) };
    Guest::new(
        hosted(setup.build.clone()),
        setup.old_build(seed).map(hosted),
        setup.clients.clone(),
    )
}

/// Runs a seed, and adds what it covered to `summary`.
pub(super) fn run(
    setup: &Setup,
    seed: u64,
    summary: &mut Summary,
) -> (History, Result<(), Failure>) {
    let guest = guest(setup, seed);
    let (cluster, audit) =
        (Cluster::new(seed, &guest), Audit::new(setup, seed, Cluster::limits(&guest)));
    let (commands, queries) = (Rng::new(seed ^ 0x434F_4D4D), Rng::new(seed ^ 0x5155_4552));
    let mut run = Run { setup, cluster, audit, commands, queries };
    let result = run.run_cluster();
    let committed = run.audit.history.records.len();
    let result = result.and_then(|()| run.wind_down());
    run.count(committed, summary);
    let history = run.audit.history;
    let result = result.map_err(|finding| history.failure(setup, history.last(), finding));
    (history, result)
}

impl Run<'_> {
    fn run_cluster(&mut self) -> Result<(), Finding> {
        self.setup.check_builds()?;
        while !self.cluster.is_over() {
            while let Some(client) = self.cluster.idle_client() {
                let request = self.request(self.setup.clients[client])?;
                self.cluster.submit(client, request);
            }
            let stepped = guarded("a node", || self.cluster.step());
            // The audit goes first, because it explains a failure better than the cluster can.
            while let Some(frame) = self.cluster.next_entry() {
                self.apply(frame)?;
            }
            let stepped = stepped.map_err(|panic| (Cause::Panic, panic))?;
            while let Some((node, entry, hash)) = self.cluster.next_state() {
                if self.audit.history.records[entry.0 as usize - 1].1.state_hash != hash {
                    let detail =
                        format!("the state or streams of node {node} differ after entry {entry}");
                    return Err((Cause::Divergence, detail));
                }
            }
            stepped.map_err(|it| {
                (Cause::Cluster, format!("check `{}` fails: {}", it.checker, it.text))
            })?;
        }
        Ok(())
    }

    /// Continues without the cluster, so that time can jump: finishes an upgrade that the faults have
    /// prevented, fires the pending timers and expires the sessions. Half of the seeds expire first.
    fn wind_down(&mut self) -> Result<(), Finding> {
        let state = &self.audit.reference.state;
        let (now, newest) = (state.time(), state.service().newest);
        if state.service_version() < newest {
            self.append(entries::raise_version(newest), now)?;
        }
        if self.commands.one_in(2) {
            self.fire_timers()?;
        }
        let sessions: Vec<_> = self.audit.reference.state.sessions().iter().collect();
        for session in sessions {
            self.append(entries::close(session.id, CloseReason::Silent), now)?;
        }
        self.fire_timers()
    }

    fn fire_timers(&mut self) -> Result<(), Finding> {
        let horizon = self.audit.reference.state.time().0.saturating_add(HORIZON_NS);
        for _ in 0..FINAL_TIMERS_MAX {
            let effects = self.audit.reference.state.effects();
            let (first, cursor, last) =
                (effects.timers.first(), effects.outbox.cursor(), effects.outbox.last());
            drop(effects);
            let Some(timer) = first.filter(|timer| timer.due.0 <= horizon) else { break };
            if cursor < last {
                self.append(entries::acknowledge_events(last), timer.due)?;
            }
            self.append(entries::fire(timer), timer.due)?;
        }
        Ok(())
    }

    fn append(&mut self, draft: Draft, time: Timestamp) -> Result<(), Finding> {
        self.apply((self.audit.reference.header(&draft, time), draft.1))
    }

    fn apply(&mut self, frame: Frame) -> Result<(), Finding> {
        if frame.0.sequence().0 > ENTRIES_MAX {
            return Err((Cause::Timer, format!("the run exceeds {ENTRIES_MAX} entries")));
        }
        let mut query = None;
        if let Some(queries) = &self.setup.queries {
            // Session 0 stands for a local read.
            let sessions = self.audit.reference.state.sessions().iter().map(|session| session.id);
            let session = *self.queries.pick(&sessions.chain([SessionId(0)]).collect::<Vec<_>>());
            query = Some((session, generate(queries, &mut self.queries, &self.audit, None)?));
        }
        self.audit.apply(Input { frame, query })
    }

    /// Draws a command, or a batch.
    fn request(&mut self, identity: Option<IdentityName>) -> Result<Vec<Vec<u8>>, Finding> {
        let missing = || (Cause::Workload, "there is no workload; call `workload`".to_owned());
        let (workload, rng) =
            (self.setup.workload.as_ref().ok_or_else(missing)?, &mut self.commands);
        let count = if rng.one_in(BATCH_EVERY) { rng.range(2..=BATCH_COMMANDS_MAX) } else { 1 };
        let (mut request, mut total) = (Vec::new(), 0);
        for _ in 0..count {
            let command = generate(workload, rng, &self.audit, identity)?;
            let bytes = command.len();
            if bytes > COMMAND_BYTES_MAX {
                let detail = format!(
                    "a command has {bytes} bytes; the simulator's limit is {COMMAND_BYTES_MAX}"
                );
                return Err((Cause::Workload, detail));
            }
            total += bytes;
            if total <= COMMAND_BYTES_MAX {
                request.push(command);
            }
        }
        Ok(request)
    }

    /// The cluster has committed the first `committed` entries.
    fn count(&self, committed: usize, summary: &mut Summary) {
        for (index, (_, results)) in self.audit.history.records.iter().enumerate() {
            let in_cluster = u64::from(index < committed);
            summary.messages += results.entry.messages.len() as u64;
            match results.entry.action {
                Action::Commands { result: Ok(_), .. } => summary.applied += 1,
                Action::Commands { .. } => summary.rejected += 1,
                Action::Timer { result: Ok(()), .. } => summary.timers += 1,
                Action::SessionClosed(CloseReason::Silent) => {
                    summary.expired_sessions += in_cluster;
                }
                Action::Upgraded(_) => summary.upgrades += in_cluster,
                _ => {}
            }
        }
        let sum =
            |names: &[&str]| names.iter().map(|name| self.cluster.coverage().of(name)).sum::<u64>();
        summary.seeds += 1;
        summary.crashes += sum(&["crash", "power-loss", "wiped-disk"]);
        summary.partitions += sum(&["partition", "isolation", "one-way-loss"]);
        summary.snapshots += sum(&["snapshot-taken"]);
        summary.snapshot_transfers += sum(&["snapshot-installed"]);
    }
}

fn generate(
    generator: &Generator,
    rng: &mut Rng,
    audit: &Audit<'_>,
    identity: Option<IdentityName>,
) -> Result<Vec<u8>, Finding> {
    let (service, name) = (audit.reference.service(), identity.as_ref().map(IdentityName::as_str));
    guarded("the workload", || generator(rng, service, name))
        .map_err(|panic| (Cause::Workload, panic))
}
