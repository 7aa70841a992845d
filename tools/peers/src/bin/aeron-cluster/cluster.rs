//! Three Aeron Cluster members and a client, each in its own JVM on loopback.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::Value;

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
    "-Xms256m",
    "-Xmx256m",
    "-Dagrona.disable.bounds.checks=true",
    "-Daeron.term.buffer.length=4m",
    "-Daeron.ipc.term.buffer.length=1m",
    "-Daeron.cluster.log.channel=aeron:udp?term-length=16m",
];

/// One way to configure Aeron.
pub(crate) struct Tuning {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    properties: &'static [&'static str],
}

/// The candidates. Aeron's default of seven busy threads per member needs many more cores.
pub(crate) const TUNINGS: [Tuning; 3] = [
    Tuning {
        name: "shared",
        description: "one thread each for driver, archive, consensus module and service",
        properties: &["-Daeron.threading.mode=SHARED"],
    },
    Tuning {
        name: "invoker",
        description: "the archive's thread also runs the driver",
        properties: &["-Daeron.threading.mode=INVOKER"],
    },
    Tuning {
        name: "batching",
        description: "as invoker, with 8 KiB datagrams, a 1 MiB window and 1,024 fragments per poll",
        properties: &[
            "-Daeron.threading.mode=INVOKER",
            "-Daeron.mtu.length=8k",
            "-Daeron.socket.so_rcvbuf=2m",
            "-Daeron.socket.so_sndbuf=2m",
            "-Daeron.rcv.initial.window.length=1m",
            "-Daeron.cluster.ingress.fragment.limit=1024",
            "-Daeron.cluster.log.fragment.limit=1024",
        ],
    },
];

/// The compiled Java programs, and where they keep their files.
pub(crate) struct Java {
    class_path: String,
    dir: PathBuf,
}

impl Java {
    /// Fetches Aeron if necessary, and compiles the programs.
    pub(crate) fn build(dir: &Path) -> Result<Self, String> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("aeron-cluster/build");
        let output = Command::new(&script).stderr(Stdio::inherit()).output();
        let output = output.map_err(|error| format!("{}: {error}", script.display()))?;
        if !output.status.success() {
            return Err(format!("{} failed; it needs JDK 17 and Maven", script.display()));
        }
        let class_path = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        Ok(Self { class_path, dir: dir.to_owned() })
    }

    /// The name of Aeron's archive, which includes its version.
    pub(crate) fn artifact(&self) -> &str {
        self.class_path.rsplit('/').next().unwrap_or_default().trim_end_matches(".jar")
    }

    fn start(&self, options: &[String], class: &str, arguments: &[&str]) -> Result<Jvm, String> {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let dir = self.dir.join(format!("quorate-aeron-{}-{number}", process::id()));
        let create = || {
            fs::create_dir(&dir)?;
            Ok((File::create(dir.join("errors"))?, File::open(dir.join("errors"))?))
        };
        let (writer, errors) =
            create().map_err(|error: io::Error| format!("{}: {error}", dir.display()))?;
        let mut command = Command::new("java");
        command.args(JVM_OPTIONS).args(options).args(["-cp", &self.class_path, class]);
        command.arg(&dir).args(arguments);
        match command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(writer).spawn() {
            Ok(process) => Ok(Jvm { process, dir, errors }),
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
    /// Its error output, which stays readable after the directory is removed.
    errors: File,
}

impl Jvm {
    /// A JVM that has exited is noticed by the missing reply.
    fn order(&mut self, order: &str) {
        let _ = writeln!(self.process.stdin.as_mut().expect("started with a pipe"), "{order}");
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
    }
}

/// A running cluster. Its members sleep except during [`Cluster::measure`].
pub(crate) struct Cluster {
    client: Jvm,
    members: Vec<Jvm>,
}

impl Cluster {
    /// Starts the JVMs. Without `leader_timeout_ms`, elections use Aeron's default timeouts.
    pub(crate) fn start(
        java: &Java,
        tuning: &Tuning,
        leader_timeout_ms: Option<u64>,
    ) -> Result<Self, String> {
        let mut options: Vec<_> = tuning.properties.iter().map(ToString::to_string).collect();
        if let Some(timeout) = leader_timeout_ms {
            let timeouts = [
                ("leader.heartbeat.timeout", timeout),
                ("leader.heartbeat.interval", timeout / 10),
                ("election.timeout", timeout / 2),
                ("election.status.interval", timeout / 10),
            ];
            options.extend(timeouts.map(|(key, ms)| format!("-Daeron.cluster.{key}={ms}ms")));
        }
        let endpoints = free_endpoints().map_err(|error| format!("no free UDP port: {error}"))?;
        let each = || endpoints.chunks(ENDPOINTS).enumerate();
        let list: Vec<_> = each().map(|(id, own)| format!("{id},{}", own.join(","))).collect();
        let ingress: Vec<_> = each().map(|(id, own)| format!("{id}={}", own[0])).collect();
        let member = |(id, own): (usize, &[String])| {
            java.start(&options, "Member", &[&id.to_string(), &list.join("|"), &own[ENDPOINTS - 1]])
        };
        let members = each().map(member).collect::<Result<_, _>>()?;
        Ok(Self { client: java.start(&options, "Client", &[&ingress.join(",")])?, members })
    }

    /// Wakes the members, has the client carry out `orders`, and returns the last result.
    pub(crate) fn measure(&mut self, orders: &[String]) -> Result<Value, String> {
        self.members.iter_mut().for_each(|member| member.order("run"));
        thread::sleep(WAKE);
        let mut result = Value::Null;
        for order in orders {
            result = self.ask(order)?;
        }
        self.members.iter_mut().for_each(|member| member.order("rest"));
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

fn free_endpoints() -> io::Result<Vec<String>> {
    let bind = |_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0));
    let sockets = (0..MEMBERS * ENDPOINTS).map(bind).collect::<Result<Vec<_>, _>>()?;
    sockets.iter().map(|socket| Ok(socket.local_addr()?.to_string())).collect()
}
