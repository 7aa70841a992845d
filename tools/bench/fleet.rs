//! Where the nodes of a run are: on loopback, in network namespaces, or on the machines of `--host`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use quorate::cli::failure::Failure;
use serde_json::{Map, Value};

use crate::agent::checksum;
use crate::agent::link::Link;
use crate::agent::protocol::{Request, TIMEOUT_S};
use crate::agent::remote::{BASE_PORT, Remote, installed_path};
use crate::environment::Environment;
use crate::group::{setting, this_program};
use crate::host::Host;
use crate::hosts::Hosts;
use crate::paths::{NODE_PORTS, check_ports};
use crate::record::Record;
use crate::report::Validity;
use crate::settings::distinct;
use crate::stop_on_signal;

/// The options that put the nodes on other machines.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Other hosts")]
pub(crate) struct FleetArgs {
    /// Run a node on the host that the launcher calls NAME, at this IP address; repeat it for each
    /// node [default: all on this host]
    #[arg(long, value_name = "NAME=ADDRESS")]
    pub(crate) host: Vec<Remote>,
    /// Start a program on a host with `COMMAND NAME PROGRAM ARGUMENTS`
    #[arg(long, value_name = "COMMAND", default_value = "ssh", requires = "host")]
    launcher: String,
    /// Directory of the programs on the hosts [default: the same paths as here]
    #[arg(long, value_name = "DIR", requires = "host")]
    installed: Option<PathBuf>,
    /// First of the six UDP and TCP ports to use on each host
    #[arg(long, value_name = "PORT", default_value_t = BASE_PORT, requires = "host",
          value_parser = clap::value_parser!(u16).range(1..=65_000))]
    base_port: u16,
    /// Pin each node's core thread to this CPU of its host [default: no pinning]
    #[arg(long, value_name = "CPU", requires = "host")]
    pub(crate) node_cpu: Option<usize>,
    /// End the run, and clean up on a host, after its connection has been silent for this long
    #[arg(long, value_name = "SECONDS", default_value_t = TIMEOUT_S, requires = "host",
          value_parser = clap::value_parser!(u64).range(2..=3600))]
    host_timeout: u64,
}

impl FleetArgs {
    /// Runs a subcommand with the hosts of its nodes. A signal or a lost connection sets its flag.
    /// If it fails or loses a node, the output of the nodes is saved in `out`.
    pub(crate) fn run<T>(
        &self,
        nodes: usize,
        out: Option<&Path>,
        work: impl FnOnce(&Fleet, &AtomicBool) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let stop = stop_on_signal()?;
        let fleet = self.connect(nodes, &stop)?;
        let mut result = work(&fleet, &stop);
        let has_failed = result.is_err() || !fleet.record.absences().is_empty();
        if has_failed
            && !stop.load(Ordering::Relaxed)
            && let Some(saved) = fleet.record.save_outputs(out)
        {
            result = match result {
                Ok(done) => {
                    eprintln!("{saved}");
                    Ok(done)
                }
                Err(failure) => {
                    let causes = fleet.record.absences().into_iter().chain(fleet.closed_ports());
                    Err(causes.fold(failure, Failure::hint).hint(saved))
                }
            };
        }
        // A lost connection explains any other failure.
        let advice = "The agent there ends its processes and removes its directories when it notices the loss.";
        fleet.hosts.iter().try_for_each(Host::close).map_err(|failure| failure.hint(advice))?;
        result
    }

    fn connect(&self, nodes: usize, stop: &Arc<AtomicBool>) -> Result<Fleet, Failure> {
        let given = self.host.len();
        if given == 0 {
            return Ok(Fleet::here());
        }
        if given != nodes {
            return Err(Failure::usage(format!(
                "--host: {nodes} nodes need {nodes} hosts, not {given}"
            )));
        }
        distinct("--host", &self.host.iter().map(|host| host.address).collect::<Vec<_>>())?;
        let this = this_program()?;
        let agent = installed_path(&this, self.installed.as_deref()).map_err(Failure::usage)?;
        let open = |Remote { name, .. }: &Remote| {
            let link = Link::open(Some([&self.launcher, name]), &agent, self.host_timeout, stop);
            Host::linked(name.clone(), link)
        };
        let hosts = self.host.iter().map(open).collect::<Result<_, _>>()?;
        let fleet = Fleet { hosts, place: Place::Remote(self.clone()), ..Fleet::here() };
        fleet.program(&this)?;
        Ok(fleet)
    }

    /// The same options for another subcommand.
    pub(crate) fn to_words(&self) -> Vec<OsString> {
        let mut words: Vec<_> =
            self.host.iter().map(|host| setting("--host", host.to_string())).collect();
        if !words.is_empty() {
            words.push(setting("--launcher", &self.launcher));
            words.extend(self.installed.iter().map(|dir| setting("--installed", dir)));
            words.push(setting("--base-port", self.base_port.to_string()));
            words.extend(self.node_cpu.map(|cpu| setting("--node-cpu", cpu.to_string())));
            words.push(setting("--host-timeout", self.host_timeout.to_string()));
        }
        words
    }
}

/// The hosts of a run's nodes.
#[derive(Clone)]
pub(crate) struct Fleet {
    /// One for each node, or one for all.
    hosts: Vec<Host>,
    place: Place,
    /// The local programs that all hosts are known to have.
    verified: Arc<Mutex<BTreeSet<PathBuf>>>,
    pub(crate) record: Record,
}

#[derive(Clone)]
enum Place {
    Loopback,
    Namespaces(Hosts),
    Remote(FleetArgs),
}

