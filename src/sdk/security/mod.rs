//! Key files, certificates and client credentials.

pub mod certificates;
pub mod credential;
pub mod directory;
pub mod key_file;
