//! Keys, certificates and TLS.

pub(crate) mod certificate_reload;
pub(crate) mod certificates;
pub(crate) mod key_file;
pub(crate) mod key_reload;
pub(crate) mod tls;
