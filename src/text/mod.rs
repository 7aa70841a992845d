//! Text from outside the program: reading it as people save it, and printing it safely.

pub mod escape;
