//! The context of a query.

use core::cell::RefCell;

use super::output::Output;
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::types::{Sequence, Timestamp};

/// Who sent a query, and which state answers it.
#[derive(Clone, Copy, Debug)]
pub struct QueryContext<'a> {
    pub(crate) identity: Option<IdentityName>,
    pub(crate) version: u32,
    pub(crate) sequence: Sequence,
    pub(crate) time: Timestamp,
    pub(crate) output: Option<&'a RefCell<Output>>,
}

impl QueryContext<'_> {
    /// Creates the context of an anonymous query before the first entry, for a unit test.
    #[must_use]
    pub fn alone(version: u32) -> Self {
        Self { identity: None, version, sequence: Sequence(0), time: Timestamp(0), output: None }
    }
    /// Sets the name that [`QueryContext::identity`] returns, for a unit test.
    #[must_use]
    pub fn with_identity(self, identity: IdentityName) -> Self {
        Self { identity: Some(identity), ..self }
    }
    /// Returns the caller's authenticated name. It is `None` for a client without a credential, and
    /// for every local read, which has no session.
    #[must_use]
    pub fn identity(&self) -> Option<IdentityName> {
        self.identity
    }
    /// Returns the version of the service's rules that is in force.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.version
    }
    /// Returns the sequence number of the last applied entry.
    #[must_use]
    pub fn sequence(&self) -> Sequence {
        self.sequence
    }
    /// Returns the cluster time of the last applied entry. It stands still on an idle cluster.
    #[must_use]
    pub fn time(&self) -> Timestamp {
        self.time
    }
    /// Returns the number of the stream's last message, or 0. A client that subscribes from the next
    /// number sees exactly the changes after this answer.
    #[must_use]
    pub fn last_published(&self, stream: StreamName) -> u64 {
        self.output.map_or(0, |output| output.borrow().last(stream))
    }
}
