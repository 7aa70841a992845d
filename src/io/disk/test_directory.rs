//! A temporary directory for one test.

use std::path::Path;

use tempfile::TempDir;

/// Removed when dropped. Its path has no symbolic links, so it equals the paths that a node reports.
#[derive(Debug)]
pub(crate) struct TestDirectory(TempDir);

impl TestDirectory {
    pub(crate) fn new(name: &str) -> Self {
        let parent = std::env::temp_dir().canonicalize().unwrap();
        Self(TempDir::with_prefix_in(format!("quorate-test-{name}-"), parent).unwrap())
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}
