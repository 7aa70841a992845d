//! Fixed-layout, big-endian messages. One declaration gives a message's encoder and decoder.

use std::cmp::Ordering;
use std::fmt;
use std::io::{self, Write};

use quorate::typed::Message;
use serde::{Deserialize, Serialize};

/// The longest message is the OUCH report of a replacement.
const MESSAGE_BYTES_MAX: usize = 80;

/// A message, or a field of one.
pub(crate) trait Wire: Sized {
    fn put(&self, out: &mut impl Write) -> io::Result<()>;
    /// Decodes the start of `bytes`, and advances past it.
    fn take(bytes: &mut &[u8]) -> Option<Self>;

    /// Decodes exactly these bytes.
    fn parse(mut bytes: &[u8]) -> Option<Self> {
        Self::take(&mut bytes).filter(|_| bytes.is_empty())
    }

    fn to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.put(&mut bytes).expect("writing to a vector cannot fail");
        bytes
    }
}

fn take_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (&array, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(array)
}

macro_rules! integers {
    ($($type:ty),+) => {$(
        impl Wire for $type {
            #[inline(always)]
            fn put(&self, out: &mut impl Write) -> io::Result<()> {
                out.write_all(&self.to_be_bytes())
            }
            fn take(bytes: &mut &[u8]) -> Option<Self> {
                take_array(bytes).map(Self::from_be_bytes)
            }
        }
    )+};
}

integers!(u8, u16, u32, u64);

/// A last byte that the sender may leave out.
impl Wire for Option<u8> {
    #[inline(always)]
    fn put(&self, out: &mut impl Write) -> io::Result<()> {
        out.write_all(self.as_slice())
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(u8::take(bytes))
    }
}

/// An integer of six bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct U48(pub(crate) u64);

impl Wire for U48 {
    #[inline(always)]
    fn put(&self, out: &mut impl Write) -> io::Result<()> {
        out.write_all(&self.0.to_be_bytes()[2..])
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self(u64::from(u16::take(bytes)?) << 32 | u64::from(u32::take(bytes)?)))
    }
}

/// Printable ASCII, padded on the right with spaces.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "[u8; N]: Serialize + serde::de::DeserializeOwned")]
pub(crate) struct Text<const N: usize>(pub(crate) [u8; N]);

impl<const N: usize> Text<N> {
    /// Returns `None` if the text is too long or not printable ASCII.
    pub(crate) fn new(text: &str) -> Option<Self> {
        Self::padded(text.as_bytes())
    }

    pub(crate) fn padded(text: &[u8]) -> Option<Self> {
        let mut padded = [b' '; N];
        padded.get_mut(..text.len())?.copy_from_slice(text);
        Self::parse(&padded)
    }
}

/// The order of the bytes. A search for a token compares many, so short ones are compared as numbers.
impl<const N: usize> Ord for Text<N> {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let ends = |text: &Self| {
            let [first, last] = [text.0.first_chunk()?, text.0.last_chunk()?];
            Some((u64::from_be_bytes(*first), u64::from_be_bytes(*last)))
        };
        if (8..=16).contains(&N) { ends(self).cmp(&ends(other)) } else { self.0.cmp(&other.0) }
    }
}

impl<const N: usize> PartialOrd for Text<N> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<const N: usize> Wire for Text<N> {
    #[inline(always)]
    fn put(&self, out: &mut impl Write) -> io::Result<()> {
        out.write_all(&self.0)
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        take_array(bytes).filter(|text| text.iter().all(|c| matches!(c, b' '..=b'~'))).map(Self)
    }
}

impl<const N: usize> fmt::Debug for Text<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.trim_ascii_end().escape_ascii())
    }
}

/// Declares a group of fields, or a set of messages that each start with a type byte.
///
/// A stored type derives the traits of serde where it is declared. The engine cannot tell derives inside
/// a macro from hand-written code, and would decode each value to check it.
macro_rules! wire {
    ($(#[$doc:meta])* struct $name:ident {
        $($(#[$about:meta])* $field:ident: $type:ty),+ $(,)?
    }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) struct $name { $($(#[$about])* pub(crate) $field: $type),+ }

        impl Wire for $name {
            #[inline(always)]
            fn put(&self, out: &mut impl std::io::Write) -> std::io::Result<()> {
                $(self.$field.put(out)?;)+
                Ok(())
            }
            fn take(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: Wire::take(bytes)?),+ })
            }
        }
    };
    ($(#[$doc:meta])* enum $name:ident {
        $($(#[$about:meta])* $code:literal => $variant:ident {
            $($field:ident: $type:ty),+ $(,)?
        }),+ $(,)?
    }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum $name { $($(#[$about])* $variant { $($field: $type),+ }),+ }

        impl Wire for $name {
            #[inline(always)]
            fn put(&self, out: &mut impl std::io::Write) -> std::io::Result<()> {
                match self {
                    $(Self::$variant { $($field),+ } => {
                        out.write_all(&[$code])?;
                        $($field.put(out)?;)+
                    })+
                }
                Ok(())
            }
            fn take(bytes: &mut &[u8]) -> Option<Self> {
                match u8::take(bytes)? {
                    $($code => Some(Self::$variant { $($field: Wire::take(bytes)?),+ }),)+
                    _ => None,
                }
            }
        }
    };
}

pub(super) use wire;

/// Publishes a message in its protocol's layout instead of the typed layer's default encoding.
pub(super) struct OnWire<T>(pub(super) T);

impl<T: Wire + fmt::Debug + Send + 'static> Message for OnWire<T> {
    fn encode(&self, mut writer: impl Write) -> io::Result<()> {
        // In a buffer of a known size, the place of each field is a constant.
        let mut bytes = [0; MESSAGE_BYTES_MAX];
        let mut rest = &mut bytes[..];
        self.0.put(&mut rest)?;
        let length = MESSAGE_BYTES_MAX - rest.len();
        writer.write_all(&bytes[..length])
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        T::parse(bytes).map(Self)
    }
    fn from_text(_: &str) -> Result<Self, String> {
        Err("published messages cannot be read from text".to_owned())
    }
    fn to_text(&self) -> Option<String> {
        Some(format!("{:?}", self.0))
    }
}
