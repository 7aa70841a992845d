//! `HOST:PORT`, where the host is an IP address or a DNS name.

use core::fmt;
use core::net::{Ipv4Addr, SocketAddr};
use core::str::FromStr;

use quorate_base::limits::HOST_NAME_BYTES_MAX;

/// Longest label of a DNS name (RFC 1035).
const LABEL_BYTES_MAX: usize = 63;

/// The address of a node: `10.0.0.1:7000`, `[fd00::1]:7000` or `node-0.example.com:7000`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    host: Option<String>,
    address: SocketAddr,
}

/// Why a text is not a valid [`Endpoint`]. The caller names the text and its place.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BadEndpoint {
    /// The port is missing or out of range.
    #[error("expected HOST:PORT with a port from 1 to 65535")]
    Port,
    /// An IPv4 address such as `010.6.0.1`.
    #[error("remove the leading zeros from the IPv4 address: some programs read them as octal")]
    LeadingZeros,
    /// A numeric host such as `1`, `127.1`, `0x7f` or `10.0.0.256`.
    #[error("an IPv4 address has four decimal numbers from 0 to 255, such as 10.0.0.1")]
    Ipv4,
    /// A host with a colon that is malformed or lacks its brackets.
    #[error("expected an IPv6 address in brackets, such as [fd00::1]:7000")]
    Ipv6,
    /// Any other malformed host.
    #[error("expected an IP address or a DNS name of at most {} bytes", HOST_NAME_BYTES_MAX)]
    Host,
}

impl Endpoint {
    /// `address`, or `host` at its port if the IP of `address` is unspecified.
    #[doc(hidden)]
    pub fn new(host: Option<&str>, address: SocketAddr) -> Self {
        let host = host.filter(|_| address.ip().is_unspecified());
        Self { host: host.map(str::to_owned), address }
    }

    /// Parses a host that is given apart from its port. An IPv6 address needs no brackets here.
    ///
    /// # Errors
    /// The host is malformed or ambiguous, or the port is 0.
    pub fn from_host_port(host: &str, port: u16) -> Result<Self, BadEndpoint> {
        if host.contains(':') && !host.starts_with('[') {
            format!("[{host}]:{port}").parse()
        } else {
            format!("{host}:{port}").parse()
        }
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

    /// Whether it stays on this host, as far as that is known without a lookup.
    #[doc(hidden)]
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        let is_local = |host: &str| host.eq_ignore_ascii_case("localhost");
        self.host().map_or_else(|| self.address().ip().to_canonical().is_loopback(), is_local)
    }
}

/// Checks a lower-case host that is not a valid IP address. The last label must not be a number,
/// because the C library's resolver would read `010.6.0.1` as 8.6.0.1 and `1` as 0.0.0.1.
fn check_host_name(host: &str) -> Result<(), BadEndpoint> {
    let labels: Vec<_> = host.strip_suffix('.').unwrap_or(host).split('.').collect();
    let valid = |label: &&str| {
        let plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        plain && (1..=LABEL_BYTES_MAX).contains(&label.len()) && !label.starts_with('-')
    };
    let numeric = |label: &&str| match label.strip_prefix("0x") {
        Some(hex) => hex.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => label.bytes().all(|byte| byte.is_ascii_digit()),
    };
    let is_byte = |label: &&str| label.parse::<u8>().is_ok();
    if host.contains([':', '[']) {
        Err(BadEndpoint::Ipv6)
    } else if host.len() > HOST_NAME_BYTES_MAX || !labels.iter().all(valid) {
        Err(BadEndpoint::Host)
    } else if labels.len() == 4 && labels.iter().all(is_byte) && !host.ends_with('.') {
        Err(BadEndpoint::LeadingZeros)
    } else if labels.last().is_some_and(numeric) {
        Err(BadEndpoint::Ipv4)
    } else {
        Ok(())
    }
}

impl FromStr for Endpoint {
    type Err = BadEndpoint;

    fn from_str(text: &str) -> Result<Self, BadEndpoint> {
        let (host, port) = text.rsplit_once(':').ok_or(BadEndpoint::Port)?;
        let port = port.parse::<u16>().ok().filter(|port| *port != 0).ok_or(BadEndpoint::Port)?;
        if let Ok(address) = format!("{host}:{port}").parse::<SocketAddr>() {
            return Ok(address.into());
        }
        let host = host.to_ascii_lowercase();
        check_host_name(&host)?;
        Ok(Self { host: Some(host), address: (Ipv4Addr::UNSPECIFIED, port).into() })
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
    fn malformed_addresses_are_refused_with_their_cause() {
        let long = format!("{}.{}.{}:1", "a".repeat(60), "b".repeat(60), "c".repeat(15));
        let cases: [(BadEndpoint, &[&str]); 5] = [
            (BadEndpoint::LeadingZeros, &["010.006.000.001:1", "127.0.0.08:1"]),
            (BadEndpoint::Ipv4, &["1:5000", "127.1:1", "0X7f:1", "1.2.3.256:1", "1.2.3.4.:1"]),
            (BadEndpoint::Ipv6, &["::1:7", "[fd00::g]:1", "[10.0.0.1]:1"]),
            (BadEndpoint::Port, &["a", "a:0", "a:70000", "10.0.0.1", "10.0.0.1:0", "[::1]"]),
            (BadEndpoint::Host, &["a..b:1", ":1", "a b:1", &long]),
        ];
        for (error, texts) in cases {
            for text in texts {
                assert_eq!(text.parse::<Endpoint>(), Err(error), "{text}");
            }
        }
    }

    #[test]
    fn a_separate_ipv6_host_needs_no_brackets() {
        for host in ["fd00::1", "[fd00::1]"] {
            assert_eq!(Endpoint::from_host_port(host, 7).unwrap().to_string(), "[fd00::1]:7");
        }
        assert_eq!(Endpoint::from_host_port("1", 5000), Err(BadEndpoint::Ipv4));
    }
}
