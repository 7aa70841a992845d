//! Replays a node's recent log before a build is installed.
//!
//! The replay passes clients' commands to the service, so it runs in a child process that gives up root.
//! That process first reads the node's files, which may be in a directory that only root can enter.

use std::env;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use quorate_admin::terminal::complain;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_data::program::Program;
use quorate_data::replay::build_check::{self, Unproven};
use quorate_io::net::peer::Peer;
use quorate_io::process::become_user;

use super::node::Node;
use super::old_data;
use crate::builds::candidate::{Candidate, REPLAY_TIMEOUT, quoted};
use crate::failure::{Failure, Outcome, print_line};

/// The child could not read the log. A service is unlikely to exit with this code.
const EXIT_UNCHECKED: u8 = 113;

/// Refuses a build that gives other results than the node has recorded.
pub(super) fn check(node: &Node, root: Option<&Path>) -> Result<(), Failure> {
    if !node.local.node.data_dir.exists() || old_data::is_of_another_cluster(&node.local) {
        return Ok(());
    }
    let own = env::current_exe().map_err(Failure::host("finding this program"))?;
    let root =
        root.into_iter().flat_map(|root| ["--root".into(), Path::new(".").join(root).into()]);
    let flags: Vec<OsString> = root.chain(["--".into(), node.given.clone().into()]).collect();
    let child = Candidate { path: &own, config_flags: &flags };
    let why = match child.run(&["install", "--verify"], REPLAY_TIMEOUT) {
        Ok((status, _)) if status.success() => return Ok(()),
        // The new build may be needed to repair the node.
        Ok((status, output)) if status.code() == Some(EXIT_UNCHECKED.into()) => {
            let why = quoted(&output);
            complain(&format_args!("warning: {}: this build is unchecked: {why}", node.name));
            return Ok(());
        }
        Ok((status, output)) => format!("({status}): {}", quoted(&output)),
        Err(failure) => format!("({failure})"),
    };
    let why = format!("{}: the replay of the recent log failed {why}", node.name);
    Err(Failure::refused(why).hint("nothing was changed"))
}

/// The child's part of [`check`].
pub(super) fn replay(node: &Node, program: &dyn Program) -> Outcome {
    let directory = &node.local.node.data_dir;
    let owner = directory.metadata().map_err(|error| Failure::file(directory, error))?;
    if Peer::own().user == 0 && owner.uid() != 0 {
        become_user(owner.uid(), owner.gid()).map_err(Failure::host("becoming the node's user"))?;
    }
    let Err(why) = build_check::run(&node.local, program) else { return Ok(EXIT_DONE) };
    print_line(&why);
    Ok(if matches!(why, Unproven::Unreadable(_)) { EXIT_UNCHECKED } else { EXIT_FINDINGS })
}
