//! The host's ports, signals and processes, and the places of an installation.

pub mod free_ports;
pub mod launcher;
pub mod layout;
pub mod planted;
pub mod signals;
