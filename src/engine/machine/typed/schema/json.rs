//! The rules by which JSON is read, for a schema (`encode`) and for Rust types (`deserialize`).
//!
//! Values stay JSON text until their type is known, so no number passes through a float.

use core::fmt::{self, Display};
use core::str::FromStr;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

const JSON_BYTES_MAX: usize = 16 << 20;
/// From here on, a 64-bit float does not hold every integer.
const EXACT_FLOAT_END: u64 = 1 << 53;

pub(super) const FIELD_MISSING: &str = "the field is missing";
pub(super) const FIELD_REPEATED: &str = "the field is repeated";
pub(super) const KEY_REPEATED: &str = "the key is repeated";
pub(super) const VALUE_MISSING: &str = "the variant's value is missing";

/// Checks the size and the syntax, and removes a byte order mark and the surrounding white space.
pub(super) fn parse(json: &str) -> Result<&str, String> {
    if json.len() > JSON_BYTES_MAX {
        return Err(format!("the JSON has {} bytes; the limit is {JSON_BYTES_MAX}", json.len()));
    }
    let json = json.strip_prefix('\u{FEFF}').unwrap_or(json);
    serde_json::from_str(json).map(RawValue::get).map_err(|error| {
        let (line, column) = (error.line().saturating_sub(1), error.column().saturating_sub(1));
        let rest = json.lines().nth(line).and_then(|text| text.get(column..));
        let (text, hint) = (format!("expected JSON: {error}"), hint(rest.unwrap_or_default()));
        match line {
            0 => text.replace(" at line 1 column ", " at column ") + hint,
            _ => format!("{text} of the message{hint}"),
        }
    })
}

/// Names what people often write and JSON lacks, by the text at which the syntax fails.
fn hint(rest: &str) -> &'static str {
    match rest.as_bytes() {
        [b'#', ..] | [b'/', b'/' | b'*', ..] => "; JSON has no comments",
        [b'`', ..] => "; remove the Markdown code fence",
        [b'}' | b']', ..] => "; look for a comma or a missing value before this bracket",
        [b'\'' | b'A'..=b'Z', ..] => "; strings, also NaN and Infinity, need double quotes",
        _ => "",
    }
}

pub(super) fn read<'a, T: Deserialize<'a>>(json: &'a str, wanted: &str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|_| expected(wanted, json))
}

/// Reads a string. A number in its place is usually a decimal that the service stores as text.
pub(super) fn string(json: &str) -> Result<String, String> {
    read(json, "a Unicode string").map_err(|error| match json.as_bytes() {
        [b'-' | b'0'..=b'9', ..] => format!("{error}; put the number in double quotes"),
        _ => error,
    })
}

pub(super) fn expected(wanted: &str, json: &str) -> String {
    let lines: Vec<_> = json.lines().take(60).map(str::trim).collect();
    format!("expected {wanted}, found {:.60}", lines.join(" "))
}

/// The error for a field or a variant that is not among `names`.
pub(super) fn unknown(noun: &str, name: &str, names: &[&str]) -> String {
    format!("unknown {noun} \"{name:.60}\"; expected one of {}", names.join(", "))
}

/// Reads a decimal string, or a number whose value is whole, such as `10`, `10.0` or `1e1`.
pub(super) fn integer<T: FromStr + Display>(json: &str, [min, max]: [T; 2]) -> Result<T, String> {
    json.trim_matches('"').parse().or_else(|_| {
        let wrong = || expected(&format!("an integer from {min} to {max}"), json);
        let number = whole(json).ok_or_else(wrong)?;
        let value = number.to_string().parse().map_err(|_| wrong())?;
        if number.unsigned_abs() >= EXACT_FLOAT_END.into() {
            let why = "a float of this size may have been rounded, so write only digits";
            return Err(format!("{}; {why}", wrong()));
        }
        Ok(value)
    })
}

/// Refuses an integer without quotes that a 64-bit float may have rounded.
pub(super) fn require_quotes_if_large(json: &str) -> Result<(), String> {
    // Only a number beyond `i128` is an integer and has no value here.
    if json.starts_with('"')
        || whole(json).is_some_and(|it| it.unsigned_abs() < EXACT_FLOAT_END.into())
    {
        return Ok(());
    }
    Err(format!(
        "{json:.60} may have been rounded; put an integer of 2^53 or more in double quotes"
    ))
}

