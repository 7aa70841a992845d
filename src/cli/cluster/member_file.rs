//! Reads a member list (`host,port` per line) for `init` and `readdress`.

use std::fs::File;
use std::io;
use std::path::Path;

use quorate_base::frame::members::sites::SiteName;
use quorate_base::text::{escape, read_to_string_lossy};
use quorate_host::config::{
    ConfigErrors, MemberLine, MemberLineError, line_error, read_members_and_sites,
};
use quorate_runtime::Endpoint;
use quorate_runtime::terminal::complain;

/// Largest member list, in bytes.
const FILE_BYTES_MAX: usize = 1 << 20;

/// One line of the list.
pub(crate) struct ListedNode {
    /// The data address. The control and catch-up address have the next port.
    pub(crate) data: Endpoint,
    pub(crate) observer: bool,
    /// Checked only by [`check_sites`].
    pub(crate) site: Option<String>,
    line: usize,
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
    let (lines, sites) =
        read_members_and_sites(path, &text, note).map_err(MemberFileError::Invalid)?;
    let listed = |(line, site): (MemberLine, Option<String>)| ListedNode {
        data: Endpoint::from_host_port(&line.host, line.port).expect("checked by the parser"),
        observer: line.observer,
        site,
        line: line.line,
    };
    Ok(lines.into_iter().zip(sites).map(listed).collect())
}

/// Checks that either no member has a site or each has a valid one, and that no two sites differ
/// only in letter case.
pub(crate) fn check_sites(path: &Path, nodes: &[ListedNode]) -> Result<(), ConfigErrors> {
    if nodes.iter().all(|node| node.site.is_none()) {
        return Ok(());
    }
    let mut seen: Vec<(SiteName, usize)> = Vec::new();
    for node in nodes {
        let text = node.site.as_deref().unwrap_or_default();
        let wrong = |why: String| line_error(path, node.line, text, MemberLineError::Syntax(why));
        if node.site.is_none() {
            return Err(wrong(
                "the site is empty; other members have one, so each needs one".into(),
            ));
        }
        let site = SiteName::new(text).ok_or_else(|| wrong(SiteName::RULE.into()))?;
        if let Some((other, line)) = seen.iter().find(|(it, _)| it.differs_in_case_from(&site)) {
            return Err(wrong(format!(
                "the site differs from {other} in line {line} only in letter case; use one spelling"
            )));
        }
        seen.push((site, node.line));
    }
    Ok(())
}
