//! `HOST:PORT`, where the host is an IP address or a DNS name.

use core::fmt;
use core::net::{Ipv4Addr, SocketAddr};
use core::str::FromStr;

use crate::limits::HOST_NAME_BYTES_MAX;

/// Longest label of a DNS name (RFC 1035).
const LABEL_BYTES_MAX: usize = 63;

/// The address of a node: `10.0.0.1:7000`, `[fd00::1]:7000` or `node-0.example.com:7000`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    host: Option<String>,
    address: SocketAddr,
}

/// A text that is not a valid [`Endpoint`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BadEndpoint;

impl Endpoint {
    /// `address`, or `host` at its port if the IP of `address` is unspecified.
    pub(crate) fn new(host: Option<&str>, address: SocketAddr) -> Self {
        let host = host.filter(|_| address.ip().is_unspecified());
        Self { host: host.map(str::to_owned), address }
    }

    /// The DNS name, in lower case; `None` for an IP address.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    /// The socket address. For a DNS name, its IP is unspecified.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The same host at another port.
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        let mut other = self.clone();
        other.address.set_port(port);
        other
    }
}

/// Whether `host` is a DNS name. The last label must not be a number: the C library would read
/// `010.6.0.1` or `0x7f` as an IP address, and not as the one that was meant.
fn is_host_name(host: &str) -> bool {
    let labels = host.strip_suffix('.').unwrap_or(host).split('.');
    let valid = |label: &str| {
        let plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        plain && (1..=LABEL_BYTES_MAX).contains(&label.len()) && !label.starts_with('-')
    };
    let numeric = |label: &str| match label.strip_prefix("0x") {
        Some(hex) => hex.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => label.bytes().all(|byte| byte.is_ascii_digit()),
    };
    host.len() <= HOST_NAME_BYTES_MAX
        && labels.clone().all(valid)
        && !labels.clone().next_back().is_some_and(numeric)
}

impl FromStr for Endpoint {
    type Err = BadEndpoint;

    fn from_str(text: &str) -> Result<Self, BadEndpoint> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(address.into());
        }
        let (host, port) = text.rsplit_once(':').ok_or(BadEndpoint)?;
        let host = host.to_ascii_lowercase();
        let port = port.parse::<u16>().ok().filter(|port| *port != 0 && is_host_name(&host));
        let address = (Ipv4Addr::UNSPECIFIED, port.ok_or(BadEndpoint)?).into();
        Ok(Self { host: Some(host), address })
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self { host: None, address }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Some(host) => write!(f, "{host}:{}", self.address.port()),
            None => self.address.fmt(f),
        }
    }
}

impl fmt::Display for BadEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "expected HOST:PORT, where HOST is an IP address or a DNS name of at most \
             {HOST_NAME_BYTES_MAX} bytes"
        )
    }
}

impl core::error::Error for BadEndpoint {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_print_as_they_were_written() {
        for text in ["10.0.0.1:7000", "[fd00::1]:1", "q-0.q.svc.cluster.local.:7000", "a_1:9"] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), text);
        }
        assert_eq!("Node.Example:1".parse::<Endpoint>().unwrap().host(), Some("node.example"));
    }

    #[test]
    fn malformed_addresses_are_not_taken_for_names() {
        let long = format!("{}.{}.{}:1", "a".repeat(60), "b".repeat(60), "c".repeat(15));
        let texts = ["010.006.000.001:1", "1:5000", "0x7f:1", "a", "a:0", "a..b:1", "::1:7", ":1"];
        for text in texts.into_iter().chain(["a b:1", "a:70000", &long]) {
            assert_eq!(text.parse::<Endpoint>(), Err(BadEndpoint), "{text}");
        }
    }
}
