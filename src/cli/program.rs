//! The part of the command line that depends on the service's type. Everything else is compiled
//! once, in the library.

use std::path::Path;
use std::sync::OnceLock;

use quorate::io::disk::read_only::BesideDisk;
use quorate::runtime::config::{GroupSettings, Settings};
use quorate::service::Service;

use super::cluster::service_events::NewHandler;
use super::cluster::{node, recover};
use super::data::codec::Codec;
use super::data::{replay, restore_check};
use super::failure::Outcome;

/// The name of the executable, if it runs a service of its own. It is global because clap builds
/// the help without arguments.
static CUSTOM_NAME: OnceLock<String> = OnceLock::new();

/// Declares that this process runs a service of its own.
pub(super) fn set_custom() {
    let path = std::env::args_os().next().unwrap_or_default();
    let name = Path::new(&path).file_name().and_then(|name| name.to_str());
    CUSTOM_NAME.get_or_init(|| name.unwrap_or("quorate").to_owned());
}

/// Whether this process runs a service of its own, and ignores `group.service`.
pub(super) fn is_custom() -> bool {
    CUSTOM_NAME.get().is_some()
}

/// The program's name in help, completions and manual pages.
pub(super) fn name() -> &'static str {
    CUSTOM_NAME.get().map_or("quorate", String::as_str)
}

/// The subcommands that need the service. Implemented by a function that creates the service in
/// its initial state.
pub(crate) trait Program {
    fn node(&self, args: &node::Args, handler: Option<NewHandler>) -> u8;
    fn recover(&self, args: &recover::Args) -> Outcome;
    fn replay(&self, args: &replay::Args) -> Outcome;
    fn check_backup(&self, backup: &BesideDisk, settings: &Settings) -> Result<(), String>;
    fn codec(&self, group: &GroupSettings) -> Codec;
}

impl<S: Service + Clone + 'static, F: Fn(&GroupSettings) -> S> Program for F {
    fn node(&self, args: &node::Args, handler: Option<NewHandler>) -> u8 {
        node::run(args, self, handler)
    }

    fn recover(&self, args: &recover::Args) -> Outcome {
        recover::run(args, self)
    }

    fn replay(&self, args: &replay::Args) -> Outcome {
        replay::run(args, self)
    }

    fn check_backup(&self, backup: &BesideDisk, settings: &Settings) -> Result<(), String> {
        restore_check::check(backup, settings, self(&settings.group))
    }

    fn codec(&self, group: &GroupSettings) -> Codec {
        if is_custom() { Codec::custom(self(group)) } else { Codec::BuiltIn(group.service) }
    }
}
