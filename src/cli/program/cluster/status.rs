//! `quorate status`: shows the status of a running node.

use std::io::{self, Write};
use std::time::Duration;

use quorate_admin::client::decode;
use quorate_admin::protocol::views::SettingsStatus;
use quorate_admin::protocol::{Request, Route};
use quorate_admin::status::{Clock, Counts, PinnedBy, Retention, Role, Status};
use quorate_admin::telemetry::counters::{CountersError, show};
use quorate_admin::terminal::with_stdout;
use quorate_admin::upgrade::UpgradeState;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::text::counted;
use quorate_base::text::escape;
use quorate_data::node::admin::{NodeFlags, Target};
use quorate_data::node::unanswered::Unanswered;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::failure::Outcome;

/// The counters that the text output lists.
const COUNTERS: [&str; 12] = [
    "sessions",
    "quorum_losses",
    "no_quorum_refusals",
    "forwarded",
    "local_answers",
    "local_refusals",
    "commands_applied",
    "back_pressure",
    "no_space_refusals",
    "naks_sent",
    "repairs_sent",
    "bad_frames",
];

/// Show the role, log positions and counters of a running node
///
/// Exits with 1 if the node is not running.
#[derive(clap::Args)]
#[allow(clippy::struct_excessive_bools)] // each is a flag of its own
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Show every member in one table; exit with 1 if the cluster has no quorum
    #[arg(long = "cluster", conflicts_with = "is_leader")]
    group: bool,
    /// Print nothing; exit with 0 if the node is the leader, otherwise with 1
    #[arg(long)]
    is_leader: bool,
    /// Print one JSON object with all counters
    #[arg(long)]
    json: bool,
    /// Refresh every second and show rates; with --json, print one object per line
    #[arg(long, conflicts_with = "is_leader")]
    watch: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let target = args.node.target()?;
    if args.group {
        return super::group_status::run(&target, args.json, args.watch);
    }
    if args.watch {
        return Ok(show(args.json, true, || sample(&target), watch_header));
    }
    let node = target.admin();
    // A health check must not wait for a busy core.
    let request = if args.is_leader { Request::Status } else { Request::FreshStatus };
    let answer: Value = match node.0.ask(&request, Route::Direct).map_err(Unanswered::from) {
        Ok(reply) => node.accept(reply)?,
        Err(Unanswered::NotRunning) if args.is_leader => return Ok(EXIT_FINDINGS),
        Err(error) => return Err(error.failure(target.address())),
    };
    let status: Status = decode(&answer)?;
    if args.is_leader {
        return Ok(if status.role == Role::Leader { EXIT_DONE } else { EXIT_FINDINGS });
    }
    let settings: SettingsStatus = decode(&answer)?;
    Ok(with_stdout(|out| {
        if args.json {
            // The node's own answer, so that the keys of a newer node are kept.
            writeln!(out, "{}", escape::json(&answer.to_string()))?;
        } else {
            print(out, &status, &settings)?;
        }
        Ok(EXIT_DONE)
    }))
}

fn sample(target: &Target) -> Result<Map<String, Value>, CountersError> {
    let socket = target.address();
    let failed = |error: Unanswered| CountersError { text: error.text(socket), code: error.code() };
    let reply = target.admin().0.ask(&Request::Status, Route::Direct);
    let answer = reply.map_err(|error| failed(error.into()))?.map_err(|refusal| CountersError {
        text: escape::text(&refusal.to_string()).into_owned(),
        code: EXIT_FINDINGS,
    })?;
    match answer {
        Value::Object(status) if status.contains_key("words") => Ok(status),
        other => {
            let answer = escape::excerpt(&other.to_string());
            Err(failed(Unanswered::Failed(format!("the answer is not a status: {answer}"))))
        }
    }
}

/// The lines above the counters of `--watch`.
fn watch_header(out: &mut dyn Write, status: &Map<String, Value>) -> io::Result<()> {
    let status: Status = serde_json::from_value(status.clone().into())?;
    for (key, value) in [
        ("node", text(&status.identity.node)),
        ("role", text(&status.role)),
        ("leader", text(&status.leader)),
        ("term", text(&status.term)),
        ("quorum", text(&status.quorum)),
        ("since", text(&status.since)),
        ("standing", text(&status.standing)),
        ("present", text(&status.present)),
        ("disk", text(&status.disk.state)),
    ] {
        writeln!(out, "{key:<24} {value:>16}")?;
    }
    writeln!(out)
}

/// A value as in the JSON output, but strings without quotes, and `-` for null.
fn text(value: &impl Serialize) -> String {
    match serde_json::to_value(value).unwrap_or_default() {
        Value::String(text) => escape::text(&text).into_owned(),
        Value::Null => "-".into(),
        other => other.to_string(),
    }
}

fn line(out: &mut dyn Write, key: &str, value: &str) -> io::Result<()> {
    writeln!(out, "{key:<12} {}", escape::text(value))
}

