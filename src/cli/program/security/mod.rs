//! Subcommands that manage keys and certificates.

pub(crate) mod cert;
pub(crate) mod identity;
pub(crate) mod key;
pub(crate) mod names;
pub(crate) mod operator;
pub(crate) mod rotate;
