//! The Java programs as processes: members under an agent, and the client as a child of this program.

use std::ffi::OsString;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::Value;

use crate::cluster::{command_in, unique_name};
use crate::fleet::Agent;
use crate::protocol::{Exit, Request};
use crate::settings::{MEMORY_DIR, Settings};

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

/// The compiled Java programs.
pub(crate) struct Java {
    pub(crate) class_path: String,
    /// The agent on each machine of `--host`, and the class path there.
    pub(crate) remotes: Vec<(Agent, String)>,
}

impl Java {
    /// Fetches Aeron if necessary, compiles the programs, and copies both to the hosts.
    pub(crate) fn build(settings: &Settings) -> Result<Self, String> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("aeron-cluster/build");
        let output = Command::new(&script).stderr(Stdio::inherit()).output();
        let output = output.map_err(|error| format!("{}: {error}", script.display()))?;
        if !output.status.success() {
            return Err(format!("{} failed; it needs JDK 17 and Maven", script.display()));
        }
        let class_path = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        let agents = settings.fleet.connect(settings.bench.path())?.into_iter();
        let remotes = agents.map(|agent| copy(&class_path, &agent).map(|copied| (agent, copied)));
        Ok(Self { remotes: remotes.collect::<Result<_, _>>()?, class_path })
    }

    /// The name of Aeron's archive, which includes its version.
    pub(crate) fn artifact(&self) -> &str {
        self.class_path.rsplit('/').next().unwrap_or_default().trim_end_matches(".jar")
    }

    /// Fails if the connection to a host is lost.
    pub(crate) fn check_hosts(&self) -> Result<(), String> {
        self.remotes.iter().try_for_each(|(agent, _)| agent.call::<u32>(&Request::Hello).map(drop))
    }
}

/// Returns the class path of the copies.
fn copy(class_path: &str, agent: &Agent) -> Result<String, String> {
    agent.shell("java -version", &[])?;
    let dir: PathBuf = agent.call(&Request::MakeDir(MEMORY_DIR.into()))?;
    let (classes, jar) = class_path.split_once(':').ok_or("the class path lacks Aeron")?;
    let classes = fs::read_dir(classes).map_err(|error| format!("{classes}: {error}"))?;
    for file in classes.flatten().map(|entry| entry.path()).chain([jar.into()]) {
        let bytes = fs::read(&file).map_err(|error| format!("{}: {error}", file.display()))?;
        agent.call::<()>(&Request::Write(dir.join(file.file_name().unwrap_or_default()), bytes))?;
    }
    Ok(format!("{0}:{0}/*", dir.display()))
}

/// The options of a JVM.
pub(crate) fn options(class_path: &str, properties: &[String]) -> Vec<String> {
    let fixed = JVM_OPTIONS.iter().copied().chain(["-cp", class_path]).map(String::from);
    fixed.chain(properties.iter().map(|property| format!("-D{property}"))).collect()
}

/// Dropping it kills the member and removes its directories.
pub(crate) struct Member {
    agent: Agent,
    id: u32,
    dir: PathBuf,
    pub(crate) data: PathBuf,
}

impl Member {
    /// Only its archive goes into `data`.
    pub(crate) fn start(
        agent: Agent,
        data: &Path,
        options: &[String],
        arguments: &[&str],
    ) -> Result<Self, String> {
        let dir: PathBuf = agent.call(&Request::MakeDir(MEMORY_DIR.into()))?;
        let data: PathBuf = agent.call(&Request::MakeDir(data.to_owned()))?;
        let archive = format!("-Dpeer.archive={}/archive", data.display());
        let mut command: Vec<OsString> = vec!["java".into(), archive.into()];
        command.extend(options.iter().map(OsString::from));
        command.extend(["Member".into(), dir.join("member").into()]);
        command.extend(arguments.iter().map(OsString::from));
        let id = agent.call(&Request::Start {
            command,
            cpus: Vec::new(),
            output: dir.join("errors"),
        })?;
        Ok(Self { agent, id, dir, data })
    }

    /// [`Member::check`] reports a member that has exited.
    pub(crate) fn order(&self, order: &str) {
        let _ = self.agent.call::<()>(&Request::Input(self.id, order.to_owned()));
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        let exit: Option<Exit> = self.agent.call(&Request::Exit(self.id))?;
        exit.map_or(Ok(()), |exit| {
            Err(format!("an Aeron member exited ({}){}", exit.status, self.errors()))
        })
    }

    pub(crate) fn kill(&self) -> Result<(), String> {
        self.agent.call(&Request::Kill(self.id))
    }

    /// Deletes the recorded log, which nothing replays. In memory it would grow by gigabytes, and never reuse a page.
    /// The newest file stays: it is open, and the member would free it during a later measurement.
    pub(crate) fn purge(&self) -> Result<(), String> {
        // A name is the recording's number and the file's position in it.
        let script = r#"cd "$1/archive"; ls -v | grep '\.rec$' | head -n -1 | xargs -r rm"#;
        self.agent.shell(script, &[&self.data.to_string_lossy()])
    }

    /// An archive's own threads stay free, like Quorate's sync thread. A compiler's thread can end meanwhile.
    pub(crate) fn pin(&self, cpu: &str) -> Result<(), String> {
        let script = r#"cd "/proc/$1/task"; for id in *; do
            grep -qs ^archive- $id/comm || taskset -pc "$2" $id > /dev/null || [ ! -e $id ]
        done"#;
        self.agent.shell(script, &[&self.id.to_string(), cpu])
    }

    pub(crate) fn errors(&self) -> String {
        let text: String = self.agent.call(&Request::Output(self.id)).unwrap_or_default();
        text.lines().take(ERROR_LINES).map(|line| format!("\n  {line}")).collect()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // An agent that has lost its connection cleans up by itself.
        let _ = self.kill();
        for dir in [&self.dir, &self.data] {
            let _ = self.agent.call::<()>(&Request::RemoveDir(dir.clone()));
        }
    }
}

/// The load generator. It also exits and cleans up by itself when its input is closed.
pub(crate) struct Client {
    process: Child,
    replies: BufReader<ChildStdout>,
    dir: PathBuf,
}

impl Client {
    pub(crate) fn start(
        namespace: Option<String>,
        options: &[String],
        ingress: &str,
    ) -> Result<Self, String> {
        let dir = Path::new(MEMORY_DIR).join(unique_name());
        let mut command = command_in(namespace, "java");
        command.args(options).arg("Client").arg(&dir).arg(ingress);
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = spawned.map_err(|error| format!("cannot start java: {error}"))?;
        let replies = BufReader::new(process.stdout.take().expect("started with a pipe"));
        Ok(Self { process, replies, dir })
    }

    /// A client that has exited is noticed by the missing reply.
    pub(crate) fn order(&mut self, order: &str) {
        let _ = writeln!(self.process.stdin.as_mut().expect("started with a pipe"), "{order}");
    }

    /// The client gives up and exits if the cluster is silent for a minute.
    pub(crate) fn reply(&mut self) -> Option<Value> {
        let mut lines = (&mut self.replies).lines().map_while(Result::ok);
        lines.find_map(|line| serde_json::from_str(&line).ok())
    }

    pub(crate) fn pin(&self, cpu: &str) -> Result<(), String> {
        let id = self.process.id().to_string();
        let output = Command::new("taskset").args(["-apc", cpu, &id]).output();
        let output = output.map_err(|error| format!("taskset: {error}"))?;
        if output.status.success() {
            return Ok(());
        }
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // These fail only if the process has exited and cleaned up already.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.dir);
    }
}
