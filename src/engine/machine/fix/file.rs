//! Reads a dictionary, and a gateway's other files.

use core::fmt::Display;
use std::fs::File;
use std::path::Path;

use quorate_base::text::{self, escape};

use super::Dictionary;

const FILE_BYTES_MAX: usize = 16 << 20;

/// Why a gateway cannot start, or cannot use new settings.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct GatewayError(String);

impl GatewayError {
    #[doc(hidden)]
    pub fn new(place: impl Display, reason: impl Display) -> Self {
        Self(format!("{place}: {reason}"))
    }
}

impl Dictionary {
    /// Reads a file of at most 16 MiB. See [`Dictionary::parse`].
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, GatewayError> {
        // Descriptions and comments are often in Latin-1.
        let xml = read(path.as_ref(), text::read_to_string_lossy)?;
        Self::parse(&xml).map_err(|error| GatewayError::new(escape::path(path.as_ref()), error))
    }
}

pub fn read(
    path: &Path,
    decode: fn(File, usize) -> std::io::Result<String>,
) -> Result<String, GatewayError> {
    let text = File::open(path).and_then(|file| decode(file, FILE_BYTES_MAX));
    text.map_err(|error| GatewayError::new(escape::path(path), error))
}
