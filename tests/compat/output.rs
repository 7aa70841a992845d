//! The output of `send`, `query`, `tail` and `status` keeps the shape that it had in the last release.

use std::fs;
use std::path::Path;

use crate::group::polling::eventually;
use crate::group::{Group, SMALL, quorate};
use crate::shapes::{self, INIT_FLAGS, Sample};

#[test]
fn output_keeps_the_shape_of_the_last_release() {
    let group = Group::found_with(
        2,
        "book",
        &[SMALL, &["group.durability.follower=memory"]].concat(),
        |init, _| {
            init.args(["--nodes", "2"]).args(INIT_FLAGS);
            Vec::new()
        },
    );
    let sample = Sample::start(group, &quorate);
    let printed = eventually("the released shapes", || {
        let printed = sample.shapes();
        shapes::compare(&shapes::recorded(), &printed)?;
        Ok(printed)
    });
    if let Some(folder) = std::env::var_os("QUORATE_WRITE_LISTS") {
        let comment = "# What the last release printed, masked by shapes.rs. Never edit this file.";
        let text = format!("{comment}\n{}", shapes::text(&printed));
        fs::write(Path::new(&folder).join("output.txt"), text).unwrap();
    }
}
