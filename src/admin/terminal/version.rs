//! The version and commit of this build.

use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;

/// What `tools/build.rs` knows about the sources. The package `quorate` registers it, so that a new
/// commit recompiles none of the inner crates.
pub struct Sources {
    /// Their abbreviated commit.
    pub commit: Option<&'static str>,
    /// The checkout of a development build, which does not record its commit.
    pub checkout: Option<&'static str>,
}

inventory::collect!(Sources);

/// The version that the program's author has given.
static OWN_VERSION: OnceLock<String> = OnceLock::new();
const VERSION_CHARS_MAX: usize = 64;

/// Records the value of `Program::version`.
#[doc(hidden)]
pub fn set_own_version(version: &str) {
    OWN_VERSION.get_or_init(|| version.trim().chars().take(VERSION_CHARS_MAX).collect());
}

/// The value of `Program::version`, unless it is empty.
#[doc(hidden)]
#[must_use]
pub fn own_version() -> Option<&'static str> {
    OWN_VERSION.get().map(String::as_str).filter(|version| !version.is_empty())
}

/// The text of `--version`, after the program's name: `0.1.0 (0123456789)`, or
/// `2.4.1 (quorate 0.1.0, 0123456789)` for a program with a version of its own.
pub(super) fn version() -> String {
    let release = env!("CARGO_PKG_VERSION");
    let commit = commit().unwrap_or_else(|| "unknown commit".to_owned());
    match own_version() {
        Some(own) => format!("{own} (quorate {release}, {commit})"),
        None => format!("{release} ({commit})"),
    }
}

/// The abbreviated commit of this build, with `-dirty` if the sources had uncommitted changes.
///
/// A development build runs git in its checkout, and returns `None` if `HEAD` has moved since the
/// program was linked.
#[must_use]
pub fn commit() -> Option<String> {
    let sources = inventory::iter::<Sources>().next()?;
    sources.commit.map(str::to_owned).or_else(|| checked_out(Path::new(sources.checkout?)))
}

fn checked_out(checkout: &Path) -> Option<String> {
    let git = |args: &[&str]| {
        let output = Command::new("git").current_dir(checkout).args(args).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim().to_owned())
    };
    let modified = |path: &Path| path.metadata().ok()?.modified().ok();
    let moved = modified(&checkout.join(git(&["rev-parse", "--git-path", "logs/HEAD"])?))?;
    if moved > modified(&std::env::current_exe().ok()?)? {
        return None;
    }
    git(&["describe", "--always", "--dirty", "--abbrev=10", "--exclude=*"])
}
