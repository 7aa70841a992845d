//! Makes the commands of an input with a counter, without parsing each of them.
//!
//! While no number changes its width, two passes through the input differ only in the digits of their
//! numbers. A pattern is one encoded command with the places of those digits. It is used only if it
//! reproduces what the real encoder gives for the first pass, the last one, and some in between.

use std::ops::Range;

/// How many passes of a stretch are really encoded.
const PROBES: u64 = 12;
/// The most digits of a number.
const WIDTH_MAX: usize = 20;

/// How a number is written.
#[derive(Clone, Copy)]
enum Form {
    Decimal,
    Varint,
    /// A varint of twice the number, as a signed field has.
    Zigzag,
    LittleEndian,
    BigEndian,
}

impl Form {
    const ALL: [Self; 5] =
        [Self::Decimal, Self::Varint, Self::Zigzag, Self::LittleEndian, Self::BigEndian];

    /// Adds to the number whose lowest digit is `at`. Returns `None` if there is no such number, or no room.
    #[inline]
    fn add(self, bytes: &mut [u8], mut at: usize, amount: u64) -> Option<()> {
        let mut carry = if matches!(self, Self::Zigzag) { 2 * amount } else { amount };
        while carry > 0 {
            let byte = bytes.get_mut(at)?;
            match self {
                Self::Decimal => {
                    carry += u64::from(char::from(*byte).to_digit(10)?);
                    *byte = b'0' + (carry % 10) as u8;
                    carry /= 10;
                }
                Self::Varint | Self::Zigzag => {
                    carry += u64::from(*byte & 0x7f);
                    *byte = (*byte & 0x80) | (carry & 0x7f) as u8;
                    carry >>= 7;
                }
                Self::LittleEndian | Self::BigEndian => {
                    carry += u64::from(*byte);
                    *byte = carry as u8;
                    carry >>= 8;
                }
            }
            let goes_left = matches!(self, Self::Decimal | Self::BigEndian);
            at = if goes_left { at.wrapping_sub(1) } else { at + 1 };
        }
        Some(())
    }
}

#[derive(Clone)]
struct Pattern {
    bytes: Vec<u8>,
    numbers: Vec<(Form, usize)>,
}

impl Pattern {
    /// Each probe is the command `bytes` with all its numbers raised by some amount.
    fn fit(bytes: &[u8], probes: &[(u64, &[u8])]) -> Option<Self> {
        if probes.iter().any(|(_, real)| real.len() != bytes.len()) {
            return None;
        }
        let mut pattern = Self { bytes: bytes.to_vec(), numbers: Vec::new() };
        let mut right = pattern.right_bytes(probes)?;
        while right < bytes.len() {
            let places = (right..right + WIDTH_MAX).chain(right.saturating_sub(WIDTH_MAX)..right);
            let mut numbers = places.flat_map(|at| Form::ALL.map(|form| (form, at)));
            right = numbers.find_map(|number| {
                pattern.numbers.push(number);
                let further = pattern.right_bytes(probes).filter(|count| *count > right);
                if further.is_none() {
                    pattern.numbers.pop();
                }
                further
            })?;
        }
        Some(pattern)
    }

    /// How many leading bytes it gets right in all probes, or `None` if it changes any byte wrongly.
    fn right_bytes(&self, probes: &[(u64, &[u8])]) -> Option<usize> {
        let mut made = Vec::new();
        let mut right = self.bytes.len();
        for (amount, real) in probes {
            self.write(*amount, &mut made)?;
            for at in (0..made.len()).filter(|at| made[*at] != real[*at]) {
                if made[at] != self.bytes[at] {
                    return None;
                }
                right = right.min(at);
            }
        }
        Some(right)
    }

    #[inline]
    fn write(&self, amount: u64, out: &mut Vec<u8>) -> Option<()> {
        out.clone_from(&self.bytes);
        self.numbers.iter().try_for_each(|(form, at)| form.add(out, *at, amount))
    }
}

/// Consecutive passes through the input, with a pattern for each of its commands.
#[derive(Clone)]
pub(super) struct Stretch {
    pub(super) passes: Range<u64>,
    /// What each pass adds to the numbers.
    step: u64,
    patterns: Vec<Pattern>,
}

impl Stretch {
    /// The first pass among `passes` in whose `text` a number may need more room, or else their end.
    pub(super) fn end(passes: &Range<u64>, text: impl Fn(u64) -> Vec<u8>) -> u64 {
        let first = widths(&text(passes.start));
        let mut same = passes.start;
        let mut end = passes.end;
        while end - same > 1 {
            let middle = same.midpoint(end);
            if widths(&text(middle)) == first {
                same = middle;
            } else {
                end = middle;
            }
        }
        end
    }

    /// The passes to encode for [`Self::fit`], in order. They are irregular, so that they miss no cycle.
    pub(super) fn probes(passes: &Range<u64>) -> Vec<u64> {
        let count = passes.end - passes.start;
        if count <= PROBES {
            return passes.clone().collect();
        }
        let scattered =
            (3..PROBES).map(|at| (at.pow(3).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 8) % count);
        let offsets = [0, 1, count - 1].into_iter().chain(scattered);
        let mut all: Vec<_> = offsets.map(|offset| passes.start + offset).collect();
        all.sort_unstable();
        all
    }

