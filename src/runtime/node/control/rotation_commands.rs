//! The admin commands `rotate show`, `rotate start` and `rotate finish`.

use super::thread::ControlThread;
use crate::admin::protocol::codec::Forward;
use crate::admin::protocol::{Answer, Refusal, Response};
use crate::admin::rotation::{MemberKeys, Named, OldKeySession, OldKeyUsers};
use quorate_base::frame::levels::LEVEL_5;
use quorate_base::types::{Nanos, NodeId};
use quorate_host::security::key_file::draw_secret;
use quorate_replica::clients::key_census::{Census, NAMED_MAX};
use quorate_stream::auth::keys::{KeyKind, Keyring};
use quorate_stream::auth::rotation::{self, Secrets};

impl ControlThread {
    fn check_rotation(&self) -> Result<(), Refusal> {
        if self.controller.levels().in_use() < LEVEL_5 {
            return Err(Refusal::declined(
                "rotation needs a finalized upgrade (feature level 5); run `quorate upgrade finalize`",
            ));
        }
        if self.controller.is_removed() {
            return Err(Refusal::declined("this node was removed from the cluster"));
        }
        if !self.security.has_certificate() {
            return Err(Refusal::declined(
                "rotation needs TLS between the nodes; set keys.certificate, or rotate by hand with \
                 `quorate key`",
            ));
        }
        Ok(())
    }

    /// Passes a request to the member that it names.
    pub(super) fn forward_rotation_step(
        &mut self,
        node: NodeId,
        call: &Forward<'_>,
        now: Nanos,
    ) -> Answer {
        self.check_rotation()?;
        if !self.controller.members().list().members().any(|member| member.node() == node) {
            return Err(Refusal::Invalid(format!("node {node} is not a member")));
        }
        Ok(self.forward(node, call, now))
    }

    pub(super) fn start_rotation(&mut self, with_identity: bool) -> Answer {
        self.check_rotation()?;
        let draw = || draw_secret().map_err(Refusal::declined);
        let identity = with_identity.then(draw).transpose()?;
        let secrets = Secrets { group: draw()?, client: draw()?, identity };
        self.security.keys.rotate(&|keys| rotation::begin(keys, &secrets), &mut self.events)
    }

    pub(super) fn finish_rotation(&mut self, client_key: u32) -> Answer {
        self.security.keys.rotate(&|keys| rotation::finish(keys, client_key), &mut self.events)
    }

    pub(super) fn receive_key_offer(&mut self, from: NodeId, offer: &str, now: Nanos) -> Answer {
        let (keys, events) = (&mut self.security.keys, &mut self.events);
        self.security.rotation.receive_offer(now, (from, offer), keys, &self.controller, events)
    }

    pub(super) fn show_rotation(&self, now: Nanos) -> Response {
        let (keys, handler) = (&self.security.keys, &self.security.rotation);
        let own = keys.guard.keys();
        let rotation = own.and_then(Keyring::rotation);
        let new_key = own.zip(rotation).and_then(|(own, it)| own.find(KeyKind::Client, it.client));
        let subscribers = self.subscribers.as_ref().zip(new_key);
        let subscribers = subscribers.map(|(all, key)| all.not_with_key(key)).unwrap_or_default();
        let (certificates, identity) = (&keys.certificates, rotation.and_then(|it| it.identity));
        Response::MemberKeys(Box::new(MemberKeys {
            phase: rotation.map(|it| it.phase),
            group: keys.ids(KeyKind::Group),
            client: keys.ids(KeyKind::Client),
            new_client_key: rotation.map(|it| it.client),
            new_identity_key: identity,
            certificate_until: certificates.expiry(),
            certificates: certificates.current.as_ref().map(|current| current.holdings()),
            key_file_problem: keys.check_writable().err().map(|error| error.to_string()),
            certificate_file_problem: certificates
                .check_writable()
                .err()
                .map(|error| error.to_string()),
            problem: handler.problem(now).map(str::to_owned),
            old_key_subscribers: named(subscribers),
            old_key_users: handler.census.as_ref().map(|it| self.old_key_users(it, identity)),
        }))
    }

    fn old_key_users(&self, census: &Census, identity_key: Option<u8>) -> OldKeyUsers {
        let members = self.cluster.members.status(&self.controller).members;
        let sessions = census.named.iter().flatten().map(|&(session, address)| {
            let forwarder = members.iter().find(|member| member.address == Some(address));
            let forwarded_by = forwarder.map(|located| located.member.node);
            OldKeySession { session: session.0, address, forwarded_by }
        });
        let names = identity_key.map(|id| self.security.identities.not_from_key(id));
        OldKeyUsers {
            sessions: Named { count: census.found, first: sessions.collect() },
            unconnected_sessions: census.unconnected,
            credentials: named(names.iter().flatten().map(|it| it.as_str().to_owned()).collect()),
        }
    }
}

fn named<T>(mut all: Vec<T>) -> Named<T> {
    let count = all.len();
    all.truncate(NAMED_MAX);
    Named { count, first: all }
}
