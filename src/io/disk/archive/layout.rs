//! The names in an archive.
//!
//! ```text
//! <base>.qlog                                   the first history, for as long as it continues
//! history-<cluster>-<generation>/<base>.qlog    any other segment, by the generation of its last frame
//! history-<cluster>-<generation>-<N>/           further copies, where one of them is damaged or differs
//! replaced-<N>/<base>.qlog                      what releases up to 0.1.3 have displaced
//! .schema-history-<cluster>-<generation>-<base> the schema of a typed service, whenever it has changed
//! <base>.qlog.<random>.part                     a copy in progress
//! ```

use core::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quorate_base::types::{Generation, GroupId, Position};
use quorate_journal::parse_segment_name;

pub(super) const PART_SUFFIX: &str = ".part";

/// The name of a history's folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Label {
    pub(super) group: GroupId,
    pub(super) generation: Generation,
    /// Counts from 1.
    pub(super) copy: u32,
}

impl Label {
    pub(super) const fn new(group: GroupId, generation: Generation) -> Self {
        Self { group, generation, copy: 1 }
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_prefix("history-")?.split('-');
        let group = GroupId(u64::from_str_radix(parts.next()?, 16).ok()?);
        let (counter, random) = parts.next()?.split_once('.')?;
        let (counter, random) = (counter.parse().ok()?, u32::from_str_radix(random, 16).ok()?);
        let copy = parts.next().map_or(Some(1), |copy| copy.parse().ok())?;
        let label = Self { group, generation: Generation { counter, random }, copy };
        (label.to_string() == name).then_some(label)
    }

    pub(super) fn path_in(self, archive: &Path) -> PathBuf {
        archive.join(self.to_string())
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Generation { counter, random } = self.generation;
        write!(f, "history-{:016x}-{counter}.{random:08x}", self.group.0)?;
        if self.copy == 1 { Ok(()) } else { write!(f, "-{}", self.copy) }
    }
}

/// The entries of an archive's own directory.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// In ascending order.
    pub(super) bases: Vec<Position>,
    pub(super) histories: Vec<Label>,
    pub(super) replaced: Vec<PathBuf>,
    pub(super) parts: Vec<PathBuf>,
}

impl Listing {
    pub(super) fn of(archive: &Path) -> io::Result<Self> {
        let mut listing = Self::default();
        for entry in fs::read_dir(archive)? {
            let name = entry?.file_name();
            let Some(name) = name.to_str() else { continue };
            listing.bases.extend(parse_segment_name(name));
            listing.histories.extend(Label::parse(name));
            if name.strip_prefix("replaced-").is_some_and(|number| number.parse::<u32>().is_ok()) {
                listing.replaced.push(archive.join(name));
            }
            if is_part(name) {
                listing.parts.push(archive.join(name));
            }
        }
        listing.bases.sort_unstable();
        listing.histories.sort_by_key(|label| (label.group.0, label.generation, label.copy));
        listing.replaced.sort_unstable();
        Ok(listing)
    }
}

/// Whether `name` is that of a segment's unfinished copy. A download has no random part.
fn is_part(name: &str) -> bool {
    let parts = name.strip_suffix(PART_SUFFIX).and_then(|rest| rest.rsplit_once('.'));
    parts.is_some_and(|(segment, random)| {
        parse_segment_name(segment).is_some() && u64::from_str_radix(random, 16).is_ok()
    })
}
