//! A step of `suite`: starts the nodes and gateways of the `exchange` example, and runs its benchmark against them.

use std::ffi::OsString;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate::cli::failure::Failure;
use quorate::cli::launcher;
use serde_json::{Map, Value, json};

use crate::agent::protocol::Protocol;
use crate::agent::write_private;
use crate::environment::Environment;
use crate::fleet::{Fleet, FleetArgs};
use crate::group::{Group, GroupSettings, output_addresses, setting};
use crate::host::{Host, Running};
use crate::output::Output;
use crate::paths::{Callers, Port};
use crate::settings::GroupArgs;
use crate::suite::NODES;

/// The hidden subcommand.
pub(crate) const EXCHANGE: &str = "bench-exchange";

const OUTPUT_KEYS: [&str; NODES] = ["members.0.output", "members.1.output", "members.2.output"];
/// Ports above `--base-port`. A node takes the first three.
const OUTPUT_PORT: u16 = 3;
const OUCH_PORT: u16 = 4;
const FIX_PORT: u16 = 5;
/// The ports that this step needs beside those of the nodes.
pub(crate) const PORTS: [Port; 3] = [
    Port { protocol: Protocol::Tcp, offset: OUTPUT_PORT, callers: Callers::All },
    Port { protocol: Protocol::Tcp, offset: OUCH_PORT, callers: Callers::Client },
    Port { protocol: Protocol::Tcp, offset: FIX_PORT, callers: Callers::Client },
];
const START_TIMEOUT: Duration = Duration::from_secs(60);
const RUN_TIMEOUT: Duration = Duration::from_secs(4000);
const FIX_DICTIONARY: &str = include_str!("../examples/exchange/fix.xml");
const FIX_GATEWAY: &str = "\
client = 'client.toml'
comp_id = 'VENUE'
dictionary = 'fix.xml'
cluster_timeout_s = 60
[[counterparty]]
comp_id = 'ALICE'
credential = 'accounts/alice.credential'
";

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ExchangeArgs {
    /// Number of orders on each path for the latency
    #[arg(long)]
    orders: u32,
    #[command(flatten)]
    group: GroupArgs,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    fleet: FleetArgs,
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &ExchangeArgs) -> Result<bool, Failure> {
    args.output.prepare()?;
    args.fleet.run(NODES, args.output.dir(), |fleet, stop| {
        let environment = Environment::read();
        let result = measure(args, fleet, stop)?;
        let mut report = Map::from_iter([("paths".to_owned(), result["paths"].clone())]);
        let mut validity = fleet.finish(&environment, stop, &mut report)?;
        if result["optimised"] != true {
            validity.add("exchange is a debug build".to_owned());
        }
        if result["leader_changed"] == true {
            validity.add("the leader changed".to_owned());
        }
        print!("{}", validity.to_text());
        validity.insert(&mut report);
        let mut settings = Map::from_iter([("orders".to_owned(), json!(args.orders))]);
        args.group.insert(&mut settings);
        report.insert("settings".to_owned(), settings.into());
        report.insert("environment".to_owned(), environment.to_json());
        args.output.give(report, &[])?;
        Ok(validity.is_valid())
    })
}

fn measure(args: &ExchangeArgs, fleet: &Fleet, stop: &AtomicBool) -> Result<Value, Failure> {
    let failed = Failure::host("binding a socket");
    // One node sends the feed, so that its cost is included. Nothing reads it.
    let feed = UdpSocket::bind((fleet.client_address()?, 0)).map_err(failed)?;
    let settings = settings(args, fleet, feed.local_addr().map_err(failed)?)?;
    let group = Group::start(&settings)?;
    group.wait_until_ready(stop)?;
    let leadership = || {
        let status = group.ask(0, "status")?;
        status["leader"].as_u64().zip(status["term"].as_u64())
    };
    let first = wait_for("a leader", START_TIMEOUT, stop, || Ok(leadership()))?;
    let leader = first.0 as usize;
    write_client_files(&group, &settings, leader)?;

    let path = |flag: &str, name: &str| setting(flag, group.path_on(leader, name));
    let start = |name: &str, port, mut words: Vec<OsString>| {
        let listen = fleet.address(leader, port).unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
        words.insert(0, name.into());
        words.push(setting("--listen", listen.to_string()));
        words.push(setting("--node", leader.to_string()));
        group.start_on(leader, name, words)
    };
    let ouch = start(
        "gateway",
        OUCH_PORT,
        vec![path("--client", "client.toml"), path("--accounts", "accounts")],
    )?;
    let fix = start("fix-gateway", FIX_PORT, vec![path("--config", "fix.toml")])?;
    let command = vec![
        settings.program.into(),
        "bench".into(),
        "--json".into(),
        setting("--orders", args.orders.to_string()),
        setting("--cluster", group.dir()),
        setting("--ouch", address_of(&ouch, stop)?),
        setting("--fix", address_of(&fix, stop)?),
    ];
    let client = Host::here().start(command, Vec::new(), group.dir().join("bench.out"))?;
    let mut shown = 0;
    let exit = wait_for("exchange bench", RUN_TIMEOUT, stop, || {
        for line in client.output()?.lines().filter(|line| line.starts_with("round ")).skip(shown) {
            eprintln!("{line}");
            shown += 1;
        }
        client.exit()
    })?;
    // An exit explains more than the client's timeout.
    group.check()?;
    ouch.check("the OUCH gateway")?;
    fix.check("the FIX gateway")?;
    let last = exit.output.lines().last().filter(|_| exit.is_success).unwrap_or_default();
    let mut result: Map<String, Value> = serde_json::from_str(last)
        .map_err(|_| Failure::during("exchange bench", exit.output.trim()))?;
    for line in exit.output.lines().filter(|line| *line != last && !line.starts_with("round ")) {
        println!("{line}");
    }
    result.insert("leader_changed".to_owned(), json!(leadership() != Some(first)));
    Ok(result.into())
}

