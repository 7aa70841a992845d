//! CRC-32C of a small frame by the processor's own instruction (SSE 4.2).
//!
//! A library is quicker on long runs of bytes; on a small frame, getting ready for one takes it longer than all of this.

use core::arch::x86_64::{_mm_crc32_u8, _mm_crc32_u32, _mm_crc32_u64};

use archmage::{SimdToken, X64V2Token, arcane};

use super::Covered;

/// Up to so many bytes of payload one word after the other is the quickest way.
const PAYLOAD_BYTES_MAX: usize = 1280;

/// None: the processor cannot, or there is a quicker way for so much.
#[inline]
pub(super) fn chain(before: u32, covered: &Covered, payload: &[u8]) -> Option<u32> {
    if payload.len() > PAYLOAD_BYTES_MAX {
        return None;
    }
    Some(by_words(X64V2Token::summon()?, before, covered, payload))
}

/// The token is the proof that the processor has the instruction.
#[arcane]
fn by_words(_: X64V2Token, before: u32, covered: &Covered, payload: &[u8]) -> u32 {
    let mut crc = u64::from(_mm_crc32_u32(!before, covered.length));
    for &word in &covered.words {
        crc = _mm_crc32_u64(crc, word);
    }
    let word = |crc, word: &[u8; 8]| _mm_crc32_u64(crc, u64::from_le_bytes(*word));
    // Blocks of fixed size need no loop, which would cost more than the checksum of a small frame.
    let (blocks, mut rest) = payload.as_chunks::<32>();
    for block in blocks {
        crc = block.as_chunks().0.iter().fold(crc, word);
    }
    if let Some((block, after)) = rest.split_first_chunk::<16>() {
        (crc, rest) = (block.as_chunks().0.iter().fold(crc, word), after);
    }
    if let Some((block, after)) = rest.split_first_chunk() {
        (crc, rest) = (word(crc, block), after);
    }
    !rest.iter().fold(crc as u32, |crc, byte| _mm_crc32_u8(crc, *byte))
}
