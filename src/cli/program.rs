//! The part of the command line that depends on the service's type. Everything else is compiled
//! once, in the library.

use std::path::Path;
use std::sync::OnceLock;

use quorate_host::config::GroupSettings;
use quorate_machine::service::Service;
use quorate_runtime::Host;
use quorate_runtime::erased::AnyService;
use quorate_runtime::node::start::application::Application;

use super::data::codec::Codec;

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

/// Implemented by a function that creates the service in its initial state.
pub(crate) trait Program {
    fn application(&self, group: &GroupSettings) -> Application;
}

impl<S: Service + Clone + 'static, F: Fn(&GroupSettings) -> S> Program for F {
    fn application(&self, group: &GroupSettings) -> Application {
        Application::new::<Host, S>(self(group))
    }
}

impl dyn Program + '_ {
    pub(crate) fn service(&self, group: &GroupSettings) -> AnyService {
        self.application(group).service
    }

    pub(crate) fn codec(&self, group: &GroupSettings) -> Codec {
        if is_custom() { Codec::custom(self.service(group)) } else { Codec::BuiltIn(group.service) }
    }
}
