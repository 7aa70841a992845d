//! Subcommands that manage keys and certificates.

pub(crate) mod cert;
pub(crate) mod key;
