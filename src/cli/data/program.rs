//! The part of the command line that depends on the service's type. Everything else is compiled
//! once, in the library.

use std::path::Path;
use std::sync::OnceLock;

use quorate_machine::service::{Service, ServiceKind};
use quorate_runtime::erased::AnyService;
use quorate_runtime::node::check_configured_service;
use quorate_runtime::node::start::application::Application;
use quorate_sdk::config::{ConfigErrors, GroupSettings, Settings};
use quorate_sdk::environment::Host;

use crate::codec::Codec;

/// The name of the executable, if it runs a service of its own. It is global because clap builds
/// the help without arguments.
static CUSTOM_NAME: OnceLock<String> = OnceLock::new();

/// Declares that this process runs a service of its own.
pub fn set_custom() {
    let path = std::env::args_os().next().unwrap_or_default();
    let name = Path::new(&path).file_name().and_then(|name| name.to_str());
    CUSTOM_NAME.get_or_init(|| name.unwrap_or("quorate").to_owned());
}

/// Whether this process runs a service of its own.
pub fn is_custom() -> bool {
    CUSTOM_NAME.get().is_some()
}

/// The program's name in help, completions and manual pages.
pub fn name() -> &'static str {
    CUSTOM_NAME.get().map_or("quorate", String::as_str)
}

/// Implemented by a function that creates the service in its initial state.
pub trait Program {
    fn application(&self, group: &GroupSettings) -> Application;
}

impl<S: Service + Clone + 'static, F: Fn(&GroupSettings) -> S> Program for F {
    fn application(&self, group: &GroupSettings) -> Application {
        Application::new::<Host, S>(self(group))
    }
}

impl dyn Program + '_ {
    pub fn service(&self, group: &GroupSettings) -> AnyService {
        self.application(group).service
    }

    /// Fails if the configuration is for another service than this program's.
    pub fn admit(&self, settings: &Settings) -> Result<(), ConfigErrors> {
        check_configured_service(settings, self.codec(&settings.group).name())
    }

    /// `settings` with the service that the node really runs. The files of earlier releases name
    /// only built-in services.
    pub fn name_service(&self, settings: Settings) -> Settings {
        let owner = crate::node::local_node::stored_service(&settings);
        let own = self.codec(&settings.group).name();
        let is_admitted = is_custom() && settings.admit_service(own).is_ok();
        // A built-in service's data under another `group.service` is a mistake that a start reports.
        match owner.filter(|owner| owner.parse::<ServiceKind>().is_err()) {
            Some(owner) => settings.with_service(&owner),
            None if is_admitted => settings.with_service(own),
            None => settings,
        }
    }

    pub fn codec(&self, group: &GroupSettings) -> Codec {
        if is_custom() { Codec::custom(self.service(group)) } else { Codec::BuiltIn(group.service) }
    }
}
