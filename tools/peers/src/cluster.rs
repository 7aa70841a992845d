//! Three Aeron Cluster members and a client, each in its own JVM.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::hosts::{OwnedHosts, address};
use crate::loss::LossyHost;
use crate::settings::{MEMORY_DIR, Settings, Syncing};
use crate::tuning::Tuning;

const MEMBERS: usize = 3;
/// A member's endpoints: ingress, consensus, log, catch-up and archive.
const ENDPOINTS: usize = 5;
/// Longer than the sleep of a resting member.
const WAKE: Duration = Duration::from_millis(150);
/// Lines of a JVM's error output that are shown after a failure.
const ERROR_LINES: usize = 12;
const JVM_OPTIONS: &[&str] = &[
    "--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED",
    "--add-opens=java.base/java.util.zip=ALL-UNNAMED",
    "-XX:+UseParallelGC",
    "-XX:-UsePerfData",
    "-XX:+UnlockExperimentalVMOptions",
    "-XX:+TrustFinalNonStaticFields",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:GuaranteedSafepointInterval=300000",
    "-Xms256m",
    "-Xmx256m",
    "-Dagrona.disable.bounds.checks=true",
    "-Daeron.term.buffer.length=4m",
    "-Daeron.ipc.term.buffer.length=1m",
    "-Daeron.term.buffer.sparse.file=false",
    "-Daeron.pre.touch.mapped.memory=true",
    "-Dpeer.log.term=16m",
];
/// Level 1 is `fdatasync`, as in Quorate.
const SYNC: [&str; 2] =
    ["aeron.archive.file.sync.level=1", "aeron.archive.catalog.file.sync.level=1"];
/// The first port of a member that has a namespace to itself.
const FIRST_PORT: usize = 9_000;

/// The compiled Java programs.
pub(crate) struct Java {
    class_path: String,
}

impl Java {
    /// Fetches Aeron if necessary, and compiles the programs.
    pub(crate) fn build() -> Result<Self, String> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("aeron-cluster/build");
        let output = Command::new(&script).stderr(Stdio::inherit()).output();
        let output = output.map_err(|error| format!("{}: {error}", script.display()))?;
        if !output.status.success() {
            return Err(format!("{} failed; it needs JDK 17 and Maven", script.display()));
        }
        let class_path = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        Ok(Self { class_path })
    }

    /// The name of Aeron's archive, which includes its version.
    pub(crate) fn artifact(&self) -> &str {
        self.class_path.rsplit('/').next().unwrap_or_default().trim_end_matches(".jar")
    }

    /// Starts a JVM in a network namespace, or in this one. Only its archive goes into `data`.
    fn start(
        &self,
        namespace: Option<String>,
        data: &Path,
        properties: &[String],
        class: &str,
        arguments: &[&str],
    ) -> Result<Jvm, String> {
        let name = unique_name();
        let (dir, archive) = (Path::new(MEMORY_DIR).join(&name), data.join(name + "-archive"));
        let create = || {
            fs::create_dir(&dir)?;
            Ok((File::create(dir.join("errors"))?, File::open(dir.join("errors"))?))
        };
        let (writer, errors) =
            create().map_err(|error: io::Error| format!("{}: {error}", dir.display()))?;
        let mut command = command_in(namespace, "java");
        command.args(JVM_OPTIONS).args(properties.iter().map(|property| format!("-D{property}")));
        command.arg(format!("-Dpeer.archive={}", archive.display()));
        command.args(["-cp", &self.class_path, class]);
        command.arg(&dir).args(arguments);
        match command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(writer).spawn() {
            Ok(process) => Ok(Jvm { process, dir, archive, errors }),
            Err(error) => {
                let _ = fs::remove_dir_all(dir);
                Err(format!("cannot start java: {error}"))
            }
        }
    }
}

/// A JVM and its directory. It also exits and cleans up by itself when its input is closed.
struct Jvm {
    process: Child,
    dir: PathBuf,
    archive: PathBuf,
    /// Its error output, which stays readable after the directory is removed.
    errors: File,
}

impl Jvm {
    /// A JVM that has exited is noticed by the missing reply.
    fn order(&mut self, order: &str) {
        let _ = writeln!(self.process.stdin.as_mut().expect("started with a pipe"), "{order}");
    }

    /// Deletes the recorded log, which nothing replays. In memory it would grow by gigabytes, and never reuse a page.
    /// The newest file stays: it is open, and the member would free it during a later measurement.
    fn purge(&self) -> io::Result<()> {
        let files = fs::read_dir(&self.archive)?.flatten().map(|entry| entry.path());
        let files = files.filter(|file| file.extension().is_some_and(|end| end == "rec"));
        let mut files: Vec<_> = files.collect();
        // A name is the recording's number and the file's position in it.
        files.sort_by_key(|file| (file.as_os_str().len(), file.clone()));
        files.pop();
        files.into_iter().try_for_each(fs::remove_file)
    }

    /// The IDs of the archive's own threads.
    fn archive_threads(&self) -> Vec<String> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.process.id()));
        let is_archive = |thread: &fs::DirEntry| {
            let name = fs::read_to_string(thread.path().join("comm"));
            name.is_ok_and(|name| name.starts_with("archive-"))
        };
        let threads = threads.into_iter().flatten().flatten().filter(is_archive);
        threads.map(|thread| thread.file_name().to_string_lossy().into_owned()).collect()
    }

    fn errors(&self) -> String {
        let text = io::read_to_string(&self.errors).unwrap_or_default();
        text.lines().take(ERROR_LINES).map(|line| format!("\n  {line}")).collect()
    }
}

