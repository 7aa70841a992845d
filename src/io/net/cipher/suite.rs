//! The ciphers of the short envelope, and their keys.

use aegis::aegis128l::Aegis128L;
use aegis::aegis128x4::Aegis128X4;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, Tag, UnboundKey};
use ring::hmac;

use quorate_base::types::GroupId;
use quorate_transport::auth::keys::SECRET_BYTES;

pub(super) const TAG_BYTES: usize = 16;

/// Below this size, starting and finishing the wide variant costs more than it saves.
const WIDE_BYTES_MIN: usize = 352;

/// A cipher. Each later one is faster on a processor that has its instructions. Every host can compute all of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[non_exhaustive]
pub enum Suite {
    #[default]
    Aes256Gcm = 0,
    Aegis128L = 1,
    Aegis128X4 = 2,
}

impl Suite {
    pub const ALL: [Self; 3] = [Self::Aes256Gcm, Self::Aegis128L, Self::Aegis128X4];

    /// The fastest on this processor.
    #[must_use]
    pub fn of_host() -> Self {
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("aes") && is_x86_feature_detected!("avx") {
            let is_wide = is_x86_feature_detected!("vaes") && is_x86_feature_detected!("avx2");
            return if is_wide { Self::Aegis128X4 } else { Self::Aegis128L };
        }
        #[cfg(target_arch = "aarch64")]
        if std::arch::is_aarch64_feature_detected!("aes") {
            return Self::Aegis128L;
        }
        Self::Aes256Gcm
    }

    /// Reads the two lowest bits. An unknown cipher counts as the fastest known one.
    pub(in crate::net) fn from_bits(bits: u8) -> Self {
        Self::ALL.get(usize::from(bits & 3)).copied().unwrap_or(Self::Aegis128X4)
    }

    /// The bits of an envelope's flags that offer this cipher.
    pub(super) const fn as_offer(self) -> u8 {
        (self as u8) << 1
    }

    pub(super) fn offered_in(flags: u8) -> Self {
        Self::from_bits(flags >> 1)
    }

    /// The cipher for a text of this length, if this one is the fastest that both sides offer.
    pub(super) fn for_length(self, bytes: usize) -> Self {
        if bytes < WIDE_BYTES_MIN { self.min(Self::Aegis128L) } else { self }
    }

    /// Has the library choose its instructions now. It takes a lock for that, which the core thread must not.
    pub(super) fn prepare() {
        let keys = SuiteKeys::derive(&[0; SECRET_BYTES], GroupId(0));
        for suite in Self::ALL {
            keys.encrypt(suite, &[0; 16], &[], &mut []);
        }
    }
}

/// One key for each cipher.
#[derive(Clone, Copy)]
pub(super) struct SuiteKeys {
    gcm: [u8; 32],
    narrow: [u8; 16],
    wide: [u8; 16],
}

impl SuiteKeys {
    #[cold]
    pub(super) fn derive(secret: &[u8; SECRET_BYTES], group: GroupId) -> Self {
        let aegis = derive(secret, b"quorate aegis 2", group, 0);
        Self {
            gcm: derive(secret, b"quorate gcm 2", group, 0),
            narrow: core::array::from_fn(|n| aegis[n]),
            wide: core::array::from_fn(|n| aegis[16 + n]),
        }
    }

    /// Encrypts `text` in place, and returns the tag, which also covers `clear`.
    #[inline]
    pub(super) fn encrypt(
        &self,
        suite: Suite,
        nonce: &[u8; 16],
        clear: &[u8],
        text: &mut [u8],
    ) -> [u8; TAG_BYTES] {
        match suite {
            Suite::Aegis128L => Aegis128L::new(&self.narrow, nonce).encrypt_in_place(text, clear),
            Suite::Aegis128X4 => Aegis128X4::new(&self.wide, nonce).encrypt_in_place(text, clear),
            Suite::Aes256Gcm => {
                let sealed =
                    self.gcm().seal_in_place_separate_tag(gcm_nonce(nonce), Aad::from(clear), text);
                let tag = sealed.expect("a datagram is shorter than GCM's limit");
                core::array::from_fn(|n| tag.as_ref()[n])
            }
        }
    }