fn print_alarms(out: &mut dyn Write, status: &Status) -> io::Result<()> {
    if status.identity.drill {
        line(out, "DRILL", "this cluster is a copy for rehearsals, and serves no real client")?;
    }
    if let Some(event) = &status.diverged {
        line(out, "DIVERGED", &format!("{} {}", event.code, event.text))?;
    }
    if let Some(why) = status.histories.superseded.as_ref().filter(|_| status.diverged.is_none()) {
        line(out, "SUPERSEDED", why)?;
    }
    if let Some(problem) = status.histories.problem() {
        line(out, "SPLIT", &problem)?;
    }
    status.histories.incomplete.as_ref().map_or(Ok(()), |what| line(out, "INCOMPLETE", what))
}

fn print_service_waits(out: &mut dyn Write, status: &Status) -> io::Result<()> {
    if let Some(timers) = status.waiting_timers() {
        line(out, "timers_waiting", &format!("{timers} (Q-1530; raise events_max)"))?;
    }
    if let Some(calls) = status.held_calls() {
        line(out, "calls_held", &format!("{calls} (see `quorate calls list`)"))?;
    }
    Ok(())
}

/// Prints the `key value` lines. Scripts parse them, so their keys and order are fixed.
fn print(out: &mut dyn Write, status: &Status, settings: &SettingsStatus) -> io::Result<()> {
    print_alarms(out, status)?;
    let (identity, positions) = (&status.identity, &status.positions);
    for (key, value) in [
        ("node", text(&identity.node)),
        ("name", text(&identity.name)),
        ("group", text(&identity.group)),
        ("group_name", text(&identity.group_name)),
        ("service", text(&identity.service)),
        ("transport", text(&identity.transport)),
        ("role", text(&status.role)),
        ("leader", text(&status.leader)),
        ("generation", text(&status.generation)),
        ("term", text(&status.term)),
        ("quorum", text(&status.quorum)),
        ("since", format!("{} ({:?})", status.since, Duration::from_millis(status.since_ms))),
        ("standing", text(&status.standing)),
        ("sequence", text(&status.sequence)),
        ("tail", text(&positions.tail)),
        ("durable", text(&positions.durable)),
        ("commit", text(&positions.commit)),
        ("applied", text(&positions.applied)),
        ("state_hash", text(&status.state_hash)),
        ("present", text(&status.present)),
        ("memory_bytes", text(&status.memory_bytes)),
    ] {
        line(out, key, &value)?;
    }
    for name in COUNTERS {
        line(out, name, &status.counter(name).to_string())?;
    }
    if status.counter("overloaded") != 0 {
        line(out, "overloaded", "yes (sessions take turns)")?;
    }
    line(out, "disk", &status.disk.state)?;
    print_clock(out, &status.clock)?;
    super::set::print_settings(out, settings)?;
    let version = &status.service_version;
    let (in_force, oldest, newest) = (version.in_force, version.oldest, version.newest);
    if newest > 1 {
        line(out, "service_version", &format!("{in_force} (this build: {oldest} to {newest})"))?;
    }
    for capacity in &status.capacities {
        let (limit, room) = (capacity.limit, capacity.room);
        let used = capacity.used.map_or_else(String::new, |used| format!("{used} used, "));
        let key = format!("limit_{}", escape::text(&capacity.name));
        // The highest setting lets a client ask for more.
        let depth = status.counter("session_in_flight_limit");
        if capacity.name == "session_in_flight_max" && depth > limit {
            line(out, &key, &format!("{depth} (set to {limit}, room for {depth})"))?;
        } else {
            line(out, &key, &format!("{limit} ({used}room for {room})"))?;
        }
    }
    if let Some(upgrade) = &status.upgrade
        && matches!(upgrade.state, UpgradeState::NotFinalized | UpgradeState::Finalizing)
    {
        line(out, "upgrade", &format!("{} (see `quorate upgrade status`)", upgrade.state))?;
    }
    if let Some(taking) = &status.catch_up.taking {
        let (position, goal, from) = (taking.position, taking.goal, taking.from);
        let rate = taking.bytes_per_second / 1_000_000;
        let what = if taking.snapshot.is_some() { " bytes of a snapshot" } else { "" };
        let text = format!("{position} of {goal}{what}, from node {from}, {rate} MB/s");
        line(out, "catch_up", &text)?;
    }
    if let Some(progress) = &status.snapshot.progress {
        line(out, "snapshot", &progress.to_string())?;
    }
    if let Some(last) = &status.slow_requests.last {
        let (kind, name, ms) = (&last.kind, &last.name, last.duration_ms);
        let count = status.slow_requests.count;
        let state = if last.is_running { "still running after " } else { "" };
        line(
            out,
            "slow_request",
            &format!("{kind} {name}, {state}{ms} ms; {count} ended (Q-1506)"),
        )?;
    }
    print_service_waits(out, status)?;
    if let Some(entry) = &status.paused_before {
        line(
            out,
            "paused_before",
            &format!(
                "entry {entry}, until every member has paused there; see `quorate status --cluster` (Q-1271)"
            ),
        )?;
    }
    if status.skipped_entries > 0 {
        line(out, "skipped_entries", &status.skipped_entries.to_string())?;
    }
    if let Some(last) = &status.last_panic {
        line(out, "last_panic", &format!("entry {}: {} (Q-1270)", last.entry, last.message))?;
    }
    if let Some(all) = &status.subscribers {
        line(out, "subscribers", &format!("{} ({} not reading)", all.connected, all.stalled))?;
    }
    if let Some(history) = &status.output_history {
        let detail =
            format!(" ({} missing, {} lost)", counted(history.missing, "message"), history.lost);
        let detail = if history.missing > 0 { detail.as_str() } else { "" };
        line(out, "output_history", &format!("{}{detail}", history.state))?;
    }
    for site in &status.sites {
        line(out, &format!("site_{}", escape::text(&site.name)), &site.to_string())?;
    }
    print_retention(out, &status.retention)?;
    print_network(out, status)?;
    let data = ["garbage", "version", "group", "truncated", "kernel"];
    let data = data.map(|reason| (reason, status.counter(&format!("dropped_{reason}"))));
    print_drops(out, "data port", &data, &status.keys.refused.data)?;
    let dropped = &status.control_dropped;
    let control = [
        ("garbage", dropped.garbage),
        ("version", dropped.version),
        ("group", dropped.group),
        ("stranger", dropped.stranger),
    ];
    print_drops(out, "control port", &control, &status.keys.refused.control)?;
    for comparison in &status.histories.since_fork {
        line(out, "since_fork", comparison)?;
    }
    status.histories.next.as_ref().map_or(Ok(()), |next| line(out, "next", next))
}