impl Drop for Jvm {
    fn drop(&mut self) {
        // These fail only if the process has exited and cleaned up already.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.dir);
        let _ = fs::remove_dir_all(&self.archive);
    }
}

/// A running cluster. Its members sleep except during [`Cluster::measure`].
pub(crate) struct Cluster {
    client: Jvm,
    members: Vec<Jvm>,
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
        } else {
            free_endpoints().map_err(|error| format!("no free UDP port: {error}"))?
        };
        let start = |host, class, arguments: &[&str]| {
            let syncs = match settings.syncing {
                Syncing::Nobody => false,
                Syncing::Leader => host == 0,
                Syncing::All => true,
            };
            let sync = SYNC.into_iter().filter(|_| syncs).map(String::from);
            let mut options: Vec<_> = sync.chain(options.iter().cloned()).collect();
            let own = if hosts.is_some() { address(host) } else { Ipv4Addr::LOCALHOST.to_string() };
            options.push(format!("peer.address={own}"));
            let namespace = hosts.as_ref().map(|hosts| hosts.name(host));
            let namespace = namespace.or_else(|| settings.lossy.as_ref().map(LossyHost::name));
            let is_off_disk = settings.leader_disk && !syncs;
            let data = if is_off_disk { Path::new(MEMORY_DIR) } else { &settings.dir };
            java.start(namespace, data, &options, class, arguments)
        };
        let each = || endpoints.chunks(ENDPOINTS).enumerate();
        let list: Vec<_> = each().map(|(id, own)| format!("{id},{}", own.join(","))).collect();
        let ingress: Vec<_> = each().map(|(id, own)| format!("{id}={}", own[0])).collect();
        let member = |(id, own): (usize, &[String])| {
            start(id, "Member", &[&id.to_string(), &list.join("|"), &own[ENDPOINTS - 1]])
        };
        let members = each().map(member).collect::<Result<_, _>>()?;
        let client = start(MEMBERS, "Client", &[&ingress.join(",")])?;
        let syncs = settings.syncing != Syncing::Nobody;
        let mut cluster = Self { client, members, syncs, _hosts: hosts };
        if tuning.merges {
            // Members can merge only after the session is open.
            cluster.ask("latency 200")?;
            cluster.members.iter_mut().for_each(|member| member.order("merge"));
        }
        Ok(cluster)
    }

    /// Assigns the allowed CPUs round robin, starting with the client, as `quorate-bench` does. An archive's own
    /// thread stays free, like Quorate's sync thread.
    pub(crate) fn pin(&self, cpus: &[String]) -> Result<(), String> {
        for (jvm, cpu) in [&self.client].into_iter().chain(&self.members).zip(cpus.iter().cycle()) {
            taskset(&["-a", "-p", "-c", cpu, &jvm.process.id().to_string()])?;
            for thread in jvm.archive_threads() {
                taskset(&["-p", "-c", &cpus.join(","), &thread])?;
            }
        }
        Ok(())
    }

    /// Wakes the members, has the client carry out `orders`, and returns the last result.
    pub(crate) fn measure(&mut self, orders: &[String]) -> Result<Value, String> {
        self.members.iter_mut().for_each(|member| member.order("run"));
        thread::sleep(WAKE);
        let result = orders.iter().try_fold(Value::Null, |_, order| self.ask(order));
        self.members.iter_mut().for_each(|member| member.order("rest"));
        let result = result?;
        for member in &mut self.members {
            if let Ok(Some(status)) = member.process.try_wait() {
                return Err(format!("an Aeron member exited ({status}){}", member.errors()));
            }
        }
        // On a disk, the deletion would slow the next measurement's syncs.
        let may_purge = |member: &&Jvm| !self.syncs || member.archive.starts_with(MEMORY_DIR);
        let purged = self.members.iter().filter(may_purge).try_for_each(Jvm::purge);
        purged.map_err(|error| format!("cannot delete Aeron's log: {error}"))?;
        Ok(result)
    }

    /// Kills the leader under load, and returns the client's result.
    pub(crate) fn fail_over(mut self) -> Result<Value, String> {
        let ids: Vec<_> = self.members.iter().map(|jvm| jvm.process.id().to_string()).collect();
        self.ask(&format!("failover {}", ids.join(" ")))
    }

    /// The client gives up and exits if the cluster is silent for a minute.
    fn ask(&mut self, order: &str) -> Result<Value, String> {
        self.client.order(order);
        let output = self.client.process.stdout.as_mut().expect("started with a pipe");
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        lines.find_map(|line| serde_json::from_str(&line).ok()).ok_or_else(|| {
            let errors: String = self.members.iter().map(Jvm::errors).collect();
            format!("Aeron's client failed at `{order}`{}{errors}", self.client.errors())
        })
    }
}

fn taskset(arguments: &[&str]) -> Result<(), String> {
    let output = Command::new("taskset").args(arguments).output();
    let output = output.map_err(|error| format!("taskset: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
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