    /// Decrypts `text` in place. Returns false if it is not authentic, and `text` then holds no plaintext.
    #[inline]
    pub(super) fn decrypt(
        &self,
        suite: Suite,
        nonce: &[u8; 16],
        clear: &[u8],
        text: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> bool {
        match suite {
            Suite::Aegis128L => {
                Aegis128L::new(&self.narrow, nonce).decrypt_in_place(text, tag, clear).is_ok()
            }
            Suite::Aegis128X4 => {
                Aegis128X4::new(&self.wide, nonce).decrypt_in_place(text, tag, clear).is_ok()
            }
            Suite::Aes256Gcm => self
                .gcm()
                .open_in_place_separate_tag(
                    gcm_nonce(nonce),
                    Aad::from(clear),
                    Tag::from(*tag),
                    text,
                    0..,
                )
                .is_ok(),
        }
    }

    /// Only a host without AES instructions needs it, and a table of expanded keys would be ten times as large.
    #[cold]
    fn gcm(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &self.gcm).expect("the key has 32 bytes"))
    }
}

/// The lower 96 bits, which include those that count.
fn gcm_nonce(nonce: &[u8; 16]) -> Nonce {
    Nonce::assume_unique_for_key(core::array::from_fn(|n| nonce[n]))
}

/// The secret that protects the datagrams of the credential `id`, and of no other.
#[must_use]
pub fn credential_secret(
    identity_key: &[u8; SECRET_BYTES],
    group: GroupId,
    id: u64,
) -> [u8; SECRET_BYTES] {
    derive(identity_key, b"datagram\0", group, id)
}

fn derive(secret: &[u8; SECRET_BYTES], label: &[u8], group: GroupId, id: u64) -> [u8; 32] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret));
    for part in [label, &group.0.to_le_bytes(), &id.to_le_bytes()] {
        context.update(part);
    }
    let tag = context.sign();
    core::array::from_fn(|n| tag.as_ref()[n])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes<const N: usize>(text: &str) -> [u8; N] {
        hex::decode(text).unwrap().try_into().unwrap()
    }

    /// Returns the ciphertext and the tag, after checking that they decrypt.
    fn encrypt(suite: Suite, key: &str, nonce: &str, clear: &[u8], text: &[u8]) -> [String; 2] {
        let keys = SuiteKeys { gcm: [0; 32], narrow: bytes(key), wide: bytes(key) };
        let mut buffer = text.to_vec();
        let tag = keys.encrypt(suite, &bytes(nonce), clear, &mut buffer);
        let sealed = [hex::encode(&buffer), hex::encode(tag)];
        assert!(keys.decrypt(suite, &bytes(nonce), clear, &mut buffer, &tag));
        assert_eq!(buffer, text);
        sealed
    }

    /// Test vector 3 for AEGIS-128L, and test vector 1 for AEGIS-128X4, of the CFRG's specification.
    #[test]
    fn aegis_matches_the_specification() {
        let text: Vec<u8> = (0..32).collect();
        let key = "10010000000000000000000000000000";
        let nonce = "10000200000000000000000000000000";
        assert_eq!(
            encrypt(Suite::Aegis128L, key, nonce, &text[..8], &text),
            [
                "79d94593d8c2119d7e8fd9b8fc77845c5c077a05b2528b6ac54b563aed8efe84",
                "cc6f3372f6aa1bb82388d695c3962d9a"
            ]
        );
        let key = "000102030405060708090a0b0c0d0e0f";
        let nonce = "101112131415161718191a1b1c1d1e1f";
        assert_eq!(
            encrypt(Suite::Aegis128X4, key, nonce, &[], &[]),
            ["", "5bef762d0947c00455b97bb3af30dfa3"]
        );
    }
}
