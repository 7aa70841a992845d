//! The sources and the documents, held against the house rules and against each other.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

mod source;

mod documents;
mod layers;
mod manual;
mod runtime_layers;
mod settings;
mod style;
mod tiers;
