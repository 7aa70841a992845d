//! The digest of a command, by which a leader recognises a resent command, and that of a long reply.

use rapidhash::v3::{DEFAULT_RAPID_SECRETS, rapidhash_v3_inline};

use crate::service::hash::Fingerprint;
use quorate_base::frame::Kind;
use quorate_base::frame::crc::crc32c;

/// From this length on, a CRC is quicker than multiplications.
const LONG_BYTES: usize = 512;
/// Digits of the square roots of 3, 5 and 7, which keep a word of zeros from clearing a product.
const KEYS: [u64; 3] = [0xBB67_AE85_84CA_A73B, 0x3C6E_F372_FE94_F82B, 0xA54F_F53A_5F1D_36F1];

/// Computes the digest of a command or batch. Snapshots store it, so it must never change. It
/// detects mistakes, and is not cryptographic.
#[inline(always)]
#[must_use]
pub(super) fn command_digest(kind: Kind, bytes: &[u8], has_fast_digests: bool) -> u32 {
    let digest = match (bytes.first_chunk(), bytes.last_chunk()) {
        (Some(front), Some(back)) if bytes.len() <= 32 => {
            let ([first, second], [third, fourth]) = (words(front), words(back));
            let half = fold(first ^ KEYS[0], second ^ KEYS[1]);
            fold(half ^ third, fourth ^ KEYS[2]) as u32 ^ bytes.len() as u32
        }
        _ => of_any_length(bytes, has_fast_digests),
    };
    if kind == Kind::CommandBatch { !digest } else { digest }
}

/// The digests that a command may have been stored with. The table does not record the level at which it was applied.
#[must_use]
pub fn possible_digests(kind: Kind, bytes: &[u8]) -> [u32; 2] {
    [false, true].map(|has_fast_digests| command_digest(kind, bytes, has_fast_digests))
}

/// Version 3 of rapidhash, whose results are the same on every platform and in every release of its crate.
#[inline(always)]
pub(super) fn fast_digest(bytes: &[u8]) -> u64 {
    rapidhash_v3_inline::<true, false, false>(bytes, &DEFAULT_RAPID_SECRETS)
}

/// Marked as cold only so that the inlined case needs no jump.
#[cold]
#[inline(never)]
fn of_any_length(bytes: &[u8], has_fast_digests: bool) -> u32 {
    if has_fast_digests {
        fast_digest(bytes) as u32
    } else if bytes.len() < LONG_BYTES {
        Fingerprint::new(0xD16E).bytes(bytes).finish() as u32
    } else {
        crc32c(bytes.len() as u32, bytes)
    }
}

#[inline(always)]
fn words(bytes: &[u8; 16]) -> [u64; 2] {
    let both = u128::from_le_bytes(*bytes);
    [both as u64, (both >> 64) as u64]
}

#[inline(always)]
fn fold(left: u64, right: u64) -> u64 {
    let product = u128::from(left).wrapping_mul(u128::from(right));
    product as u64 ^ (product >> 64) as u64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn kind_length_and_every_bit_change_the_digest() {
        for (fill, has_fast_digests) in
            [(0, false), (0x5A, false), (0xFF, false), (0, true), (0xFF, true)]
        {
            let mut seen = BTreeSet::new();
            for length in (0..=40).chain([LONG_BYTES - 1, LONG_BYTES]) {
                let mut bytes = vec![fill; length];
                assert!(
                    seen.insert(command_digest(Kind::Command, &bytes, has_fast_digests)),
                    "{length}"
                );
                assert!(
                    seen.insert(command_digest(Kind::CommandBatch, &bytes, has_fast_digests)),
                    "{length}"
                );
                for bit in 0..8 * length {
                    bytes[bit / 8] ^= 1 << (bit % 8);
                    assert!(
                        seen.insert(command_digest(Kind::Command, &bytes, has_fast_digests)),
                        "{length}: {bit}"
                    );
                    bytes[bit / 8] = fill;
                }
            }
        }
    }

    #[test]
    fn digests_are_those_that_snapshots_store() {
        let bytes: Vec<u8> = (0..600_u32).map(|n| n as u8).collect();
        let digests = [5, 20, 100, 600].map(|end| possible_digests(Kind::Command, &bytes[..end]));
        assert_eq!(
            digests.map(|both| both[1]),
            [2_742_080_501, 3_766_022_774, 860_431_227, 3_494_674_527]
        );
        assert_eq!(
            digests.map(|both| both[0]),
            [3_519_532_098, 3_766_022_774, 3_125_197_001, 2_864_021_054]
        );
    }
}
