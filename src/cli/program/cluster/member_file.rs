//! Reads a member list (`host,port` per line) for `init` and `readdress`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::Path;

use quorate_admin::terminal::complain;
use quorate_base::frame::members::sites::SiteName;
use quorate_base::text::{escape, read_to_string};
use quorate_sdk::config::{
    ConfigErrors, MemberLine, MemberLineError, OtherColumn, line_error, read_member_list,
};
use quorate_sdk::names::Endpoint;

/// Largest member list, in bytes.
const FILE_BYTES_MAX: usize = 1 << 20;
/// Words in the name of a column of places. Zones and racks usually divide one site.
const PLACE_WORDS: [&str; 7] = ["dc", "dcs", "dcname", "dcid", "loc", "city", "colo"];
/// The same, for any part of a name.
const PLACE_STEMS: [&str; 7] =
    ["site", "datacent", "region", "location", "facility", "campus", "country"];
/// This many voters in two groups look like two sites, whatever the column's name.
const TWO_SITES_VOTERS: usize = 6;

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
    read_with_columns(path).map(|(nodes, _)| nodes)
}

/// Reads the list of a new cluster, in which the sites decide who votes.
pub(crate) fn read_for_new_cluster(path: &Path) -> Result<Vec<ListedNode>, MemberFileError> {
    let (nodes, others) = read_with_columns(path)?;
    check_sites(path, &nodes).map_err(MemberFileError::Invalid)?;
    if nodes.iter().all(|node| node.site.is_none()) {
        let checked = others.iter().try_for_each(|column| check_other_column(path, column));
        checked.map_err(MemberFileError::Invalid)?;
    }
    Ok(nodes)
}

/// Refuses a column that seems to group the voters by site. It is not taken as the sites, because
/// one cluster may also span several places on purpose.
fn check_other_column(path: &Path, column: &OtherColumn) -> Result<(), ConfigErrors> {
    let values: BTreeSet<_> = column.of_voters.iter().map(|value| value.to_lowercase()).collect();
    let (places, voters) = (values.len(), column.of_voters.len());
    let name = column.name.to_lowercase();
    let words: Vec<_> = name.split(|c: char| !c.is_alphabetic()).collect();
    let letters = words.concat();
    let names_places = PLACE_WORDS.iter().any(|word| words.contains(word))
        || PLACE_STEMS.iter().any(|stem| letters.contains(stem));
    let name = escape::quoted(&column.name);
    let looks_like_two_sites = places == 2 && voters >= TWO_SITES_VOTERS;
    if looks_like_two_sites || (names_places && (2..voters).contains(&places)) {
        let why = format!(
            "the column {name} seems to name sites. Name it `site` to make all places but the \
             first standby sites, or remove it to make one site with {voters} voters"
        );
        return Err(line_error(path, column.line, "", MemberLineError::Syntax(why)));
    }
    if names_places && places > 1 {
        complain(&format_args!(
            "{}:{}: all {voters} voters form one site; for a standby site, name the column {name} `site`",
            escape::path(path),
            column.line
        ));
    }
    Ok(())
}

fn read_with_columns(path: &Path) -> Result<(Vec<ListedNode>, Vec<OtherColumn>), MemberFileError> {
    let text = File::open(path).and_then(|file| read_to_string(file, FILE_BYTES_MAX));
    let text = text.map_err(MemberFileError::Unreadable)?;
    let note = |line, note| complain(&format_args!("{}:{line}: {note}", escape::path(path)));
    let list = read_member_list(path, &text, note).map_err(MemberFileError::Invalid)?;
    let listed = |(line, site): (MemberLine, Option<String>)| ListedNode {
        data: Endpoint::from_host_port(&line.host, line.port).expect("checked by the parser"),
        observer: line.observer,
        site,
        line: line.line,
    };
    Ok((list.members.into_iter().zip(list.sites).map(listed).collect(), list.others))
}

/// Checks that either no member has a site or each has a valid one, and that no two sites differ
/// only in letter case.
fn check_sites(path: &Path, nodes: &[ListedNode]) -> Result<(), ConfigErrors> {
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