fn settings(
    args: &ExchangeArgs,
    fleet: &Fleet,
    feed: SocketAddr,
) -> Result<GroupSettings, Failure> {
    let remote = (0..NODES).map(|node| Some(fleet.address(node, OUTPUT_PORT)?.to_string()));
    let outputs = match remote.collect::<Option<Vec<_>>>() {
        Some(outputs) => outputs,
        None => output_addresses(NODES)?.1,
    };
    let each = vec![
        ("output.mold.stream", vec!["itch".to_owned()]),
        ("output.mold.listen", vec![outputs[0].clone()]),
        ("output.mold.destination", vec![feed.to_string()]),
        ("output.mold.request_networks", vec![feed.ip().to_string()]),
    ];
    let mut also: Vec<_> = OUTPUT_KEYS.into_iter().zip(outputs).collect();
    // As in the example's own cluster, a pause of the host must not move the leader away from the gateways.
    also.push(("timing.leader_timeout_ms", "3000".to_owned()));
    also.push(("timing.session_timeout_min_ms", "6000".to_owned()));
    also.push(("disk.stall_ms", "30000".to_owned()));
    let fleet = fleet.clone();
    Ok(GroupSettings {
        service: None,
        fleet,
        also,
        each,
        ..args.group.settings(NODES, &Vec::new())?
    })
}

/// Writes what the benchmark and the gateways read, here and on the leader's host.
fn write_client_files(
    group: &Group,
    settings: &GroupSettings,
    leader: usize,
) -> Result<(), Failure> {
    let write = |name: &str, bytes: &[u8]| {
        write_private(&group.dir().join(name), bytes)?;
        group.send_file(leader, name)
    };
    for (name, words) in [("client.toml", ["config", "client"]), ("client.key", ["key", "clients"])]
    {
        let mut command = launcher::command(&settings.program);
        command.args(words).arg("--config").arg(group.config());
        write(name, &launcher::run(&words.join(" "), &mut command)?)?;
    }
    group.issue_credential("operator")?;
    for account in ["direct", "trader", "alice"] {
        group.issue_credential(account)?;
        let name = format!("{account}.credential");
        let bytes =
            fs::read(group.dir().join(&name)).map_err(Failure::host("reading a credential"))?;
        write(&format!("accounts/{name}"), &bytes)?;
    }
    write("fix.toml", FIX_GATEWAY.as_bytes())?;
    write("fix.xml", FIX_DICTIONARY.as_bytes())
}

/// A gateway prints its address once it listens.
fn address_of(gateway: &Running, stop: &AtomicBool) -> Result<String, Failure> {
    wait_for("a gateway", START_TIMEOUT, stop, || {
        gateway.check("a gateway")?;
        let output = gateway.output()?;
        Ok(output.lines().find(|line| line.parse::<SocketAddr>().is_ok()).map(str::to_owned))
    })
}

fn wait_for<T>(
    what: &str,
    timeout: Duration,
    stop: &AtomicBool,
    mut look: impl FnMut() -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        if stop.load(Ordering::Relaxed) {
            return Err(Failure::interrupted());
        }
        if let Some(found) = look()? {
            return Ok(found);
        }
        thread::sleep(Duration::from_millis(200));
    }
    Err(Failure::failed(format!("waited {timeout:?} for {what}")))
}
