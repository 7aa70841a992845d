//! Key files and certificates.

pub(crate) mod certificates;
pub(crate) mod key_file;
