//! Reads and writes the values of fields, without allocating.

use jiff::civil::{Date, Time};
use jiff::tz::Offset;
use smallvec::SmallVec;

use crate::types::Timestamp;

/// Ordinary messages fit on the stack.
pub(crate) type Buffer = SmallVec<[u8; 512]>;

/// What [`Outgoing::field`](super::Outgoing::field) can write. A pair writes both of its parts.
pub trait FieldValue {
    #[doc(hidden)]
    fn append(&self, out: &mut Buffer);
}

/// A fixed-point number: `Decimal(12_500, 4)` is written as `1.25`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Decimal(pub i64, pub u8);

impl FieldValue for [u8] {
    fn append(&self, out: &mut Buffer) {
        out.extend_from_slice(self);
    }
}

impl FieldValue for str {
    fn append(&self, out: &mut Buffer) {
        out.extend_from_slice(self.as_bytes());
    }
}

impl FieldValue for String {
    fn append(&self, out: &mut Buffer) {
        self.as_str().append(out);
    }
}

impl FieldValue for char {
    fn append(&self, out: &mut Buffer) {
        self.encode_utf8(&mut [0; 4]).append(out);
    }
}

macro_rules! integers {
    ($($type:ty),+) => {$(
        impl FieldValue for $type {
            fn append(&self, out: &mut Buffer) {
                itoa::Buffer::new().format(*self).append(out);
            }
        }
    )+};
}

integers!(i32, i64, u32, u64, usize);

impl FieldValue for Decimal {
    fn append(&self, out: &mut Buffer) {
        let (mut units, mut places) = (self.0.unsigned_abs(), usize::from(self.1));
        while places > 0 && units.is_multiple_of(10) {
            (units, places) = (units / 10, places - 1);
        }
        (self.0 < 0).then_some('-').append(out);
        padded(units, places + 1, out);
        if places > 0 {
            out.insert(out.len() - places, b'.');
        }
    }
}

/// UTC, in milliseconds.
impl FieldValue for Timestamp {
    fn append(&self, out: &mut Buffer) {
        let millis = self.0 / 1_000_000;
        let instant = jiff::Timestamp::from_millisecond(millis.cast_signed());
        let date = Offset::UTC.to_datetime(instant.expect("64 bits end in the year 2554")).date();
        let [year, month, day] = [date.year(), date.month().into(), date.day().into()]
            .map(|part| u64::from(part.unsigned_abs()));
        (year * 10_000 + month * 100 + day).append(out);
        let seconds = millis / 1000;
        for (sign, part) in
            [(b'-', seconds / 3600 % 24), (b':', seconds / 60 % 60), (b':', seconds % 60)]
        {
            out.extend_from_slice(&[sign, b'0' + (part / 10) as u8, b'0' + (part % 10) as u8]);
        }
        out.push(b'.');
        padded(millis % 1000, 3, out);
    }
}

impl<T: FieldValue + ?Sized> FieldValue for &T {
    fn append(&self, out: &mut Buffer) {
        (**self).append(out);
    }
}

impl<T: FieldValue> FieldValue for Option<T> {
    fn append(&self, out: &mut Buffer) {
        if let Some(value) = self {
            value.append(out);
        }
    }
}

impl<A: FieldValue, B: FieldValue> FieldValue for (A, B) {
    fn append(&self, out: &mut Buffer) {
        self.0.append(out);
        self.1.append(out);
    }
}

pub(super) fn to_buffer(value: impl FieldValue) -> Buffer {
    let mut buffer = Buffer::new();
    value.append(&mut buffer);
    buffer
}

fn padded(number: u64, width: usize, out: &mut Buffer) {
    let mut digits = itoa::Buffer::new();
    let digits = digits.format(number);
    out.resize(out.len() + width.saturating_sub(digits.len()), b'0');
    digits.append(out);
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
