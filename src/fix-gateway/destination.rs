//! The settings of a counterparty that a gateway dials, and the connection to it.

use std::collections::BTreeMap;
use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ring::hmac;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig, ClientConnection};
use serde::Deserializer;

use super::Result;
use super::config::{Counterparty, GatewayConfig};
use super::dialects::OneOrMore;
use quorate_base::text::escape::quoted;
use quorate_machine::fix::additions::{Additions, OWN_TAGS, ROUTING_TAGS};
use quorate_machine::fix::input::is_session_message;
use quorate_machine::fix::outlet::is_new_order;
use quorate_machine::fix::terms::{DialTerms, KIND_BYTES_MAX, LineTerms, Terms};
use quorate_machine::fix::{Version, tag};
use quorate_sdk::names::Endpoint;
use quorate_sdk::security::certificates::counterparty::SetupError;
use quorate_sdk::security::certificates::dialled::client_config;
use quorate_sdk::security::certificates::explain;

const ADDRESSES_MAX: usize = 16;
const CANCEL_TYPES_MAX: usize = 16;
const FIELDS_MAX: usize = 32;
const FIELD_BYTES_MAX: usize = 1024;
const USERNAME: u32 = 553;
/// For each IP address of a host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const IP_ADDRESSES_MAX: usize = 4;
/// A shorter time would end connections for one lost packet.
const UNACKNOWLEDGED_MIN: Duration = Duration::from_secs(1);

