//! Three hosts that run OpenSSH. Each has its own network, mounts and process ids, so that nothing works by accident.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use tempfile::TempDir;

use crate::group::polling::every_ms;
use crate::hosts::{OwnedHosts, address};

const SSHD: &str = "/usr/sbin/sshd";
/// A directory that only the hosts have.
const DATA: &str = "run/data";

pub(crate) struct SshHosts {
    /// Each is an `unshare`, which has the host's mounts. Its end kills all processes of the host.
    servers: Vec<Child>,
    pub(crate) network: OwnedHosts,
    pub(crate) folder: TempDir,
}

impl SshHosts {
    /// `None` if the test must be skipped.
    pub(crate) fn start() -> Option<Self> {
        if !Path::new(SSHD).exists() {
            crate::programs::missing(SSHD);
            return None;
        }
        if !["ssh", "ip", "unshare"].into_iter().all(crate::programs::installed) {
            return None;
        }
        let unshare = ["--pid", "--kill-child", "--mount-proc"];
        let may_unshare = Command::new("unshare").args(unshare).arg("true").status().unwrap();
        let network = OwnedHosts::create(format!("quorate-ssh-{}", std::process::id()), 3);
        let Some(network) = network.ok().filter(|_| may_unshare.success()) else {
            println!("SKIPPED: cannot create namespaces");
            return None;
        };
        let folder = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        configure(folder.path());
        let script = format!(
            "for dir in /run /dev/shm client; do mount -t tmpfs none $dir; done; \
             mkdir -m 755 /run/sshd /{DATA}; exec {SSHD} -De -f \"$PWD/sshd_config\""
        );
        let start = |host| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
            command.args(["bench-become", "--parent", &std::process::id().to_string(), "--"]);
            command.args(["ip", "netns", "exec", &network.name(host), "unshare"]).args(unshare);
            command.args(["sh", "-ec", &script]).current_dir(&folder).spawn().unwrap()
        };
        let hosts = Self { servers: (0..3).map(start).collect(), network, folder };
        wait_until("sshd listens", || {
            (0..3).all(|host| hosts.root(host).join("run/listening").exists())
        });
        Some(hosts)
    }

    /// `quorate-bench` with these words, on the client's host.
    pub(crate) fn bench(&self, words: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.network.name(self.network.client())]);
        command.arg(env!("CARGO_BIN_EXE_quorate-bench")).args(words.split(' '));
        command.args(["--launcher=ssh -F ssh_config", "--idle=park", &format!("--dir=/{DATA}")]);
        command.args((0..3).map(|host| format!("--host=h{host}={}", address(host))));
        command.current_dir(&self.folder).env("TMPDIR", self.folder.path().join("client"));
        command
    }

    /// The root directory as a host sees it.
    pub(crate) fn root(&self, host: usize) -> PathBuf {
        format!("/proc/{}/root", self.servers[host].id()).into()
    }

    /// The command lines of a host's processes, other than OpenSSH's.
    pub(crate) fn processes(&self, host: usize) -> Vec<String> {
        let lines = entries(&self.root(host).join("proc"))
            .filter_map(|process| fs::read_to_string(process.join("cmdline")).ok());
        lines.filter(|line| !line.is_empty() && !line.starts_with("sshd")).collect()
    }

    /// The processes and temporary files of all hosts, and the client's temporary files.
    pub(crate) fn leftovers(&self) -> Vec<String> {
        let dirs = (0..3).flat_map(|host| [DATA, "dev/shm"].map(|dir| self.root(host).join(dir)));
        let files = dirs.chain([self.folder.path().join("client")]).flat_map(|dir| entries(&dir));
        let files = files.map(|file| file.display().to_string());
        files.chain((0..3).flat_map(|host| self.processes(host))).collect()
    }
}

impl Drop for SshHosts {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ = server.kill().and_then(|()| server.wait());
        }
    }
}

/// One new key serves the hosts and the user.
fn configure(folder: &Path) {
    let mut keygen = Command::new("ssh-keygen");
    keygen.args(["-q", "-t", "ed25519", "-N", "", "-f", "key"]).current_dir(folder);
    assert!(keygen.status().unwrap().success());
    let public = fs::read_to_string(folder.join("key.pub")).unwrap();
    fs::write(folder.join("known"), format!("* {public}")).unwrap();
    let dir = folder.display();
    let server = format!(
        "HostKey \"{dir}/key\"\nAuthorizedKeysFile \"{dir}/key.pub\"\nStrictModes no\n\
         AuthenticationMethods publickey\nPidFile /run/listening\nLogLevel ERROR\nSetEnv HOME=/run\n"
    );
    fs::write(folder.join("sshd_config"), server).unwrap();
    let client = "IdentityFile key\nIdentityAgent none\nUserKnownHostsFile known\nBatchMode yes\n\
                  KexAlgorithms curve25519-sha256\n";
    let names = [0, 1, 2].map(|host| format!("Host h{host}\nHostName {}\n", address(host)));
    fs::write(folder.join("ssh_config"), client.to_owned() + &names.concat()).unwrap();
    fs::create_dir(folder.join("client")).unwrap();
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).unwrap().flatten().map(|entry| entry.path())
}

pub(crate) fn wait_until(what: &str, holds: impl FnMut() -> bool) {
    every_ms(20).within(Duration::from_secs(120)).until(what, holds);
}
