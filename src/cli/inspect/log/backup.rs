//! `quorate-log verify` for a backup: checks the manifest and every file that it lists.

use std::path::Path;

use serde_json::json;

use crate::failure::{Failure, Outcome, with_output};

use crate::log::render::json_line;
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate_base::text::counted;
use quorate_base::text::escape;
use quorate_io::disk::backup_folder::is_unfinished;
use quorate_io::disk::files::LOCK_NAME;
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::backup::{Checked, MANIFEST_NAME, check};
use quorate_journal::state::description::Description;

/// Whether this is a backup: it has a manifest, has lost it, or never got it. A restored data
/// directory has a backup's description too, but also a lock file.
pub fn is_one(path: &Path) -> bool {
    let is_described = matches!(Description::of_backup(&BesideDisk::new(path)), Ok(Some(_)));
    path.join(MANIFEST_NAME).exists()
        || is_unfinished(path)
        || is_described && !path.join(LOCK_NAME).exists()
}

/// Reads the whole backup, and prints its problems.
pub fn verify(path: &Path, json: bool) -> Outcome {
    let checked = check(&BesideDisk::new(path), &mut |_| Ok(()))
        .map_err(|error| Failure::failed(error).at(path))?;
    // An unreadable description is among the flaws.
    let description =
        Description::of_backup(&BesideDisk::new(path)).ok().flatten().unwrap_or_default();
    let holes =
        description.output_holes().or_else(|| checked.manifest.missing_output().map(str::to_owned));
    let problems = checked.flaws.len() + checked.strays.len() + usize::from(holes.is_some());
    let (code, verdict) = match (checked.flaws.is_empty(), problems == 0) {
        (true, true) => (EXIT_DONE, "good"),
        (true, false) => (EXIT_FINDINGS, "findings"),
        (false, _) => (EXIT_FAILURE, "damage"),
    };
    with_output(|out| {
        let strays = checked.strays.iter().map(|name| (name.as_str(), "not part of the backup"));
        let flaws = checked.flaws.iter().map(|flaw| (flaw.file.as_str(), flaw.what.as_str()));
        for (file, what) in flaws.chain(strays).chain(holes.as_deref().map(|what| ("output", what)))
        {
            if json {
                json_line(out, &json!({"file": file, "problem": what}))?;
            } else {
                writeln!(out, "{}: {}", escape::path(&path.join(file)), escape::text(what))?;
            }
        }
        if json {
            let mut summary = summary(&checked, verdict, problems);
            summary["description"] = description.values().collect();
            json_line(out, &summary)?;
        } else {
            for (key, value) in description.values() {
                writeln!(out, "{}={}", escape::text(key), escape::text(value))?;
            }
            let manifest = &checked.manifest;
            writeln!(
                out,
                "backup of cluster {:016x}: {verdict}: {}, {} bytes, positions {} to {}, up to entry {}; {}",
                manifest.group.0,
                counted(manifest.files.len(), "file"),
                manifest.bytes(),
                manifest.first,
                manifest.end.position,
                manifest.end.sequence,
                counted(problems, "problem")
            )?;
        }
        Ok(code)
    })
}

fn summary(checked: &Checked, verdict: &str, problems: usize) -> serde_json::Value {
    let manifest = &checked.manifest;
    json!({
        "verified": "backup",
        "verdict": verdict,
        "group": format!("{:016x}", manifest.group.0),
        "node": manifest.node.0,
        "taken": manifest.taken.0,
        "from": manifest.first.0,
        "to": manifest.end.position.0,
        "last_sequence": manifest.end.sequence.0,
        "snapshots": manifest.snapshots().map(|at| at.0).collect::<Vec<_>>(),
        "bytes": manifest.bytes(),
        "problems": problems,
    })
}
