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
}

/// The other methods of an implementation that defines `append_to_buffer`.
macro_rules! other_methods {
    ($this:ident => $may_have_separator:expr) => {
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

impl FieldValue for [u8] {
    other_methods!(self => true);

    #[inline(always)]
    fn append_to_buffer(&self, out: &mut Buffer) {
        out.extend_from_slice(self);
    }
}

impl FieldValue for str {
    other_methods!(self => true);

    #[inline(always)]
    fn append_to_buffer(&self, out: &mut Buffer) {
        out.extend_from_slice(self.as_bytes());
    }
}

impl FieldValue for String {
    other_methods!(self => true);

    fn append_to_buffer(&self, out: &mut Buffer) {
        out.extend_from_slice(self.as_bytes());
    }
}

impl FieldValue for char {
    other_methods!(self => *self == char::from(SOH));

    #[inline]
    fn append_to_buffer(&self, out: &mut Buffer) {
        if self.is_ascii() {
            out.extend_from_slice(&[*self as u8]);
        } else {
            out.extend_from_slice(self.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
}

macro_rules! integers {
    ($($type:ty),+) => {$(
        impl FieldValue for $type {
            other_methods!(self => false);

            fn append_to_buffer(&self, out: &mut Buffer) {
                out.extend_from_slice(itoa::Buffer::new().format(*self).as_bytes());
            }
        }
    )+};
}

integers!(i32, i64, u32, u64, usize);

impl FieldValue for Decimal {
    other_methods!(self => false);

    fn append_to_buffer(&self, out: &mut Buffer) {
        let (mut units, mut places) = (self.0.unsigned_abs(), usize::from(self.1));
        while places > 0 && units.is_multiple_of(10) {
            (units, places) = (units / 10, places - 1);
        }
        (self.0 < 0).then_some('-').append_to_buffer(out);
        let mut digits = itoa::Buffer::new();
        let digits = digits.format(units).as_bytes();
        let (whole, fraction) = digits.split_at(digits.len().saturating_sub(places));
        out.extend_from_slice(if whole.is_empty() { b"0" } else { whole });
        if places > 0 {
            out.extend_from_slice(b".");
            for _ in fraction.len()..places {
                out.extend_from_slice(b"0");
            }
            out.extend_from_slice(fraction);
        }
    }
}

/// UTC, in milliseconds.
impl FieldValue for Timestamp {
    other_methods!(self => false);

    #[inline]
    fn append_to_buffer(&self, out: &mut Buffer) {
        out.extend_from_slice(&time_text(*self));
    }
}

impl<T: FieldValue + ?Sized> FieldValue for &T {
    other_methods!(self => (**self).may_have_separator());

    #[inline(always)]
    fn append_to_buffer(&self, out: &mut Buffer) {
        (**self).append_to_buffer(out);
    }
}

impl<T: FieldValue> FieldValue for Option<T> {
    other_methods!(self => self.as_ref().is_some_and(T::may_have_separator));

    #[inline]
    fn append_to_buffer(&self, out: &mut Buffer) {
        if let Some(value) = self {
            value.append_to_buffer(out);
        }
    }
}

impl<A: FieldValue, B: FieldValue> FieldValue for (A, B) {
    other_methods!(self => self.0.may_have_separator() || self.1.may_have_separator());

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
    let (sign, whole, fraction) = float(text)?;
    let kept = fraction.iter().chain(core::iter::repeat(&b'0')).take(places.into());
    let exact = fraction.iter().skip(places.into()).all(|&digit| digit == b'0');
    Some(sign * digits(whole.iter().chain(kept)).filter(|_| exact)?)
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
