//! The character encodings that a schema can declare for its text fields.

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE};

/// A character encoding.
///
/// `encoding_rs` follows the web's rules, where ASCII and ISO-8859-1 mean Windows-1252 and UTF-16 means little-endian. SBE
/// uses the IANA meanings, so those names have variants of their own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Charset {
    Ascii,
    Latin1,
    /// Big-endian unless a byte order mark says otherwise.
    Utf16,
    Utf32 {
        big_endian: bool,
    },
    Other(&'static Encoding),
    /// Decodes nothing, so the text is shown in hexadecimal.
    Unsupported,
}

impl Charset {
    /// Looks up an IANA name or its Java spelling.
    pub(super) fn named(name: &str) -> Self {
        let name = name.trim().to_ascii_lowercase();
        match name.replace(['-', '_'], "").as_str() {
            "ascii" | "usascii" => Self::Ascii,
            "iso88591" | "latin1" | "l1" => Self::Latin1,
            "utf16" => Self::Utf16,
            "utf32" | "utf32be" => Self::Utf32 { big_endian: true },
            "utf32le" => Self::Utf32 { big_endian: false },
            _ => [name.replace('_', "-"), name]
                .iter()
                .find_map(|label| Encoding::for_label_no_replacement(label.as_bytes()))
                .map_or(Self::Unsupported, Self::Other),
        }
    }

    /// The size of a code unit, and so of the NUL that ends a fixed-length string.
    pub(super) fn unit_bytes(self) -> usize {
        match self {
            Self::Utf32 { .. } => 4,
            Self::Utf16 => 2,
            Self::Other(encoding) if encoding == UTF_16LE || encoding == UTF_16BE => 2,
            _ => 1,
        }
    }

    /// Returns `None` if the bytes are not valid in this encoding.
    pub(super) fn decode(self, bytes: &[u8]) -> Option<String> {
        match (self, bytes) {
            (Self::Ascii, _) => Self::Latin1.decode(bytes).filter(|_| bytes.is_ascii()),
            (Self::Latin1, _) => Some(bytes.iter().copied().map(char::from).collect()),
            (Self::Utf16, [0xFF, 0xFE, rest @ ..]) => Self::Other(UTF_16LE).decode(rest),
            (Self::Utf16, [0xFE, 0xFF, rest @ ..] | rest) => Self::Other(UTF_16BE).decode(rest),
            (Self::Utf32 { big_endian }, _) => {
                let (units, []) = bytes.as_chunks::<4>() else { return None };
                let read = if big_endian { u32::from_be_bytes } else { u32::from_le_bytes };
                units.iter().map(|unit| char::from_u32(read(*unit))).collect()
            }
            (Self::Other(encoding), _) => {
                encoding.decode_without_bom_handling_and_without_replacement(bytes).map(Into::into)
            }
            (Self::Unsupported, _) => None,
        }
    }
}
