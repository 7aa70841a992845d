//! The version and commit of this build. `tools/build.rs` supplies the variables.

use std::path::Path;
use std::process::Command;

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
    let recorded = option_env!("QUORATE_BUILD_COMMIT").map(str::to_owned);
    recorded.or_else(|| checked_out(Path::new(option_env!("QUORATE_CHECKOUT")?)))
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
