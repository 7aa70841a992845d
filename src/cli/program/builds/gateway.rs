//! Has systemd restart the FIX gateway beside a node.
//!
//! The node chooses only the time. The gateway always runs root's program, because it has secrets
//! that the node's user must not get.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use quorate_base::text::escape;

use super::file::is_running;
use super::store::Builds;

/// systemd gives a unit 90 s to stop.
const TIMEOUT: Duration = Duration::from_secs(120);
const ANSWER_BYTES_MAX: u64 = 64;

/// Returns false for a gateway that is stopped, which stays so.
pub(super) fn restart(builds: &Builds) -> Result<bool, String> {
    if !is_running(&builds.installed) {
        let why = "the node does not run the installed build; after a roll-back, first run \
                   `install --roll-back` on its host";
        return Err(why.to_owned());
    }
    let ask = || -> io::Result<String> {
        let stream = UnixStream::connect(&builds.gateway_socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        io::read_to_string(stream.take(ANSWER_BYTES_MAX))
    };
    let socket = escape::path(&builds.gateway_socket);
    let state = ask().map_err(|error| format!("{socket}: {error}; run `install` on its host"))?;
    match state.trim() {
        "active" => Ok(true),
        "inactive" => Ok(false),
        _ => Err(format!("it did not start; see: journalctl -u quorate-fix@{}", builds.name)),
    }
}
