//! The program that `install` has replaced, and `install --roll-back`, which puts it back.
//!
//! It is root's own copy. The node's copies cannot serve, because the node's user can write them.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_data::host::layout;
use quorate_data::program::Program;

use super::host::{Access, Host};
use super::node::{self, Node};
use super::{CONFIG_DIR, PACKAGED_PROGRAM_DIR, edge, units};
use crate::builds::candidate::Candidate;
use crate::builds::description::check_stored_level;
use crate::builds::file::{is_running, is_same_build};
use crate::builds::store::Builds;
use crate::builds::table::Kept;
use crate::failure::{Failure, Outcome, print_line};

/// Keeps a way back before `build`, the running one, takes the place of `program`. `nodes` run that
/// program, and an edge's has none.
pub(super) fn keep(
    host: &Host,
    nodes: &[Node],
    program: &Path,
    build: &[u8],
) -> Result<(), Failure> {
    let path = host.path(program);
    if !path.exists() || is_running(&path) {
        return Ok(());
    }
    let all = nodes.iter().filter_map(|node| Builds::of(&host.path(&node.file)));
    let choice = all.map(|builds| builds.kept_by_install()).max();
    let kept = layout::replaced(program);
    match choice.unwrap_or(Kept::Outgoing) {
        Kept::Unchanged => Ok(()),
        Kept::Outgoing => copy(host, program, &kept),
        Kept::Incoming => host.write(&kept, build, Access::PROGRAM).map(drop),
    }
}

fn copy(host: &Host, from: &Path, to: &Path) -> Result<(), Failure> {
    let from = host.path(from);
    let build = fs::read(&from).map_err(|error| Failure::file(&from, error))?;
    host.write(to, &build, Access::PROGRAM).map(drop)
}

/// The copy stays, so repeating this changes nothing. `location` has the words after `--edge`.
pub(super) fn put_back(host: &Host, location: &[OsString], own: &dyn Program) -> Outcome {
    let mut edges = edge::installed(host, location)?;
    let has_nodes = location.is_empty() && !node::installed_files(host)?.is_empty();
    let nodes = if has_nodes { super::installed(host, own)? } else { Vec::new() };
    let program = has_nodes.then(|| super::program_path(host, &nodes, own)).transpose()?;
    if let Some(program) = &program {
        // An edge with another build was installed for reasons of its own.
        let same = |one: &Path, other: &Path| is_same_build(&host.path(one), &host.path(other));
        let is_back = same(program, &layout::replaced(program));
        edges.retain(|(_, path)| !is_back && same(path, program) && kept(host, path).is_ok());
        let kept = host.path(kept(host, program)?);
        nodes.iter().try_for_each(|node| check(node, &kept))?;
    } else if edges.is_empty() {
        return Err(Failure::usage("no such node or edge is installed"));
    }
    edges.iter().try_for_each(|(_, path)| kept(host, path).map(drop))?;

    let _lock = has_nodes.then(|| host.lock(Path::new(CONFIG_DIR))).transpose()?;
    for (unit, path) in &edges {
        copy(host, &layout::replaced(path), path)?;
        print_line(format_args!("the edge goes back at `systemctl restart {unit}`"));
    }
    let Some(program) = program else { return Ok(EXIT_DONE) };
    copy(host, &layout::replaced(&program), &program)?;
    for node in &nodes {
        advise(host, node);
    }
    Ok(print_line(format_args!("{} is the previous build", escape::path(&program))))
}

fn kept(host: &Host, program: &Path) -> Result<PathBuf, Failure> {
    let kept = layout::replaced(program);
    if host.path(&kept).exists() {
        return Ok(kept);
    }
    let advice = if program.starts_with(PACKAGED_PROGRAM_DIR) {
        "install the previous package"
    } else {
        "run `install` with the previous build"
    };
    Err(Failure::refused(format!("no earlier program was kept; {advice}")).at(program))
}

/// Refuses a release that could not back up the node's data.
fn check(node: &Node, path: &Path) -> Result<(), Failure> {
    let flags = ["--config".into(), node.given.clone().into()];
    let candidate = Candidate { path, config_flags: &flags };
    match candidate.describe() {
        Ok(description) => check_stored_level(&description, &node.local)
            .map_err(|failure| failure.at(path).hint("nothing was changed")),
        Err(failure) => {
            complain(&format_args!("warning: {}", failure.at(path)));
            Ok(())
        }
    }
}

fn advise(host: &Host, node: &Node) {
    let builds = Builds::of(&host.path(&node.file));
    if let Some(builds) = builds.filter(|it| !is_same_build(&it.installed, &it.serving)) {
        print_line(format_args!("the node goes back at `{}`", builds.command_to_go_back()));
    }
    if node.systemd.fix_listen.is_some() {
        let unit = units::gateway_unit(&node.name);
        print_line(format_args!("the gateway goes back at `systemctl restart {unit}`"));
    }
}
