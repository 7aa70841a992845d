//! The commands of a log, with their times and senders, for `drive --replay`.

use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use quorate_admin::terminal::complain;
use quorate_base::frame::Kind;
use quorate_base::types::Nanos;
use quorate_io::log_reader::LogReader;

use super::DriveArgs;
use super::commands::{INPUT_BYTES_MAX, memory};
use super::lineage::{descends_from, last_shared};
use super::setup::Cluster;
use super::tally::Timetable;
use crate::failure::Failure;
use crate::log::args::Source;
use crate::log::coverage::{LateStart, is_archive};
use crate::log::ignored::mark;
use crate::log::printer::Printer;
use crate::log::select::own_bytes;
use crate::log::senders::Senders;
use crate::log::trace::entry::client;
use crate::log::walk::{Step, walk};

const LENGTH_NS_MAX: u64 = 24 * 3600 * Nanos::SECOND;

#[derive(Default)]
pub(super) struct Recording {
    pub(super) commands: Vec<Vec<u8>>,
    /// The places of the atomic batches among the commands.
    pub(super) batches: BTreeSet<usize>,
    pub(super) timetable: Timetable,
    /// The identity of each session of the timetable. Anonymous clients share one, which keeps their order.
    pub(super) identities: Vec<Option<String>>,
    /// Set if the log lacks its first entries, and `--since` or a range without a start asks for them.
    pub(super) late_start: Option<LateStart>,
}

impl Recording {
    /// Reads the commands that are due within `length`, for `cluster` or else for a new one.
    pub(super) fn read(
        path: &Path,
        args: &DriveArgs,
        length: Option<Duration>,
        cluster: Option<&Cluster>,
    ) -> Result<Self, Failure> {
        let stretch = &args.stretch;
        let mut source = Source::at(path);
        if let Some(archive) = &args.archive {
            source.join(archive)?;
        }
        // The commit of an archive's last entries is recorded in a segment that is still on the node.
        let committed = source.open()?.limit();
        source.uncommitted = is_archive(path);
        let mut reader = source.open()?;
        if let Some(target) = cluster.map(|it| it.config.group)
            && descends_from(path, reader.group(), target)
        {
            let why = format!(
                "this log is from cluster {:016x} or a drill of it, so that cluster would apply commands a second time",
                target.0
            );
            return Err(Failure::usage(why)
                .at(path)
                .hint("replay it to a test cluster, or to a copy from `drill start`"));
        }
        let mut starts = source.open()?;
        let shared =
            cluster.and_then(|it| last_shared(&mut starts, &it.directory, it.config.group));
        let senders = Senders::new([path], None);
        let mut ignored = reader.ignored_commands();
        let late_start = LateStart::of(&reader)
            .filter(|start| !stretch.has_start() || start.misses(stretch.since));
        if let Some(start) = late_start {
            complain(&format_args!("warning: {}", start.warning()));
        }
        let mut recording = Self { late_start, ..Self::default() };
        let mut sessions = BTreeMap::new();
        let mut logons = Logons { printer: Printer::of(path), settled: BTreeSet::new() };
        let mut first_time = None;
        let mut bytes = 0;
        stretch.start(&mut reader);
        let walked = walk(&mut reader, |step| {
            let (found, after) = match step {
                Step::Frame(_, found, _) if stretch.is_over(&found) => {
                    return Ok(ControlFlow::Break(()));
                }
                Step::Frame(_, found, after) => (found, after),
                // The last of some copied segments may end in half an entry.
                Step::Problem(problem) if source.uncommitted && problem.from >= committed => {
                    complain(&format_args!("warning: the replay ends early: {problem}"));
                    return Ok(ControlFlow::Break(()));
                }
                Step::Problem(problem) => return Err(Failure::failed(problem).into()),
            };
            let session = found
                .session()
                .filter(|_| stretch.holds(&found, after) && mark(&mut ignored, &found).is_none());
            let Some(session) = session else { return Ok(ControlFlow::Continue(())) };
            if let Some(last) = shared.filter(|last| found.header.sequence() <= *last) {
                let why = format!(
                    "the cluster has this log up to entry {last}, so it would apply commands a second time"
                );
                return Err(Failure::usage(why)
                    .hint(format_args!("pass --sequence {}..", last.next()))
                    .into());
            }
            let time = found.header.timestamp().0;
            let due = Duration::from_nanos(time.saturating_sub(*first_time.get_or_insert(time)))
                .div_f64(args.speed);
            if length.is_some_and(|length| due >= length) {
                return Ok(ControlFlow::Break(()));
            }
            bytes += memory(found.payload);
            if bytes > INPUT_BYTES_MAX || due > Duration::from_nanos(LENGTH_NS_MAX) {
                let entry = found.header.sequence();
                return Err(Failure::usage(format!(
                    "a replay is limited to 1 GiB and 24 hours; pass --sequence ..{entry}"
                ))
                .into());
            }
            logons.check(session.0, own_bytes(&found))?;
            let place = sessions.entry(session).or_insert_with(|| {
                recording.place_of(session.0, sender(args, &senders, &mut starts, session.0))
            });
            recording.timetable.push(due.as_nanos() as u64, *place);
            if found.header.kind() == Some(Kind::CommandBatch) {
                recording.batches.insert(recording.commands.len());
            }
            recording.commands.push(own_bytes(&found).to_vec());
            Ok(ControlFlow::Continue(()))
        });
        walked.map_err(|error| error.downcast().unwrap_or_else(Failure::failed).at(path))?;
        if recording.commands.is_empty() {
            return Err(Failure::usage("the selected range has no command").at(path));
        }
        Ok(recording)
    }

