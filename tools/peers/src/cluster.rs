//! Three Aeron Cluster members and a client, each in its own JVM.

use std::ffi::OsStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{self, Command};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::fleet::{Agent, Fleet};
use crate::hosts::{OwnedHosts, address};
use crate::jvm::{self, Client, Java, Member};
use crate::loss::LossyHost;
use crate::settings::{MEMORY_DIR, Settings, Syncing};
use crate::tuning::{TUNINGS, Tuning};

pub(crate) const MEMBERS: usize = 3;
/// A member's endpoints: ingress, consensus, log, catch-up and archive.
const ENDPOINTS: usize = 5;
/// Longer than the sleep of a resting member.
const WAKE: Duration = Duration::from_millis(150);
/// Level 1 is `fdatasync`, as in Quorate.
const SYNC: [&str; 2] =
    ["aeron.archive.file.sync.level=1", "aeron.archive.catalog.file.sync.level=1"];
/// The first port of a member that has a namespace to itself.
const FIRST_PORT: usize = 9_000;
/// Quorate takes this many ports from `--base-port` on.
const QUORATE_PORTS: usize = 6;

/// A running cluster. Its members sleep except during [`Cluster::measure`].
pub(crate) struct Cluster {
    client: Client,
    members: Vec<Member>,
    syncs: bool,
    /// Held for its `Drop`, which runs after the JVMs are killed.
    _hosts: Option<OwnedHosts>,
}

impl Cluster {
    /// Starts the JVMs. Without `leader_timeout_ms`, elections use Aeron's default timeouts.
    pub(crate) fn start(
        java: &Java,
        settings: &Settings,
        tuning: &Tuning,
        leader_timeout_ms: Option<u64>,
    ) -> Result<Self, String> {
        let mut options: Vec<_> =
            tuning.properties.concat().into_iter().map(String::from).collect();
        if tuning.merges || settings.syncing == Syncing::Leader {
            // Quorate's first node leads too, so both leaders get the same CPU. Aeron's sync level belongs to a member,
            // and does not follow the leadership.
            options.push("aeron.cluster.appointed.leader.id=0".to_owned());
        }
        if let Some(timeout) = leader_timeout_ms {
            let timeouts = [
                ("leader.heartbeat.timeout", timeout),
                ("leader.heartbeat.interval", timeout / 10),
                ("election.timeout", timeout / 2),
                ("election.status.interval", timeout / 10),
            ];
            options.extend(timeouts.map(|(key, ms)| format!("aeron.cluster.{key}={ms}ms")));
        }
        options.extend_from_slice(&settings.properties);
        let hosts =
            settings.namespaces.then(|| OwnedHosts::create(unique_name(), MEMBERS)).transpose()?;
        let endpoints = if let Some(hosts) = &hosts {
            hosts.enforce_mtu(settings.gro)?;
            let endpoint = |index| format!("{}:{}", address(index / ENDPOINTS), FIRST_PORT + index);
            (0..MEMBERS * ENDPOINTS).map(endpoint).collect()
        } else if !java.remotes.is_empty() {
            remote_endpoints(&settings.fleet)
        } else {
            free_endpoints().map_err(|error| format!("no free UDP port: {error}"))?
        };
        let namespace = |host| {
            let own = hosts.as_ref().map(|hosts| hosts.name(host));
            own.or_else(|| settings.lossy.as_ref().map(LossyHost::name))
        };
        let properties = |host| -> Result<Vec<String>, String> {
            let own =
                if hosts.is_some() { address(host) } else { address_of(&settings.fleet, host)? };
            Ok(options.iter().cloned().chain([format!("peer.address={own}")]).collect())
        };
        let each = || endpoints.chunks(ENDPOINTS).enumerate();
        let list: Vec<_> = each().map(|(id, own)| format!("{id},{}", own.join(","))).collect();
        let ingress: Vec<_> = each().map(|(id, own)| format!("{id}={}", own[0])).collect();
        let member = |(id, own): (usize, &[String])| {
            let syncs = match settings.syncing {
                Syncing::Nobody => false,
                Syncing::Leader => id == 0,
                Syncing::All => true,
            };
            let sync = SYNC.into_iter().filter(|_| syncs).map(String::from);
            let properties: Vec<_> = sync.chain(properties(id)?).collect();
            let (agent, class_path) = match java.remotes.get(id) {
                Some((agent, class_path)) => (agent.clone(), class_path),
                None => (
                    Agent::here(namespace(id).as_deref(), settings.bench.path())?,
                    &java.class_path,
                ),
            };
            let is_off_disk = settings.leader_disk && !syncs;
            let data = if is_off_disk { Path::new(MEMORY_DIR) } else { &settings.dir };
            let options = jvm::options(class_path, &properties);
            Member::start(
                agent,
                data,
                &options,
                &[&id.to_string(), &list.join("|"), &own[ENDPOINTS - 1]],
            )
        };
        let members = each().map(member).collect::<Result<_, _>>()?;
        let options = jvm::options(&java.class_path, &properties(MEMBERS)?);
        let client = Client::start(namespace(MEMBERS), &options, &ingress.join(","))?;
        let syncs = settings.syncing != Syncing::Nobody;
        let mut cluster = Self { client, members, syncs, _hosts: hosts };
        if tuning.merges {
            // Members can merge only after the session is open.
            cluster.ask("latency 200 32")?;
            cluster.members.iter().for_each(|member| member.order("merge"));
        }
        Ok(cluster)
    }

