//! The keys, the certificate, the client identities and the operators of a running node.

pub(super) mod certificates;
mod encryption;
pub(crate) mod identities;
pub(crate) mod keys;
pub(crate) mod operators;
pub(crate) mod rotation;
pub(crate) mod session_names;

use self::identities::IdentityHandler;
use self::keys::KeyHandler;
use self::operators::OperatorHandler;
use self::rotation::RotationHandler;
use self::session_names::NameHandler;

pub(crate) struct Security {
    /// Includes the certificate, because both are reloaded together.
    pub(crate) keys: KeyHandler,
    pub(crate) identities: IdentityHandler,
    pub(crate) names: NameHandler,
    pub(crate) rotation: RotationHandler,
    pub(crate) operators: OperatorHandler,
}

impl Security {
    /// Whether nodes authenticate each other. Only then do they accept each other's admin commands.
    pub(super) const fn has_certificate(&self) -> bool {
        self.keys.certificates.is_used()
    }
}
