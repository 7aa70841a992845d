//! Parses, range-checks and prints single values.

use core::fmt;
use core::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use toml::de::DeValue;

use super::error::Rule;
use super::keys::ValueKind;
use super::paths;
use super::priority;
use super::units;
use crate::names::{BadEndpoint, Endpoint};
use quorate_base::limits::HOST_NAME_BYTES_MAX;

/// A valid value of a key.
#[derive(Clone, PartialEq, Debug)]
pub enum Value {
    /// Of [`ValueKind::Flag`].
    Flag(bool),
    /// Of [`ValueKind::Number`] and [`ValueKind::Bytes`].
    Number(u64),
    /// Of [`ValueKind::Identity`].
    Identity(u64),
    /// Of [`ValueKind::Probability`].
    Probability(f64),
    /// Of [`ValueKind::Word`] and [`ValueKind::Text`], and of [`ValueKind::Address`] with a DNS name.
    Text(String),
    /// Of [`ValueKind::Path`].
    Path(PathBuf),
    /// Of [`ValueKind::Address`] and [`ValueKind::MulticastAddress`].
    Address(SocketAddr),
    /// Of [`ValueKind::Interface`]; `None` is `auto`.
    Interface(Option<IpAddr>),
    /// Of [`ValueKind::Cpu`]; `None` is `any`.
    Cpu(Option<usize>),
}

/// The highest CPU number in the kernel's affinity mask.
pub(super) const CPU_MAX: u64 = 1023;

/// Converts a TOML value.
pub(super) fn from_file(takes: ValueKind, value: &DeValue<'_>) -> Result<Value, Rule> {
    match (takes, value) {
        (ValueKind::Flag, DeValue::Boolean(flag)) => Ok(Value::Flag(*flag)),
        (
            ValueKind::Number { .. } | ValueKind::Bytes { .. } | ValueKind::Cpu,
            DeValue::Integer(integer),
        ) => {
            let number = i128::from_str_radix(integer.as_str(), integer.radix());
            number_in_range(takes, number.map_err(|_| Rule::takes(takes))?)
        }
        (ValueKind::Probability, DeValue::Integer(integer)) => from_text(takes, integer.as_str()),
        (ValueKind::Probability, DeValue::Float(float)) => from_text(takes, float.as_str()),
        (_, DeValue::String(text)) => from_text(takes, text),
        _ => Err(Rule::takes(takes)),
    }
}

/// Parses the text of a variable, a flag or a value set by the program.
pub(super) fn from_text(takes: ValueKind, text: &str) -> Result<Value, Rule> {
    let wrong = || Rule::takes(takes);
    match takes {
        ValueKind::Flag => match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Ok(Value::Flag(true)),
            "false" | "no" | "off" | "0" => Ok(Value::Flag(false)),
            _ => Err(wrong()),
        },
        ValueKind::Number { unit: priority::UNIT, .. } => {
            priority::parse(text).map(|number| Value::Number(number.into())).map_err(|_| wrong())
        }
        ValueKind::Number { unit, .. } => {
            let number = text.parse().ok().or_else(|| Some(time_parser(unit)?(text).ok()?.into()));
            number_in_range(takes, number.ok_or_else(wrong)?)
        }
        ValueKind::Bytes { .. } => {
            number_in_range(takes, units::size(text).map_err(|_| wrong())?.into())
        }
        ValueKind::Probability => match text.parse::<f64>() {
            Ok(share) if (0.0..=1.0).contains(&share) => Ok(Value::Probability(share)),
            _ => Err(wrong()),
        },
        ValueKind::Word(words) => {
            let word = words.iter().find(|word| word.eq_ignore_ascii_case(text));
            word.map(|&word| Value::Text(word.into())).ok_or_else(wrong)
        }
        ValueKind::Identity => identity(text).map(Value::Identity).ok_or_else(wrong),
        ValueKind::Text(longest) => {
            let fits = (1..=longest).contains(&text.len());
            if fits && !text.chars().any(char::is_control) {
                Ok(Value::Text(text.into()))
            } else {
                Err(wrong())
            }
        }
        ValueKind::Path => {
            if text.is_empty() || text.contains('\0') {
                Err(wrong())
            } else {
                Ok(Value::Path(text.into()))
            }
        }
        ValueKind::Address | ValueKind::MulticastAddress => address(takes, text),
        ValueKind::Interface => match text.parse::<IpAddr>() {
            Ok(ip) if !ip.is_multicast() => Ok(Value::Interface(Some(ip))),
            _ if text.eq_ignore_ascii_case("auto") => Ok(Value::Interface(None)),
            _ => Err(wrong()),
        },
        ValueKind::Cpu if text.eq_ignore_ascii_case("any") => Ok(Value::Cpu(None)),
        ValueKind::Cpu => number_in_range(takes, text.parse().map_err(|_| wrong())?),
    }
}

