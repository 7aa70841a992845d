//! The AEGIS-128L MAC of the datagrams that have [`FLAG_AEGIS`](crate::stream::datagram::FLAG_AEGIS).
//!
//! Its specification allows one key and nonce for many messages, but forbids deriving keys from its tags.

use aegis::aegis128l::Aegis128LMac;
use highway::{HighwayHash, HighwayHasher};

/// No other input of the same key is this label, and no other use takes 128 bits of the hash.
const KEY_LABEL: &[u8] = b"quorate aegis-128l key 1";

/// Whether this processor has the instructions with which AEGIS is faster than `HighwayHash`.
pub(super) fn is_fast() -> bool {
    #[cfg(target_arch = "x86_64")]
    return is_x86_feature_detected!("aes") && is_x86_feature_detected!("avx");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    false
}

#[derive(Clone, Copy)]
pub(super) struct AegisKey([u8; 16]);

impl AegisKey {
    /// Derives the key from that of `hasher`, which has no input yet.
    pub(super) fn derive(hasher: HighwayHasher) -> Self {
        let [low, high] = hasher.hash128(KEY_LABEL);
        Self((u128::from(high) << 64 | u128::from(low)).to_le_bytes())
    }

    /// Has the library choose its instructions now. It takes a lock for that, which the core thread must not.
    pub(super) fn prepared(self) -> Self {
        self.tag([], []);
        self
    }

    /// The first 64 bits of the tag of the concatenated parts.
    pub(super) fn tag<'a, 'b>(
        &self,
        head: impl IntoIterator<Item = &'a [u8]>,
        body: impl IntoIterator<Item = &'b [u8]>,
    ) -> u64 {
        u128::from_le_bytes(whole_tag(&self.0, &[0; 16], head, body)) as u64
    }
}

fn whole_tag<'a, 'b>(
    key: &[u8; 16],
    nonce: &[u8; 16],
    head: impl IntoIterator<Item = &'a [u8]>,
    body: impl IntoIterator<Item = &'b [u8]>,
) -> [u8; 16] {
    let mut mac = Aegis128LMac::<16>::new_with_nonce(key, nonce);
    head.into_iter().for_each(|part| mac.update(part));
    body.into_iter().for_each(|part| mac.update(part));
    mac.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vector for AEGISMAC-128L in the CFRG's specification of AEGIS.
    #[test]
    fn tag_is_that_of_the_specification_however_the_message_is_cut() {
        let key = 0x1001_0000_0000_0000_0000_0000_0000_0000_u128.to_be_bytes();
        let nonce = 0x1000_0200_0000_0000_0000_0000_0000_0000_u128.to_be_bytes();
        let message: Vec<u8> = (0..35).collect();
        for cut in 0..=message.len() {
            let tag = whole_tag(&key, &nonce, [&message[..cut]], [&message[cut..]]);
            assert_eq!(hex::encode(tag), "d3f09b2842ad301687d6902c921d7818");
        }
    }

    /// Nodes and clients of different releases must agree on the derived key, the nonce and the truncation.
    #[test]
    fn key_and_tag_are_as_the_format_describes_them() {
        let hasher = HighwayHasher::new(highway::Key([1, 2, 3, 4]));
        let words = hasher.clone().hash128(b"quorate aegis-128l key 1").map(u64::to_le_bytes);
        let mut expected = Aegis128LMac::<16>::new(words.as_flattened().try_into().unwrap());
        expected.update(b"datagram");
        let tag = AegisKey::derive(hasher).tag([&b"data"[..]], [&b"gram"[..]]);
        assert_eq!(tag.to_le_bytes(), expected.finalize()[..8]);
    }
}
