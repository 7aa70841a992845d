//! The labels for identities and private streams in `/metrics`, which anyone who reaches the port can read.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_sdk::security::credential::alias;
use quorate_sdk::security::directory::Directory;

/// Tells identities without a credential apart, in a way that nobody can match with a guessed name.
static REVOKED: LazyLock<RandomState> = LazyLock::new(RandomState::new);

#[derive(Clone, Copy)]
pub(super) enum Names<'a> {
    Shown,
    Aliased(&'a Directory),
}

impl Names<'_> {
    pub(super) fn identity(self, name: IdentityName) -> String {
        let Self::Aliased(directory) = self else { return name.to_string() };
        match directory.read().registry.find(name) {
            Some(issued) => alias(issued.id),
            None => format!("revoked-{:016x}", REVOKED.hash_one(name.as_str())),
        }
    }

    pub(super) fn stream(self, stream: StreamName) -> String {
        stream
            .owner()
            .map_or_else(|| stream.to_string(), |owner| format!("@{}", self.identity(owner)))
    }
}