    /// Assigns CPUs as `quorate-bench` does: round robin on this machine, starting with the client, and
    /// `--node-cpu` on others.
    pub(crate) fn pin(&self, Settings { cpus, fleet, .. }: &Settings) -> Result<(), String> {
        self.client.pin(&cpus[0])?;
        for (member, shared) in self.members.iter().zip(cpus.iter().cycle().skip(1)) {
            if fleet.hosts.is_empty() {
                member.pin(shared)?;
            } else if let Some(cpu) = fleet.node_cpu {
                member.pin(&cpu.to_string())?;
            }
        }
        Ok(())
    }

    /// Wakes the members, has the client carry out `orders`, and returns the last result.
    pub(crate) fn measure(&mut self, orders: &[String]) -> Result<Value, String> {
        self.members.iter().for_each(|member| member.order("run"));
        thread::sleep(WAKE);
        let result = orders.iter().try_fold(Value::Null, |_, order| self.ask(order));
        self.members.iter().for_each(|member| member.order("rest"));
        let result = result?;
        self.members.iter().try_for_each(Member::check)?;
        // On a disk, the deletion would slow the next measurement's syncs.
        let may_purge = |member: &&Member| !self.syncs || member.data.starts_with(MEMORY_DIR);
        let purged = self.members.iter().filter(may_purge).try_for_each(Member::purge);
        purged.map_err(|error| format!("cannot delete Aeron's log: {error}"))?;
        Ok(result)
    }

    /// Kills the leader under load, and returns the client's result.
    pub(crate) fn fail_over(mut self) -> Result<Value, String> {
        let leader = self.ask("failover")?["kill"].as_u64();
        leader
            .and_then(|id| self.members.get(id as usize))
            .ok_or("Aeron's client named no leader")?
            .kill()?;
        self.reply("failover")
    }

    fn ask(&mut self, order: &str) -> Result<Value, String> {
        self.client.order(order);
        self.reply(order)
    }

    fn reply(&mut self, order: &str) -> Result<Value, String> {
        self.client.reply().ok_or_else(|| {
            let errors: String = self.members.iter().map(Member::errors).collect();
            format!("Aeron's client failed at `{order}`{errors}")
        })
    }
}

/// The address of a member, or of the client after the last member, as a channel writes it.
fn address_of(fleet: &Fleet, host: usize) -> Result<String, String> {
    let address: IpAddr = match (fleet.hosts.get(host), fleet.hosts.first()) {
        (Some(own), _) => own.address,
        (None, Some(first)) => {
            first.client_address().map_err(|error| format!("no route to {first}: {error}"))?
        }
        (None, None) => Ipv4Addr::LOCALHOST.into(),
    };
    Ok(if address.is_ipv6() { format!("[{address}]") } else { address.to_string() })
}

/// The clusters of all configurations can exist at once, so each gets other ports.
fn remote_endpoints(fleet: &Fleet) -> Vec<String> {
    static CLUSTERS: AtomicUsize = AtomicUsize::new(0);
    let slot = CLUSTERS.fetch_add(1, Ordering::Relaxed) % TUNINGS.len();
    let endpoint = |index: usize| {
        let offset = QUORATE_PORTS + slot * ENDPOINTS + index % ENDPOINTS;
        SocketAddr::new(fleet.hosts[index / ENDPOINTS].address, fleet.base_port + offset as u16)
            .to_string()
    };
    (0..MEMBERS * ENDPOINTS).map(endpoint).collect()
}

/// A command that runs in a network namespace, or in this one.
pub(crate) fn command_in(namespace: Option<String>, program: impl AsRef<OsStr>) -> Command {
    let Some(namespace) = namespace else { return Command::new(program) };
    let mut command = Command::new("ip");
    command.args(["netns", "exec", &namespace]).arg(program);
    command
}

pub(crate) fn unique_name() -> String {
    static NUMBER: AtomicUsize = AtomicUsize::new(0);
    format!("quorate-aeron-{}-{}", process::id(), NUMBER.fetch_add(1, Ordering::Relaxed))
}

fn free_endpoints() -> io::Result<Vec<String>> {
    let bind = |_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0));
    let sockets = (0..MEMBERS * ENDPOINTS).map(bind).collect::<Result<Vec<_>, _>>()?;
    sockets.iter().map(|socket| Ok(socket.local_addr()?.to_string())).collect()
}
