//! Takes back the build of a node that does not answer.
//!
//! The node's user can write the kept builds, so a child process that gives up root does all the work.

use std::env;
use std::os::unix::fs::MetadataExt;

use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_data::flags::ConfigFlags;
use quorate_io::net::peer::Peer;
use quorate_io::process::{become_user, confine};

use super::candidate::{Candidate, REPLAY_TIMEOUT};
use super::description::check_stored_level;
use super::file::is_same_build;
use super::store::Builds;
use super::table::Event;
use crate::failure::{Failure, print_line};

fn find(config: &ConfigFlags) -> Result<Builds, Failure> {
    let file = config.file(None)?;
    let why = "this is not the file of an installed node, so the node's builds are unknown";
    Builds::of(&file).ok_or_else(|| Failure::refused(why).at(&file))
}

/// Makes the previous build the one that the node's unit starts. Returns the name of that unit.
pub(crate) fn roll_back(config: &ConfigFlags, keeps_results: bool) -> Result<String, Failure> {
    let builds = find(config)?;
    let own = env::current_exe().map_err(Failure::host("finding this program"))?;
    let mut words = vec!["restart", "--roll-back", "--as-owner"];
    words.extend(keeps_results.then_some("--keep-results"));
    let child = Candidate { path: &own, config_flags: &config.arguments() };
    let (status, output) = child.run(&words, REPLAY_TIMEOUT)?;
    if !status.success() {
        return Err(Failure::refused(output.trim()));
    }
    Ok(format!("quorate@{}", builds.name))
}

/// The child's part of [`roll_back`].
pub(crate) fn as_owner(config: &ConfigFlags, keeps_results: bool) -> u8 {
    let Err(why) = switch(config, keeps_results) else { return EXIT_DONE };
    print_line(why);
    EXIT_FINDINGS
}

fn switch(config: &ConfigFlags, keeps_results: bool) -> Result<(), Failure> {
    let settings = config.settings()?;
    let builds = find(config)?;
    let owner = builds.owner().map_err(Failure::host("finding the node's user"))?;
    if Peer::own().user == 0 && owner.uid() != 0 {
        confine()
            .and_then(|()| become_user(owner.uid(), owner.gid()))
            .map_err(Failure::host("becoming the node's user"))?;
    }
    if !builds.is_own() {
        return Err(Failure::refused("another user owns the node's builds; run this as root"));
    }
    let path = builds.select(Event::RollBack);
    let path = path.ok_or_else(|| Failure::refused(builds.how_to_go_back()))?;
    let candidate = Candidate { path, config_flags: &config.arguments() };
    let check = || {
        check_stored_level(&candidate.describe()?, &settings)?;
        if !is_same_build(path, &builds.serving) {
            // The replay also stops at a service version that the build lacks.
            candidate.replay_back(!keeps_results)?;
        }
        Ok(())
    };
    check().map_err(|failure: Failure| failure.at(path))?;
    builds.go_back_to(path).map_err(Failure::host("changing the build"))?;
    Ok(())
}
