//! The identity keys of a key file: the nodes' secrets from which client credentials are derived.

use core::fmt;

use super::keys::{KEYS_MAX, KeyFault, SECRET_BYTES};

/// The first word of an identity key's line in a key file.
pub const IDENTITY_KEY_KIND: &str = "identity";

/// The keys by number. New credentials are derived from the first.
#[derive(Clone, Copy, Default)]
pub struct IdentityKeys([Option<(u8, [u8; SECRET_BYTES])>; KEYS_MAX]);

impl IdentityKeys {
    /// The numbers and secrets, in order.
    pub fn iter(&self) -> impl Iterator<Item = (u8, [u8; SECRET_BYTES])> {
        self.0.iter().flatten().copied()
    }

    /// The secret of the key with this number.
    #[must_use]
    pub fn get(&self, id: u8) -> Option<[u8; SECRET_BYTES]> {
        self.iter().find(|(known, _)| *known == id).map(|(_, secret)| secret)
    }

    /// Whether there is a key with this number.
    #[must_use]
    pub fn contains(&self, id: u8) -> bool {
        self.position(id).is_some()
    }

    /// Adds a key after the others.
    ///
    /// # Errors
    /// [`KeyFault::Twice`] and [`KeyFault::TooMany`].
    pub fn add(&mut self, id: u8, secret: [u8; SECRET_BYTES]) -> Result<(), KeyFault> {
        if self.contains(id) {
            return Err(KeyFault::Twice);
        }
        let free = self.0.iter_mut().find(|place| place.is_none());
        *free.ok_or(KeyFault::TooMany)? = Some((id, secret));
        Ok(())
    }

    /// Moves a key to the front. Returns false if there is none with this number.
    pub fn put_first(&mut self, id: u8) -> bool {
        self.position(id).map(|at| self.0[..=at].rotate_right(1)).is_some()
    }

    /// Removes a key. Returns false if there is none with this number.
    pub fn remove(&mut self, id: u8) -> bool {
        let Some(at) = self.position(id) else { return false };
        self.0[at] = None;
        self.0[at..].rotate_left(1);
        true
    }

    fn position(&self, id: u8) -> Option<usize> {
        self.iter().position(|(known, _)| known == id)
    }
}

impl fmt::Debug for IdentityKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|(id, _)| id)).finish()
    }
}
