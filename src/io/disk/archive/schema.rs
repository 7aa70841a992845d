//! The schemas in an archive. A log records its schema in its first segment, which an archive may lack.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::layout::Label;
use super::segment;
use super::store::Part;
use quorate_journal::segment::header::SegmentHeader;
use quorate_journal::{DurableFile, parse_segment_name};

/// Every release ignores a name that starts with a dot, and so does a script's `archive/*`.
fn prefix(header: &SegmentHeader) -> String {
    format!(".schema-{}-", Label::new(header.group, header.generation))
}

/// The file with the newest schema that was archived in the generation of this segment.
#[must_use]
pub fn archived_schema(archive: &Path, header: &SegmentHeader) -> Option<PathBuf> {
    let prefix = prefix(header);
    let names = fs::read_dir(archive).ok()?.flatten().map(|entry| entry.file_name());
    let newest = names.filter(|name| name.to_string_lossy().starts_with(&prefix)).max()?;
    Some(archive.join(newest))
}

/// Stores the schema that decodes the segment `file`, unless the archive has it.
pub(super) fn keep(
    archive: &Path,
    name: &str,
    file: &impl DurableFile,
    schema: &[u8],
) -> io::Result<()> {
    let Some(base) = parse_segment_name(name) else { return Ok(()) };
    let Some(header) = segment::header(file, base)? else { return Ok(()) };
    let is_same = |path: PathBuf| fs::read(path).is_ok_and(|known| known == schema);
    if archived_schema(archive, &header).is_some_and(is_same) {
        return Ok(());
    }
    let (part, mut copy) = Part::create(archive, name)?;
    copy.write_all(schema)?;
    copy.sync_all()?;
    part.link(&archive.join(format!("{}{:016x}", prefix(&header), base.0)))?;
    File::open(archive)?.sync_all()
}
