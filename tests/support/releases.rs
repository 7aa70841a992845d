//! The last release with its lists and its files in the Git history, and the fixtures of all releases.
#![allow(dead_code)] // each test program uses a part

use std::path::Path;
use std::process::Command;

/// The commit of the last release.
pub(crate) fn last() -> &'static str {
    include_str!("../compat/last-release/commit.txt").trim_end()
}

/// The text of one of the last release's lists.
pub(crate) fn list(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/last-release");
    std::fs::read_to_string(folder.join(name)).unwrap()
}

/// Unpacks `tests/compat/fixtures/RELEASE/NAME.tar.gz` into `folder`.
pub(crate) fn unpack_fixture(release: &str, name: &str, folder: &Path) {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/fixtures");
    let mut tar = Command::new("tar");
    tar.current_dir(folder).args(["--extract", "--no-same-owner", "--file"]);
    tar.arg(fixtures.join(release).join(format!("{name}.tar.gz")));
    assert!(tar.status().unwrap().success(), "{tar:?}");
}

/// The release whose tutorials are followed: the last one, unless `QUORATE_RELEASE` names another.
pub(crate) fn followed() -> String {
    std::env::var("QUORATE_RELEASE").unwrap_or_else(|_| last().to_owned())
}

/// Whether `corrections.txt` gives a reason why this test of a release fails.
pub(crate) fn is_corrected(commit: &str, test: &str) -> bool {
    let start = format!("{commit} {test} ");
    include_str!("../compat/corrections.txt").lines().any(|line| line.starts_with(&start))
}

/// The text of a release's file.
pub(crate) fn read(commit: &str, path: &str) -> String {
    git(&["show", &format!("{commit}:{path}")])
}

/// Writes a release's file or folder below `folder`.
pub(crate) fn extract(commit: &str, path: &str, folder: &Path) {
    let archive = tempfile::NamedTempFile::new().unwrap();
    git(&["archive", "--output", archive.path().to_str().unwrap(), commit, path]);
    // Without --touch the files have the commit's time, and Cargo can mistake another release's build for theirs.
    let mut tar = Command::new("tar");
    tar.current_dir(folder).args(["--touch", "-xf"]).arg(archive.path());
    assert!(tar.status().unwrap().success(), "{tar:?}");
}

pub(crate) fn git(arguments: &[&str]) -> String {
    let mut git = Command::new("git");
    let output = git.current_dir(env!("CARGO_MANIFEST_DIR")).args(arguments).output().unwrap();
    assert!(
        output.status.success(),
        "{git:?} needs the whole history; in a shallow clone, run `git fetch --unshallow`: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}
