//! The API for managing locations and calling their modules.

pub(crate) mod admin;
pub(crate) mod client;
pub(crate) mod client_credentials;
pub(crate) mod fields;
pub(crate) mod format;
pub(crate) mod requests;
pub mod views;