    /// `None` if the encoded passes differ in more than their numbers, or in numbers of another form.
    pub(super) fn fit(
        passes: Range<u64>,
        step: u64,
        probes: &[(u64, Vec<Vec<u8>>)],
    ) -> Option<Self> {
        let (_, first) = probes.first()?;
        let mut patterns = Vec::new();
        for (line, bytes) in first.iter().enumerate() {
            let mut own = Vec::new();
            for (pass, commands) in probes {
                own.push(((pass - passes.start) * step, commands.get(line)?.as_slice()));
            }
            patterns.push(Pattern::fit(bytes, &own)?);
        }
        Some(Self { passes, step, patterns })
    }
}

/// A sum that rises whenever a number of the text outgrows its digits, a varint or an integer type.
fn widths(text: &[u8]) -> usize {
    let width = |digits: &[u8]| {
        let number =
            str::from_utf8(digits).ok().and_then(|it| it.parse().ok()).unwrap_or(u128::MAX);
        let bits = (u128::BITS - number.leading_zeros()) as usize;
        let types = [7, 8, 15, 16, 31, 32, 63, 64].partition_point(|it| *it < bits);
        digits.len() + bits.div_ceil(7) + bits / 7 + types
    };
    text.split(|byte| !byte.is_ascii_digit()).filter(|it| !it.is_empty()).map(width).sum()
}

/// The commands of a run, in the order in which its sessions take turns at sending them.
#[derive(Clone, Default)]
pub struct Commands {
    /// Only one of these two has any.
    listed: Vec<Vec<u8>>,
    stretches: Vec<Stretch>,
    /// How many passes are under way at once, each in its own session.
    copies: usize,
    count: usize,
    made: Vec<u8>,
}

impl From<Vec<Vec<u8>>> for Commands {
    fn from(listed: Vec<Vec<u8>>) -> Self {
        Self { count: listed.len(), listed, ..Self::default() }
    }
}

impl Commands {
    /// The stretches start at pass 0, have no gaps, and have equally many patterns.
    pub(super) fn of_stretches(stretches: Vec<Stretch>, copies: usize) -> Self {
        let whole =
            |last: &Stretch| last.passes.end as usize / copies * copies * last.patterns.len();
        Self { count: stretches.last().map_or(0, whole), stretches, copies, ..Self::default() }
    }

    #[inline]
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    #[inline]
    pub fn get(&mut self, place: usize) -> Option<&[u8]> {
        let Some(first) = self.stretches.first() else {
            return self.listed.get(place).map(Vec::as_slice);
        };
        let lines = first.patterns.len();
        let own = place / self.copies;
        let pass = (own / lines * self.copies + place % self.copies) as u64;
        let stretch =
            self.stretches.get(self.stretches.partition_point(|it| it.passes.end <= pass))?;
        let amount = (pass - stretch.passes.start) * stretch.step;
        stretch.patterns[own % lines].write(amount, &mut self.made)?;
        Some(&self.made)
    }

    /// The mean size. With patterns, it is that in the last pass.
    #[must_use]
    pub fn mean_bytes(&self) -> usize {
        let patterns = self.stretches.last().map_or(&[][..], |last| &last.patterns[..]);
        let all = self.listed.iter().chain(patterns.iter().map(|it| &it.bytes));
        all.map(Vec::len).sum::<usize>() / (self.listed.len() + patterns.len()).max(1)
    }

    #[must_use]
    pub fn into_list(mut self) -> Vec<Vec<u8>> {
        (0..self.count).map_while(|place| self.get(place).map(<[u8]>::to_vec)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: u64 = 3;
    const PASSES: u64 = 40_000;

    fn varint(number: u64) -> Vec<u8> {
        match number {
            ..128 => vec![number as u8],
            _ => [vec![number as u8 | 0x80], varint(number >> 7)].concat(),
        }
    }

    fn fitted(encode: impl Fn(u64) -> Vec<u8>) -> Option<Commands> {
        let mut stretches = Vec::new();
        let mut start = 0;
        while start < PASSES {
            let end = Stretch::end(&(start..PASSES), |pass| (pass * STEP).to_string().into_bytes());
            let probes = Stretch::probes(&(start..end)).into_iter();
            let probes: Vec<_> = probes.map(|pass| (pass, vec![encode(pass * STEP)])).collect();
            stretches.push(Stretch::fit(start..end, STEP, &probes)?);
            start = end;
        }
        Some(Commands::of_stretches(stretches, 1))
    }

    #[test]
    fn patterns_equal_the_encoder_for_each_number_in_each_form() {
        let encode = |n: u64| {
            let fixed = [n.to_le_bytes(), n.to_be_bytes()].concat();
            [varint(n), varint(2 * n), format!("{n:<14}{n}").into_bytes(), fixed].concat()
        };
        let made = fitted(encode).unwrap().into_list();
        assert!(made.into_iter().eq((0..PASSES).map(|pass| encode(pass * STEP))));
    }

    #[test]
    fn floats_and_derived_bytes_have_no_pattern() {
        assert!(fitted(|n| (n as f64).to_le_bytes().to_vec()).is_none());
        assert!(fitted(|n| [varint(n), vec![(n % 4) as u8]].concat()).is_none());
    }
}
