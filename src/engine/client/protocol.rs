//! The rules of a session that do not depend on its transport: its identity, the numbering of its
//! requests, and the meaning of a welcome or a refusal.
//!
//! A client with its own channel ([`Session`](super::session::Session)) and each session of a gateway
//! hold one [`Protocol`]. They differ in where they keep unanswered requests, and in their timers.
//!
//! # Invariants
//!
//! * Commands are numbered without gaps, and `answered_through` is below `next_command`.
//! * The epoch never decreases, so a delayed hello cannot replace a newer channel.
//! * Only a welcome for the current nonce and epoch is accepted.

use zerocopy::{FromBytes, IntoBytes};

use super::loss::Losses;
use super::name;
use super::takeover::Hold;
use super::{CloseCause, Obstacle, Request, SessionTicket};
use quorate_base::prng::Prng;
use quorate_base::types::{ClientSequence, Leadership, SessionId};
use quorate_transport::auth::channel_mac::ChannelMac;
use quorate_transport::auth::proof::Prover;
use quorate_transport::channel::claimant::Claimant;
use quorate_transport::channel::message::{AnswerKind, RequestHeader, RequestKind};
use quorate_transport::stream::datagram::{
    HelloBody, REFUSE_AT_LEVEL_5, REFUSE_LOW_EPOCH, REFUSE_NAME_KEPT, REFUSE_NAMES_CLIENT,
    REFUSE_REPLACED, RefuseBody, RefuseReason, WELCOME_HAS_TIMEOUT, WelcomeBody,
};
use quorate_transport::stream::datagram::{REFUSE_BAD_CREDENTIAL, REFUSE_SAY_NAME};

/// A named client starts below this epoch, and so replaces nobody before a leader has answered it.
const FIRST_NAMED_EPOCHS: u64 = 1 << 31;

#[derive(Debug)]
pub(super) struct Protocol {
    /// 0 until the first welcome of a new session.
    pub(super) id: SessionId,
    /// The secret with which the session was opened.
    pub(super) nonce: u64,
    /// Names the channel that the client has, or is asking for.
    pub(super) epoch: u64,
    pub(super) hold: Hold,
    /// Only an authenticated session has one.
    pub(super) prover: Option<Prover>,
    /// Only a named session has one. With `prover`, it decides the nonce.
    name: Option<Box<str>>,
    /// The leader has asked for the name, because the credential was renewed.
    says_name: bool,
    /// The challenge that the next hello must repeat; 0 if there is none.
    pub(super) invitation: u64,
    /// Why the last hello was refused.
    pub(super) obstacle: Option<Obstacle>,
    pub(super) next_command: ClientSequence,
    next_query: u64,
    /// Every command up to this one has been answered.
    pub(super) answered_through: ClientSequence,
    /// The session's timeout, once a leader has reported it.
    pub(super) timeout_ns: Option<u64>,
    pub(super) losses: Losses,
    /// The client has sent a hello that can replace another client of the session.
    pub(super) has_claimed: bool,
}

/// A welcome that is meant for this client.
pub(super) struct Welcome<'a> {
    pub(super) body: &'a WelcomeBody,
    /// The key of the new channel, for an authenticated session.
    pub(super) mac: Option<ChannelMac>,
}

/// What a client must do about a refusal of its hello.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Refused {
    /// Ignore it: it is outdated, or meant for another client of the session.
    NotOurs,
    /// Close: another client has taken the session over.
    Replaced,
    /// Repeat the hello at once. The epoch has been raised, or the hello now says more.
    LowEpoch,
    /// Repeat the hello at once, with the refusal's stamp as [`Protocol::invitation`].
    Invited,
    /// The cluster does not know the session, which has ended for this cause.
    Unknown(CloseCause),
    /// Try again later. The reason is `None` if this release does not know it.
    ForNow(Option<RefuseReason>),
}

