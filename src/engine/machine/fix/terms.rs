//! What the session layer knows about a counterparty from feature level 5.

use serde::{Deserialize, Serialize};

use super::Version;
use super::input::Policy;
use super::schedule::Schedule;

/// The settings that come with a Logon. They are the only way in which the gateway's file reaches
/// the replicated state, because nodes have no dictionary and no time zones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Terms {
    #[doc(hidden)]
    pub policy: Policy,
    pub schedule: Schedule,
    #[doc(hidden)]
    pub version: Version,
}

/// The further settings of a Logon from feature level 6.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Options {
    /// The counterparty ignores a message that it already has, also under a new number.
    pub recognises_repeats: bool,
    /// The gateway closes the connection when the cluster has not served it for this long. While
    /// it has a connection that cancels orders, it must send some command much more often.
    pub cluster_timeout_ms: Option<u64>,
}

/// The settings of a counterparty that a gateway dials. They contain no secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DialTerms {
    pub terms: Terms,
    pub heartbeat_s: u64,
    /// An order that is older than this is not transmitted.
    pub order_age_max_ns: u64,
    /// The Logon has `NextExpectedMsgSeqNum`.
    pub states_next_expected: bool,
}

/// The time in which a dialled counterparty gets at most its rate of messages. It is a little more than
/// a second, because the network can move messages closer together.
pub(super) const RATE_WINDOW_NS: u64 = 1_050_000_000;

/// The further settings of a dialled counterparty from feature level 7.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct LineTerms {
    /// Outbound messages per second, and how many may leave at once.
    pub rate: Option<u32>,
    pub burst: u32,
    pub resend_request_max: u32,
    pub reconnect_min_s: Option<u32>,
    pub reconnect_max_s: Option<u32>,
    /// How many addresses the counterparty has.
    pub addresses: u32,
    /// A digest of the configured `NewPassword`, under a key that only the gateways have.
    pub new_password: Option<u64>,
    /// The gateway has reloaded other settings since its last request.
    pub is_changed: bool,
}

/// The longest `MsgType` in [`VenueTerms::cancel_types`].
pub const KIND_BYTES_MAX: usize = 8;

/// The further settings of a dialled counterparty from feature level 8.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct VenueTerms {
    /// The venue's own message types that only cancel orders.
    pub cancel_types: Vec<String>,
}

impl LineTerms {
    pub(super) fn interval_ns(&self) -> Option<u64> {
        self.rate.map(|rate| RATE_WINDOW_NS.div_ceil(rate.max(1).into()))
    }
}
