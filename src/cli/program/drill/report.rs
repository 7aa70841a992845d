//! What `quorate drill start` prints: the copy, its nodes, and the next commands.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use quorate_data::program;
use serde_json::{Value, json};

use quorate_admin::status::{Role, Status, VoterStatus};
use quorate_admin::terminal::table::print_table;
use quorate_admin::terminal::with_stdout;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_base::types::{GroupId, NodeId};

use super::files::{CLIENT_FILE, Node, file_name};
use super::start::Replayed;
use crate::failure::print_line;

pub(super) struct Report {
    /// The cluster that was copied.
    pub(super) real: GroupId,
    pub(super) replayed: Replayed,
    pub(super) nodes: Vec<Node>,
    /// The status of each of `nodes`.
    pub(super) statuses: Vec<Status>,
    pub(super) took: Duration,
}

impl Report {
    /// `dir` is the drill's directory as the operator wrote it.
    pub(super) fn print(&self, dir: &Path, json: bool) -> u8 {
        if json {
            return print_line(escape::json(&self.to_json().to_string()));
        }
        with_stdout(|out| {
            self.print_copy(out, dir)?;
            self.print_commands(out, dir).map(|()| EXIT_DONE)
        })
    }

    fn to_json(&self) -> Value {
        let node = |(Node { file, settings }, status): (&Node, &Status)| {
            json!({
                "node": settings.node.id.0,
                "site": settings.own().site,
                "role": role(status),
                "process": status.identity.process,
                "http": settings.http().listen,
                "config": file.display().to_string(),
            })
        };
        let first = &self.nodes[0];
        json!({
            "group": format!("{:016x}", first.settings.group.id.0),
            "of_group": format!("{:016x}", self.real.0),
            "sequence": self.replayed.sequence,
            "state_hash": self.replayed.state_hash,
            "seconds": self.took.as_secs_f64(),
            "client_file": first.file.with_file_name(CLIENT_FILE).display().to_string(),
            "nodes": self.nodes.iter().zip(&self.statuses).map(node).collect::<Vec<_>>(),
        })
    }

    fn print_copy(&self, out: &mut dyn Write, dir: &Path) -> io::Result<()> {
        let (own, real) = (self.nodes[0].settings.group.id.0, self.real.0);
        writeln!(out, "drill       cluster {own:016x}, a copy of cluster {real:016x}")?;
        writeln!(out, "sequence    {}", self.replayed.sequence)?;
        writeln!(out, "state_hash  {}", self.replayed.state_hash)?;
        writeln!(out, "took        {:.1} s", self.took.as_secs_f64())?;
        writeln!(out, "client_file {}\n", escape::path(&dir.join(CLIENT_FILE)))?;
        let mut rows =
            vec![["NODE", "SITE", "ROLE", "PROCESS", "HTTP", "CONFIG"].map(str::to_owned)];
        for (Node { settings, .. }, status) in self.nodes.iter().zip(&self.statuses) {
            rows.push([
                settings.node.id.to_string(),
                settings.own().site.clone().unwrap_or_else(|| "-".to_owned()),
                role(status).to_owned(),
                status.identity.process.to_string(),
                settings.http().listen.map(|at| at.to_string()).unwrap_or_default(),
                escape::path(&dir.join(file_name(settings.node.id))).into_owned(),
            ]);
        }
        print_table(out, &rows)
    }

    fn print_commands(&self, out: &mut dyn Write, dir: &Path) -> io::Result<()> {
        let name = program::name();
        let config = |node: u16| shell_word(&dir.join(file_name(NodeId(node))));
        let Status { identity, sites, .. } = &self.statuses[0];
        writeln!(out, "\nLook at the drill, and send it commands:")?;
        writeln!(out, "  {name} status --cluster --config {}", config(identity.node))?;
        writeln!(out, "  {name} send --client {}", shell_word(&dir.join(CLIENT_FILE)))?;
        let active = sites.iter().find(|site| site.state == "active");
        let mut standby = sites.iter().filter(|site| site.state == "standby");
        let survivor = standby.find_map(|site| site.current.first());
        if let Some((active, survivor)) = active.zip(survivor) {
            writeln!(out, "Lose site {}, and take over:", escape::text(&active.name))?;
            for node in &active.members {
                writeln!(out, "  {name} stop --config {}", config(*node))?;
            }
            writeln!(out, "  {name} recover --config {}", config(*survivor))?;
        }
        writeln!(out, "End the drill:\n  {name} drill end --dir {}", shell_word(dir))
    }
}

fn role(status: &Status) -> &'static str {
    if status.role == Role::Leader {
        "leader"
    } else if status.standing == VoterStatus::Observer {
        "observer"
    } else {
        "follower"
    }
}

/// A path that a shell takes as one word.
fn shell_word(path: &Path) -> String {
    let text = escape::path(path);
    shlex::try_quote(&text).expect("escaped text has no NUL").into_owned()
}
