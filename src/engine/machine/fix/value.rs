//! Reads and writes the values of fields, without allocating.

use core::cell::Cell;

use jiff::civil::{Date, Time};
use jiff::tz::Offset;
use smallvec::SmallVec;

pub(crate) use super::buffer::Buffer;
use super::wire::SOH;
use quorate_base::types::Timestamp;

/// What [`Outgoing::field`](super::Outgoing::field) can write. A pair writes both of its parts.
pub trait FieldValue {
    #[doc(hidden)]
    fn append(&self, out: &mut SmallVec<[u8; 512]>);

    /// Like `append`, which only implementations outside this crate still need.
    #[doc(hidden)]
    fn append_to_buffer(&self, out: &mut Buffer) {
        let mut bytes = SmallVec::new();
        self.append(&mut bytes);
        out.extend_from_slice(&bytes);
    }

    /// False if the value is known to have no field separator.
    #[doc(hidden)]
    #[inline]
    fn may_have_separator(&self) -> bool {
        true
    }

    /// Whether the value is empty, if that is known without writing it.
    #[doc(hidden)]
    #[inline]
    fn is_known_empty(&self) -> Option<bool> {
        None
    }
}

/// The other methods of an implementation that defines `append_to_buffer`.
macro_rules! other_methods {
    ($this:ident => $may_have_separator:expr, $is_empty:expr) => {
        #[inline]
        fn is_known_empty(&$this) -> Option<bool> {
            $is_empty
        }

        fn append(&self, out: &mut SmallVec<[u8; 512]>) {
            out.extend_from_slice(&to_buffer(self));
        }

        #[inline]
        fn may_have_separator(&$this) -> bool {
            $may_have_separator
        }
    };
}

/// A fixed-point number: `Decimal(12_500, 4)` is written as `1.25`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Decimal(pub i64, pub u8);

impl Decimal {
    /// Reads a field's value with this many places, unless that would round or overflow.
    #[must_use]
    pub fn parse(text: &[u8], places: u8) -> Option<Self> {
        Some(Self(decimal(text, places)?, places))
    }
}

impl FieldValue for [u8] {
    other_methods!(self => true, Some(self.is_empty()));

    #[inline(always)]
    fn append_to_buffer(&self, out: &mut Buffer) {
        out.extend_from_slice(self);
    }
}

impl FieldValue for str {
    other_methods!(self => true, Some(self.is_empty()));

    #[inline(always)]
    fn append_to_buffer(&self, out: &mut Buffer) {
        out.extend_from_slice(self.as_bytes());
    }
}

impl FieldValue for String {
    other_methods!(self => true, Some(self.is_empty()));

    fn append_to_buffer(&self, out: &mut Buffer) {
        out.extend_from_slice(self.as_bytes());
    }
}

impl FieldValue for char {
    other_methods!(self => *self == char::from(SOH), Some(false));