/// Prints the kernel's view of the clock, and any clock problems.
fn print_clock(out: &mut dyn Write, clock: &Clock) -> io::Result<()> {
    if let Some(state) = &clock.sync {
        let detail = match clock.estimated_error_us.zip(clock.max_error_us) {
            Some((estimated, max)) => format!("estimated error {estimated} us, at most {max} us"),
            None => text(&clock.sync_failure),
        };
        line(out, "clock_sync", &format!("{state} ({detail})"))?;
    }
    if let Some(ms) = clock.skew_ms {
        line(
            out,
            "clock_skew",
            &format!("{ms:+} ms; this host's wall clock is not used (Q-1250)"),
        )?;
    }
    if let Some(ms) = clock.cluster_time_ahead_ms {
        line(out, "cluster_time", &format!("{ms} ms ahead of the wall clock (Q-1252)"))?;
    }
    Ok(())
}

/// Prints how a leader reaches each member, and the last send error.
fn print_network(out: &mut dyn Write, status: &Status) -> io::Result<()> {
    for member in &status.member_transports {
        let transport = &member.transport;
        let value = match member.datagram_bytes {
            0 => transport.clone(),
            bytes => format!("{transport}, datagrams of up to {bytes} bytes"),
        };
        line(out, &format!("member_{}", member.node), &value)?;
    }
    if let Some(error) = &status.send_error {
        let failures = status.counter("send_failures");
        line(out, "send_error", &format!("{error}; {failures} datagrams not sent"))?;
    }
    Ok(())
}

/// Prints where the log begins, why its oldest segment is kept, and the snapshots.
fn print_retention(out: &mut dyn Write, retention: &Retention) -> io::Result<()> {
    let why = match retention.pinned_by {
        Some(PinnedBy::Member) => format!("kept for node {}", text(&retention.member)),
        Some(PinnedBy::Snapshots) => "kept until two snapshots cover it".to_owned(),
        Some(_) => "within the retention limits".to_owned(),
        None => retention.failure.as_deref().unwrap_or("about to be purged").to_owned(),
    };
    line(out, "log begins", &format!("{} ({why})", retention.first))?;
    let snapshots: Vec<_> = retention.snapshots.iter().map(u64::to_string).collect();
    line(out, "snapshots", &if snapshots.is_empty() { "none".into() } else { snapshots.join(", ") })
}

/// Prints a port's dropped datagrams by reason, if there are any.
fn print_drops(
    out: &mut dyn Write,
    port: &str,
    dropped: &[(&str, u64)],
    unauthenticated: &Counts,
) -> io::Result<()> {
    let refused = unauthenticated.iter().map(|(why, count)| (&**why, count.as_u64().unwrap_or(0)));
    let counts = dropped.iter().copied().chain(refused).filter(|(_, count)| *count > 0);
    let counts: Vec<_> = counts.map(|(why, count)| format!("{why} {count}")).collect();
    if counts.is_empty() {
        return Ok(());
    }
    line(out, port, &format!("dropped: {}", counts.join(", ")))
}
