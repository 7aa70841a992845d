//! Text from outside the program: reading it as people save it, and printing it safely.

pub mod comment;
#[cfg(feature = "files")]
mod encoding;
pub mod escape;
#[cfg(feature = "files")]
mod lines;
mod plural;
#[cfg(feature = "files")]
pub mod table;

#[cfg(feature = "files")]
pub use encoding::{editor_artifact, read_to_string, read_to_string_lossy};
#[cfg(feature = "files")]
pub use lines::{Lines, ReadError};
pub use plural::counted;