    fn place_of(&mut self, session: u64, client: Option<(String, bool)>) -> usize {
        if client.is_none() {
            complain(&format_args!(
                "warning: session {session} began before this log, so its commands get the identity of the client file"
            ));
        }
        let identity = client.and_then(|(name, is_identity)| is_identity.then_some(name));
        self.identities.iter().position(|known| *known == identity).unwrap_or_else(|| {
            self.identities.push(identity);
            self.identities.len() - 1
        })
    }
}

/// As [`Senders::of`]. Scripts may lack the credential of an identity that only a snapshot names, so that is optional.
fn sender(
    args: &DriveArgs,
    senders: &Senders,
    log: &mut LogReader,
    session: u64,
) -> Option<(String, bool)> {
    client(log, session).or_else(|| {
        let name = senders.in_snapshot(log.group(), session)?;
        let file = format!("{name}.credential");
        if args.credentials.as_ref().is_some_and(|directory| directory.join(&file).exists()) {
            return Some((name, true));
        }
        complain(&format_args!("to keep the identity of session {session}, pass --credentials with a directory that has {file}"));
        None
    })
}

/// A service ignores the FIX messages of a connection whose Logon it has not seen, so they would measure nothing.
struct Logons {
    printer: Printer,
    /// The sessions that have logged on, or that do not carry FIX.
    settled: BTreeSet<u64>,
}

impl Logons {
    fn check(&mut self, session: u64, command: &[u8]) -> Result<(), Failure> {
        if self.settled.contains(&session) {
            return Ok(());
        }
        let command = self.printer.exact_command(command).unwrap_or_default();
        let request = fix_request(&command);
        if request.is_some_and(|request| request.get("Message").is_some()) {
            let failure = Failure::usage(format!(
                "the FIX Logon of session {session} is before the selected entries, so the cluster would ignore its orders"
            ));
            return Err(failure.hint(format_args!("pass --sequence {session}.., to a cluster with the state before that entry; --warm-up-ms leaves out the start")));
        }
        let logs_on = |request: &Value| {
            ["Logon", "Open", "Start", "Dial"].iter().any(|name| request.get(name).is_some())
        };
        if request.is_none_or(logs_on) {
            self.settled.insert(session);
        }
        Ok(())
    }
}

/// The request of the `fix::Input` in a command. The keys are part of the released schema.
fn fix_request(value: &Value) -> Option<&Value> {
    let own = value.get("transmitted").and(value.get("request"));
    own.or_else(|| value.as_object()?.values().find_map(fix_request))
}
