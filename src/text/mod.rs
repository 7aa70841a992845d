//! Text from outside the program: reading it as people save it, and printing it safely.

pub(crate) mod comment;
#[cfg(feature = "io")]
mod encoding;
pub mod escape;
#[cfg(feature = "io")]
mod lines;
mod plural;
#[cfg(feature = "io")]
pub(crate) mod spelling;
#[cfg(feature = "io")]
pub(crate) mod table;

#[cfg(feature = "io")]
pub use encoding::{editor_artifact, read_to_string, read_to_string_lossy};
#[cfg(feature = "io")]
pub use lines::{Lines, ReadError};
pub use plural::counted;
