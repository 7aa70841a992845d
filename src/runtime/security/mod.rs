//! Key files, certificates and client credentials.

pub(crate) mod certificates;
pub(crate) mod credential;
pub(crate) mod directory;
pub(crate) mod key_file;
