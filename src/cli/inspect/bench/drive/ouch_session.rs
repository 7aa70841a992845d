//! The trader's side of OUCH 4.2 over SoupBinTCP.

use std::io;

use quorate_sdk::security::credential::Credential;
use quorate_subscription::soup::{NOT_AUTHORIZED, PAYLOAD_BYTES_MAX, Packet};

use super::protocol::{Inbound, Key, Protocol};

const TOKEN_BYTES: usize = 14;
/// Where a report has its token.
const REPORT_TOKEN: usize = 9;

pub(super) struct OuchSession(pub(super) Credential);

fn token(message: &[u8], at: usize) -> Key {
    Key::Id(message.get(at..at + TOKEN_BYTES).unwrap_or_default().to_vec())
}

impl Protocol for OuchSession {
    fn log_on(&mut self, out: &mut Vec<u8>) {
        let user = self.0.soup_user().as_bytes();
        let password = self.0.soup_password().as_bytes();
        // 0 asks only for new reports.
        Packet::Login { user, password, session: b"", next: 0 }.append(out);
    }

    fn heartbeat(&mut self, out: &mut Vec<u8>) {
        Packet::ClientHeartbeat.append(out);
    }

    fn log_out(&mut self, out: &mut Vec<u8>) {
        Packet::Logout.append(out);
    }

    fn order(&mut self, order: &[u8], out: &mut Vec<u8>) -> [Key; 2] {
        Packet::Unsequenced(order).append(out);
        // A replacement is reported under its new token, or cancels the old one.
        let new = if order.starts_with(b"U") { 1 + TOKEN_BYTES } else { 1 };
        [token(order, new), token(order, 1)]
    }

    fn read(&mut self, input: &[u8], _: &mut Vec<u8>) -> io::Result<Option<(Inbound, usize)>> {
        let Some((packet, bytes)) =
            Packet::read(input, PAYLOAD_BYTES_MAX).map_err(io::Error::other)?
        else {
            return Ok(None);
        };
        let inbound = match packet {
            Packet::Accepted { .. } => Inbound::LoggedOn,
            Packet::Rejected(NOT_AUTHORIZED) => {
                return Err(io::Error::other("wrong user or password"));
            }
            Packet::Rejected(_) | Packet::EndOfSession => {
                return Err(io::Error::other("the gateway has no session"));
            }
            Packet::Sequenced(report @ [kind @ (b'A' | b'U' | b'C' | b'J'), .., last]) => {
                let reason =
                    (*kind == b'J').then(|| format!("OUCH reason {}", last.escape_ascii()));
                Inbound::Report(vec![token(report, REPORT_TOKEN)], reason)
            }
            _ => Inbound::Other,
        };
        Ok(Some((inbound, bytes)))
    }
}
