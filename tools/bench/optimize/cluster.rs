//! A temporary cluster of one build, with its gateways, and the loads that can be sent to it.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::cli::failure::Failure;
use quorate::cli::launcher;
use quorate_inspect::bench::drive::replayed_identities;
use serde_json::Value;

use super::OptimizeArgs;
use super::load::{Driven, Kind, Load};
use crate::gateways::{
    FIX_GATEWAY, GatewayHost, OUTPUT_KEYS, PATIENCE, START_TIMEOUT, address_of, wait_for,
};
use crate::group::{Group, GroupSettings, output_addresses, setting};
use crate::host::Running;
use crate::settings::RATE_MAX;
use crate::suite::NODES;

/// At this rate, commands arrive one at a time.
pub(super) const LIGHT_RATE: u64 = 1_000;
/// The search for the peak multiplies the rate by this.
const RATE_STEP: u64 = 3;
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Cluster<'a> {
    args: &'a OptimizeArgs,
    /// The build whose subcommands send the loads.
    client: &'a Path,
    /// Each gateway's load, process and address. They end before the nodes.
    gateways: Vec<(Kind, Running, String)>,
    pub(super) group: Group,
    /// The first number of `{n}` that no command has had.
    next_id: u64,
    stop: &'a AtomicBool,
}

