//! The initiator's side of a FIX session that starts at sequence number 1 and never resends.

use std::io::{self, Write};

use super::protocol::{Inbound, Key, Protocol};
use crate::protocols::fix::{SOH, field, text};

/// The tags of the framing, the header and `TransactTime`, which the session writes itself.
const OWN_TAGS: [&str; 10] = ["8", "9", "10", "34", "43", "49", "52", "56", "60", "122"];
/// The tags by which an answer names its request: `ClOrdID`, `QuoteID`, `QuoteReqID`, `MDReqID`, `SecurityReqID`,
/// `SecurityStatusReqID`, `TradSesReqID`, `TradeRequestID`, `TradeReportID`, `MassStatusReqID` and `PosReqID`.
/// A request is known by the first of these that it has.
const ID_TAGS: [&str; 11] =
    ["11", "117", "131", "262", "320", "324", "335", "568", "571", "584", "710"];
const TRAILER_BYTES: usize = 7;

#[derive(Debug, thiserror::Error)]
#[error(
    "expected TAG=VALUE fields that start with 35 and include an id such as 11, 117, 131 or 262, as in 35=D|11={{n}}|55=ACME|54=1|38=100|40=2|44=10"
)]
pub(super) struct NoOrder;

/// Turns a line, whose fields end in `|` or SOH, into the fields that [`Protocol::order`] takes.
pub(super) fn encode(line: &[u8]) -> Result<Vec<u8>, NoOrder> {
    let separator = if line.contains(&SOH) { SOH } else { b'|' };
    let mut order = Vec::new();
    for part in
        line.split(|byte| *byte == separator).map(<[u8]>::trim_ascii).filter(|it| !it.is_empty())
    {
        let (tag, rest) = part.split_at(part.iter().take_while(|it| it.is_ascii_digit()).count());
        if tag.is_empty() || !rest.starts_with(b"=") {
            return Err(NoOrder);
        }
        if !OWN_TAGS.iter().any(|own| own.as_bytes() == tag) {
            order.extend_from_slice(part);
            order.push(SOH);
        }
    }
    (order.starts_with(b"35=") && !ids(&order).is_empty()).then_some(order).ok_or(NoOrder)
}

/// Each id includes its tag, because an order and a quote may have the same number.
fn ids(message: &[u8]) -> Vec<Key> {
    let mut found: Vec<_> = message
        .split(|byte| *byte == SOH)
        .filter_map(|part| {
            let tag = part.split(|byte| *byte == b'=').next()?;
            Some((ID_TAGS.iter().position(|it| it.as_bytes() == tag)?, part))
        })
        .collect();
    found.sort_by_key(|(rank, _)| *rank);
    found.into_iter().map(|(_, part)| Key::Id(part.to_vec())).collect()
}

pub(super) struct FixSession {
    pub(super) begin_string: String,
    pub(super) sender: String,
    pub(super) target: String,
    pub(super) password: Option<String>,
    /// The number of the last message sent.
    pub(super) number: u64,
}

impl FixSession {
    /// `fields` start with `MsgType`.
    fn write(&mut self, fields: &[u8], out: &mut Vec<u8>) {
        self.number += 1;
        let Self { begin_string, sender, target, number, .. } = self;
        let time = jiff::Timestamp::now().strftime("%Y%m%d-%H:%M:%S%.3f").to_string();
        let (kind, rest) = fields.split_at(memchr::memchr(SOH, fields).unwrap_or(0));
        let header = format!("\x0134={number}\x0149={sender}\x0152={time}\x0156={target}");
        let needs_time =
            matches!(kind, b"35=D" | b"35=F" | b"35=G" | b"35=q" | b"35=AB" | b"35=AC");
        let last = if needs_time { format!("60={time}\x01") } else { String::new() };
        let body = [kind, header.as_bytes(), rest, last.as_bytes()].concat();
        let start = out.len();
        write!(out, "8={begin_string}\x019={}\x01", body.len()).expect("writes to memory");
        out.extend(body);
        let sum = out[start..].iter().copied().fold(0, u8::wrapping_add);
        write!(out, "10={sum:03}\x01").expect("writes to memory");
    }
}

