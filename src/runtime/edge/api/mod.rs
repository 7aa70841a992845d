//! What programs and operators use to manage locations and call their modules.

pub(crate) mod admin;
pub(crate) mod client;
pub(crate) mod client_credentials;
pub(crate) mod fields;
pub(crate) mod format;
pub(crate) mod requests;
