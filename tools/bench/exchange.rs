//! A step of `suite`: starts the nodes and gateways of the `exchange` example, and runs its benchmark against them.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate::cli::failure::Failure;
use serde_json::{Map, Value, json};

use crate::agent::protocol::Protocol;
use crate::environment::Environment;
use crate::fleet::{Fleet, FleetArgs};
use crate::gateways::{
    FIX_GATEWAY, GatewayHost, OUTPUT_KEYS, PATIENCE, START_TIMEOUT, address_of, wait_for,
};
use crate::group::{Group, GroupSettings, output_addresses, setting};
use crate::host::Host;
use crate::output::Output;
use crate::paths::{Callers, Port};
use crate::settings::GroupArgs;
use crate::suite::NODES;

/// The hidden subcommand.
pub(crate) const EXCHANGE: &str = "bench-exchange";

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
const RUN_TIMEOUT: Duration = Duration::from_secs(4000);
const FIX_DICTIONARY: &str = include_str!("../examples/exchange/fix.xml");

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
    let host = GatewayHost { group: &group, node: leader };
    write_client_files(host, &settings)?;

    let listen = |port| fleet.address(leader, port).unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
    let ouch = host.start_ouch(listen(OUCH_PORT))?;
    let fix = host.start_fix(listen(FIX_PORT))?;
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
    // The hosts of the gateways get no trust file.
    also.push(("output.tls", "false".to_owned()));
    // The report names a host whose directory is on tmpfs.
    also.push(("disk.allow_tmpfs", "true".to_owned()));
    also.extend(PATIENCE.map(|(key, value)| (key, value.to_owned())));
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
fn write_client_files(host: GatewayHost<'_>, settings: &GroupSettings) -> Result<(), Failure> {
    host.write_client_file(&settings.program)?;
    host.group.issue_credential("operator")?;
    ["direct", "trader", "alice"].into_iter().try_for_each(|account| host.add_account(account))?;
    host.write("fix.toml", FIX_GATEWAY.as_bytes())?;
    host.write("fix.xml", FIX_DICTIONARY.as_bytes())
}
