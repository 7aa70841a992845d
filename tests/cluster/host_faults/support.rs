//! Node processes with their own stderr or user, and private mount namespaces.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};

use quorate::runtime::ask_value;
use serde_json::Value;

use crate::group::polling::wait;
use crate::group::{Group, err, out, send_signal};

/// Set in the copy of the test program that runs in its own mount namespace.
const IN_NAMESPACE: &str = "QUORATE_TEST_MOUNTS";

/// Runs a command that must succeed, and returns its stdout.
pub(crate) fn run(command: &mut Command) -> String {
    succeeded(&command.output().unwrap())
}

pub(crate) fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{}: {}", output.status, err(output));
    out(output)
}

pub(crate) fn log_tool(verb: &str, path: &Path, args: &[&str]) -> String {
    run(Command::new(env!("CARGO_BIN_EXE_quorate-log")).arg(verb).arg(path).args(args))
}

/// Sends one command from a new client and checks the reply.
pub(crate) fn assert_serves(group: &Group) {
    let mut caller = group.client("probe");
    caller.load(1, 16);
    caller.assert_all_applied();
    caller.close();
}

/// Node 0 of a group, started from a command that the test has prepared. Killed when dropped.
pub(crate) struct Process {
    child: Child,
    socket: PathBuf,
}

impl Process {
    pub(crate) fn start(group: &Group, command: &mut Command) -> Self {
        command.args(["node", "--with-parent", &std::process::id().to_string(), "--config"]);
        let child = command.arg(&group.nodes[0].file).stdout(Stdio::null()).spawn().unwrap();
        Self { child, socket: group.nodes[0].settings.node.admin_socket.clone() }
    }

    pub(crate) fn ask(&self, request: &str) -> Option<Value> {
        ask_value(&self.socket, request).ok()
    }

    pub(crate) fn wait_until_answers(&mut self) {
        self.wait_for_status("the node answers", |_| true);
    }

    pub(crate) fn wait_until_leader(&mut self) {
        self.wait_for_status("the node leads", |status| status["quorum"] == true);
    }

    fn wait_for_status(&mut self, what: &str, wanted: fn(Value) -> bool) {
        wait(what, || {
            assert_eq!(self.child.try_wait().unwrap(), None, "the node has exited");
            self.ask("status fresh").is_some_and(wanted)
        });
    }

    pub(crate) fn wait(mut self) -> ExitStatus {
        wait("the node exits", || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap()
    }

    pub(crate) fn stop(self) {
        send_signal(self.child.id(), "TERM");
        assert!(self.wait().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs the calling test again in a new mount namespace, and calls `test` there.
pub(crate) fn with_private_mounts(test: impl FnOnce()) {
    if std::env::var_os(IN_NAMESPACE).is_some() {
        return test();
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private"]);
        command
    };
    if !unshare().arg("true").output().is_ok_and(|output| output.status.success()) {
        return println!("SKIPPED: creating a mount namespace needs CAP_SYS_ADMIN");
    }
    let mut again = unshare();
    again.arg(std::env::current_exe().unwrap()).env(IN_NAMESPACE, "1");
    again.args(["--exact", std::thread::current().name().unwrap(), "--nocapture"]);
    let output = again.output().unwrap();
    print!("{}{}", out(&output), err(&output));
    assert!(output.status.success() && out(&output).contains("1 passed"));
}

/// A mount inside [`with_private_mounts`]. Detached when dropped, so that its mount point can be removed.
pub(crate) struct Mount(PathBuf);

impl Mount {
    /// Returns `None` if the kernel refuses.
    pub(crate) fn new(flags: &[&str], source: impl AsRef<OsStr>, target: &Path) -> Option<Self> {
        assert!(std::env::var_os(IN_NAMESPACE).is_some(), "mounts must be private");
        fs::create_dir_all(target).unwrap();
        let status = Command::new("mount").args(flags).arg(source).arg(target).status().unwrap();
        status.success().then(|| Self(target.to_owned()))
    }

    /// Takes over a mount that the caller has made.
    pub(crate) fn adopt(target: &Path) -> Self {
        Self(target.to_owned())
    }

    pub(crate) fn memory(size: &str, target: &Path) -> Self {
        Self::new(&["-t", "tmpfs", "-o", &format!("size={size}")], "none", target).unwrap()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
