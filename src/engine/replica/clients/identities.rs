//! The core's part in client identities: verifying hellos, appending changes, ending the sessions of
//! revoked credentials, and copying the registry for the control thread.

use core::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender};
use zerocopy::IntoBytes;

use super::gateway::Origin;
use super::key_census::KeyCensus;
use super::names::NameLink;
use crate::core::{Core, HelloBytes, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::controls::Who;
use quorate_base::frame::identities::{ChangeRecord, SessionCredential};
use quorate_base::frame::output::IdentityName;
use quorate_base::link::mail;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Leadership, Sequence, SessionId};
use quorate_journal::SegmentMemory;
use quorate_machine::service::identities::Registry;
use quorate_machine::service::{CloseReason, Service};
use quorate_transport::auth::channel_mac::ChannelMac;
use quorate_transport::auth::proof::{HelloProof, Issuers};
use quorate_transport::channel::claimant::SESSION_FENCED_ONLY;
use quorate_transport::stream::datagram::{
    DatagramKind, HelloBody, REFUSE_BAD_CREDENTIAL, REFUSE_NO_IDENTITY_KEY, RefuseBody,
};
use quorate_transport::stream::network::Network;

/// The core's channels to the control thread's identity handler. After it has sent something, the
/// handler sends [`ControlToCore::Identities`](quorate_base::link::ControlToCore::Identities).
#[derive(Debug)]
pub struct IdentityLink {
    pub changes: Receiver<(ChangeRecord, Who)>,
    pub keys: Receiver<Issuers>,
    /// One registry travels back and forth, so that the core neither allocates nor locks.
    pub spare: Receiver<Registry>,
    pub copies: Sender<Registry>,
    /// The entry of the last applied change.
    pub applied: Arc<AtomicU64>,
    /// `None` if the node cannot rotate its keys.
    pub census: Option<Box<KeyCensus>>,
    /// `None` if the node has no operator for session names.
    pub names: Option<Box<NameLink>>,
}

/// What the core keeps besides the replicated table.
#[derive(Debug, Default)]
pub(crate) struct IdentityState {
    pub(super) link: Option<IdentityLink>,
    pub(super) keys: Issuers,
    /// The last change that the control thread has received.
    copied: Sequence,
    /// In this term, the log closes all sessions that were revoked up to this change.
    closed: (Leadership, Sequence),
    /// The credentials of recent local readers, each with the last change at which it was found valid.
    readers: [Option<(u64, Sequence)>; 32],
}

impl IdentityState {
    /// Whether the credential with this id is neither revoked nor replaced.
    pub(super) fn may_read(&mut self, registry: &Registry, id: u64) -> bool {
        let known = &mut self.readers[id as usize % self.readers.len()];
        let current = Some((id, registry.changed()));
        if *known != current && registry.credentials().iter().any(|issued| issued.id == id) {
            *known = current;
        }
        *known == current
    }

    fn names(&mut self) -> Option<&mut NameLink> {
        self.link.as_mut()?.names.as_deref_mut()
    }

    pub(crate) fn census(&mut self) -> Option<&mut KeyCensus> {
        self.link.as_mut()?.census.as_deref_mut()
    }

    fn take_keys(&mut self) {
        if let Some(keys) = self.link.as_ref().and_then(|link| mail(&link.keys)) {
            self.keys = keys;
        }
    }

    /// Tells the output server of applied changes. It must precede the output of later entries.
    pub(crate) fn announce(&self, registry: &Registry) {
        if let Some(link) = &self.link {
            link.applied.store(registry.changed().0, Ordering::Release);
        }
    }
}

/// Who sent a hello.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    Anonymous,
    Authenticated { name: IdentityName, id: u64, mac: ChannelMac },
}

impl Caller {
    /// The name and the id of the credential.
    pub(super) fn credential(&self) -> Option<(IdentityName, u64)> {
        match *self {
            Self::Anonymous => None,
            Self::Authenticated { name, id, .. } => Some((name, id)),
        }
    }

