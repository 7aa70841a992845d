//! `quorate install`: makes this program a node under systemd.
//!
//! Everything is checked before anything changes. Each file then appears whole or not at all, and each
//! step can be repeated, so an interrupted run is completed by the next one.

mod directories;
mod edge;
mod gateway;
mod host;
mod modules;
mod node;
mod old_data;
mod replaced;
pub(crate) mod uninstall;
mod units;
mod verify;

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_data::flags::directory;
use quorate_data::host::layout::{CONFIG_DIR, staged_mark};
use quorate_data::program::{self, Program};

use self::gateway::GatewayFiles;
use self::host::{Access, Host};
use self::node::Node;
use crate::builds::OWN_PROGRAM;
use crate::builds::file::is_running;
use crate::builds::store::Builds;
use crate::cluster::config_files;
use crate::failure::{Failure, Outcome, print_line};

const PROGRAM_DIR: &str = "/usr/local/bin";
/// The name under which the manual runs every program.
const COMMON_NAME: &str = "/usr/local/bin/quorate";
/// The programs there belong to the package manager.
const PACKAGED_PROGRAM_DIR: &str = "/usr/bin";

/// Install this program and a node's files on this host, and run the node under systemd
///
/// Copies the program to /usr/local/bin, and the files to /etc/quorate. Creates the user, the
/// directories and the units that the configuration needs, including the backup timer and the FIX
/// gateway of its section `[systemd]`. Run it as root.
///
/// Without a file, it stages this build and updates the units of the installed nodes, and restarts
/// nothing. Exits with 1 if the build does not replay a node's recent log with the recorded results,
/// with 2 if the files are invalid, and with 3 if a step fails; you can then run it again.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A node's configuration file, with its key file and certificate beside it
    #[arg(value_name = "FILE", value_parser = directory())]
    file: Option<PathBuf>,
    /// Delete the original files once the node has started
    #[arg(long = "move", requires = "file")]
    moves: bool,
    /// Copy this directory, which has fix.toml and the files that it names, to /etc/quorate-fix
    #[arg(long, value_name = "DIR", value_parser = directory())]
    fix_dir: Option<PathBuf>,
    /// Write the files below this directory instead of /; create no user, and start nothing
    #[arg(long, value_name = "DIR", value_parser = directory())]
    root: Option<PathBuf>,
    /// Put back the program that the last `install` replaced, and restart nothing
    ///
    /// The edges that have the same build go back too. To take back only an edge, add --edge LOCATION.
    #[arg(long, conflicts_with_all = ["file", "fix_dir"])]
    roll_back: bool,
    /// Install an edge instead of a node; all further arguments are those of `quorate edge`
    #[arg(long, value_name = "ARGUMENT", num_args = 1.., allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["file", "fix_dir", "moves"])]
    edge: Vec<OsString>,
    /// Only replay the node's recent log, as the owner of its data
    #[arg(long, hide = true, requires = "file")]
    verify: bool,
}

pub(crate) fn run(args: &Args, program: &dyn Program) -> Outcome {
    let host = Host::new(args.root.as_deref())?;
    if args.roll_back {
        return replaced::put_back(&host, &args.edge, program);
    }
    if !args.edge.is_empty() {
        return edge::install(&host, &args.edge);
    }
    let nodes = match &args.file {
        Some(file) => vec![Node::load(&host, &source(&host, file, args.moves), program)?],
        None => installed(&host, program)?,
    };
    if args.verify {
        return verify::replay(&nodes[0], program);
    }
    directories::check_apart(&host, &nodes)?;
    let gateway = GatewayFiles::read(&nodes, args.fix_dir.as_deref())?;
    let path = program_path(&host, &nodes, program)?;
    nodes.iter().try_for_each(|node| units::check_command(&host, node, &path))?;
    if !is_running(&host.path(&path)) {
        nodes.iter().try_for_each(|node| verify::check(node, args.root.as_deref()))?;
    }
    let build = fs::read(OWN_PROGRAM).map_err(Failure::host("reading this program"))?;

    let _lock = host.lock(Path::new(CONFIG_DIR))?;
    for node in &nodes {
        host.add_user(&node.user, "Quorate node")?;
        directories::create(&host, node)?;
        if !host.path(&node.file).exists() {
            old_data::make_way(&node.local)?;
        }
        node.copy_files(&host)?;
    }
    gateway.copy(&host)?;
    let is_replaced = stage(&host, &nodes, &path, &build)?;
    if program::is_custom() && path != Path::new(COMMON_NAME) {
        host.link(Path::new(COMMON_NAME), &path)?;
    }
    host.raise_socket_buffers(&nodes)?;
    units::write_template(&host, &path)?;
    let outdated = nodes.iter().map(|node| units::write(&host, node, &path));
    let outdated = outdated.collect::<Result<Vec<_>, _>>()?;
    if !host.is_live() {
        return Ok(print_line("created no user and started nothing, because of --root"));
    }

    host.systemctl(&["daemon-reload"])?;
    for (node, is_outdated) in nodes.iter().zip(outdated) {
        for warning in config_files::check(&node.settings).warnings {
            complain(&format_args!("warning: {warning}"));
        }
        let unit = node.unit();
        let was_running = host.is("active", &unit);
        start(args, &host, node)?;
        if was_running && is_outdated {
            print_line(format_args!(
                "the changes to the unit take effect at `systemctl restart {unit}`"
            ));
        }
        if was_running && is_replaced {
            let name = path.file_name().unwrap_or_default().display();
            print_line(format_args!(
                "the node runs the old build until `{name} restart --cluster`"
            ));
        }
        if args.moves {
            node.delete_originals()?;
        }
        let state = if host.is("active", &unit) { "running" } else { "stopped, and installed" };
        print_line(format_args!("{unit} is {state} with {}", node.file.display()));
    }
    Ok(EXIT_DONE)
}

