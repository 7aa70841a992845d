//! The output of `send`, `query`, `tail` and `status` keeps the shape that it had in each release.

use std::fs;
use std::path::Path;

use crate::group::polling::eventually;
use crate::group::{Group, SMALL, quorate};
use crate::releases;
use crate::shapes::{self, INIT_FLAGS, Sample};

/// The changes that docs/reference/compatibility.md lists as exceptions, each as the old text and the new one.
const EXCEPTIONS: [(&str, &str); 4] = [
    ("\ngroup quorate, seen from ", "\ncluster quorate, seen from "),
    (" | VERSION | PROBLEMS\n", " | VERSION | BUILD | PROBLEMS\n"),
    (" (level <n>) | <text>\n", " (level <n>) | - | <text>\n"),
    ("_in_flight_max <n> (room for ", "_in_flight_max <n> (set to <n>, room for "),
];

#[test]
fn output_keeps_the_shape_of_every_release() {
    let group = Group::found_with(2, "book", SMALL, |init, _| {
        init.args(["--nodes", "2"]).args(INIT_FLAGS);
        Vec::new()
    });
    let sample = Sample::start(group, &quorate);
    let printed = eventually("the released shapes", || {
        let printed = sample.shapes();
        for commit in releases::commits().rev() {
            let amend = |text: String, (old, new): (&str, &str)| text.replace(old, new);
            let recorded = EXCEPTIONS.into_iter().fold(shapes::recorded(commit), amend);
            shapes::compare(&recorded, &printed).map_err(|why| format!("{commit}: {why}"))?;
        }
        Ok(printed)
    });
    if let Some(folder) = std::env::var_os("QUORATE_WRITE_LISTS") {
        let comment = "# What this release printed, masked by shapes.rs. Never edit this file.";
        let text = format!("{comment}\n{}", shapes::text(&printed));
        fs::write(Path::new(&folder).join("output.txt"), text).unwrap();
    }
}
