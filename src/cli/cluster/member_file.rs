//! Reads a member list (`host,port` per line) for `init` and `readdress`.

use std::fs::File;
use std::io;
use std::path::Path;

use quorate::runtime::Endpoint;
use quorate::runtime::config::{ConfigErrors, MemberLine, read_members_with_notes};
use quorate::runtime::terminal::complain;
use quorate::text::{escape, read_to_string_lossy};

/// Largest member list, in bytes.
const FILE_BYTES_MAX: usize = 1 << 20;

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
    let text = File::open(path).and_then(|file| read_to_string_lossy(file, FILE_BYTES_MAX));
    let text = text.map_err(MemberFileError::Unreadable)?;
    let note = |line, note| complain(&format_args!("{}:{line}: {note}", escape::path(path)));
    let lines = read_members_with_notes(path, &text, note).map_err(MemberFileError::Invalid)?;
    let listed = |line: MemberLine| ListedNode {
        data: Endpoint::from_host_port(&line.host, line.port).expect("checked by the parser"),
        observer: line.observer,
    };
    Ok(lines.into_iter().map(listed).collect())
}
