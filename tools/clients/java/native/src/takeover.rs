//! Passes a ticket from Java, and the result of a takeover to Java's `Takeover`.

use quorate_client::Outcome;
use quorate_client::{SessionTicket, Takeover};

use crate::failure::{Failure, Result};

pub(crate) fn ticket(text: &[u8]) -> Result<SessionTicket> {
    String::from_utf8_lossy(text).parse().map_err(|error| Failure::argument("ticket", error))
}

/// Writes `last applied u64`, and `number u64 | sequence u64 | rejection i32 | length u64 | bytes` for
/// each reply, in little-endian order.
pub(crate) fn encode(takeover: &Takeover) -> Vec<u8> {
    let mut bytes = takeover.last_applied.0.to_le_bytes().to_vec();
    for stored in &takeover.replies {
        let rejection =
            if let Outcome::Rejected { code } = stored.outcome { code.into() } else { -1 };
        bytes.extend(stored.number.0.to_le_bytes());
        bytes.extend(stored.sequence.0.to_le_bytes());
        bytes.extend(i32::to_le_bytes(rejection));
        bytes.extend((stored.reply.len() as u64).to_le_bytes());
        bytes.extend(&stored.reply);
    }
    bytes
}
