//! Reading output streams and the committed log over the network. Start with [`Subscriber`].

pub use crate::frame::output::StreamName;
pub use crate::subscription::client::SubscribeError;
pub use crate::subscription::history::Start;
pub use crate::subscription::position::{PositionError, StreamPosition};
pub use quorate_sdk::subscription::async_subscriber::AsyncSubscriber;
pub use quorate_sdk::subscription::subscriber::{Message, Subscriber};

/// The SoupBinTCP codec, for a gateway or a client of your own.
pub mod soup {
    pub use crate::subscription::soup::{
        Malformed, NOT_AUTHORIZED, PAYLOAD_BYTES_MAX, Packet, SESSION_NOT_AVAILABLE,
    };
}

/// The MoldUDP64 codec, for a feed handler of your own.
pub mod mold {
    pub use crate::subscription::mold::{END_OF_SESSION, Header, messages};
}