impl Fleet {
    pub(crate) fn here() -> Self {
        Self {
            hosts: vec![Host::here()],
            place: Place::Loopback,
            verified: Arc::default(),
            record: Record::default(),
        }
    }

    /// These hosts, or else the namespaces that the parent process has created with `prefix`.
    pub(crate) fn or_namespaces(
        &self,
        prefix: Option<&str>,
        nodes: usize,
    ) -> Result<Self, Failure> {
        let Some(prefix) = prefix else { return Ok(self.clone()) };
        let namespaces = Hosts::existing(prefix, nodes);
        let this = this_program()?;
        let open = |node| {
            let name = namespaces.name(node);
            let link =
                Link::open(Some(["ip netns exec", &name]), &this, TIMEOUT_S, &Arc::default());
            Host::linked(name, link)
        };
        let hosts = (0..nodes).map(open).collect::<Result<_, _>>()?;
        Ok(Self { hosts, place: Place::Namespaces(namespaces), ..self.clone() })
    }

    /// Whether the nodes have other files, CPUs and clocks than the client.
    pub(crate) const fn is_remote(&self) -> bool {
        matches!(self.place, Place::Remote(_))
    }

    pub(crate) const fn namespaces(&self) -> Option<&Hosts> {
        if let Place::Namespaces(hosts) = &self.place { Some(hosts) } else { None }
    }

    pub(crate) fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    pub(crate) fn host(&self, node: usize) -> &Host {
        &self.hosts[node % self.hosts.len()]
    }

    /// The member list for `quorate init --members`; `None` on loopback.
    pub(crate) fn members(&self) -> Option<String> {
        match &self.place {
            Place::Loopback => None,
            Place::Namespaces(hosts) => Some(hosts.members()),
            Place::Remote(args) => {
                let lines =
                    args.host.iter().map(|host| format!("{},{}", host.address, args.base_port));
                Some(lines.collect::<Vec<_>>().join("\n"))
            }
        }
    }

    /// The port that is `offset` above `--base-port` on a node's machine; `None` without `--host`.
    pub(crate) fn address(&self, node: usize, offset: u16) -> Option<SocketAddr> {
        let Place::Remote(args) = &self.place else { return None };
        Some((args.host[node].address, args.base_port + offset).into())
    }

    /// The address at which the machines of `--host` reach this one, or else loopback.
    pub(crate) fn client_address(&self) -> Result<IpAddr, Failure> {
        let Place::Remote(args) = &self.place else { return Ok(Ipv4Addr::LOCALHOST.into()) };
        args.host[0].client_address().map_err(Failure::host("finding a route to the first host"))
    }

    /// The CPU of a node's core thread. Nodes on this machine take `shared` round robin, after the client.
    pub(crate) fn core_cpu(&self, node: usize, shared: &[usize]) -> Option<usize> {
        match &self.place {
            Place::Remote(args) => args.node_cpu,
            _ => shared.iter().copied().cycle().nth(1 + node),
        }
    }

    /// The path of a local program on the hosts. Fails unless each has the same bytes there.
    pub(crate) fn program(&self, local: &Path) -> Result<PathBuf, Failure> {
        let Place::Remote(args) = &self.place else { return Ok(local.to_owned()) };
        let path = installed_path(local, args.installed.as_deref()).map_err(Failure::usage)?;
        let mut verified = self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        if verified.contains(local) {
            return Ok(path);
        }
        let wanted = checksum(local)?;
        let advice = format!("Copy {} there, or pass --installed.", local.display());
        for host in &self.hosts {
            let found = host.call::<String>(&Request::Checksum(path.clone()));
            let found = found.map_err(|failure| failure.hint(&advice))?;
            if found != wanted {
                let why = format!(
                    "host {}: {} is another build: its checksum is {found}, not {wanted}",
                    host.name,
                    path.display()
                );
                return Err(Failure::usage(why).hint(advice));
            }
        }
        verified.insert(local.to_owned());
        Ok(path)
    }

    /// The nodes' ports that are closed, as the likely cause of a failure. No node may be running.
    fn closed_ports(&self) -> Option<String> {
        let checked = self.is_remote().then(|| check_ports(self, &NODE_PORTS))?;
        checked.err().map(Failure::into_message)
    }

    /// Judges the client's host, and whether all nodes took part. All clusters must have ended.
    pub(crate) fn validity(&self, client: &Environment, stop: &AtomicBool) -> Validity {
        let mut validity = Validity::of_host(client, stop);
        // Ctrl-C also reaches the nodes.
        if !stop.load(Ordering::Relaxed) {
            validity.0.extend(self.record.absences());
        }
        validity
    }

    /// Ends the agents, and judges the client's host and all others. Adds the others to `report`.
    pub(crate) fn finish(
        &self,
        client: &Environment,
        stop: &AtomicBool,
        report: &mut Map<String, Value>,
    ) -> Result<Validity, Failure> {
        let mut reasons = Vec::new();
        if self.is_remote() {
            let mut environments = Map::new();
            for host in &self.hosts {
                let (environment, why): (Value, Vec<String>) = host.call(&Request::Describe)?;
                reasons.extend(why.iter().map(|why| format!("host {}: {why}", host.name)));
                environments.insert(host.name.clone(), environment);
            }
            report.insert("hosts".to_owned(), environments.into());
            if !stop.load(Ordering::Relaxed) && !self.record.absences().is_empty() {
                reasons.extend(self.closed_ports().map(|lines| lines.replace('\n', "; ")));
            }
        }
        // The CPU time of nodes in namespaces counts as this process's own only after their agents have exited.
        self.hosts.iter().try_for_each(Host::close)?;
        let mut validity = self.validity(client, stop);
        validity.0.extend(reasons);
        Ok(validity)
    }
}
