//! Decides which of two histories continues.

pub mod rule;
