//! Starts the nodes of a drill in the background, and waits for them.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, Instant};

use quorate_admin::status::{Status, VoterStatus};
use quorate_base::text::escape;
use quorate_data::node::admin::Admin;

use super::directory::Membership;
use super::files::Node;
use crate::failure::Failure;
use std::os::unix::fs::OpenOptionsExt;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How much of a failed node's output is shown.
const LINES_SHOWN: usize = 5;

/// The nodes that have been started. They keep running when this is dropped.
pub(super) struct Started<'a> {
    drill: &'a Membership,
    processes: Vec<(&'a Node, Child)>,
    began: Instant,
    patience: Duration,
}

impl<'a> Started<'a> {
    /// All waits together end after `patience`.
    pub(super) fn new(drill: &'a Membership, patience: Duration) -> Self {
        Self { drill, processes: Vec::new(), began: Instant::now(), patience }
    }

    pub(super) fn start(&mut self, node: &'a Node) -> Result<(), Failure> {
        let path = output_file(node);
        let failed = |error| Failure::file(&path, error);
        let output = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&path)
            .map_err(failed)?;
        let mut command = self.drill.command()?;
        command.args(["node", "--config"]).arg(&node.file);
        command.stdout(output.try_clone().map_err(failed)?).stderr(output);
        // In its own process group, a node does not get the terminal's signals.
        let child = command.process_group(0).spawn().map_err(Failure::host("starting a node"))?;
        self.processes.push((node, child));
        Ok(())
    }

    /// Waits until `problem` finds none in any node's status, and returns the statuses in the order
    /// in which the nodes were started.
    pub(super) fn wait(
        &mut self,
        problem: impl Fn(&Status) -> Option<String>,
    ) -> Result<Vec<Status>, Failure> {
        loop {
            self.check_running()?;
            let check = |(node, _): &(&Node, Child)| {
                let of_node = |why: String| format!("node {}: {why}", node.settings.node.id);
                let status = Admin(&node.settings.node.admin_socket).status();
                let status = status.map_err(|error| of_node(error.to_string()))?;
                problem(&status).map_or(Ok(status), |why| Err(of_node(why)))
            };
            match self.processes.iter().map(check).collect::<Result<Vec<_>, String>>() {
                Ok(statuses) => return Ok(statuses),
                Err(why) if self.began.elapsed() >= self.patience => {
                    let why = escape::text(&why);
                    return Err(Failure::failed(format!("not ready within --wait: {why}")));
                }
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    fn check_running(&mut self) -> Result<(), Failure> {
        for (node, child) in &mut self.processes {
            let Some(status) = child.try_wait().map_err(Failure::host("watching a node"))? else {
                continue;
            };
            let output = fs::read_to_string(output_file(node)).unwrap_or_default();
            let last: Vec<_> = output.lines().rev().take(LINES_SHOWN).collect();
            let id = node.settings.node.id;
            let failure = Failure::failed(format_args!("node {id} of the drill exited ({status})"));
            return Err(last.into_iter().rev().fold(failure, Failure::hint));
        }
        Ok(())
    }
}

/// The file that receives a node's stdout and stderr.
fn output_file(node: &Node) -> PathBuf {
    node.file.with_extension("log")
}

/// Why the cluster could not yet do without one of this node's peers or sites.
pub(super) fn why_not_ready(status: &Status) -> Option<String> {
    if let Some(health) = status.health.as_ref().filter(|health| !health.ready) {
        return Some(health.problems.join("; "));
    }
    if matches!(status.standing, VoterStatus::Provisional | VoterStatus::Stateless) {
        return Some("it cannot vote yet".to_owned());
    }
    if status.output_history.as_ref().is_some_and(|history| history.state == "filling") {
        return Some("it still fetches output messages".to_owned());
    }
    let mut sites = status.sites.iter();
    let lagging = sites.find(|site| site.reachable.len() < site.members.len());
    lagging.map(|site| format!("it does not reach all of site {}", site.name))
}
