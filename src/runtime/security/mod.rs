//! Keys, certificates and TLS.

pub(crate) mod certificates;
pub(crate) mod key_file;
