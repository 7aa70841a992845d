//! `quorate demo --console`: keeps a cluster and one edge under load, for a look at the web console.

use std::fs;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate_admin::operator_file::OperatorFile;
use quorate_admin::terminal::with_stdout;
use quorate_base::error::EXIT_DONE;
use quorate_base::types::Nanos;
use quorate_client::ClientState;
use quorate_sdk::client::session::{ConnectOptions, UdpClient};
use quorate_sdk::config::Settings;
use serde_json::json;

use super::group::{ASK_INTERVAL, Group, PATIENCE};
use super::kill::leader;
use super::load::Source;
use super::{Args, check};
use crate::failure::{Failure, Outcome};
use crate::host::launcher::{self, Process, this_program};

const LOCATION: &str = "london";
/// How long a node that has exited stays down.
const RESTART_DELAY: Duration = Duration::from_secs(15);
/// The most that the client catches up after an outage.
const BACKLOG_NS_MAX: u64 = 100 * Nanos::MILLISECOND;

/// Runs until `stop` is set, and returns the exit code.
pub(super) fn run(args: &Args, seed: u64, source: Source, stop: &AtomicBool) -> Outcome {
    let mut group = Group::start_with_edges(args, seed, |folder| {
        let drivers = folder.join("drivers.toml");
        fs::write(&drivers, "").map(|()| drivers)
    })?;
    let deadline = Instant::now() + PATIENCE;
    let first_leader = loop {
        check(stop)?;
        group.check()?;
        if let Some(node) = leader(&group.statuses()) {
            break node;
        }
        if Instant::now() > deadline {
            let text = "no leader was elected; rerun with --keep DIR and read the events";
            return Err(Failure::failed(text));
        }
        thread::sleep(ASK_INTERVAL);
    };
    let secret = issue_credential(&group, first_leader)?;
    let _edge = start_edge(&group, first_leader)?;
    let code = announce(args, &group, first_leader, &secret);
    if code != EXIT_DONE {
        return Ok(code);
    }
    let settings = group.settings().next().expect("a demo has at least one node").clone();
    thread::scope(|scope| {
        // Nodes end with the thread that started them, so this thread restarts them.
        let sender = scope.spawn(|| {
            let sent = send(&settings, source, args.rate(), stop);
            stop.store(true, Ordering::Relaxed);
            sent
        });
        let watched = restart_nodes(&mut group, stop);
        stop.store(true, Ordering::Relaxed);
        watched.and(sender.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    // Fails if Ctrl-C has reached the nodes too, or if one is down. Dropping the cluster ends the rest.
    let _ = group.stop();
    Ok(EXIT_DONE)
}

/// Runs a subcommand with the configuration of `node`.
fn run_on(group: &Group, node: usize, mut command: Command) -> Result<(), Failure> {
    command.arg("--config").arg(group.folder().join(format!("node-{node}.toml")));
    launcher::run("setting up the demo", &mut command).map(drop)
}

/// Returns the secret of a new operator with every role.
fn issue_credential(group: &Group, node: usize) -> Result<String, Failure> {
    let mut issue = this_program()?;
    issue.args(["operator", "issue", "demo", "--role", "unsafe", "--dir"]).arg(group.folder());
    run_on(group, node, issue)?;
    let file = OperatorFile::read(&group.folder().join("demo.operator"));
    Ok(file.map_err(Failure::failed)?.secret)
}

/// Prints the addresses. A follower's comes first, so that the page outlives the leader.
fn announce(args: &Args, group: &Group, leader: usize, secret: &str) -> u8 {
    let url = |node: usize| format!("http://{}/#login={secret}", group.consoles()[node]);
    let count = group.consoles().len();
    let first = (leader + 1) % count;
    with_stdout(|out| {
        if args.json {
            let node =
                |node| json!({"node": node, "url": url(node), "process": group.process(node)});
            let nodes: Vec<_> = (0..count).map(node).collect();
            writeln!(out, "{}", json!({"url": url(first), "nodes": nodes}))?;
            return Ok(EXIT_DONE);
        }
        writeln!(out, "Console: {}\n", url(first))?;
        for (node, address) in group.consoles().iter().enumerate() {
            let process = group.process(node).unwrap_or_default();
            writeln!(out, "  node-{node}  http://{address}/  process {process}")?;
        }
        let delay = RESTART_DELAY.as_secs();
        writeln!(out, "\nKill a process to see a failover; it restarts after {delay} s.")?;
        writeln!(out, "Press Ctrl-C to stop.")?;
        Ok(EXIT_DONE)
    })
}

fn restart_nodes(group: &mut Group, stop: &AtomicBool) -> Result<(), Failure> {
    let mut restarts = Vec::new();
    while check(stop).is_ok() {
        for node in group.take_exited() {
            restarts.push((node, Instant::now() + RESTART_DELAY));
        }
        for (node, _) in restarts.extract_if(.., |(_, due)| *due <= Instant::now()) {
            group.start_again(node)?;
            let process = group.process(node).unwrap_or_default();
            eprintln!("quorate: restarted node-{node} as process {process}");
        }
        thread::sleep(ASK_INTERVAL);
    }
    Ok(())
}

/// Sends `rate` commands a second, or as many as possible if it is 0. Replaces a session that is lost.
fn send(
    settings: &Settings,
    mut source: Source,
    rate: u64,
    stop: &AtomicBool,
) -> Result<(), Failure> {
    let connect = || {
        let client = UdpClient::new(ConnectOptions::of(settings, "quorate demo"));
        client.map_err(Failure::failed)
    };
    let interval_ns = Nanos::SECOND.checked_div(rate).unwrap_or(0);
    let mut host = connect()?;
    let (mut due, mut command) = (host.now(), Vec::new());
    source.next(&mut command, true)?;
    while check(stop).is_ok() {
        let now = host.now();
        due = due.max(Nanos(now.0.saturating_sub(BACKLOG_NS_MAX)));
        while due <= now && host.client.send(&command).is_ok() {
            due = due.plus(interval_ns);
            source.next(&mut command, true)?;
        }
        host.client.flush(now);
        host.turn_within(Nanos::MILLISECOND, |_| {});
        if matches!(host.client.state(), ClientState::Closed(_)) {
            thread::sleep(ASK_INTERVAL);
            host = connect()?;
        }
    }
    Ok(())
}

/// Starts the edge of the demo's location. It runs no modules.
fn start_edge(group: &Group, leader: usize) -> Result<Process, Failure> {
    let files = group.folder().join(LOCATION);
    let mut create = this_program()?;
    create.args(["cert", "location", LOCATION, "--to"]).arg(&files);
    run_on(group, leader, create)?;
    let doors = group.doors().iter().enumerate();
    let nodes: Vec<_> = doors.map(|(node, door)| format!("{node}={door}")).collect();
    let mut edge = this_program()?;
    edge.args(["edge", LOCATION, "--log-mib", "0", "--nodes", &nodes.join(",")]);
    edge.arg("--data-dir").arg(&files).arg("--secret-file").arg(files.join("secret"));
    Process::start(edge.arg("--trust").arg(files.join("trust.pem")).stdout(Stdio::null()))
}
