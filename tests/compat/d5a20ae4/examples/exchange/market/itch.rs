//! The messages of ITCH 5.0 that the exchange publishes.

use super::ouch::{Code, Symbol};
use super::wire::{Text, U48, Wire, wire};

wire! {
    /// The start of every message.
    struct Head {
        /// The symbol's number from its directory message, or 0.
        locate: u16,
        tracking: u16,
        /// Nanoseconds since midnight.
        time: U48,
    }
}

wire! {
    /// An order that has come to rest. `side` is `B` or `S`.
    struct Resting { reference: u64, side: Code, shares: u32, symbol: Symbol, price: u32 }
}

wire! {
    /// An order is gone once `Executed` and `Canceled` have removed all its shares.
    enum Itch {
        b'S' => SystemEvent { head: Head, event: Code },
        b'R' => Directory {
            head: Head, symbol: Symbol, category: Text<2>, round_lot: u32, flags: Text<9>,
            leverage: u32, inverse: Code,
        },
        b'H' => TradingAction { head: Head, symbol: Symbol, state: Code, reason: Text<5> },
        b'A' => Added { head: Head, order: Resting },
        b'F' => AddedByFirm { head: Head, order: Resting, firm: Text<4> },
        b'E' => Executed { head: Head, reference: u64, shares: u32, trade: u64 },
        b'X' => Canceled { head: Head, reference: u64, shares: u32 },
        b'D' => Deleted { head: Head, reference: u64 },
        b'U' => Replaced { head: Head, old: u64, reference: u64, shares: u32, price: u32 },
    }
}

impl Itch {
    /// The messages that announce a common stock in good standing, and start its trading.
    pub(super) fn listing(head: Head, symbol: Symbol) -> [Self; 2] {
        let (category, flags, inverse) = (Text(*b"QN"), Text(*b"NCZ PNN1N"), Text(*b"N"));
        [
            Self::Directory { head, symbol, category, round_lot: 100, flags, leverage: 0, inverse },
            Self::TradingAction { head, symbol, state: Text(*b"T"), reason: Text([b' '; 5]) },
        ]
    }
}
