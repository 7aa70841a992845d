//! The packets of SoupBinTCP 3.00, and the longer login request of version 4.10.

/// The largest payload of a packet.
pub const PAYLOAD_BYTES_MAX: usize = u16::MAX as usize - 1;
/// The width of the login's user field.
pub const USER_BYTES: usize = 6;
/// The width of the login's password field.
pub const PASSWORD_BYTES: usize = 10;
/// The width of a session field, here and in MoldUDP64.
pub const SESSION_BYTES: usize = 10;
/// The reject code for a wrong user or password.
pub const NOT_AUTHORIZED: u8 = b'A';
/// The reject code for every other refusal.
pub const SESSION_NOT_AVAILABLE: u8 = b'S';

const NUMBER_BYTES: usize = 20;
const LOGIN_BYTES: usize = USER_BYTES + PASSWORD_BYTES + SESSION_BYTES + NUMBER_BYTES;
/// Version 4.10 appends a heartbeat timeout, which is ignored.
const LONG_LOGIN_BYTES: usize = LOGIN_BYTES + 5;

/// One packet. Text fields are without their padding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Packet<'a> {
    /// Text that either side may send at any time, and that the other may ignore.
    Debug(&'a [u8]),
    /// The client's first packet.
    Login {
        /// Up to 6 bytes.
        user: &'a [u8],
        /// Up to 10 bytes.
        password: &'a [u8],
        /// Up to 10 bytes. Empty means the current session.
        session: &'a [u8],
        /// The number of the first message wanted.
        next: u64,
    },
    /// The server accepts the login.
    Accepted {
        /// Up to 10 bytes.
        session: &'a [u8],
        /// The number of the first message that follows.
        next: u64,
    },
    /// The server rejects the login, with [`NOT_AUTHORIZED`] or [`SESSION_NOT_AVAILABLE`].
    Rejected(u8),
    /// The server's next numbered message.
    Sequenced(&'a [u8]),
    /// A message without a number, which is lost if the connection breaks.
    Unsequenced(&'a [u8]),
    /// The server has sent nothing for a second.
    ServerHeartbeat,
    /// The client has sent nothing for a second.
    ClientHeartbeat,
    /// The client asks the server to close the connection.
    Logout,
    /// The session will never have another message.
    EndOfSession,
}

/// Why bytes are not a packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Malformed {
    /// The length does not cover a packet type.
    #[error("a packet has length 0")]
    Empty,
    /// The payload exceeds the reader's limit.
    #[error("a packet has a payload of {found} bytes; the limit is {limit}")]
    TooLong {
        /// The payload's size in bytes.
        found: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The protocol has no such packet type.
    #[error("unknown packet type {0:#04x}; check that both sides use TLS, or neither")]
    Type(u8),
    /// The packet type has another size.
    #[error("a packet of type {kind} cannot have a payload of {found} bytes")]
    Length {
        /// The packet type.
        kind: char,
        /// The payload's size in bytes.
        found: usize,
    },
    /// A login request or its acceptance has an invalid number.
    #[error("the sequence number is not a decimal number below 2^64")]
    Number,
}

impl<'a> Packet<'a> {
    /// Decodes the first packet and returns it with its size, or `None` if it is incomplete.
    ///
    /// # Errors
    /// The packet is invalid. A payload above `limit` is refused before it has arrived.
    #[inline]
    pub fn read(bytes: &'a [u8], limit: usize) -> Result<Option<(Self, usize)>, Malformed> {
        let Some((length, rest)) = bytes.split_first_chunk::<2>() else { return Ok(None) };
        let length = usize::from(u16::from_be_bytes(*length));
        let found = length.checked_sub(1).ok_or(Malformed::Empty)?;
        if found > limit {
            return Err(Malformed::TooLong { found, limit });
        }
        let Some((&kind, rest)) = rest.split_first() else { return Ok(None) };
        if !matches!(kind, b'S' | b'U' | b'+' | b'L' | b'A' | b'J' | b'H' | b'R' | b'O' | b'Z') {
            return Err(Malformed::Type(kind));
        }
        let Some(payload) = rest.get(..found) else { return Ok(None) };
        let packet = match (kind, found) {
            (b'S', _) => Self::Sequenced(payload),
            (b'U', _) => Self::Unsequenced(payload),
            (b'+', _) => Self::Debug(payload),
            (b'L', LOGIN_BYTES | LONG_LOGIN_BYTES) => {
                let (user, rest) = payload.split_at(USER_BYTES);
                let (password, rest) = rest.split_at(PASSWORD_BYTES);
                let (session, rest) = rest.split_at(SESSION_BYTES);
                // Clients disagree about which side is padded.
                let [user, password, session] = [user, password, session].map(<[u8]>::trim_ascii);
                Self::Login { user, password, session, next: number(&rest[..NUMBER_BYTES])? }
            }
            (b'A', _) if found == SESSION_BYTES + NUMBER_BYTES => {
                let (session, next) = payload.split_at(SESSION_BYTES);
                Self::Accepted { session: session.trim_ascii(), next: number(next)? }
            }
            (b'J', 1) => Self::Rejected(payload[0]),
            (b'H', 0) => Self::ServerHeartbeat,
            (b'R', 0) => Self::ClientHeartbeat,
            (b'O', 0) => Self::Logout,
            (b'Z', 0) => Self::EndOfSession,
            _ => return Err(Malformed::Length { kind: kind.into(), found }),
        };
        Ok(Some((packet, 2 + length)))
    }

    /// Encodes the packet. Each field must fit its width, and a payload [`PAYLOAD_BYTES_MAX`].
    #[inline]
    pub fn append(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Sequenced(payload) => append(out, b'S', payload),
            Self::Unsequenced(payload) => append(out, b'U', payload),
            Self::Debug(text) => append(out, b'+', text),
            Self::Login { user, password, session, next } => {
                let mut payload = [b' '; LOGIN_BYTES];
                payload[..user.len()].copy_from_slice(user);
                payload[USER_BYTES..][..password.len()].copy_from_slice(password);
                place(&mut payload[USER_BYTES + PASSWORD_BYTES..], session, next);
                append(out, b'L', &payload);
            }
            Self::Accepted { session, next } => {
                let mut payload = [b' '; SESSION_BYTES + NUMBER_BYTES];
                place(&mut payload, session, next);
                append(out, b'A', &payload);
            }
            Self::Rejected(code) => append(out, b'J', &[code]),
            Self::ServerHeartbeat => append(out, b'H', &[]),
            Self::ClientHeartbeat => append(out, b'R', &[]),
            Self::Logout => append(out, b'O', &[]),
            Self::EndOfSession => append(out, b'Z', &[]),
        }
    }
}

/// Appends a sequenced packet whose payload has two parts.
#[inline]
pub(super) fn append_sequenced(out: &mut Vec<u8>, prefix: &[u8], rest: &[u8]) {
    append_header(out, b'S', prefix.len() + rest.len());
    out.extend_from_slice(prefix);
    out.extend_from_slice(rest);
}

#[inline]
fn append(out: &mut Vec<u8>, kind: u8, payload: &[u8]) {
    append_header(out, kind, payload.len());
    out.extend_from_slice(payload);
}

#[inline]
fn append_header(out: &mut Vec<u8>, kind: u8, payload_bytes: usize) {
    let length = u16::try_from(payload_bytes + 1).expect("the caller limits the payload");
    let [high, low] = length.to_be_bytes();
    out.extend_from_slice(&[high, low, kind]);
}

/// Writes a session and a number, both padded on the left.
fn place(fields: &mut [u8], session: &[u8], next: u64) {
    fields[SESSION_BYTES - session.len()..SESSION_BYTES].copy_from_slice(session);
    fields[SESSION_BYTES..].copy_from_slice(format!("{next:>NUMBER_BYTES$}").as_bytes());
}

/// A blank field is 0.
fn number(field: &[u8]) -> Result<u64, Malformed> {
    let mut digits = field.trim_ascii().iter();
    let number = digits.try_fold(0_u64, |number, &digit| {
        number.checked_mul(10)?.checked_add(char::from(digit).to_digit(10)?.into())
    });
    number.ok_or(Malformed::Number)
}