/// What is wrong with the keys for dialling. None of these quotes the value of a field.
#[derive(Debug, thiserror::Error)]
pub(super) enum DestinationError {
    #[error("{key} needs {needed}")]
    Needs { key: &'static str, needed: &'static str },
    #[error(
        "{0} is for a counterparty that connects to the gateway, and cannot be set with connect"
    )]
    Accepting(&'static str),
    #[error("connect has {}; expected a host and a port, such as \"fix.example.com:9876\"", quoted(.0))]
    Address(String),
    #[error(
        "the password and the orders would cross the network to {} in clear text; set `tls = true`, or \
         `plaintext = true`",
        quoted(.0)
    )]
    Plaintext(String),
    #[error("{key} has {count} entries; the limit is {max}")]
    TooMany { key: &'static str, count: usize, max: usize },
    #[error("{key} is {value}; expected {min} to {max}")]
    Range { key: &'static str, value: u32, min: u32, max: u32 },
    #[error("{0} has a key that is not a tag; write a table such as {{ 50 = \"DESK\" }}")]
    NotTag(&'static str),
    #[error("{key} cannot set tag {tag}, because {why}")]
    Tag { key: &'static str, tag: u32, why: &'static str },
    #[error(
        "the value of tag {0} must have 1 to {FIELD_BYTES_MAX} bytes, and no control character"
    )]
    Value(u32),
    #[error("{} cannot be the name of a certificate; set server_name", quoted(.0))]
    ServerName(String),
    #[error("cancel_types has {}, which {why}", quoted(.kind))]
    CancelType { kind: String, why: &'static str },
    #[error(transparent)]
    Certificate(#[from] SetupError),
}

/// Reads the key `connect`.
pub(super) fn addresses<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> std::result::Result<Vec<String>, D::Error> {
    let all = deserializer.deserialize_any(OneOrMore("an address or a list of addresses"))?;
    if all.is_empty() {
        return Err(serde::de::Error::custom(
            "connect is empty; name an address, or remove the key",
        ));
    }
    Ok(all)
}

pub(super) fn check(
    config: &GatewayConfig,
    party: &Counterparty,
) -> std::result::Result<(), DestinationError> {
    let first = |keys: &[(&'static str, bool)]| keys.iter().find(|it| it.1).map(|it| it.0);
    let for_tls = first(&[
        ("server_authority", party.server_authority.is_some()),
        ("server_name", party.server_name.is_some()),
        ("own_certificate", party.own_certificate.is_some()),
    ]);
    if !party.is_dialled() {
        let key = for_tls.or(first(&[
            ("sender_comp_id", party.sender_comp_id.is_some()),
            ("target_comp_id", party.target_comp_id.is_some()),
            ("order_age_max_ms", party.order_age_max_ms.is_some()),
            ("cancel_types", !party.cancel_types.is_empty()),
            ("heartbeat_s", party.heartbeat_s.is_some()),
            ("reconnect_max_s", party.reconnect_max_s.is_some()),
            ("reconnect_min_s", party.reconnect_min_s.is_some()),
            ("resend_request_max", party.resend_request_max.is_some()),
            ("logon_secret", party.logon_secret.is_some()),
            ("username", party.username.is_some()),
            ("send_next_expected", party.send_next_expected),
            ("logon_fields", !party.logon_fields.is_empty()),
            ("header_fields", !party.header_fields.is_empty()),
            ("tls", party.tls),
            ("plaintext", party.plaintext),
        ]));
        return key.map_or(Ok(()), |key| Err(DestinationError::Needs { key, needed: "connect" }));
    }
    if let Some(key) = first(&[
        ("no_password", party.no_password),
        ("client_certificate", party.client_certificate.is_some()),
        ("client_authority", party.client_authority.is_some()),
        ("client_name", party.client_name.is_some()),
        ("cancel_on_disconnect", party.cancel_on_disconnect),
        ("recognises_repeats", party.recognises_repeats),
    ]) {
        return Err(DestinationError::Accepting(key));
    }
    if let Some(key) = for_tls.filter(|_| !party.tls) {
        return Err(DestinationError::Needs { key, needed: "tls = true" });
    }
    for (key, count, max) in [
        ("connect", party.connect.len(), ADDRESSES_MAX),
        ("cancel_types", party.cancel_types.len(), CANCEL_TYPES_MAX),
        ("logon_fields", party.logon_fields.len(), FIELDS_MAX),
    ] {
        if count > max {
            return Err(DestinationError::TooMany { key, count, max });
        }
    }
    for (key, value, min, max) in [
        ("order_age_max_ms", party.order_age_max_ms, 10, 86_400_000),
        ("heartbeat_s", party.heartbeat_s, 1, 3600),
        ("reconnect_min_s", party.reconnect_min_s, 1, 3600),
        ("reconnect_max_s", party.reconnect_max_s, party.reconnect_min_s.unwrap_or(1), 3600),
        ("resend_request_max", party.resend_request_max, 1, 1_000_000),
        ("throttle_burst", party.throttle_burst, 1, party.throttle_rate.unwrap_or(1)),
    ] {
        if let Some(value) = value.filter(|value| !(min..=max).contains(value)) {
            return Err(DestinationError::Range { key, value, min, max });
        }
    }
    for address in &party.connect {
        host_of(address)?;
        if party.tls {
            server_name(party, address)?;
        }
    }
    party.cancel_types.iter().try_for_each(|kind| check_cancel_type(kind))?;
    additions(party)?;
    check_plaintext(party)?;
    tls_config(config, party).map(drop)
}

fn check_plaintext(party: &Counterparty) -> std::result::Result<(), DestinationError> {
    let is_local = |host| Endpoint::from_host_port(host, 1).is_ok_and(|it| it.is_loopback());
    match party.connect.iter().find(|address| !host_of(address).is_ok_and(is_local)) {
        Some(address) if !party.tls && !party.plaintext => {
            Err(DestinationError::Plaintext(address.clone()))
        }
        _ => Ok(()),
    }
}

fn check_cancel_type(kind: &str) -> std::result::Result<(), DestinationError> {
    let bytes = kind.as_bytes();
    let is_type =
        (1..=KIND_BYTES_MAX).contains(&bytes.len()) && bytes.iter().all(u8::is_ascii_alphanumeric);
    let why = if !is_type {
        "is not a MsgType; expected 1 to 8 letters or digits, such as \"U4\""
    } else if is_new_order(bytes) || matches!(kind, "G" | "AC" | "t" | "S" | "i") {
        "enters or changes orders, and must not pass a suspension; remove it"
    } else if is_session_message(bytes) || matches!(kind, "H" | "AF" | "j") {
        "cancels nothing; remove it"
    } else {
        return Ok(());
    };
    Err(DestinationError::CancelType { kind: kind.to_owned(), why })
}

fn host_of(address: &str) -> std::result::Result<&str, DestinationError> {
    let host = address.rsplit_once(':').and_then(|(host, port)| {
        let bracketed = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        let bracketed = bracketed.filter(|it| it.parse::<core::net::Ipv6Addr>().is_ok());
        let is_name = !host.is_empty()
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        let is_port = port.parse::<u16>().is_ok_and(|port| port > 0);
        bracketed.or(is_name.then_some(host)).filter(|_| is_port)
    });
    host.ok_or_else(|| DestinationError::Address(address.to_owned()))
}

fn server_name(
    party: &Counterparty,
    address: &str,
) -> std::result::Result<ServerName<'static>, DestinationError> {
    let name = party.server_name.as_deref().map_or_else(|| host_of(address), Ok)?;
    ServerName::try_from(name.to_owned()).map_err(|_| DestinationError::ServerName(name.to_owned()))
}

fn tls_config(
    config: &GatewayConfig,
    party: &Counterparty,
) -> std::result::Result<Option<Arc<ClientConfig>>, DestinationError> {
    let (authorities, own) = (party.server_authority.as_deref(), party.own_certificate.as_deref());
    Ok(party.tls.then(|| client_config(authorities, own, config.allow_tls12)).transpose()?)
}

/// Returns the fields that the gateway adds to outbound messages.
pub(super) fn additions(party: &Counterparty) -> std::result::Result<Additions, DestinationError> {
    let read = |key, table: &BTreeMap<String, String>| {
        let mut fields = BTreeMap::new();
        for (text, value) in table {
            let tag = text.parse::<u32>().ok().filter(|&tag| tag > 0);
            let tag = tag.ok_or(DestinationError::NotTag(key))?;
            let why = if key == "header_fields" && !ROUTING_TAGS.contains(&tag) {
                "it is not a routing field, such as SenderSubID (50) or TargetSubID (57)"
            } else if OWN_TAGS.contains(&tag) {
                "the session layer sets it"
            } else if tag == USERNAME || tag == tag::PASSWORD {
                "the keys username and password set 553 and 554"
            } else {
                fields.insert(tag, value.clone());
                continue;
            };
            return Err(DestinationError::Tag { key, tag, why });
        }
        Ok(fields)
    };
    let header = read("header_fields", &party.header_fields)?;
    let mut logon = read("logon_fields", &party.logon_fields)?;
    for (tag, value) in [(USERNAME, &party.username), (tag::PASSWORD, &party.password)] {
        logon.extend(value.clone().map(|value| (tag, value)));
    }
    let is_wrong = |value: &String| {
        !(1..=FIELD_BYTES_MAX).contains(&value.len()) || value.contains(char::is_control)
    };
    match header.iter().chain(&logon).find(|(_, value)| is_wrong(value)) {
        Some((&tag, _)) => Err(DestinationError::Value(tag)),
        None => Ok(Additions {
            header,
            logon,
            secret: party.logon_secret.clone(),
            ..Additions::default()
        }),
    }
}

impl Counterparty {
    pub(super) fn order_age_max(&self) -> Duration {
        Duration::from_millis(self.order_age_max_ms.unwrap_or(5000).into())
    }

    pub(super) fn heartbeat_s(&self) -> u64 {
        self.heartbeat_s.unwrap_or(30).into()
    }

    /// Returns how long to wait after this many failed rounds through all addresses.
    pub(super) fn pause(&self, rounds: usize) -> Duration {
        let seconds = 1_u64 << rounds.saturating_sub(1).min(12);
        Duration::from_secs(seconds.min(self.reconnect_max_s.unwrap_or(30).into()))
    }

    /// It may read the credential file, which is the key of a new password's digest.
    pub(super) fn line_terms(&self, additions: &Additions, is_changed: bool) -> Result<LineTerms> {
        let mut new_password = None;
        if let Some(password) = additions.logon.get(&tag::NEW_PASSWORD) {
            let key = hmac::Key::new(hmac::HMAC_SHA256, &std::fs::read(&self.credential)?);
            // A corrected `password` starts the change afresh.
            let old = additions.logon.get(&tag::PASSWORD).map_or("", String::as_str);
            let digest = hmac::sign(&key, format!("{old}\x01{password}").as_bytes());
            new_password = digest.as_ref().first_chunk().copied().map(u64::from_le_bytes);
        }
        Ok(LineTerms {
            rate: self.throttle_rate,
            burst: self.throttle_burst.unwrap_or(self.throttle_rate.unwrap_or(0).div_ceil(10)),
            resend_request_max: self.resend_request_max.unwrap_or(1000),
            reconnect_min_s: self.reconnect_min_s,
            reconnect_max_s: self.reconnect_max_s,
            addresses: self.connect.len() as u32,
            new_password,
            is_changed,
        })
    }

    /// Returns the address to try after this many failures.
    pub(super) fn address(&self, failures: usize) -> &str {
        &self.connect[failures % self.connect.len()]
    }

    pub(super) fn dial_terms(&self, version: Version) -> Result<DialTerms> {
        Ok(DialTerms {
            terms: Terms { version, ..self.terms()? },
            heartbeat_s: self.heartbeat_s(),
            order_age_max_ns: self.order_age_max().as_nanos() as u64,
            states_next_expected: self.send_next_expected,
        })
    }
}

/// A connection whose TLS handshake, if any, is complete.
pub(super) type Connected = (TcpStream, Option<ClientConnection>);

/// Reads the certificates, resolves `address` and connects to it. It blocks.
pub(super) fn connect(
    config: &GatewayConfig,
    party: &Counterparty,
    address: &str,
) -> Result<Connected> {
    let mut tls = match tls_config(config, party)? {
        Some(tls) => Some(ClientConnection::new(tls, server_name(party, address)?)?),
        None => None,
    };
    let found =
        address.to_socket_addrs().map_err(|why| format!("cannot resolve the name: {why}"))?;
    let mut result = Err(io::Error::other("the name has no address"));
    for address in found.take(IP_ADDRESSES_MAX) {
        result = result.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
    }
    let mut tcp = result.map_err(|why| format!("cannot connect: {why}"))?;
    // Otherwise TCP would deliver an order minutes later, when a broken network heals.
    let limit = party.order_age_max().max(UNACKNOWLEDGED_MIN);
    socket2::SockRef::from(&tcp).set_tcp_user_timeout(Some(limit))?;
    if let Some(tls) = &mut tls {
        shake_hands(tls, &mut tcp).map_err(|why| format!("the TLS handshake failed: {why}"))?;
    }
    Ok((tcp, tls))
}

fn shake_hands(tls: &mut ClientConnection, tcp: &mut TcpStream) -> Result {
    let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
    tcp.set_write_timeout(Some(HANDSHAKE_TIMEOUT))?;
    while tls.is_handshaking() {
        if tls.wants_write() {
            tls.write_tls(tcp)?;
            continue;
        }
        let left = deadline.saturating_duration_since(Instant::now());
        match tcp.set_read_timeout(Some(left)).and_then(|()| tls.read_tls(tcp)) {
            Ok(0) => {
                return Err("the counterparty closed the connection; check that it uses TLS".into());
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if left.is_zero() || error.kind() == io::ErrorKind::WouldBlock => {
                return Err(format!("no answer within {HANDSHAKE_TIMEOUT:?}").into());
            }
            read => _ = read?,
        }
        tls.process_new_packets().map_err(|error| describe(&error))?;
    }
    Ok(())
}

fn describe(error: &rustls::Error) -> String {
    use rustls::Error::{AlertReceived, InvalidCertificate, PeerIncompatible};
    match error {
        InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "no trusted authority has issued the certificate; set server_authority".to_owned()
        }
        InvalidCertificate(CertificateError::Other(_)) => {
            format!("{}; for a self-signed certificate, set server_authority", explain(error))
        }
        AlertReceived(AlertDescription::ProtocolVersion) | PeerIncompatible(_) => {
            format!("{error}; allow_tls12 allows TLS 1.2")
        }
        error => explain(error),
    }
}
