//! The fields that must never reach the log or an event, in whichever message they appear.

use super::value::{integer, split_once};
use super::wire::SOH;

/// `Password` and `NewPassword`.
const TEXT_FIELDS: [i64; 2] = [554, 925];
/// The length fields and data fields of `SecureData`, `RawData`, `EncryptedPassword` and
/// `EncryptedNewPassword`.
const DATA_FIELDS: [(i64, i64); 4] = [(90, 91), (95, 96), (1401, 1402), (1403, 1404)];

/// Whether the standard uses this tag for a credential or its length.
pub(super) fn is_secret(tag: i64) -> bool {
    TEXT_FIELDS.contains(&tag) || DATA_FIELDS.iter().any(|&(size, data)| tag == size || tag == data)
}

/// Whether the second tag is secret data whose length the first states. Such data may contain
/// separators, so it must be recognized even if the dictionary lacks it.
pub(super) fn is_secret_data(previous: i64, tag: i64) -> bool {
    DATA_FIELDS.contains(&(previous, tag))
}

/// Overwrites a value from the first secret field that it quotes, whose end is unknown. A value
/// also contains other fields if its stated length is wrong.
pub(super) fn mask(value: &mut [u8]) {
    let is_separator = |byte: &u8| matches!(*byte, SOH | b'|');
    let mut offset = 0;
    let found = value.split(is_separator).find_map(|part| {
        let start = offset;
        offset += part.len() + 1;
        let (tag, _) = split_once(part, b'=').filter(|_| start > 0)?;
        integer(tag).is_some_and(is_secret).then_some(start + tag.len() + 1)
    });
    if let Some(start) = found {
        value[start..].fill(b'*');
    }
}

/// As [`mask`], for free text. Engines quote a password after any separator, such as `^A` or `\001`.
pub(super) fn mask_text(value: &mut [u8]) {
    mask(value);
    if let Some(at) = value.windows(4).position(|found| matches!(found, b"554=" | b"925=")) {
        value[at + 4..].fill(b'*');
    }
}