    /// The part of `rest`, the bytes after a hello's body, that goes into the session-open entry. An
    /// anonymous client that calls itself by an issued name is logged without a name.
    pub(super) fn logged_name<'a>(
        &self,
        registry: &Registry,
        rest: &'a [u8],
        max: usize,
    ) -> &'a [u8] {
        if self.credential().is_some() {
            return &rest[..size_of::<SessionCredential>()];
        }
        let name = &rest[..rest.len().min(max)];
        let issued = IdentityName::parse(name).ok().and_then(|name| registry.find(name));
        if issued.is_some() { &[] } else { name }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub fn link_identities(&mut self, link: IdentityLink) {
        self.serving.identities.link = Some(link);
        self.serving.identities.take_keys();
    }

    /// Verifies the proof in a hello, whose bytes after `body` are `rest`. Returns `None` if the hello
    /// was refused or postponed.
    pub(super) fn authenticate(
        &mut self,
        now: Now,
        from: Origin,
        hello: &HelloBytes,
        body: &HelloBody,
        rest: &[u8],
    ) -> Option<Caller> {
        let Some((proof, name, id)) = HelloProof::read(rest) else {
            if hello.has_own_key {
                self.refuse_claim(now, from, body.nonce.get(), REFUSE_BAD_CREDENTIAL, 0, 0);
                return None;
            }
            return Some(Caller::Anonymous);
        };
        if !matches!(&self.work, Work::Leader(leading) if leading.opened) {
            // A committed revocation may not be applied yet.
            self.clients.early.keep(from, hello);
            return None;
        }
        let issued = self.state.identities().registry().current(name, id).copied();
        let session = SessionId(body.session.get());
        let reason = match issued.map(|issued| self.serving.identities.keys.find(issued.key)) {
            // A takeover gets the exact reason, because the session may still be open.
            None if session.0 != 0 && session.0 & SESSION_FENCED_ONLY == 0 => {
                let identities = self.state.identities();
                let has_closes =
                    self.serving.identities.closed == (self.fence, identities.registry().changed());
                // Until a close is applied, it is open whether the client's own has ended its name.
                if !has_closes || identities.of_session(session) != Some((name, id)) {
                    super::unknown_session::refuse(
                        self,
                        now,
                        from,
                        (session, body.nonce.get()),
                        hello.claimant,
                    );
                }
                return None;
            }
            None => REFUSE_BAD_CREDENTIAL,
            Some(None) => REFUSE_NO_IDENTITY_KEY,
            Some(Some((_, key))) => {
                match proof.verify(body, &key.session_secret(self.settings.group, name, id)) {
                    Some(mac) => return Some(Caller::Authenticated { name, id, mac }),
                    None => REFUSE_BAD_CREDENTIAL,
                }
            }
        };
        let refusal = RefuseBody { nonce: body.nonce, reason: reason.into(), reserved: 0.into() };
        let header = self.header(DatagramKind::Refuse, now);
        self.clients.answer_hello(from, &header, refusal.as_bytes(), &[], &mut self.network);
        None
    }

    /// Takes what the identity handler has sent. A change that cannot be appended is dropped, and the
    /// operator's command sends it again.
    pub(crate) fn on_identity_message(&mut self, now: Now) {
        self.serving.identities.take_keys();
        while let Some((record, by)) =
            self.serving.identities.link.as_ref().and_then(|to| mail(&to.changes))
        {
            if self.work.may_append(now.at) {
                self.append_entry(now, Kind::GroupSetting, &[record.as_bytes(), by.bytes()]);
            }
        }
        while let Some((change, by)) =
            self.serving.identities.names().and_then(|it| it.next_change())
        {
            if self.work.may_append(now.at) {
                self.append_entry(
                    now,
                    Kind::GroupSetting,
                    &[change.record().as_bytes(), by.bytes()],
                );
            }
        }
        self.follow_identities(now);
    }

    /// Acts on applied changes. A leader must call it before it takes another command.
    pub(crate) fn follow_identities(&mut self, now: Now) {
        if let Some(names) = self.serving.identities.names() {
            self.notifier.wake_control |= names.serve(&self.state);
        }
        let changed = self.state.identities().registry().changed();
        if changed != self.serving.identities.copied
            && let Some(link) = &self.serving.identities.link
            && let Some(mut copy) = mail(&link.spare)
        {
            copy.copy_from(self.state.identities().registry());
            // The channel has room for the only registry. It fails only after control has ended.
            let _ = link.copies.try_send(copy);
            (self.serving.identities.copied, self.notifier.wake_control) = (changed, true);
        }
        if matches!(self.work, Work::Leader(_))
            && self.serving.identities.closed != (self.fence, changed)
            && self.close_revoked(now)
        {
            self.serving.identities.closed = (self.fence, changed);
        }
    }

    /// Returns whether there was room to close all revoked sessions. The others lose their channel.
    fn close_revoked(&mut self, now: Now) -> bool {
        let (mut session, mut all) = (SessionId(0), self.work.may_append(now.at));
        loop {
            let next = self.state.identities().next_revoked(session);
            let Some(next) = next.filter(|_| !self.planted(Mutant::KeepRevokedSessions)) else {
                return all;
            };
            session = next;
            all = all && self.append_close(now, session, CloseReason::Operator);
            if !all && let Some(channel) = self.clients.channels.find(session) {
                self.clients.channels.close(channel);
            }
        }
    }
}