impl Protocol {
    /// Opens a new session, or continues the one of `resume`.
    pub(super) fn new(resume: Option<SessionTicket>, random: &mut Prng) -> Self {
        let (nonce, epoch) = (random.next_u64().max(1), random.next_u64() >> 1);
        let fresh = SessionTicket { session: SessionId(0), nonce, epoch, next: ClientSequence(1) };
        let ticket = resume.map_or(fresh, |ticket| ticket.next_life(random));
        Self {
            id: ticket.session,
            nonce: ticket.nonce,
            epoch: ticket.epoch,
            hold: Hold::new(nonce, resume),
            prover: None,
            name: None,
            invitation: 0,
            obstacle: None,
            next_command: ticket.next,
            next_query: 1,
            answered_through: ClientSequence(ticket.next.0 - 1),
            losses: Losses::default(),
            has_claimed: false,
            says_name: false,
            timeout_ns: None,
        }
    }

    /// Makes a new client open the session with this name, or take it over.
    pub(super) fn claim_name(&mut self, name: &str) {
        // So low that a delayed first hello replaces nobody. The leader says how far to raise it.
        self.epoch >>= 32;
        self.name = Some(name.into());
        self.hold.take_over();
        self.hold.is_strict = true;
        self.set_prover(self.prover);
    }

    /// Call it before the first hello.
    pub(super) fn set_prover(&mut self, prover: Option<Prover>) {
        self.prover = prover;
        if let Some(name) = &self.name {
            self.nonce = name::nonce(name, prover.as_ref());
        }
    }

    /// The session's id, once the cluster has opened it.
    pub(super) fn session(&self) -> Option<SessionId> {
        (self.id.0 > 0).then_some(self.id)
    }

    /// The oldest command without an answer, or else the next new one.
    #[inline(always)]
    pub(super) fn first_unanswered(&self) -> ClientSequence {
        ClientSequence(self.answered_through.0 + 1)
    }

    pub(super) fn has_unanswered_command(&self) -> bool {
        self.first_unanswered() < self.next_command
    }

    /// What another client needs to continue the session. After a mismatch, it does not confirm the
    /// commands that were rejected without using their numbers.
    pub(super) fn ticket(&self) -> Option<SessionTicket> {
        let next = self.hold.mismatch.unwrap_or(self.first_unanswered());
        Some(SessionTicket { session: self.session()?, nonce: self.nonce, epoch: self.epoch, next })
    }

    /// Takes the next command number.
    #[inline(always)]
    pub(super) fn number_command(&mut self) -> ClientSequence {
        let next = ClientSequence(self.next_command.0 + 1);
        core::mem::replace(&mut self.next_command, next)
    }

    /// Takes the next number for a request of this kind. Queries are numbered separately.
    #[inline(always)]
    pub(super) fn number(&mut self, kind: RequestKind) -> (ClientSequence, Request) {
        if kind == RequestKind::Query {
            let number = self.next_query;
            self.next_query += 1;
            (ClientSequence(number), Request::Query(number))
        } else {
            let number = self.number_command();
            (number, Request::Command(number))
        }
    }

    /// A close or a keep-alive. It has no payload, and uses no number.
    pub(super) fn bare_request(&self, kind: RequestKind) -> RequestHeader {
        // A client that takes over must not confirm the replies that it is still waiting for.
        let received = if self.hold.recalls() { ClientSequence(0) } else { self.answered_through };
        let header = RequestHeader::new(kind, self.first_unanswered(), received);
        RequestHeader { length: (size_of::<RequestHeader>() as u32).into(), ..header }
    }

    /// Builds a hello, and uses up the invitation. `send` gets its body, the bytes that follow the
    /// body (a proof of identity, or else `name`), and the invitation.
    pub(super) fn hello(
        &mut self,
        name: &str,
        timeout_ns: u64,
        send: impl FnOnce(&[u8], &[u8], u64),
    ) {
        let hello = HelloBody {
            nonce: self.hello_nonce().into(),
            session: self.hold.session_word(self.id).into(),
            epoch: self.epoch.into(),
            timeout: timeout_ns.into(),
        };
        self.has_claimed |=
            self.hold.recalls() && (!self.is_named() || self.epoch >= FIRST_NAMED_EPOCHS);
        let invitation = core::mem::take(&mut self.invitation);
        let proof = self.prover.map(|prover| prover.prove(&hello, invitation));
        let trailer = proof.as_ref().map_or(name.as_bytes(), IntoBytes::as_bytes);
        match self.name.as_deref().filter(|_| self.says_name) {
            Some(own) => send(hello.as_bytes(), &[trailer, own.as_bytes()].concat(), invitation),
            None => send(hello.as_bytes(), trailer, invitation),
        }
    }