fn is_rejection(kind: &[u8], message: &[u8]) -> bool {
    let (tag, value) = match kind {
        b"9" | b"AG" | b"Y" => return true,
        b"AI" | b"b" => ("297", 5),
        b"d" => ("323", 5),
        b"h" => ("340", 6),
        b"AQ" => ("750", 2),
        b"AR" => ("939", 1),
        b"AO" => ("729", 2),
        _ => ("150", 8),
    };
    number_in(message, tag) == Some(value)
}

fn number_in(message: &[u8], tag: &str) -> Option<u32> {
    str::from_utf8(field(message, tag)?).ok()?.parse().ok()
}

impl Protocol for FixSession {
    fn log_on(&mut self, out: &mut Vec<u8>) {
        let password = self.password.as_ref().map(|it| format!("554={it}\x01")).unwrap_or_default();
        let version = if self.begin_string.starts_with("FIXT") { "1137=9\x01" } else { "" };
        self.write(
            format!("35=A\x0198=0\x01108=30\x01141=Y\x01{password}{version}").as_bytes(),
            out,
        );
    }

    fn heartbeat(&mut self, out: &mut Vec<u8>) {
        self.write(b"35=0\x01", out);
    }

    fn log_out(&mut self, out: &mut Vec<u8>) {
        self.write(b"35=5\x01", out);
    }

    fn order(&mut self, order: &[u8], out: &mut Vec<u8>) -> [Key; 2] {
        self.write(order, out);
        let id = ids(order).into_iter().next();
        [id.unwrap_or(Key::Number(self.number)), Key::Number(self.number)]
    }

    fn read(&mut self, input: &[u8], out: &mut Vec<u8>) -> io::Result<Option<(Inbound, usize)>> {
        let Some(start) = memchr::memchr_iter(SOH, input).nth(1) else { return Ok(None) };
        let length = number_in(&input[..start], "9").filter(|_| input.starts_with(b"8=FIX"));
        let length = length.ok_or_else(|| io::Error::other("the gateway does not speak FIX"))?;
        let Some(message) = input.get(..start + 1 + length as usize + TRAILER_BYTES) else {
            return Ok(None);
        };
        let reason = || {
            let given = field(message, "58").map(|text| text.escape_ascii().to_string());
            given.or_else(|| text(message)).unwrap_or_default()
        };
        let inbound = match field(message, "35").unwrap_or_default() {
            b"A" => Inbound::LoggedOn,
            b"1" => {
                self.write(
                    &[b"35=0\x01112=", field(message, "112").unwrap_or_default(), &[SOH]].concat(),
                    out,
                );
                Inbound::Other
            }
            b"2" => return Err(io::Error::other("the gateway asks for a resend")),
            b"5" => {
                return Err(io::Error::other(format!("the gateway logged out: {}", reason())));
            }
            b"3" | b"j" => Inbound::Report(
                vec![Key::Number(number_in(message, "45").unwrap_or(0).into())],
                Some(reason()),
            ),
            kind => Inbound::Report(ids(message), is_rejection(kind, message).then(reason)),
        };
        Ok(Some((inbound, message.len())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quote_request_is_answered_by_a_message_with_its_id() {
        let mut session = FixSession {
            begin_string: "FIX.4.4".into(),
            sender: "A".into(),
            target: "B".into(),
            password: None,
            number: 0,
        };
        let request = encode(b"35=R|131=7|146=1|55=ACME").unwrap();
        let [id, _] = session.order(&request, &mut Vec::new());
        for (line, expected) in [
            ("35=S|117=1|131=7", [true, false]),
            ("35=AG|131=7", [true, true]),
            ("35=8|11=7|150=8", [false, true]),
        ] {
            let mut answer = Vec::new();
            session.write(&encode(line.as_bytes()).unwrap(), &mut answer);
            let read = session.read(&answer, &mut Vec::new()).unwrap();
            let Some((Inbound::Report(keys, rejection), _)) = read else { panic!("{line}") };
            assert_eq!([keys.contains(&id), rejection.is_some()], expected, "{line}");
        }
        assert!(encode(b"35=R|55=ACME").is_err());
    }
}
