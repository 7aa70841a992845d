//! This crate is empty. Its manifest selects the features that `cargo test` enables.