    /// The nonce in the current hellos, and so in their refusals.
    pub(super) fn hello_nonce(&self) -> u64 {
        self.losses.hello_nonce(self.nonce)
    }

    /// The last command that the program knows to be in the log.
    fn acknowledged(&self) -> ClientSequence {
        let next = self.hold.mismatch.unwrap_or(self.first_unanswered());
        ClientSequence(if self.hold.recalls() { 0 } else { next.0 - 1 })
    }

    /// Looks for lost commands in a checked welcome: see [`Losses::on_welcome`].
    pub(super) fn audit_welcome(&mut self, leader: Leadership, body: &WelcomeBody) -> bool {
        let last = ClientSequence(body.last_client_sequence.get());
        let is_accepted = self.losses.on_welcome(leader, self.id, last, self.acknowledged());
        if is_accepted {
            self.hold.generation = Claimant::mark_of(leader.generation);
        }
        is_accepted
    }

    /// Call it for [`Refused::Replaced`]. In a new generation, the client cannot learn any more which of
    /// its commands were kept.
    pub(super) fn note_replaced(&mut self, leader: Leadership) {
        self.losses.doubt_all(leader, self.id, self.acknowledged());
    }

    /// Whether a named client has closed because a recovery has discarded its commands.
    pub(super) fn has_stopped_at_loss(&self) -> bool {
        self.is_named() && self.losses.has_lost()
    }

    /// Whether this refusal shows that the session cannot continue, because the leader lacks commands
    /// that were acknowledged. The leader ends such a session itself, but only if it can tell: a
    /// request that was queued before those answers arrived does not mention them.
    pub(super) fn is_ended_by(&self, refusal: AnswerKind) -> bool {
        refusal == AnswerKind::Gap && self.losses.has_lost()
    }

    pub(super) fn is_named(&self) -> bool {
        self.name.is_some()
    }

    /// Call it for [`Refused::Unknown`]: see [`Losses::on_unknown_session`].
    pub(super) fn ends_probe(&mut self, leader: Leadership) -> bool {
        self.losses.on_unknown_session(leader, self.id, self.acknowledged())
    }

