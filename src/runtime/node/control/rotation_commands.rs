//! The admin commands `rotate`, and the members' offers and requests of keys.

use super::security::Security;
use super::thread::ControlThread;
use quorate_admin::protocol::codec::Forward;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::rotation::{
    EdgeWithoutAuthority, MemberKeys, Named, OldKeySession, OldKeyUsers,
};
use quorate_assembly::key_exchange;
use quorate_base::types::{Nanos, NodeId};
use quorate_replica::clients::key_census::{Census, NAMED_MAX};
use quorate_sdk::security::certificates::renewal::Holdings;
use quorate_sdk::security::key_file::draw_secret;
use quorate_transport::auth::keys::{KeyKind, Keyring};
use quorate_transport::auth::rotation::{self, Nodes, Secrets};

impl ControlThread {
    fn check_rotation(&self) -> Result<(), Refusal> {
        if !self.controller.levels().has_joined() {
            return Err(Refusal::declined("this node has not joined the cluster yet"));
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

    fn removed_members(&self) -> Option<Nodes> {
        key_exchange::tracked_removals(&self.controller)
    }

    fn removed_holders(&self) -> Nodes {
        let keys = self.security.keys.guard.keys();
        keys.map(|keys| key_exchange::removed_holders(&self.controller, keys)).unwrap_or_default()
    }

    /// The removed members that may hold the identity key that stays in use.
    fn removed_identity_holders(&self) -> Nodes {
        let keys = self.security.keys.guard.keys();
        let keys = keys.filter(|keys| keys.identity().iter().next().is_some());
        let Some((keys, removed)) = keys.zip(self.removed_members()) else {
            return Nodes::default();
        };
        if self.rotates_identity() && !self.is_aborting() {
            return self.removed_holders();
        }
        keys.custody().identity_holders(removed)
    }

    fn rotates_identity(&self) -> bool {
        let rotation = self.security.keys.guard.keys().and_then(Keyring::rotation);
        rotation.is_some_and(|it| it.identity.is_some())
    }

    pub(super) fn start_rotation(&mut self, with_identity: bool) -> Answer {
        self.check_rotation()?;
        let secrets = draw_secrets(with_identity)?;
        let removed = key_exchange::removed(&self.controller);
        self.security
            .keys
            .rotate(&|keys| rotation::begin(keys, &secrets, removed), &mut self.events)
    }

    pub(super) fn restart_rotation(&mut self, group_key: u32, with_identity: bool) -> Answer {
        self.check_rotation()?;
        let removed = key_exchange::removed(&self.controller);
        let secrets = draw_secrets(with_identity || self.rotates_identity())?;
        let (keys, events) = (&mut self.security.keys, &mut self.events);
        keys.rotate(&|keys| rotation::again(keys, group_key, &secrets, removed), events)
    }

    pub(super) fn abort_rotation(&mut self, group_key: u32) -> Answer {
        self.check_rotation()?;
        let secret = draw_secret().map_err(Refusal::declined)?;
        self.security
            .keys
            .rotate(&|keys| rotation::abort(keys, group_key, secret), &mut self.events)
    }

    pub(super) fn finish_rotation(&mut self, client_key: u32) -> Answer {
        let keys = self.security.keys.guard.keys();
        let holder = keys.and_then(|it| key_exchange::holder_against_finish(&self.controller, it));
        if let Some(NodeId(node)) = holder {
            return Err(Refusal::Declined(format!(
                "node {node} was removed, and may hold the new keys; start the rotation again"
            )));
        }
        self.security.keys.rotate(&|keys| rotation::finish(keys, client_key), &mut self.events)
    }

    fn is_aborting(&self) -> bool {
        self.security.keys.guard.keys().is_some_and(key_exchange::is_aborting)
    }

    pub(super) fn receive_key_request(&mut self, from: NodeId, text: &str, now: Nanos) -> Response {
        let Security { rotation, keys, .. } = &mut self.security;
        rotation.receive_request(now, (from, text), keys, &self.controller, &mut self.events)
    }

    fn edges_without_authority(&self, own: Option<&Holdings>) -> Vec<EdgeWithoutAuthority> {
        let pending = own.filter(|own| own.authorities.len() > 1 && !own.is_from_newest);
        let newest = pending.and_then(|own| own.authorities.last());
        let newest = newest.filter(|_| self.controller.election().leads());
        let edges = newest.into_iter().flat_map(|newest| self.locations.edges_without(*newest));
        edges
            .map(|(id, connected)| EdgeWithoutAuthority { location: id.to_string(), connected })
            .collect()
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
        let holdings = certificates.current.as_ref().map(|current| current.holdings());
        Response::MemberKeys(Box::new(MemberKeys {
            edges_without_authority: self.edges_without_authority(holdings.as_ref()),
            old_key_hosts: handler.exchange.old_key_hosts().take(NAMED_MAX).collect(),
            removed: self.removed_members().map(Nodes::ids),
            held_by_removed: self.removed_holders().ids(),
            identity_held_by_removed: self.removed_identity_holders().ids(),
            aborting: self.is_aborting(),
            phase: rotation.map(|it| it.phase),
            group: keys.ids(KeyKind::Group),
            client: keys.ids(KeyKind::Client),
            new_client_key: rotation.map(|it| it.client),
            new_identity_key: identity,
            certificate_until: certificates.expiry(),
            certificates: holdings,
            key_file_problem: keys.check_writable().err().map(|error| error.to_string()),
            certificate_file_problem: certificates
                .check_writable()
                .err()
                .map(|error| error.to_string()),
            problem: handler.problem(now).map(str::to_owned),
            old_key_subscribers: named(subscribers),
            old_key_users: handler.exchange.census().map(|it| self.old_key_users(it, identity)),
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

fn draw_secrets(with_identity: bool) -> Result<Secrets, Refusal> {
    let draw = || draw_secret().map_err(Refusal::declined);
    Ok(Secrets { group: draw()?, client: draw()?, identity: with_identity.then(draw).transpose()? })
}

fn named<T>(mut all: Vec<T>) -> Named<T> {
    let count = all.len();
    all.truncate(NAMED_MAX);
    Named { count, first: all }
}
