//! A connection that has not authenticated.
//!
//! It gets no Logout, because only the cluster may assign a sequence number.

use std::net::SocketAddr;
use std::sync::Arc;

use ring::digest::{SHA256, digest};

use super::link::Link;
use super::reader::{Reader, oversize};
use super::shared::Shared;
use super::socket::{HungUp, Socket};
use super::{Result, tls, wall_time};
use quorate_base::text::escape::quoted;
use quorate_machine::fix::input::Received;
use quorate_machine::fix::wire::find_field;
use quorate_machine::fix::{Frame, tag};
use quorate_sdk::security::credential::Credential;

pub(super) struct Stranger {
    pub(super) socket: Socket,
    pub(super) reader: Reader,
    pub(super) peer: SocketAddr,
}

pub(super) enum Progress {
    Waiting,
    /// It has hung up without a byte of FIX, as a load balancer's probe does.
    Probe,
    Authenticated(Box<(Link, Received)>),
}

impl Stranger {
    pub(super) fn new(socket: Socket, peer: SocketAddr) -> Self {
        Self { socket, reader: Reader::new(), peer }
    }

    /// Reads what has arrived, which also drives the TLS handshake.
    pub(super) fn advance(&mut self, shared: &Arc<Shared>) -> Result<Progress> {
        loop {
            #[deny(clippy::wildcard_enum_match_arm)]
            match self.reader.frame() {
                Frame::Message { version, body, .. } => {
                    let found = authenticate(shared, &self.socket, self.peer, version, body)?;
                    return Ok(Progress::Authenticated(Box::new(found)));
                }
                Frame::Garbled(_) => {
                    return Err("the first bytes are not a valid FIX message".into());
                }
                Frame::Oversize(length) => return Err(oversize(length).into()),
                Frame::Incomplete => {}
                _ => unreachable!("the lint above rejects a missing variant"),
            }
            match self.reader.fill(&mut self.socket) {
                Ok(true) => {}
                Ok(false) => return Ok(Progress::Waiting),
                Err(error) if error.is::<HungUp>() && self.reader.is_empty() => {
                    return Ok(Progress::Probe);
                }
                Err(error) => return Err(error),
            }
        }
    }
}

fn authenticate(
    shared: &Arc<Shared>,
    socket: &Socket,
    peer: SocketAddr,
    begin_string: &[u8],
    body: &[u8],
) -> Result<(Link, Received)> {
    let roster = shared.roster();
    let config = &roster.config;
    if find_field(body, tag::MSG_TYPE) != Some(b"A") {
        return Err("the first message is not a Logon".into());
    }
    let [sender, target] = [tag::SENDER_COMP_ID, tag::TARGET_COMP_ID]
        .map(|tag| find_field(body, tag).unwrap_or_default());
    let member = roster
        .find(sender)
        .filter(|it| config.comp_id.as_bytes() == target && !it.party.is_dialled())
        .ok_or_else(|| format!("no session from {} to {}", quoted(sender), quoted(target)))?;
    let party = member.party;
    tls::authenticate(party, socket)?;
    let application_id = find_field(body, tag::DEFAULT_APPL_VER_ID);
    let dialect = roster.dialects.select(party, begin_string, application_id)?;
    let (mut logon, password) = dialect.validate(body).ok_or("the Logon's header is garbled")?;
    let credential = Credential::load(&party.credential)?;
    let expected = party.password.as_deref().unwrap_or(credential.soup_password());
    // The time to compare digests does not show where the passwords differ.
    let [given, expected] = [password, expected.as_bytes()].map(|text| digest(&SHA256, text));
    if !party.no_password && given.as_ref() != expected.as_ref() {
        return Err(format!("wrong or missing Password for {}", party.comp_id).into());
    }
    logon.check_header(&party.comp_id, &config.comp_id, wall_time());
    if dialect.is_stale(&logon) {
        let reason = "differs from the gateway's clock by more than 120 s";
        return Err(format!("the SendingTime of {} {reason}", party.comp_id).into());
    }
    Ok((Link::new(shared, &roster, member, dialect, credential, peer)?, logon))
}
