//! The `[systemd]` section, from which `quorate install` writes a host's units.

use core::net::SocketAddr;
use std::path::PathBuf;

use super::error::Rule;
use super::settings::Settings;
use super::value::Value;

/// The `[systemd]` section.
#[derive(Clone, Debug)]
pub struct SystemdSettings {
    /// `None` leaves the user to the template unit.
    pub user: Option<String>,
    /// `None` if no backups are scheduled.
    pub backup: Option<BackupSchedule>,
    /// `None` if the host has no FIX gateway.
    pub fix_listen: Option<SocketAddr>,
    /// `None` if the gateway serves no metrics.
    pub fix_metrics: Option<SocketAddr>,
}

/// The keys under `systemd.backup`.
#[derive(Clone, Debug)]
pub struct BackupSchedule {
    /// The parent of the backups.
    pub dir: PathBuf,
    /// A calendar event, which only systemd can validate.
    pub schedule: String,
    /// At least 1.
    pub kept: u64,
}

impl Settings {
    #[doc(hidden)]
    #[must_use]
    pub fn systemd(&self) -> SystemdSettings {
        read(&|key| self.value(key).cloned()).expect("the settings were validated")
    }
}

/// Reads and validates the keys. `value` returns a key's effective value.
pub(super) fn read(
    value: &dyn Fn(&str) -> Option<Value>,
) -> Result<SystemdSettings, (&'static str, Rule)> {
    let invalid = |key: &'static str, why: &str| (key, Rule::Syntax { message: why.to_owned() });
    let text = |key: &str| if let Value::Text(text) = value(key)? { Some(text) } else { None };
    let address = |key: &'static str| {
        let parse = |text: String| {
            let address = text.trim().parse::<SocketAddr>().ok().filter(|at| at.port() != 0);
            let expected = "expected an IP address and a port, such as \"0.0.0.0:7300\"";
            address.ok_or_else(|| invalid(key, expected))
        };
        text(key).map(parse).transpose()
    };
    let user = text("systemd.user");
    let is_name = |name: &String| {
        name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
    };
    if !user.as_ref().is_none_or(is_name) {
        return Err(invalid("systemd.user", "expected a name of letters, digits, `_` and `-`"));
    }
    let keys = ["systemd.backup.dir", "systemd.backup.schedule", "systemd.backup.kept"];
    let backup = match keys.map(value) {
        [Some(Value::Path(dir)), Some(Value::Text(schedule)), Some(Value::Number(kept))] => {
            Some(BackupSchedule { dir, schedule, kept })
        }
        _ => None,
    };
    let fix_listen = address("systemd.fix.listen")?;
    let fix_metrics = address("systemd.fix.metrics")?;
    if fix_listen.is_none() && fix_metrics.is_some() {
        return Err(invalid("systemd.fix.metrics", "needs systemd.fix.listen"));
    }
    Ok(SystemdSettings { user, backup, fix_listen, fix_metrics })
}
