//! The version and commit of this build.

use std::path::Path;
use std::process::Command;

/// What `tools/build.rs` knows about the sources. The package `quorate` registers it, so that a new
/// commit recompiles none of the inner crates.
pub struct Sources {
    /// Their abbreviated commit.
    pub commit: Option<&'static str>,
    /// The checkout of a development build, which does not record its commit.
    pub checkout: Option<&'static str>,
}

inventory::collect!(Sources);

/// The text of `--version`, after the program's name: `0.1.0 (0123456789)`.
pub(super) fn version() -> String {
    let number = env!("CARGO_PKG_VERSION");
    format!("{number} ({})", commit().as_deref().unwrap_or("unknown commit"))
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
