//! The API for managing locations and calling their modules.

pub mod admin;
pub mod client;
pub mod client_credentials;
pub mod fields;
pub mod format;
pub mod requests;
pub mod views;
