//! The messages of OUCH 4.2. Prices are in units of 0.0001, and times in nanoseconds since midnight.

use serde::{Deserialize, Serialize};

use super::wire::{Text, Wire, wire};

/// The trader's name for an order. An account can use each token once.
pub(crate) type Token = Text<14>;
pub(crate) type Symbol = Text<8>;
/// A field of one character.
pub(crate) type Code = Text<1>;

pub(crate) const fn code(letter: u8) -> Code {
    Text([letter])
}

pub(crate) const PRICE_MAX: u32 = 1_999_999_900;
pub(crate) const SHARES_MAX: u32 = 999_999;
/// Times in force. Any value between these two is a lifetime in seconds.
pub(crate) const IMMEDIATE: u32 = 0;
pub(crate) const UNTIL_CLOSE: u32 = 99_998;

wire! {
    /// The first fields of an order, which its acceptance repeats.
    #[derive(Serialize, Deserialize)]
    struct Terms {
        token: Token,
        /// `B` buy, `S` sell, `T` sell short or `E` sell short exempt.
        side: Code,
        shares: u32,
        symbol: Symbol,
        price: u32,
        time_in_force: u32,
        firm: Text<4>,
        /// `Y` anonymous, or `A` attributed to the firm.
        display: Code,
    }
}

wire! {
    /// The other fields that an acceptance repeats.
    #[derive(Serialize, Deserialize)]
    struct Conditions { capacity: Code, sweep: Code, minimum: u32, cross: Code }
}

wire! {
    /// `shares` includes what the old order and its predecessors have executed.
    #[derive(Serialize, Deserialize)]
    struct Replacement {
        token: Token, shares: u32, price: u32, time_in_force: u32, display: Code, sweep: Code,
        minimum: u32,
    }
}

wire! {
    /// From a trader.
    #[derive(Serialize, Deserialize)]
    enum Request {
        b'O' => Enter { terms: Terms, conditions: Conditions, customer: Option<u8> },
        b'U' => Replace { old: Token, new: Replacement },
        /// `shares` is the new intended size, including executed shares. 0 cancels the rest.
        b'X' => Cancel { token: Token, shares: u32 },
    }
}

wire! {
    /// To a trader. `state` is `L` for a live order, and `D` if no report will follow.
    enum Report {
        b'S' => SystemEvent { time: u64, event: Code },
        b'A' => Accepted {
            time: u64, terms: Terms, reference: u64, conditions: Conditions, state: Code,
            weight: Code,
        },
        b'U' => Replaced {
            time: u64, terms: Terms, reference: u64, conditions: Conditions, state: Code,
            old: Token, weight: Code,
        },
        /// `shares` is the amount removed.
        b'C' => Canceled { time: u64, token: Token, shares: u32, reason: Code },
        b'E' => Executed {
            time: u64, token: Token, shares: u32, price: u32, liquidity: Code, trade: u64,
        },
        b'J' => Rejected { time: u64, token: Token, reason: Code },
    }
}

impl Terms {
    pub(crate) fn is_buy(&self) -> bool {
        self.side == code(b'B')
    }
}

impl Request {
    /// Decodes a trader's message. Field values are the service's concern, and get a rejection.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, String> {
        Self::parse(bytes).ok_or_else(|| {
            let (name, sizes) = match bytes.first() {
                Some(b'O') => ("Enter Order", 48..=49),
                Some(b'U') => ("Replace Order", 47..=47),
                Some(b'X') => ("Cancel Order", 19..=19),
                Some(kind) => {
                    return format!("OUCH message type '{}' is not supported", kind.escape_ascii());
                }
                None => return "an OUCH message is empty".to_owned(),
            };
            if sizes.contains(&bytes.len()) {
                format!("{name} has a text field that is not printable ASCII")
            } else {
                format!("{name} has {} bytes; expected {}", bytes.len(), sizes.end())
            }
        })
    }
}
