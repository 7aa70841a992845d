//! Brings a key file up to date that has missed a rotation, or has been put back to before one.
//!
//! Every member accepts the group key of every other. If a node lacks a member's signing key, one of the
//! two therefore has an old file. Key ids rise, so they say which.

use super::fingerprint;
use crate::auth::keys::{KeyKind, Keyring};

/// What a node that cannot authenticate its peers tells them: the id of its signing group key, and the
/// fingerprints of all its group keys. It holds no secret.
#[must_use]
pub fn inventory(keys: &Keyring) -> String {
    let id = keys.signer(KeyKind::Group).map_or(0, |key| key.id);
    let prints = keys.of(KeyKind::Group).map(|key| format!("{:016x}", fingerprint(Some(key))));
    core::iter::once(id.to_string()).chain(prints).collect::<Vec<_>>().join(" ")
}

/// Whether the node with this [`inventory`] needs `current` in place of its key file.
#[must_use]
pub fn is_outdated(inventory: &str, current: &Keyring) -> bool {
    let mut words = inventory.split(' ');
    let id = words.next().and_then(|id| id.parse::<u8>().ok());
    let (Some(id), Some(signer)) = (id, current.signer(KeyKind::Group)) else { return false };
    // Ids wrap around after 255.
    let ahead = (u16::from(signer.id) + 255 - u16::from(id)) % 255;
    let wanted = Ok(fingerprint(Some(signer)));
    (1..128).contains(&ahead) && words.all(|word| u64::from_str_radix(word, 16) != wanted)
}

/// The keys after a member has sent its own. `None` unless they are newer and complete.
#[must_use]
pub fn adopt(keys: &Keyring, member: &Keyring) -> Option<Keyring> {
    (is_outdated(&inventory(keys), member) && member.signer(KeyKind::Client).is_some()).then(|| {
        let mut adopted = member.clone();
        // Only an operator changes the encryption mode.
        adopted.keep_encryption_of(keys);
        adopted.set_custody(member.custody().with_former(keys.custody().former));
        adopted
    })
}
