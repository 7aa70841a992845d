//! A temporary directory for one test.
#![allow(clippy::unwrap_used)] // only tests use this

use std::path::Path;

use tempfile::TempDir;

/// Removed when dropped. Its path has no symbolic links, so it equals the paths that a node reports.
#[derive(Debug)]
pub struct TestDirectory(TempDir);

impl TestDirectory {
    #[must_use]
    pub fn new(name: &str) -> Self {
        let parent = std::env::temp_dir().canonicalize().unwrap();
        Self(TempDir::with_prefix_in(format!("quorate-test-{name}-"), parent).unwrap())
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}
