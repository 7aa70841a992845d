//! The marker of a data directory whose node last ran on a custom transport. Without it, `doctor` would
//! take an unanswered UDP probe for a blocked port.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::BorrowedFd;
use std::path::Path;

use super::links;

/// Every release ignores a name that starts with a dot.
const MARKER: &str = ".custom-transport";
const TCP_CATCH_UP: &[u8] = b"catch-up tcp\n";

/// What a node has recorded about its transport.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CustomTransport {
    /// The members listen on TCP at their catch-up addresses.
    pub has_tcp_catch_up: bool,
}

impl CustomTransport {
    /// Describes a transport that accepts catch-up connections when `listener` is readable.
    #[must_use]
    pub fn with_listener(listener: Option<BorrowedFd<'_>>) -> Self {
        // Only a TCP socket has this option.
        let is_tcp =
            |listener: BorrowedFd<'_>| socket2::SockRef::from(&listener).tcp_nodelay().is_ok();
        Self { has_tcp_catch_up: listener.is_some_and(is_tcp) }
    }
}

/// Returns `None` for the built-in transport.
#[must_use]
pub fn read(directory: &Path) -> Option<CustomTransport> {
    let path = directory.join(MARKER);
    let mut line = [0; TCP_CATCH_UP.len()];
    let is_read = links::open(&path).ok()?.read_exact(&mut line).is_ok();
    Some(CustomTransport { has_tcp_catch_up: is_read && line == TCP_CATCH_UP })
}

/// Needs no sync, because each start repeats it.
///
/// # Errors
/// Any I/O error.
pub fn record(directory: &Path, transport: Option<CustomTransport>) -> io::Result<()> {
    let recorded = read(directory);
    if recorded == transport {
        return Ok(());
    }
    if recorded.is_some() {
        links::remove_file(directory.join(MARKER))?;
    }
    let Some(transport) = transport else { return Ok(()) };
    let mut file = File::create_new(links::entry(directory.join(MARKER))?)?;
    file.write_all(if transport.has_tcp_catch_up { TCP_CATCH_UP } else { &[] })
}
