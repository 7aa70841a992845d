//! HMAC keys that authenticate guards and their callers. The nodes hold a cluster key, from which
//! each location's key is derived; an edge and its guards hold only their own.

use std::fmt;
use std::io;
use std::path::Path;

use ring::hmac;

use crate::net::secret::bytes;
use crate::net::secret::random_bytes;
use quorate_base::frame::locations::{RecordId, is_id};
use quorate_sdk::security::key_file::{read_secret, write_secret};

/// The first word of a key file.
const HEAD: &str = "quorate-guard-key-1";
/// Replaces the location ID in the file of the cluster key.
const ALL: &str = "*";

/// An HMAC-SHA256 key for the guard protocol: either the cluster key or one location's key. `Debug`
/// does not show the secret.
#[derive(Clone)]
pub struct GuardKey {
    /// `None` for the cluster key.
    location: Option<RecordId>,
    secret: [u8; 32],
}

impl fmt::Debug for GuardKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuardKey").field("location", &self.location).finish_non_exhaustive()
    }
}

/// Generates a cluster key. Derive a location's key from it with [`GuardKey::of`].
///
/// # Errors
/// The operating system's random number generator fails.
pub fn draw_guard_key() -> io::Result<GuardKey> {
    Ok(GuardKey { location: None, secret: random_bytes()? })
}

impl GuardKey {
    /// Reads a key file. Error messages never include its contents.
    ///
    /// # Errors
    /// The file is unreadable, readable by other users, or not a guard key.
    pub fn read(path: &Path) -> Result<Self, String> {
        let text = read_secret(path).map_err(|error| error.to_string())?;
        let mut words = text.split_whitespace();
        let (head, whose) = (words.next(), words.next().unwrap_or_default());
        let location = RecordId::new(whose).filter(is_id);
        let secret = words.next().and_then(bytes);
        match secret {
            Some(secret) if head == Some(HEAD) && (whose == ALL || location.is_some()) => {
                Ok(Self { location, secret })
            }
            _ => Err(format!("{}: not a guard key file", path.display())),
        }
    }

    /// Writes the key to a file with mode 0600.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), String> {
        write_secret(path, &self.text()).map_err(|error| error.to_string())
    }

    /// The text of a key file.
    #[doc(hidden)]
    pub fn text(&self) -> String {
        let whose = self.location.as_ref().map_or(ALL, RecordId::as_str);
        format!("{HEAD} {whose} {}\n", hex::encode(self.secret))
    }

    /// The location that this key belongs to, or `None` for the cluster key.
    #[must_use]
    pub const fn location(&self) -> Option<&RecordId> {
        self.location.as_ref()
    }

    /// Derives the key of `location`.
    ///
    /// # Errors
    /// This key belongs to a different location.
    pub fn of(&self, location: RecordId) -> Result<Self, String> {
        let secret = match self.location {
            Some(own) if own == location => self.secret,
            Some(own) => {
                return Err(format!("this key belongs to location {own:?}, not {location:?}"));
            }
            None => {
                let mut secret = [0; 32];
                let tag = self.tag(&[b"location ", location.as_str().as_bytes()].concat());
                secret.copy_from_slice(tag.as_ref());
                secret
            }
        };
        Ok(Self { location: Some(location), secret })
    }

    pub(super) fn tag(&self, text: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.secret), text)
    }

    pub(super) fn is_tagged(&self, text: &[u8], tag: &[u8; 32]) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.secret);
        hmac::verify(&key, text, tag).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_io::disk::test_directory::TestDirectory;

    #[test]
    fn each_location_has_a_key_of_its_own_made_of_the_groups() {
        let folder = TestDirectory::new("guard-key");
        let [all, london] = ["all.key", "london.key"].map(|name| folder.path().join(name));
        let id = |name| RecordId::new(name).expect("short");
        draw_guard_key().expect("random numbers").write(&all).expect("a folder of this test");
        let group = GuardKey::read(&all).expect("a key");
        group.of(id("london")).expect("of all").write(&london).expect("a folder of this test");
        let own = GuardKey::read(&london).expect("a key");
        let tag = own.tag(b"text");
        let of = |key: &GuardKey, name| {
            let mut bytes = [0; 32];
            bytes.copy_from_slice(tag.as_ref());
            key.of(id(name)).expect("of all").is_tagged(b"text", &bytes)
        };
        assert!(of(&group, "london") && of(&own, "london") && !of(&group, "paris"));
        assert!(own.of(id("paris")).is_err(), "it says nothing of others");
        assert!(!format!("{own:?}").contains(&hex::encode(own.secret)));
        std::fs::write(&london, "quorate-guard-key-1 london 12").expect("a folder of this test");
        assert!(GuardKey::read(&london).expect_err("short").contains("not a guard key"));
    }
}
