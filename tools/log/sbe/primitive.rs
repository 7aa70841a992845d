//! The primitive types of SBE and their values.

use serde_json::{Value, json};

use Primitive::{Char, Double, Float, Int8, Int16, Int32, Int64, Uint8, Uint16, Uint32, Uint64};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Primitive {
    Char,
    Int8,
    Int16,
    Int32,
    Int64,
    Uint8,
    Uint16,
    Uint32,
    Uint64,
    Float,
    Double,
}

/// A value of a primitive type. A `char` is its byte.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Scalar {
    Signed(i64),
    Unsigned(u64),
    Float(f32),
    Double(f64),
}

impl Primitive {
    const ALL: [Self; 11] =
        [Char, Int8, Int16, Int32, Int64, Uint8, Uint16, Uint32, Uint64, Float, Double];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Char => "char",
            Int8 => "int8",
            Int16 => "int16",
            Int32 => "int32",
            Int64 => "int64",
            Uint8 => "uint8",
            Uint16 => "uint16",
            Uint32 => "uint32",
            Uint64 => "uint64",
            Float => "float",
            Double => "double",
        }
    }

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|primitive| primitive.name() == name)
    }

    pub(super) const fn bytes(self) -> usize {
        match self {
            Char | Int8 | Uint8 => 1,
            Int16 | Uint16 => 2,
            Int32 | Uint32 | Float => 4,
            Int64 | Uint64 | Double => 8,
        }
    }

    /// Parses a value in a schema. A `char` is one character, or a byte's number if it has several digits.
    pub(super) fn parse(self, text: &str) -> Option<Scalar> {
        let trimmed = text.trim();
        match (self, text.as_bytes(), trimmed.as_bytes()) {
            (Char, [byte], _) | (Char, _, [byte]) => Some(Scalar::Unsigned((*byte).into())),
            (Char, ..) => trimmed.parse::<u8>().ok().map(|byte| Scalar::Unsigned(byte.into())),
            (Float, ..) => trimmed.parse().ok().map(Scalar::Float),
            (Double, ..) => trimmed.parse().ok().map(Scalar::Double),
            (Int8 | Int16 | Int32 | Int64, ..) => trimmed.parse().ok().map(Scalar::Signed),
            _ => trimmed.parse().ok().map(Scalar::Unsigned),
        }
    }

    /// The null value of an optional field that declares no `nullValue`.
    pub(super) const fn null(self) -> Scalar {
        let unused_bits = 64 - 8 * self.bytes();
        match self {
            Char => Scalar::Unsigned(0),
            Int8 | Int16 | Int32 | Int64 => Scalar::Signed(i64::MIN >> unused_bits),
            Uint8 | Uint16 | Uint32 | Uint64 => Scalar::Unsigned(u64::MAX >> unused_bits),
            Float => Scalar::Float(f32::NAN),
            Double => Scalar::Double(f64::NAN),
        }
    }

    /// Reads the first [`Primitive::bytes`] bytes.
    pub(super) fn read(self, bytes: &[u8], big_endian: bool) -> Scalar {
        let (mut word, length) = ([0; 8], self.bytes());
        word[..length].copy_from_slice(&bytes[..length]);
        if big_endian {
            word[..length].reverse();
        }
        let (bits, unused_bits) = (u64::from_le_bytes(word), 64 - 8 * length);
        match self {
            Float => Scalar::Float(f32::from_bits(bits as u32)),
            Double => Scalar::Double(f64::from_bits(bits)),
            Int8 | Int16 | Int32 | Int64 => {
                Scalar::Signed((bits << unused_bits).cast_signed() >> unused_bits)
            }
            _ => Scalar::Unsigned(bits),
        }
    }
}

impl Scalar {
    /// JSON has no numbers for NaN and the infinities. NaN, the null value of floats, becomes `null`; the others, strings.
    pub(super) fn json(self) -> Value {
        match self {
            Self::Signed(value) => json!(value),
            Self::Unsigned(value) => json!(value),
            // Widening 35.9 gives 35.900001525878906. The shortest decimal form keeps the float's own precision.
            Self::Float(value) => {
                Self::Double(value.to_string().parse().unwrap_or(f64::NAN)).json()
            }
            Self::Double(f64::INFINITY) => json!("Infinity"),
            Self::Double(f64::NEG_INFINITY) => json!("-Infinity"),
            Self::Double(value) => json!(value),
        }
    }
}