/// The exact value of a JSON number, if it is whole and fits.
fn whole(json: &str) -> Option<i128> {
    let (mantissa, exponent) = json.split_once(['e', 'E']).unwrap_or((json, "0"));
    let (units, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [units, fraction].concat();
    let significant = digits.trim_end_matches('0');
    if matches!(significant, "" | "-") {
        return Some(0);
    }
    let point = units.len().checked_add_signed(exponent.parse().ok()?)?;
    let zeros = point.checked_sub(significant.len())?;
    significant.parse::<i128>().ok()?.checked_mul(10_i128.checked_pow(zeros.try_into().ok()?)?)
}

pub(super) fn float<T: FromStr + Copy>(json: &str, finite: fn(T) -> bool) -> Result<T, String> {
    let number = match json.trim_matches('"') {
        word @ ("NaN" | "Infinity" | "-Infinity") => word.parse().ok(),
        digits => digits.parse().ok().filter(|number| finite(*number)),
    };
    number.ok_or_else(|| expected(&format!("a {}-bit float", 8 * size_of::<T>()), json))
}

/// Reads an array, which must have `length` values if that is given.
pub(super) fn array(json: &str, length: Option<usize>) -> Result<Vec<&RawValue>, String> {
    let items: Vec<_> = read(json, "an array")?;
    match length.filter(|length| *length != items.len()) {
        Some(length) => Err(format!("expected {length} values, found {}", items.len())),
        None => Ok(items),
    }
}

/// Reads the name of a variant, and its value if it has one.
pub(super) fn variant(json: &str) -> Result<(String, Option<&str>), String> {
    let wanted = "a variant's name, or an object with that name as its only key";
    if json.starts_with('"') {
        return Ok((read(json, wanted)?, None));
    }
    let entries = <[_; 1]>::try_from(read::<Entries<'_, String>>(json, wanted)?.0);
    let [(name, contents)] = entries.map_err(|_| expected(wanted, json))?;
    Ok((name, Some(contents.get())))
}

/// Which form of a changed message the JSON asks for.
pub(crate) enum Form<'a> {
    /// The JSON names no form, so the first that fits is taken.
    Any,
    /// It names a form inside the old one, which therefore gets all of it.
    Older,
    /// It names the new form, and has this value for it.
    New(&'a str),
}

/// Reads `{"@v2": …}`, which names the form that version 2 introduces. `newest` is the version of
/// the message's newest form.
pub(crate) fn named_form(text: &str, newest: u32) -> Result<Form<'_>, String> {
    let named = parse(text)
        .and_then(variant)
        .ok()
        .and_then(|(name, value)| Some((name.strip_prefix("@v")?.parse::<u32>().ok()?, value?)));
    match named {
        None => Ok(Form::Any),
        Some((version, value)) if version == newest => Ok(Form::New(value)),
        Some((version, _)) if version < newest => Ok(Form::Older),
        Some((version, _)) => {
            Err(format!("the message has no form \"@v{version}\"; expected \"@v{newest}\""))
        }
    }
}

/// An object's entries in order. A map would hide repeated keys.
pub(super) struct Entries<'a, K = String>(pub(super) Vec<(K, &'a RawValue)>);

impl<'a, K: Deserialize<'a>> Deserialize<'a> for Entries<'a, K> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'a, K: Deserialize<'a>> Visitor<'a> for Entries<'a, K> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(entry) = map.next_entry()? {
            self.0.push(entry);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_in_place_of_a_string_is_refused_with_advice() {
        assert_eq!(string(r#""1.5""#).unwrap(), "1.5");
        for number in ["1.5", "-2"] {
            let advice = format!("found {number}; put the number in double quotes");
            assert_eq!(string(number).unwrap_err(), format!("expected a Unicode string, {advice}"));
        }
        assert_eq!(string("true").unwrap_err(), "expected a Unicode string, found true");
    }
}
