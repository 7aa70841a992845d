//! What any process needs to reach a cluster: its settings, its credentials, and clients on real
//! sockets.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

pub mod client;
pub mod config;
pub mod environment;
pub mod idle;
pub mod line_writer;
pub mod names;
pub mod openapi;
pub mod security;
pub mod subscription;
