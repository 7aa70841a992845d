//! Reads a member list (`host,port` per line) for `init` and `readdress`.

use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use quorate::runtime::Endpoint;
use quorate::runtime::config::{ConfigErrors, MemberLineError, line_error, read_members};

/// One line of the list.
pub(crate) struct ListedNode {
    /// The data address. The control and catch-up address have the next port.
    pub(crate) data: Endpoint,
    pub(crate) observer: bool,
}

impl ListedNode {
    /// The values of the keys `data`, `control` and `catch_up`.
    pub(crate) fn addresses(&self) -> [(&'static str, Endpoint); 3] {
        let control = self.data.with_port(self.data.address().port() + 1);
        [("data", self.data.clone()), ("control", control.clone()), ("catch_up", control)]
    }
}

/// Why the list cannot be used.
pub(crate) enum MemberFileError {
    Unreadable(io::Error),
    Invalid(ConfigErrors),
}

/// Reads the list. DNS names stay names.
pub(crate) fn read(path: &Path) -> Result<Vec<ListedNode>, MemberFileError> {
    let text = fs::read_to_string(path).map_err(MemberFileError::Unreadable)?;
    let lines = read_members(path, &text).map_err(MemberFileError::Invalid)?;
    let mut nodes = Vec::new();
    for line in lines {
        let (host, port) = (&line.host, line.port);
        let data = match host.parse::<IpAddr>() {
            Ok(ip) => Ok(SocketAddr::new(ip, port).into()),
            Err(_) if host.contains(':') => format!("[{host}]:{port}").parse(),
            Err(_) => format!("{host}:{port}").parse(),
        };
        let data = data.map_err(|_| {
            let content = format!("{host},{port}");
            MemberFileError::Invalid(line_error(path, line.line, &content, MemberLineError::Host))
        })?;
        nodes.push(ListedNode { data, observer: line.observer });
    }
    Ok(nodes)
}
