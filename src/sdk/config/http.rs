//! The settings of a node's HTTP server.

use core::net::SocketAddr;
use std::path::PathBuf;

use super::error::Rule;
#[cfg(feature = "http")]
use super::settings::Settings;
use super::value::{Value, listen_address};

/// The `[http]` section.
#[derive(Clone, Debug)]
pub struct HttpSettings {
    /// `None` disables the server.
    pub listen: Option<SocketAddr>,
    /// A PEM file to use instead of the node's certificate.
    pub certificate: Option<PathBuf>,
    /// The DNS names under which browsers may open the console, in lower case.
    pub hosts: Vec<String>,
    /// Metrics name identities. Otherwise they have aliases.
    pub has_metric_names: bool,
}

#[cfg(feature = "http")]
impl Settings {
    #[doc(hidden)]
    #[must_use]
    pub fn http(&self) -> HttpSettings {
        read(&|key| self.value(key).cloned()).expect("the settings were validated")
    }
}

/// Reads and validates the keys. `value` returns a key's effective value.
pub(super) fn read(
    value: &dyn Fn(&str) -> Option<Value>,
) -> Result<HttpSettings, (&'static str, Rule)> {
    let invalid = |key: &'static str, why: &str| (key, Rule::Syntax { message: why.to_owned() });
    let text = |key: &str| if let Value::Text(text) = value(key)? { Some(text) } else { None };
    let address = |text: String| {
        listen_address(&text).ok_or_else(|| {
            invalid("http.listen", "expected an IP address and a port, such as \"0.0.0.0:7200\"")
        })
    };
    let listen = text("http.listen").map(address).transpose()?;
    if listen.is_some() && !cfg!(feature = "http") {
        return Err(invalid("http.listen", "this program was built without the feature `http`"));
    }
    let certificate = match value("http.certificate") {
        Some(Value::Path(path)) => Some(path),
        _ => None,
    };
    let hosts = text("http.hosts").unwrap_or_default().to_ascii_lowercase();
    let hosts = hosts.split([',', ' ']).filter(|name| !name.is_empty());
    let hosts: Vec<String> = hosts.map(str::to_owned).collect();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    if !hosts.iter().all(|name| name.chars().all(is_allowed)) {
        return Err(invalid("http.hosts", "expected DNS names without ports, separated by commas"));
    }
    let is_local = listen.is_some_and(|address| address.ip().to_canonical().is_loopback());
    let has_metric_names = is_local || value("http.metric_names") == Some(Value::Flag(true));
    Ok(HttpSettings { listen, certificate, hosts, has_metric_names })
}