    #[inline]
    fn append_to_buffer(&self, out: &mut Buffer) {
        if self.is_ascii() {
            out.extend_from_slice(&[*self as u8]);
        } else {
            out.extend_from_slice(self.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
}

/// Eight digits of a number below 10^8, each as a byte from 0 to 9. The first is the lowest byte.
#[inline(always)]
fn eight_digits(number: u64) -> u64 {
    // Each step divides all lanes of the word at once, by a multiplication and a shift.
    let fours = (number / 10_000) | ((number % 10_000) << 32);
    let hundreds = (fours.wrapping_mul(10_486) >> 20) & 0x7F_0000_007F;
    let twos = hundreds | (fours.wrapping_sub(hundreds.wrapping_mul(100)) << 16);
    let tens = (twos.wrapping_mul(103) >> 10) & 0x000F_000F_000F_000F;
    tens | (twos.wrapping_sub(tens.wrapping_mul(10)) << 8)
}

#[inline(always)]
fn append_digits(digits: u64, count: u32, out: &mut Buffer) {
    out.extend_from_front(&(digits | u64::from_le_bytes([b'0'; 8])).to_le_bytes(), count as usize);
}

/// The digits of `eight_digits`, without the leading zeros.
#[inline(always)]
fn append_front(digits: u64, out: &mut Buffer) {
    let zero_bits = (digits | 1 << 56).trailing_zeros() & !7;
    append_digits(digits >> zero_bits, 8 - zero_bits / 8, out);
}

/// For each number below 1,000, its text without leading zeros, and then the length of that text.
static SMALL_NUMBERS: [[u8; 4]; 1000] = {
    let mut texts = [[0; 4]; 1000];
    let mut number = 0;
    while number < texts.len() {
        let [hundreds, tens, ones] = [
            b'0' + (number / 100) as u8,
            b'0' + (number / 10 % 10) as u8,
            b'0' + (number % 10) as u8,
        ];
        texts[number] = match number {
            ..10 => [ones, 0, 0, 1],
            10..100 => [tens, ones, 0, 2],
            _ => [hundreds, tens, ones, 3],
        };
        number += 1;
    }
    texts
};

#[inline(always)]
fn append_number(number: u64, out: &mut Buffer) {
    match usize::try_from(number).ok().and_then(|index| SMALL_NUMBERS.get(index)) {
        Some(text) => out.extend_from_front(text, text[3].into()),
        None => append_large(number, out),
    }
}

#[inline(never)]
fn append_large(number: u64, out: &mut Buffer) {
    const BASE: u64 = 100_000_000;
    if number < BASE {
        return append_front(eight_digits(number), out);
    } else if number < BASE * BASE {
        append_front(eight_digits(number / BASE), out);
    } else {
        append_number(number / (BASE * BASE), out); // at most 1,844
        append_digits(eight_digits(number / BASE % BASE), 8, out);
    }
    append_digits(eight_digits(number % BASE), 8, out);
}

/// The powers of ten whose fractions fit [`eight_digits`].
const UNITS: [u64; 9] = [1, 10, 100, 1000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];

macro_rules! integers {
    ($($type:ty),+) => {$(
        impl FieldValue for $type {
            other_methods!(self => false, Some(false));

            #[inline]
            fn append_to_buffer(&self, out: &mut Buffer) {
                let number = *self as i128;
                (number < 0).then_some('-').append_to_buffer(out);
                append_number(number.unsigned_abs() as u64, out);
            }
        }
    )+};
}

integers!(i32, i64, u32, u64, usize);

impl FieldValue for Decimal {
    other_methods!(self => false, Some(false));

    #[inline(always)]
    fn append_to_buffer(&self, out: &mut Buffer) {
        let units = self.0.unsigned_abs();
        let places = usize::from(self.1);
        (self.0 < 0).then_some('-').append_to_buffer(out);
        let Some(&unit) = UNITS.get(places) else { return append_fine(units, self.1.into(), out) };
        append_number(units / unit, out);
        let fraction = units % unit;
        if fraction != 0 {
            append_fraction(fraction.wrapping_mul(UNITS[8 - places]), out);
        }
    }
}

/// Writes a point and eight places, without the trailing zeros.
#[inline(never)]
fn append_fraction(fraction: u64, out: &mut Buffer) {
    let digits = eight_digits(fraction);
    out.extend_from_slice(b".");
    append_digits(digits, 8 - digits.leading_zeros() / 8, out);
}

/// Writes a decimal with more than eight places.
#[inline(never)]
fn append_fine(units: u64, places: u32, out: &mut Buffer) {
    let unit = 10_u64.checked_pow(places);
    let (whole, mut fraction) = unit.map_or((0, units), |unit| (units / unit, units % unit));
    append_number(whole, out);
    if fraction == 0 {
        return;
    }
    out.extend_from_slice(b".");
    for _ in fraction.ilog10() + 1..places {
        out.extend_from_slice(b"0");
    }
    while fraction.is_multiple_of(10) {
        fraction /= 10;
    }
    append_number(fraction, out);
}

/// UTC, in milliseconds.
impl FieldValue for Timestamp {
    other_methods!(self => false, Some(false));

    #[inline]
    fn append_to_buffer(&self, out: &mut Buffer) {
        out.extend_from_slice(&time_text(*self));
    }
}

impl<T: FieldValue + ?Sized> FieldValue for &T {
    other_methods!(self => (**self).may_have_separator(), (**self).is_known_empty());

    #[inline(always)]
    fn append_to_buffer(&self, out: &mut Buffer) {
        (**self).append_to_buffer(out);
    }
}

impl<T: FieldValue> FieldValue for Option<T> {
    other_methods!(
        self => self.as_ref().is_some_and(T::may_have_separator),
        self.as_ref().map_or(Some(true), T::is_known_empty)
    );

    #[inline]
    fn append_to_buffer(&self, out: &mut Buffer) {
        if let Some(value) = self {
            value.append_to_buffer(out);
        }
    }
}

impl<A: FieldValue, B: FieldValue> FieldValue for (A, B) {
    other_methods!(self => self.0.may_have_separator() || self.1.may_have_separator(), None);

    #[inline(always)]
    fn append_to_buffer(&self, out: &mut Buffer) {
        self.0.append_to_buffer(out);
        self.1.append_to_buffer(out);
    }
}

#[inline]
pub(super) fn to_buffer(value: impl FieldValue) -> Buffer {
    let mut buffer = Buffer::new();
    value.append_to_buffer(&mut buffer);
    buffer
}

/// The last two decimal digits.
#[inline(always)]
pub(super) fn two_digits(number: u32) -> [u8; 2] {
    [b'0' + (number / 10 % 10) as u8, b'0' + (number % 10) as u8]
}

thread_local! {
    /// The millisecond that this thread has written last, and its text. No time has the initial number.
    static LAST_TIME: Cell<(u64, [u8; 21])> = const { Cell::new((u64::MAX, [0; 21])) };
}

/// A `UTCTimestamp` in milliseconds. A busy thread writes the same one many times.
pub(super) fn time_text(time: Timestamp) -> [u8; 21] {
    let (millisecond, (last, mut text)) = (time.0 / 1_000_000, LAST_TIME.get());
    if millisecond != last {
        text = calendar_text(millisecond);
        LAST_TIME.set((millisecond, text));
    }
    text
}

#[inline(never)]
fn calendar_text(millisecond: u64) -> [u8; 21] {
    let instant = jiff::Timestamp::from_second((millisecond / 1000).cast_signed());
    let civil = Offset::UTC.to_datetime(instant.expect("64 bits end in the year 2554"));
    let year = u32::from(civil.year().unsigned_abs());
    let millis = (millisecond % 1000) as u32;
    let part = |part: i8| two_digits(part.unsigned_abs().into());
    let mut text = *b"YYYYMMDD-hh:mm:ss.fff";
    text[..2].copy_from_slice(&two_digits(year / 100));
    text[2..4].copy_from_slice(&two_digits(year));
    text[4..6].copy_from_slice(&part(civil.month()));
    text[6..8].copy_from_slice(&part(civil.day()));
    text[9..11].copy_from_slice(&part(civil.hour()));
    text[12..14].copy_from_slice(&part(civil.minute()));
    text[15..17].copy_from_slice(&part(civil.second()));
    text[18] = b'0' + (millis / 100) as u8;
    text[19..].copy_from_slice(&two_digits(millis));
    text
}

/// A digit or a letter as text. A constant needs no check that it is UTF-8.
#[inline(always)]
pub(super) fn one_character(character: u8) -> Option<&'static str> {
    const ALL: &str =
        "0123456789:;<=>?@ABCDEFGHIJKLMNOPQRSTUVWXYZ[\\]^_`abcdefghijklmnopqrstuvwxyz";
    let at = usize::from(character.wrapping_sub(b'0'));
    ALL.get(at..at + 1)
}

/// A value as text, if it is UTF-8.
#[inline]
pub(super) fn text(bytes: &[u8]) -> Option<&str> {
    match *bytes {
        [character @ b'0'..=b'z'] => one_character(character),
        _ => str::from_utf8(bytes).ok(),
    }
}

/// Decimal digits for a number below 2^63, so that counting on from it cannot overflow.
pub(crate) fn number(text: &[u8]) -> Option<u64> {
    digits(text.iter()).filter(|_| !text.is_empty()).map(i64::cast_unsigned)
}

fn digits<'a>(mut text: impl Iterator<Item = &'a u8>) -> Option<i64> {
    text.try_fold(0_i64, |sum, &byte| {
        sum.checked_mul(10)?.checked_add(char::from(byte).to_digit(10)?.into())
    })
}

pub(super) fn integer(text: &[u8]) -> Option<i64> {
    let (sign, text) = split_sign(text);
    Some(sign * number(text)?.cast_signed())
}

fn split_sign(text: &[u8]) -> (i64, &[u8]) {
    text.strip_prefix(b"-").map_or((1, text), |rest| (-1, rest))
}

pub(super) fn split_once(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = text.iter().position(|&byte| byte == separator)?;
    Some((&text[..at], &text[at + 1..]))
}

/// The sign, and the digits before and after the point.
pub(super) fn float(text: &[u8]) -> Option<(i64, &[u8], &[u8])> {
    let (sign, text) = split_sign(text);
    let (whole, fraction) = split_once(text, b'.').unwrap_or((text, &[]));
    let valid = whole.iter().chain(fraction).all(u8::is_ascii_digit);
    (valid && whole.len() + fraction.len() > 0).then_some((sign, whole, fraction))
}

pub(super) fn decimal(text: &[u8], places: u8) -> Option<i64> {
    let (sign, text) = split_sign(text);
    let push = |units: i64, byte: u8| {
        let digit = Some(byte.wrapping_sub(b'0')).filter(|digit| *digit < 10)?;
        units.checked_mul(10)?.checked_add(digit.into())
    };
    let mut bytes = text.iter().copied();
    let mut units = bytes.by_ref().take_while(|byte| *byte != b'.').try_fold(0, push)?;
    for _ in 0..places {
        units = push(units, bytes.next().unwrap_or(b'0'))?;
    }
    (bytes.all(|byte| byte == b'0') && !matches!(text, b"" | b".")).then_some(sign * units)
}

pub(super) fn date(text: &[u8]) -> Option<Date> {
    let all = number(text).filter(|_| text.len() == 8)?;
    Date::new((all / 10_000) as i16, (all / 100 % 100) as i8, (all % 100) as i8).ok()
}

/// FIX 4.4 allows only milliseconds, but engines also send finer times.
pub(super) fn time(text: &[u8]) -> Option<Time> {
    let (clock, fraction) = split_once(text, b'.').unwrap_or((text, b"000"));
    let [_, _, b':', _, _, b':', _, _] = clock else { return None };
    let part = |at: usize| number(&clock[at..at + 2]).map(|part| part as i8);
    let units = number(fraction).filter(|_| matches!(fraction.len(), 3 | 6 | 9 | 12))?;
    let nanos = units * 10_u64.pow(12 - fraction.len() as u32) / 1000;
    let second = part(6).filter(|&second| second <= 60)?.min(59); // 60 is a leap second
    Time::new(part(0)?, part(3)?, second, nanos as i32).ok()
}

/// A time outside the range of [`Timestamp`] becomes the nearest one inside.
pub(super) fn timestamp(text: &[u8]) -> Option<Timestamp> {
    let (day, clock) = split_once(text, b'-')?;
    let instant = Offset::UTC.to_timestamp(date(day)?.to_datetime(time(clock)?));
    let nanos = instant.unwrap_or(jiff::Timestamp::MAX).as_nanosecond();
    Some(Timestamp(nanos.max(0).try_into().unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fix::Outgoing;

    #[test]
    fn numbers_are_written_as_the_standard_library_does() {
        let around_powers = (0..20).flat_map(|power| [0, 1].map(|less| 10_u64.pow(power) - less));
        let spread = (0..20_000_u64).map(|n| n.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (n % 64));
        for number in around_powers.chain(spread).chain(0..10_000).chain([u64::MAX]) {
            assert_eq!(text(number), number.to_string());
            assert_eq!(text(number.cast_signed()), number.cast_signed().to_string());
        }
        let long = "x".repeat(508);
        assert_eq!(text((&long, (12, 3_456))), long + "123456");
    }

    #[test]
    fn text_of_one_byte_is_that_of_the_standard_library() {
        for byte in 0..=u8::MAX {
            assert_eq!(super::text(&[byte]), str::from_utf8(&[byte]).ok());
        }
    }

    fn text(value: impl FieldValue) -> String {
        let mut released = SmallVec::new();
        value.append(&mut released);
        assert_eq!(*released, *to_buffer(value));
        String::from_utf8(released.to_vec()).unwrap()
    }

    #[test]
    fn any_message_type_is_written_as_a_field() {
        let types = [("8", "35=8\x01"), ("AE", "35=AE\x01"), ("\x01", "35= \x01"), ("", "")];
        for (kind, expected) in types {
            assert_eq!(Outgoing::new(kind).as_bytes(), expected.as_bytes());
        }
    }

    #[test]
    fn decimals_have_no_needless_zeros() {
        let values = [(0, 4), (12_500, 4), (-5, 3), (1200, 2), (1200, 0), (15, 2), (i64::MIN, 20)];
        assert_eq!(
            values.map(|(units, places)| text(Decimal(units, places))),
            ["0", "1.25", "-0.005", "12", "1200", "0.15", "-0.09223372036854775808"]
        );
    }

    #[test]
    fn decimals_of_all_sizes_are_written_as_the_standard_library_does_and_read_back() {
        for step in 0..20_000_u64 {
            let units = (step.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (1 + step % 63)) / 100
                * 10_u64.pow(step as u32 % 3);
            let places = (step % 13) as usize;
            let unit = 10_u64.pow(places as u32);
            let padded = format!("-{}.{:0places$}", units / unit, units % unit);
            let value = Decimal(-units.cast_signed(), places as u8);
            let expected = padded.trim_end_matches('0').trim_end_matches('.');
            assert_eq!(text(value), if units == 0 { "0" } else { expected });
            assert_eq!(Decimal::parse(padded.as_bytes(), value.1), Some(value));
        }
    }

    #[test]
    fn times_are_written_as_the_calendar_library_writes_them() {
        for nanos in (0..=1000).map(|step| u64::MAX / 1000 * step) {
            let instant = jiff::Timestamp::from_nanosecond(nanos.into()).unwrap();
            assert_eq!(text(Timestamp(nanos)), instant.strftime("%Y%m%d-%H:%M:%S%.3f").to_string());
        }
    }

    #[test]
    fn time_is_right_whichever_was_written_before() {
        let steps = [
            (0, "00.000"),
            (999_999, "00.000"),
            (1_000_000, "00.001"),
            (1_001_000_000, "01.001"),
            (1_000_999_999, "01.000"),
            (1, "00.000"),
        ];
        for (nanos, seconds) in steps {
            assert_eq!(text(Timestamp(nanos)), format!("19700101-00:00:{seconds}"));
        }
    }

    #[test]
    fn no_value_adds_a_field_under_any_tag() {
        struct Own;

        impl FieldValue for Own {
            fn append(&self, out: &mut SmallVec<[u8; 512]>) {
                out.extend_from_slice(b"a\x01b");
            }
        }

        let mut message = Outgoing::new("8");
        message.field(9, Own).field(10, (1, Some('\x01'))).field(999, 'é').field(1000, -1);
        message.field(100, "").field(0, None::<u32>);
        assert_eq!(message.as_bytes(), "35=8\x019=a b\x0110=1 \x01999=é\x011000=-1\x01".as_bytes());
    }
}
