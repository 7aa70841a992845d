//! An operator's limits on the open sessions of each identity.
//!
//! They are not replicated. A leader applies its own before it logs a session, so no stored result depends on them.

use std::collections::BTreeMap;

use crate::frame::output::IdentityName;
use crate::limits::SESSIONS_MAX;

// A refusal carries the limit in 16 bits.
const _: () = assert!(SESSIONS_MAX <= u16::MAX as usize);

/// The limits in a node's configuration. The default limits nobody.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SessionQuotas {
    /// For each identity that is not in `named`.
    pub each: Option<u16>,
    pub named: BTreeMap<IdentityName, u16>,
    /// For all clients without a credential together.
    pub anonymous: Option<u16>,
}

impl SessionQuotas {
    /// The most sessions of this identity, or of the anonymous clients.
    #[must_use]
    pub fn of(&self, identity: Option<IdentityName>) -> Option<u16> {
        match identity {
            Some(name) => self.named.get(&name).copied().or(self.each),
            None => self.anonymous,
        }
    }
}