fn number_in_range(takes: ValueKind, number: i128) -> Result<Value, Rule> {
    let (min, max) = match takes {
        ValueKind::Number { min, max, .. } | ValueKind::Bytes { min, max, .. } => (min, max),
        _ => (0, CPU_MAX),
    };
    let number = u64::try_from(number).ok().filter(|number| (min..=max).contains(number));
    let number = number.ok_or(Rule::takes(takes))?;
    match takes {
        ValueKind::Bytes { power_of_two: true, .. } if !number.is_power_of_two() => {
            Err(Rule::takes(takes))
        }
        ValueKind::Cpu => Ok(Value::Cpu(Some(number as usize))),
        _ => Ok(Value::Number(number)),
    }
}

/// The parser for a number of this unit, if it is a unit of time.
fn time_parser(unit: &str) -> Option<units::Parser> {
    match unit {
        "s" => Some(units::seconds),
        "ms" => Some(units::milliseconds),
        "us" => Some(units::microseconds),
        _ => None,
    }
}

fn identity(text: &str) -> Option<u64> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    let plain = (1..=16).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_hexdigit());
    plain.then(|| u64::from_str_radix(digits, 16).ok()).flatten().filter(|&number| number != 0)
}

fn address(takes: ValueKind, text: &str) -> Result<Value, Rule> {
    match text.parse::<SocketAddr>() {
        Ok(address)
            if address.port() != 0
                && !address.ip().is_unspecified()
                && address.ip().is_multicast() == (takes == ValueKind::MulticastAddress) =>
        {
            Ok(Value::Address(address))
        }
        Err(_) if takes == ValueKind::Address => match text.parse::<Endpoint>() {
            Ok(named) => Ok(Value::Text(named.to_string())),
            Err(BadEndpoint::Port | BadEndpoint::Host) => Err(Rule::takes(takes)),
            Err(error) => Err(Rule::Address(error)),
        },
        _ => Err(Rule::takes(takes)),
    }
}

/// Parses the address of a TCP listener, which may be that of all interfaces.
pub(super) fn listen_address(text: &str) -> Option<SocketAddr> {
    let address = text.trim().parse::<SocketAddr>().ok();
    address.filter(|at| at.port() != 0 && !at.ip().is_multicast())
}

/// Formats the value as TOML.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(flag) => write!(f, "{flag}"),
            Self::Number(number) => write!(f, "{number}"),
            Self::Identity(number) => write!(f, "\"{number:016x}\""),
            Self::Probability(share) => write!(f, "{share}"),
            Self::Text(text) => quoted(f, text),
            Self::Path(path) => quoted(f, &paths::literal(path)),
            Self::Address(address) => write!(f, "\"{address}\""),
            Self::Interface(Some(ip)) => write!(f, "\"{ip}\""),
            Self::Interface(None) => write!(f, "\"auto\""),
            Self::Cpu(Some(cpu)) => write!(f, "{cpu}"),
            Self::Cpu(None) => write!(f, "\"any\""),
        }
    }
}

/// Writes a TOML string.
fn quoted(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    write!(f, "{}", toml::Value::String(text.into()))
}