/// Only a file on the command line starts the node, because an operator may have stopped it on purpose.
fn start(args: &Args, host: &Host, node: &Node) -> Result<(), Failure> {
    let unit = node.unit();
    if args.file.is_some() {
        let advice = format!("the node did not start; see: journalctl -u {unit}");
        host.systemctl(&["enable", "--now", &unit]).map_err(|failure| failure.hint(advice))?;
    } else if !host.is("enabled", &unit) {
        let file = node.file.display();
        complain(&format_args!("warning: {unit} is disabled; to start it, install {file}"));
        return Ok(());
    }
    if node.systemd.backup.is_some() {
        host.systemctl(&["enable", "--now", &units::backup_timer(&node.name)])?;
    }
    gateway::start(host, node, args.file.is_some() || args.fix_dir.is_some())
}

/// The installed file takes the place of one that an earlier `--move` has deleted.
fn source(host: &Host, file: &Path, moves: bool) -> PathBuf {
    let installed = host.path(CONFIG_DIR).join(file.file_name().unwrap_or_default());
    let is_installed = || node::name_of(file).is_ok_and(|name| units::exists(host, &name));
    let has_moved = moves && !file.exists() && installed.exists() && is_installed();
    if has_moved { installed } else { file.to_owned() }
}

/// Puts this build at `path`. Returns whether it has replaced another.
fn stage(host: &Host, nodes: &[Node], path: &Path, build: &[u8]) -> Result<bool, Failure> {
    let had_program = host.path(path).exists();
    replaced::keep(host, nodes, path, build)?;
    let is_replaced = host.write(path, build, Access::PROGRAM)? && had_program;
    // The installed program itself only updates the units.
    if node::is_same_file(Path::new(OWN_PROGRAM), &host.path(path)) {
        return Ok(is_replaced);
    }
    for node in nodes.iter().filter(|_| had_program) {
        if Builds::of(&host.path(&node.file)).is_some_and(|builds| builds.is_declined()) {
            complain(&format_args!(
                "warning: {} has gone back from this build, which is now staged again",
                node.name
            ));
        }
        host.mark(&staged_mark(&node.name))?;
    }
    // A new time stages the same build again after a roll-back.
    host.touch(path)?;
    Ok(is_replaced)
}

fn installed(host: &Host, program: &dyn Program) -> Result<Vec<Node>, Failure> {
    let files = node::installed_files(host)?;
    if files.is_empty() {
        let dir = host.path(CONFIG_DIR);
        let message = "no node is installed; pass a node's configuration file";
        return Err(Failure::usage(message).at(&dir));
    }
    files.iter().map(|file| Node::load(host, file, program)).collect()
}

/// Where the units find the program. A new build takes the place of the old one, whatever its file is
/// called, because a node restarts from the path at which it was started.
fn program_path(host: &Host, nodes: &[Node], program: &dyn Program) -> Result<PathBuf, Failure> {
    let own = std::env::current_exe().map_err(Failure::host("finding this program"))?;
    let packaged = own.parent() == Some(&host.path(PACKAGED_PROGRAM_DIR));
    if let Some(name) = own.file_name().filter(|_| packaged) {
        let path = Path::new(PACKAGED_PROGRAM_DIR).join(name);
        return units::check_path("the program", &path).map(|()| path);
    }
    let recorded = nodes.iter().filter_map(|node| units::recorded_program(host, &node.name));
    let mut recorded = recorded.filter(|path| path.parent() == Some(Path::new(PROGRAM_DIR)));
    // The program may have been started through the link `quorate`.
    let name = own.file_name().filter(|_| own.parent() == Some(&host.path(PROGRAM_DIR)));
    let name = name.unwrap_or(program::name().as_ref());
    let path = recorded.next().unwrap_or_else(|| Path::new(PROGRAM_DIR).join(name));
    units::check_path("the program", &path)?;
    for file in node::installed_files(host)? {
        let name = node::name_of(&file)?;
        let is_other = nodes.iter().all(|node| node.name != name);
        if is_other && units::recorded_program(host, &name).as_ref() == Some(&path) {
            let advice =
                format!("that node also runs {}; nothing was changed", escape::path(&path));
            Node::load(host, &file, program).map_err(|failure| failure.hint(advice))?;
        }
    }
    Ok(path)
}
