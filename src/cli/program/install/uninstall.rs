//! `quorate uninstall`: undoes `install`.
//!
//! A node counts as installed until its configuration file is moved, so an interrupted run is
//! completed by the next one.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_base::error::EXIT_DONE;
use quorate_base::text::{escape, read_to_string};
use quorate_data::flags::directory;
use quorate_data::host::layout;
use quorate_data::recovery::set_aside::OldData;
use quorate_io::disk::links;
use quorate_sdk::config::{ConfigBuilder, Settings};

use super::host::{Host, SYSCTL_FILE};
use super::{COMMON_NAME, CONFIG_DIR, PROGRAM_DIR, gateway, node, old_data, units};
use crate::failure::{Failure, Outcome, print_line};

/// Begins the name of a folder in `/etc/quorate` with the files of uninstalled nodes.
const FOLDER_PREFIX: &str = "uninstalled-";

/// Stop this host's nodes, and remove their units and the installed program
///
/// The data, the archive and the backups stay. The configuration and the keys move to
/// /etc/quorate/uninstalled-N, from where `install` can take them again. A node remains a member of
/// its cluster. Run it as root. Exits with 3 if a step fails; you can then run it again.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Uninstall only this node, such as node-0
    #[arg(value_name = "NAME")]
    name: Option<PathBuf>,
    /// Also delete the node's log, snapshots and output streams
    #[arg(long)]
    delete_data: bool,
    /// Uninstall the edge of this location instead, and keep its data and its secret
    #[arg(long, value_name = "LOCATION", conflicts_with_all = ["name", "delete_data"])]
    edge: Option<String>,
    /// Remove the files below this directory instead of /, and stop nothing
    #[arg(long, value_name = "DIR", value_parser = directory())]
    root: Option<PathBuf>,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let host = Host::new(args.root.as_deref())?;
    if let Some(location) = &args.edge {
        return super::edge::uninstall(&host, location);
    }
    let wanted = args.name.as_deref().map(node::name_of).transpose()?;
    let files = node::installed_files(&host)?;
    let names = files.iter().map(|file| node::name_of(file)).collect::<Result<Vec<_>, _>>()?;
    let (leaving, staying): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| wanted.as_ref().is_none_or(|it| it == name));
    if leaving.is_empty() {
        let why = wanted
            .map_or("no node is installed".to_owned(), |name| format!("{name} is not installed"));
        return Ok(print_line(format_args!("{why}; nothing was changed")));
    }
    // Only this flag needs a valid configuration.
    let doomed = leaving.iter().filter(|_| args.delete_data).map(|name| settings(&host, name));
    let doomed = doomed.collect::<Result<Vec<_>, _>>()?;
    // A refusal must come before any node is stopped.
    doomed.iter().try_for_each(|settings| OldData::find(settings).map(drop))?;
    let programs = |names: &[String]| -> Vec<_> {
        names.iter().filter_map(|name| units::recorded_program(&host, name)).collect()
    };
    let mut unused = programs(&leaving);
    unused.retain(|path| !programs(&staying).contains(path));

    let _lock = host.lock(Path::new(CONFIG_DIR))?;
    leaving.iter().try_for_each(|name| units::stop(&host, name))?;
    for settings in &doomed {
        old_data::delete(settings)?;
        print_line(format_args!("deleted the data in {}", escape::path(&settings.node.data_dir)));
    }
    for name in &leaving {
        if let Ok(settings) = settings(&host, name) {
            old_data::free_counters(&settings);
        }
        host.remove(&layout::staged_mark(name))?;
        host.remove_tree(&layout::builds(name))?;
        units::remove_drop_ins(&host, name)?;
    }
    if staying.is_empty() {
        host.remove(Path::new(units::TEMPLATE_FILE))?;
        host.remove(Path::new(SYSCTL_FILE))?;
    }
    host.systemctl(&["daemon-reload"])?;
    let kept = move_files(&host, &leaving, staying.is_empty())?;
    // Last, because the operator may need this program to repeat the command.
    unused.iter().try_for_each(|program| remove_program(&host, program))?;
    let data = if args.delete_data { "" } else { ", and kept its data" };
    for name in &leaving {
        let file = kept.join(file_name(name));
        print_line(format_args!(
            "uninstalled {name}{data}; its configuration is now {}",
            escape::path(&file)
        ));
    }
    Ok(EXIT_DONE)
}

fn file_name(name: &str) -> String {
    format!("{name}.toml")
}

fn settings(host: &Host, name: &str) -> Result<Settings, Failure> {
    let file = Path::new(CONFIG_DIR).join(file_name(name));
    let content = node::read(&host.path(&file))?;
    let text = read_to_string(&content[..], node::FILE_BYTES_MAX);
    let layers =
        ConfigBuilder::new().text(&file, &text.map_err(|error| Failure::usage(error).at(&file))?);
    let settings = node::localised(host, &layers.clone().check()?, layers)?;
    links::distrust_node(&settings.node.data_dir);
    Ok(settings)
}

/// Moves the nodes' files to a new folder, and returns it. The keys are never deleted, because backups
/// need them. The files that nodes share leave with the last node.
fn move_files(host: &Host, names: &[String], is_last: bool) -> Result<PathBuf, Failure> {
    let directory = host.path(CONFIG_DIR);
    let kept = old_data::unused(&directory, FOLDER_PREFIX);
    host.create_directory(&Path::new(CONFIG_DIR).join(kept.file_name().unwrap_or_default()))?;
    let entries = fs::read_dir(&directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.map_err(|error| Failure::file(&directory, error))?;
    entries.retain(|entry| {
        let is_own = names.iter().any(|name| entry.path().file_stem() == Some(name.as_ref()));
        is_own || (is_last && !entry.file_name().to_string_lossy().starts_with(FOLDER_PREFIX))
    });
    entries.sort_by_key(|entry| names.iter().any(|name| entry.file_name() == *file_name(name)));
    let gateway = Some(host.path(gateway::DIR)).filter(|path| is_last && path.exists());
    for from in gateway.into_iter().chain(entries.iter().map(fs::DirEntry::path)) {
        let to = kept.join(from.file_name().unwrap_or_default());
        links::rename(&from, to).map_err(|error| Failure::file(&from, error))?;
    }
    Ok(kept)
}

/// A package's program stays.
fn remove_program(host: &Host, program: &Path) -> Result<(), Failure> {
    let link = host.path(COMMON_NAME);
    if link.is_symlink() && node::is_same_file(&link, &host.path(program)) {
        host.remove(Path::new(COMMON_NAME))?;
    }
    if program.parent() == Some(Path::new(PROGRAM_DIR)) {
        host.remove(&layout::replaced(program))?;
        host.remove(program)?;
    }
    Ok(())
}
