//! The values of `--host` and `--installed`. `tools/peers` includes this file too, so it uses only `std`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, io};

/// The default of `--base-port`.
pub(crate) const BASE_PORT: u16 = 19_000;

/// Another host, as `NAME=ADDRESS`.
#[derive(Clone, Debug)]
pub(crate) struct Remote {
    /// What the launcher calls it.
    pub(crate) name: String,
    /// Its address on the measured network.
    pub(crate) address: IpAddr,
}

impl Remote {
    /// The address from which this host reaches that one. Nothing is sent.
    pub(crate) fn client_address(&self) -> io::Result<IpAddr> {
        let any: IpAddr = match self.address {
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect((self.address, BASE_PORT))?;
        Ok(socket.local_addr()?.ip())
    }
}

impl FromStr for Remote {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, address) = text.rsplit_once('=').unwrap_or((text, text));
        match address.parse() {
            // The launcher would take a name with a leading dash for an option.
            Ok(address) if !name.is_empty() && !name.starts_with('-') => {
                Ok(Self { name: name.to_owned(), address })
            }
            _ => Err("expected a name and an IP address, such as alpha=10.0.0.1".to_owned()),
        }
    }
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.address)
    }
}

/// Where other hosts have a local program: in `installed`, or else at the same path.
pub(crate) fn installed_path(program: &Path, installed: Option<&Path>) -> Result<PathBuf, String> {
    let path = match installed {
        Some(dir) => dir.join(program.file_name().unwrap_or_default()),
        None => {
            program.canonicalize().map_err(|error| format!("{}: {error}", program.display()))?
        }
    };
    // Some launchers pass their arguments to a shell and others do not, so no quoting suits all.
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+@:,".contains(letter);
    if path.to_string_lossy().chars().all(is_plain) {
        return Ok(path);
    }
    Err(format!(
        "a shell would misread the path {}; pass --installed with a directory without special characters",
        path.display()
    ))
}
