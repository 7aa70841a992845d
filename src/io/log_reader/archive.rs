//! Extends a log backwards with the segments of its archive.

use std::path::Path;

use super::{LogReader, OpenError, SegmentFile, Tier, host, list};
use crate::disk::archive::SegmentPaths;
use quorate_journal::segment::header::SegmentHeader;

/// An archive whose checksum chain leads to the start of a log.
#[derive(Clone, Debug)]
pub struct JoinedArchive(SegmentPaths);

impl JoinedArchive {
    pub(super) fn add_to(
        &self,
        directories: &mut Vec<(Tier, SegmentPaths)>,
        segments: &mut Vec<SegmentFile>,
    ) -> Result<(), OpenError> {
        let archive = [(Tier::Durable, self.0.clone())];
        let first = segments.first().map(|segment| segment.base);
        let earlier = list(&archive)?.into_iter().filter(|segment| Some(segment.base) < first);
        // Another node may have written the seals, and each numbers its own.
        segments.splice(..0, earlier.map(|segment| SegmentFile { seal: None, ..segment }));
        directories.extend(archive);
        Ok(())
    }
}

impl LogReader {
    /// Checks that the archive at `path` holds the entry before this log. It reads one segment.
    #[doc(hidden)]
    pub fn check_archive(&self, path: &Path) -> Result<JoinedArchive, OpenError> {
        SegmentPaths::leading_to(path, &self.first_header()?).map(JoinedArchive).map_err(host(path))
    }

    /// Moves to the start of `archive`, from which reading continues into the log's directory.
    #[doc(hidden)]
    pub fn join(&mut self, archive: JoinedArchive) -> Result<(), OpenError> {
        self.archive = Some(archive);
        self.refresh()?;
        let first = self.first_header()?;
        self.restart(first.before);
        Ok(())
    }

    fn first_header(&self) -> Result<SegmentHeader, OpenError> {
        let first = self.segments.iter().find_map(|segment| segment.header.ok());
        first.ok_or_else(|| OpenError::NoSegments { path: self.path.clone() })
    }
}
