//! Replaces `{n}` and `{n-K}` in an input with numbers.

use std::io::Write;

/// The numbers of one copy of the input. The copies take turns at drawing those of a whole pass.
pub(super) struct Numbers {
    first: u64,
    per_pass: i128,
    copy: i128,
    copies: i128,
    pub(super) taken: i128,
}

impl Numbers {
    pub(super) fn new(first: u64, text: &[u8], copy: usize, copies: usize) -> Self {
        let per_pass = distances(text).filter(|back| *back == 0).count().max(1) as i128;
        Self { first, per_pass, copy: copy as i128, copies: copies as i128, taken: 0 }
    }

    /// A negative index gives a number from before the run.
    pub(super) fn at(&self, index: i128) -> u64 {
        let pass = index.div_euclid(self.per_pass) * self.copies + self.copy;
        let offset = pass * self.per_pass + index.rem_euclid(self.per_pass);
        (i128::from(self.first) + offset).max(0).unsigned_abs() as u64
    }

    /// Repeats `text`. Each `{n}` takes the next number, and `{n-K}` is the Kth last number of the earlier lines.
    pub(super) fn fill(&mut self, text: &[u8], passes: usize) -> Vec<u8> {
        let mut filled = Vec::new();
        let lines = text.split_inclusive(|byte| *byte == b'\n');
        for mut rest in std::iter::repeat_n(lines, passes).flatten() {
            let earlier = self.taken;
            while let Some((before, back, after)) = placeholder(rest) {
                filled.extend_from_slice(before);
                let index = if back == 0 { self.taken } else { earlier - i128::from(back) };
                let number = self.at(index);
                write!(filled, "{number}").expect("writes to memory");
                self.taken += i128::from(back == 0);
                rest = after;
            }
            filled.extend_from_slice(rest);
        }
        filled
    }
}

/// 0 for each `{n}`, and K for each `{n-K}`.
pub(super) fn distances(text: &[u8]) -> impl Iterator<Item = u64> {
    std::iter::successors(placeholder(text), |&(_, _, after)| placeholder(after))
        .map(|(_, back, _)| back)
}

/// The text before the first `{n}` or `{n-K}`, then 0 or K, and the text after it.
pub(super) fn placeholder(text: &[u8]) -> Option<(&[u8], u64, &[u8])> {
    memchr::memchr_iter(b'{', text).find_map(|at| {
        let rest = text[at..].strip_prefix(b"{n")?;
        let end = rest.iter().take(22).position(|byte| *byte == b'}')?;
        let back = if end == 0 {
            0
        } else {
            str::from_utf8(rest[..end].strip_prefix(b"-")?).ok()?.parse().ok()?
        };
        Some((&text[..at], back, &rest[end + 1..]))
    })
}