/// The settings of a cluster of `program`. The user's `--set` overrides `also`.
pub(super) fn settings(
    args: &OptimizeArgs,
    program: &Path,
    also: &[(&'static str, &str)],
) -> Result<GroupSettings, Failure> {
    let own = PATIENCE.iter().chain(also).map(|(key, value)| (*key, (*value).to_owned()));
    let outputs = OUTPUT_KEYS.into_iter().zip(output_addresses(NODES)?.1);
    Ok(GroupSettings {
        service: args.service.clone(),
        also: own.chain(outputs).chain(args.changes.iter().cloned()).collect(),
        ..args.group.settings_for(program.to_owned(), NODES, &Vec::new())
    })
}

impl<'a> Cluster<'a> {
    /// Starts three nodes of `program` and the gateways that the loads need, and sends `--setup`.
    pub(super) fn start(
        args: &'a OptimizeArgs,
        program: &Path,
        client: &'a Path,
        also: &[(&'static str, &str)],
        stop: &'a AtomicBool,
    ) -> Result<Self, Failure> {
        let group = Group::start(&settings(args, program, also)?)?;
        group.wait_until_ready(stop)?;
        let mut cluster = Self { args, client, gateways: Vec::new(), group, next_id: 1, stop };
        let node = cluster.leader(None)?;
        let host = GatewayHost { group: &cluster.group, node };
        host.write_client_file(client)?;
        cluster.identities()?.iter().try_for_each(|identity| host.add_account(identity))?;
        if let Some(setup) = &args.setup {
            let mut send = cluster.command("send");
            send.arg(cluster.file("--client", "client.toml")).args(cluster.credential());
            let done = launcher::run("--setup", send.arg(setting("--input", setup)));
            done.map_err(|failure| failure.hint("The service must accept all of its commands."))?;
        }
        cluster.start_gateways(node)?;
        Ok(cluster)
    }

    fn identities(&self) -> Result<BTreeSet<String>, Failure> {
        let OptimizeArgs { identity, fix, ouch, replay, sequence, .. } = self.args;
        let mut all = BTreeSet::from_iter(identity.map(|name| name.to_string()));
        all.extend(fix.as_ref().map(|_| "alice".to_owned()));
        all.extend(ouch.as_ref().map(|_| "trader".to_owned()));
        if let Some(log) = replay {
            all.extend(replayed_identities(log, sequence.as_deref())?);
        }
        Ok(all)
    }

    fn start_gateways(&mut self, node: usize) -> Result<(), Failure> {
        let host = GatewayHost { group: &self.group, node };
        let any_port = (Ipv4Addr::LOCALHOST, 0).into();
        let read = |path: &PathBuf| fs::read(path).map_err(|error| Failure::file(path, error));
        let mut started = Vec::new();
        if let Some(dictionary) = &self.args.dictionary {
            let mut file = FIX_GATEWAY.to_owned();
            if let Some(transport) = &self.args.transport_dictionary {
                host.write("fixt.xml", &read(transport)?)?;
                file.push_str("transport_dictionary = 'fixt.xml'\n");
            }
            host.write("fix.xml", &read(dictionary)?)?;
            host.write("fix.toml", file.as_bytes())?;
            started.push((Kind::Fix, host.start_fix(any_port)?));
        }
        if self.args.ouch.is_some() {
            started.push((Kind::Ouch, host.start_ouch(any_port)?));
        }
        for (kind, gateway) in started {
            let address = address_of(&gateway, self.stop)?;
            self.gateways.push((kind, gateway, address));
        }
        Ok(())
    }

    fn command(&self, subcommand: &str) -> Command {
        let mut command = launcher::command(self.client);
        command.arg(subcommand);
        command
    }

    /// A flag with a file of the cluster's directory.
    fn file(&self, flag: &str, name: &str) -> OsString {
        setting(flag, self.group.dir().join(name))
    }

    fn credential(&self) -> Option<OsString> {
        let identity = self.args.identity.as_ref()?;
        Some(self.file("--credential", &format!("{identity}.credential")))
    }

    /// The flag that names a node's configuration file.
    pub(super) fn config(&self, node: usize) -> OsString {
        self.file("--config", &format!("node-{node}.toml"))
    }

    /// Runs an admin subcommand on a node.
    pub(super) fn administer(&self, node: usize, words: &[&str]) -> Result<(), Failure> {
        let mut command = self.command(words[0]);
        command.args(&words[1..]).arg(self.config(node));
        let done = launcher::run(words[0], &mut command);
        self.group.check()?;
        done.map(drop)
    }

    /// Waits for a leader. It is not `paused`, which would not answer either.
    pub(super) fn leader(&self, paused: Option<usize>) -> Result<usize, Failure> {
        let leads = |node: &usize| {
            let status = self.group.ask(*node, "status");
            status.is_some_and(|status| status["leader"] == *node)
        };
        wait_for("a leader", START_TIMEOUT, self.stop, || {
            self.group.check()?;
            Ok((0..NODES).filter(|node| Some(*node) != paused).find(leads))
        })
    }

    /// The command that sends a load at `rate` for `seconds`. A log goes at its recorded pace if the rate is
    /// [`LIGHT_RATE`], and otherwise whole and at full speed.
    pub(super) fn driver(&mut self, load: &Load, rate: u64, seconds: f64) -> Command {
        let mut drive = self.command("drive");
        drive.args(["--json", "--warm-up-ms=0"]);
        let gateway = self.gateways.iter().find(|(kind, ..)| *kind == load.kind);
        if let Some((_, _, address)) = gateway {
            drive.args([load.flag(), address, "--in-flight=128"]);
        } else {
            drive.arg(self.file("--client", "client.toml")).arg("--in-flight=4096");
        }
        match load.kind {
            Kind::Input => {
                drive.args(self.credential()).args(self.args.hex.then_some("--format=hex"));
            }
            Kind::Fix => {
                drive.args(["--sender-comp-id=ALICE", "--target-comp-id=VENUE"]);
                drive.arg(setting("--begin-string", &self.args.begin_string));
                drive.arg(self.file("--credential", "alice.credential")).env_remove("FIX_PASSWORD");
            }
            Kind::Ouch => {
                drive.arg(self.file("--credential", "trader.credential"));
            }
            Kind::Replay => {
                drive.arg(setting("--replay", &load.path)).arg(self.file("--credentials", ""));
                drive.args(self.args.sequence.iter().map(|range| setting("--sequence", range)));
                drive.arg("--timeout=60").arg(match rate {
                    LIGHT_RATE => format!("--seconds={seconds}"),
                    _ => "--speed=1000000x".to_owned(),
                });
                return drive;
            }
        }
        drive.arg(setting("--input", &load.path));
        drive.args([format!("--rates={rate}"), format!("--seconds={seconds}")]);
        drive.arg(format!("--first-id={}", self.next_id));
        let milliseconds = Duration::from_secs_f64(seconds).as_millis() as u64 + 1;
        self.next_id += (rate * milliseconds).div_ceil(1_000) * load.numbers_max;
        drive
    }

    /// Sends a load at one rate.
    pub(super) fn drive(&mut self, load: &Load, rate: u64) -> Result<Driven, Failure> {
        let output = self.driver(load, rate, self.args.seconds).output();
        let output = output.map_err(Failure::host("starting drive"))?;
        if self.stop.load(Ordering::Relaxed) {
            return Err(Failure::interrupted());
        }
        // An exit explains more than the client's timeout.
        self.group.check()?;
        self.gateways.iter().try_for_each(|(_, gateway, _)| gateway.check("a gateway"))?;
        // The search for the peak ends with an invalid run, so the exit code decides nothing.
        let text = String::from_utf8_lossy(&output.stdout);
        let report: Value =
            serde_json::from_str(text.lines().last().unwrap_or_default()).unwrap_or_default();
        let driven = Driven::read(&report, load.kind).ok_or_else(|| {
            Failure::during(load.flag(), String::from_utf8_lossy(&output.stderr).trim())
        })?;
        driven.check(load)?;
        Ok(driven)
    }

    /// Raises the rate above `known` until the cluster falls behind. Returns the most replies in a second.
    pub(super) fn peak(&mut self, load: &Load, known: f64) -> Result<f64, Failure> {
        #[allow(clippy::cast_sign_loss)] // a rate is not negative
        let mut rate = (known as u64).max(LIGHT_RATE);
        let mut peak = 0.0_f64;
        loop {
            rate = (rate * RATE_STEP).min(RATE_MAX);
            let driven = self.drive(load, rate)?;
            peak = peak.max(driven.per_second);
            // A pause can make a step miss a rate that is far below the peak, but only narrowly.
            let is_saturated = !driven.keeps_up && driven.per_second < 0.9 * rate as f64;
            if is_saturated || rate == RATE_MAX || load.kind == Kind::Replay {
                return Ok(peak);
            }
        }
    }

    /// Stops the gateways with SIGTERM. A process that the signal kills writes no profile.
    pub(super) fn stop_gateways(&mut self) -> Result<(), Failure> {
        for (_, gateway, _) in std::mem::take(&mut self.gateways) {
            gateway.signal("TERM")?;
            let exit = wait_for("a gateway to stop", STOP_TIMEOUT, self.stop, || gateway.exit())?;
            if !exit.is_success {
                let why = format!("a gateway ended with {}, and wrote no profile", exit.status);
                return Err(Failure::failed(why).hint("On SIGTERM, it must exit with code 0."));
            }
        }
        Ok(())
    }

    pub(super) fn stop_node(&mut self, node: usize) -> Result<(), Failure> {
        self.group.signal(node, "TERM")?;
        self.group.wait_for_exit(node, STOP_TIMEOUT)
    }
}
