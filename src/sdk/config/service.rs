//! The key `group.service`: which service a node's configuration is for.

use super::error::{ConfigError, ConfigErrors, Origin, Rule};
use super::keys::SERVICES;
use super::layers::Assigned;
use super::settings::Settings;
use super::value::Value;
use quorate_base::text::escape::quoted;
use quorate_machine::service::ServiceKind;

const KEY: &str = "group.service";
pub(super) const SERVICE_NAME_BYTES_MAX: usize = 64;

/// The name of a built-in service in lower case, or any other name as it is.
pub(super) fn canonical(name: &str) -> String {
    let built_in = SERVICES.iter().find(|known| known.eq_ignore_ascii_case(name.trim()));
    built_in.map_or(name.trim(), |known| known).to_owned()
}

/// The tools treat the commands of any other service as they treat those of `echo`.
pub(super) fn built_in(name: &str) -> ServiceKind {
    name.parse().unwrap_or(ServiceKind::Echo)
}

/// The setting that names `service`; `None` if the key cannot hold that name.
#[must_use]
pub fn setting(service: &str) -> Option<(String, String)> {
    let name = canonical(service);
    let fits = (1..=SERVICE_NAME_BYTES_MAX).contains(&name.len());
    (fits && !name.contains(char::is_control)).then(|| (KEY.to_owned(), name))
}

impl Settings {
    /// The value of `group.service`.
    #[doc(hidden)]
    #[must_use]
    pub fn service_name(&self) -> &str {
        match self.assigned(KEY) {
            Some(Assigned { value: Value::Text(name), .. }) => name,
            _ => self.group.service.name(),
        }
    }

    /// Whether `group.service` names a service that is not built in.
    #[doc(hidden)]
    #[must_use]
    pub fn names_own_service(&self) -> bool {
        self.service_name() != self.group.service.name()
    }

    /// Fails if the configuration is for another service than `running`. `echo` admits any, because
    /// the files of earlier releases have that value for every service that is not built in.
    ///
    /// # Errors
    /// The key names another service.
    #[doc(hidden)]
    pub fn admit_service(&self, running: &str) -> Result<(), ConfigErrors> {
        let named = self.service_name();
        if named == ServiceKind::Echo.name() || named == canonical(running) {
            return Ok(());
        }
        let message = "the cluster runs this service, and this program does not; use the program \
                       of that service";
        let message = match running.parse::<ServiceKind>() {
            Ok(_) => format!("{message}. The built-in services are {}", SERVICES.join(", ")),
            Err(_) => format!("{message}. This program runs {}", quoted(running)),
        };
        Err(ConfigErrors(vec![ConfigError {
            origin: self.assigned(KEY).map_or(Origin::Default, |it| it.origin.clone()),
            key: KEY.to_owned(),
            found: Some(quoted(named)),
            rule: Rule::Syntax { message },
        }]))
    }

    /// These settings, for a node that is known to run `service` whatever its file says.
    #[doc(hidden)]
    #[must_use]
    pub fn with_service(mut self, service: &str) -> Self {
        let name = canonical(service);
        if name != self.service_name() {
            self.values.group.service = built_in(&name);
            if let Some((_, assigned)) = self.effective.iter_mut().find(|(key, _)| key == KEY) {
                *assigned = Some(Assigned { value: Value::Text(name), origin: Origin::Program });
            }
        }
        self
    }
}