    /// Returns `None` unless `body` answers the current hello, with a valid proof if one is needed.
    pub(super) fn check_welcome<'a>(&self, body: &'a [u8]) -> Option<Welcome<'a>> {
        let (body, proof) = WelcomeBody::ref_from_prefix(body).ok()?;
        let id = SessionId(body.session.get());
        let is_ours = (body.nonce.get(), body.epoch.get()) == (self.nonce, self.epoch);
        if !is_ours || id.0 == 0 || self.session().is_some_and(|own| own != id) {
            return None;
        }
        let mac = match &self.prover {
            Some(prover) => Some(prover.accept(body, proof)?),
            None => None,
        };
        Some(Welcome { body, mac })
    }

    /// Enters the session that a checked welcome with these datagram `flags` describes. It fails if
    /// the client's ticket confirms a command that the cluster does not have.
    pub(super) fn on_welcome(&mut self, flags: u8, body: &WelcomeBody) -> Result<(), CloseCause> {
        let last = ClientSequence(body.last_client_sequence.get());
        if self.hold.claims() && self.answered_through > last {
            return Err(CloseCause::SessionLost);
        }
        // Resending would make the leader close the session, which the name's next client needs.
        if self.has_stopped_at_loss() {
            return Err(CloseCause::GaveUp);
        }
        if self.hold.recalls() {
            self.next_command = ClientSequence(last.0.saturating_add(1));
            self.answered_through = ClientSequence(self.next_command.0 - 1);
        }
        self.hold.on_welcome(flags, last);
        self.id = SessionId(body.session.get());
        Ok(())
    }

    /// Takes the session's timeout from the `stamp` of a checked welcome, if that has it.
    pub(super) fn note_timeout(&mut self, stamp: u64) {
        self.timeout_ns = stamp.checked_sub(WELCOME_HAS_TIMEOUT).or(self.timeout_ns);
    }

    /// Interprets the refusal of a hello. `stamp` comes from its header. `wants_close` says that the
    /// program has closed the session, and that every request is answered.
    pub(super) fn on_refusal(
        &mut self,
        refusal: &RefuseBody,
        stamp: u64,
        wants_close: bool,
        random: &mut Prng,
    ) -> Refused {
        const UNKNOWN_SESSION: u32 = RefuseReason::UnknownSession as u32;
        let (claims, detail) = (self.hold.claims(), refusal.reserved.get());
        match refusal.reason.get() {
            REFUSE_REPLACED if stamp == self.hold.claimant().id => {
                self.hold.replaced = true;
                Refused::Replaced
            }
            REFUSE_LOW_EPOCH if claims && self.epoch < stamp => {
                self.epoch = SessionTicket::scattered(stamp, random);
                Refused::LowEpoch
            }
            REFUSE_REPLACED | REFUSE_LOW_EPOCH => Refused::NotOurs,
            REFUSE_BAD_CREDENTIAL if detail & REFUSE_SAY_NAME != 0 => {
                let has_said = core::mem::replace(&mut self.says_name, true);
                if has_said { Refused::NotOurs } else { Refused::LowEpoch }
            }
            UNKNOWN_SESSION
                if detail & REFUSE_NAMES_CLIENT != 0 && stamp != self.hold.claimant().id =>
            {
                Refused::NotOurs
            }
            // A leader without takeovers says this of an open session too.
            UNKNOWN_SESSION if claims && self.hold.recalls() && detail & REFUSE_AT_LEVEL_5 == 0 => {
                self.obstacle = Some(Obstacle::NeedsUpgrade);
                Refused::ForNow(None)
            }
            reason => {
                self.obstacle = Obstacle::of(refusal).or(self.obstacle);
                match RefuseReason::from_u32(reason) {
                    Some(RefuseReason::SayAgain) => Refused::Invited,
                    // The session had expired before the close arrived, so that has not ended the name.
                    Some(RefuseReason::UnknownSession)
                        if self.is_named() && detail & REFUSE_NAME_KEPT != 0 =>
                    {
                        Refused::Unknown(CloseCause::SessionLost)
                    }
                    // A close may take effect before it is acknowledged. Nothing is lost then.
                    Some(RefuseReason::UnknownSession) if wants_close => {
                        Refused::Unknown(CloseCause::Asked)
                    }
                    Some(RefuseReason::UnknownSession) => Refused::Unknown(CloseCause::SessionLost),
                    reason => {
                        if reason == Some(RefuseReason::BackPressure) && claims {
                            // An earlier client has opened more channels than its ticket shows.
                            self.epoch = SessionTicket::later(self.epoch);
                        }
                        Refused::ForNow(reason)
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What two refusals of the credential in a row cause.
    fn after_bad_credential(detail: u32) -> ([Refused; 2], Option<Obstacle>) {
        let mut random = Prng::new(1);
        let mut protocol = Protocol::new(None, &mut random);
        let reason = REFUSE_BAD_CREDENTIAL.into();
        let refusal = RefuseBody { nonce: 0.into(), reason, reserved: detail.into() };
        let refused = [(); 2].map(|()| protocol.on_refusal(&refusal, 0, false, &mut random));
        (refused, protocol.obstacle)
    }

    #[test]
    fn bad_credential_is_reported_unless_the_leader_asks_for_the_name() {
        let reported = ([Refused::ForNow(None); 2], Some(Obstacle::BadCredential));
        assert_eq!(after_bad_credential(0), reported);
        let repeated_once = ([Refused::LowEpoch, Refused::NotOurs], None);
        assert_eq!(after_bad_credential(REFUSE_SAY_NAME), repeated_once);
    }
}