/// Describes the valid values.
impl fmt::Display for ValueKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Flag => write!(f, "true or false"),
            Self::Number { min, max, unit } => {
                let space = if unit.is_empty() { "" } else { " " };
                write!(f, "a whole number, {min} to {max}{space}{unit}")
            }
            Self::Bytes { min, max, power_of_two } => {
                let sort = if power_of_two { "a power of two" } else { "a size" };
                write!(f, "{sort}, {} to {}", Bytes(min), Bytes(max))
            }
            Self::Probability => write!(f, "a fraction, 0 to 1"),
            Self::Word(words) => {
                for (index, word) in words.iter().enumerate() {
                    let between = match index {
                        0 => "",
                        _ if index + 1 == words.len() => " or ",
                        _ => ", ",
                    };
                    write!(f, "{between}\"{word}\"")?;
                }
                Ok(())
            }
            Self::Identity => write!(f, "text of 1 to 16 hexadecimal digits, not all 0"),
            Self::Text(longest) => {
                write!(f, "text of 1 to {longest} bytes without control characters")
            }
            Self::Path => write!(f, "a path"),
            Self::Address => {
                write!(f, "a specific IP address and port, such as \"127.0.0.1:7000\"")?;
                write!(f, "; for members also \"name:port\" (up to {HOST_NAME_BYTES_MAX} bytes)")
            }
            Self::MulticastAddress => {
                write!(f, "\"ip:port\" of a multicast group, such as \"239.1.2.3:7000\"")
            }
            Self::Interface => write!(f, "an IP address of this host, or \"auto\""),
            Self::Cpu => write!(f, "the number of a CPU, 0 to {CPU_MAX}, or \"any\""),
        }
    }
}

/// Formats a size with the largest unit that divides it.
pub(super) struct Bytes(pub(super) u64);

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            n if n >= 1 << 40 && n.is_multiple_of(1 << 40) => write!(f, "{} TiB", n >> 40),
            n if n >= 1 << 30 && n.is_multiple_of(1 << 30) => write!(f, "{} GiB", n >> 30),
            n if n >= 1 << 20 && n.is_multiple_of(1 << 20) => write!(f, "{} MiB", n >> 20),
            n if n >= 1 << 10 && n.is_multiple_of(1 << 10) => write!(f, "{} KiB", n >> 10),
            n => write!(f, "{n}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: ValueKind = ValueKind::Bytes { min: 4096, max: 1 << 30, power_of_two: true };

    #[test]
    fn sizes_take_units_and_keep_their_bounds() {
        assert_eq!(from_text(SIZE, "16 MiB"), Ok(Value::Number(16 << 20)));
        assert_eq!(from_text(SIZE, "4KiB"), Ok(Value::Number(4096)));
        for bad in ["", "16 MB", "-4096", "2048", "4097", "2 GiB", "9999999999999999999999 GiB"] {
            assert_eq!(from_text(SIZE, bad), Err(Rule::takes(SIZE)), "{bad}");
        }
    }

    #[test]
    fn unicast_and_multicast_addresses_are_told_apart() {
        assert!(from_text(ValueKind::Address, "127.0.0.1:7000").is_ok());
        assert!(from_text(ValueKind::MulticastAddress, "239.1.2.3:7000").is_ok());
        let named = from_text(ValueKind::Address, "localhost:7000");
        assert_eq!(named, Ok(Value::Text("localhost:7000".to_owned())));
        for bad in ["127.0.0.1:0", "0.0.0.0:7000", "239.1.2.3:7000", "localhost:0", "127.0.0.1"] {
            assert!(from_text(ValueKind::Address, bad).is_err(), "{bad}");
        }
        assert!(from_text(ValueKind::MulticastAddress, "127.0.0.1:7000").is_err());
    }

    #[test]
    fn probabilities_are_numbers_between_0_and_1() {
        for bad in ["-0.1", "1.1", "nan", "inf", "5%", ""] {
            assert!(from_text(ValueKind::Probability, bad).is_err(), "{bad}");
        }
        assert_eq!(from_text(ValueKind::Probability, "0.05"), Ok(Value::Probability(0.05)));
    }

    #[test]
    fn identities_are_hexadecimal_and_not_zero() {
        assert_eq!(from_text(ValueKind::Identity, "0x00ff"), Ok(Value::Identity(255)));
        for bad in ["", "0x", "0", "0000000000000000", "11112222333344445", "xyz", "+1"] {
            assert!(from_text(ValueKind::Identity, bad).is_err(), "{bad}");
        }
    }
}
