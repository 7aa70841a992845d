//! What a trader's connection needs from FIX and from OUCH.

use std::io;

/// How a report names its order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Id(Vec<u8>),
    /// The number of a FIX message.
    Number(u64),
}

pub(super) enum Inbound {
    LoggedOn,
    /// With the reason, if the order is rejected.
    Report(Vec<Key>, Option<String>),
    Other,
}

/// The trader's side of a session. Each method appends what it sends to `out`.
pub(super) trait Protocol {
    fn log_on(&mut self, out: &mut Vec<u8>);
    fn heartbeat(&mut self, out: &mut Vec<u8>);
    fn log_out(&mut self, out: &mut Vec<u8>);
    /// Returns the keys that a report of this order may have.
    fn order(&mut self, order: &[u8], out: &mut Vec<u8>) -> [Key; 2];
    /// Reads the first message, if it is complete, and also returns its size. An error ends the session.
    fn read(&mut self, input: &[u8], out: &mut Vec<u8>) -> io::Result<Option<(Inbound, usize)>>;
}
