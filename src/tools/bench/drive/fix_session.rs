//! The initiator's side of a FIX session that starts at sequence number 1 and never resends.

use std::io::{self, Write};

use super::gateway::{Inbound, Key, Protocol};
use crate::protocols::fix::{SOH, field, text};

/// The tags of the framing, the header and `TransactTime`, which the session writes itself.
const OWN_TAGS: [&str; 10] = ["8", "9", "10", "34", "43", "49", "52", "56", "60", "122"];
const TRAILER_BYTES: usize = 7;

#[derive(Debug, thiserror::Error)]
#[error(
    "expected TAG=VALUE fields that start with 35 and include 11, as in 35=D|11={{n}}|55=ACME|54=1|38=100|40=2|44=10"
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
    (order.starts_with(b"35=") && field(&order, "11").is_some()).then_some(order).ok_or(NoOrder)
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
        [Key::Id(field(order, "11").unwrap_or_default().to_vec()), Key::Number(self.number)]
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
        let inbound = match (field(message, "35").unwrap_or_default(), field(message, "11")) {
            (b"A", _) => Inbound::LoggedOn,
            (b"1", _) => {
                self.write(
                    &[b"35=0\x01112=", field(message, "112").unwrap_or_default(), &[SOH]].concat(),
                    out,
                );
                Inbound::Other
            }
            (b"2", _) => return Err(io::Error::other("the gateway asks for a resend")),
            (b"5", _) => {
                return Err(io::Error::other(format!("the gateway logged out: {}", reason())));
            }
            (b"3" | b"j", _) => Inbound::Report(
                Key::Number(number_in(message, "45").unwrap_or(0).into()),
                Some(reason()),
            ),
            (kind, Some(id)) => {
                let is_rejected = kind == b"9" || field(message, "150") == Some(b"8");
                Inbound::Report(Key::Id(id.to_vec()), is_rejected.then(reason))
            }
            _ => Inbound::Other,
        };
        Ok(Some((inbound, message.len())))
    }
}
