//! The clients that `quorate::client::raw` exports.

pub use super::core::{Claim, Client};
pub use super::gateway::{Gateway, SessionEvent, SessionKey, SessionOptions};
pub use super::reader::{READS_MAX, ReadRefusal, Reader, Reading};
pub use super::settings::{ClientSettings, ClientSettingsError};
