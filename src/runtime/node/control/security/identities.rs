//! Client identities: their admin commands, and the copy of the registry for subscribers.

use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};

use super::keys::KeyHandler;
use crate::node::control::core_link::CoreLink;
use quorate_admin::protocol::response::{
    DerivedCredential, IdentityAccepted, IdentityPage, IdentityRow, IdentityState,
};
use quorate_admin::protocol::{Answer, Hex, Owner, Refusal, Response};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::controls::Who;
use quorate_base::frame::identities::renewed_id;
use quorate_base::frame::identities::{Action, Change, ChangeRecord};
use quorate_base::frame::output::IdentityName;
use quorate_base::limits::{GRANTS_MAX, IDENTITIES_MAX};
use quorate_base::link::ControlToCore;
use quorate_base::types::GroupId;
use quorate_io::random::random_u64;
use quorate_machine::service::identities::{Issued, Registry};
use quorate_replica::clients::identities::IdentityLink;
use quorate_replica::clients::key_census::KeyCensus;
use quorate_replica::clients::names::NameLink;
use quorate_sdk::security::credential::{Credential, hmac_sha256, soup_user};
use quorate_sdk::security::directory::{Contents, Directory};
use quorate_transport::auth::identity_keys::IdentityKeys;
use quorate_transport::auth::keys::Keyring;
use quorate_transport::auth::proof::Issuers;

/// Changes that may wait for the core.
const CHANGES_MAX: usize = 64;
/// How long a change waits for room among them.
const SEND_TIMEOUT: Duration = Duration::from_millis(20);
/// Identities in one answer to `identities list`.
const PAGE: usize = 256;

#[derive(Debug)]
pub(crate) struct IdentityHandler {
    directory: Directory,
    /// The keys that the core has been sent.
    keys: IdentityKeys,
    lacks_key: bool,
    changes: Sender<(ChangeRecord, Who)>,
    new_keys: Sender<Issuers>,
    spare: Sender<Registry>,
    copies: Receiver<Registry>,
}

impl IdentityHandler {
    /// Also returns the core's ends of the channels.
    pub(crate) fn new(
        group: GroupId,
        registry: &Registry,
        keys: Option<&Keyring>,
        census: KeyCensus,
        names: NameLink,
    ) -> (Self, IdentityLink) {
        let (changes, new_keys) = (bounded(CHANGES_MAX), bounded(1));
        let (spare, copies) = (bounded(1), bounded(1));
        let keys = keys.map(|keys| *keys.identity()).unwrap_or_default();
        let (directory, issuers) = (Directory::default(), Issuers::new(&keys, hmac_sha256));
        directory.update(|to| {
            (to.group, to.registry, to.keys) = (group, registry.clone(), issuers);
        });
        // Both channels are empty.
        let _ = (new_keys.0.try_send(issuers), spare.0.try_send(Registry::default()));
        let link = IdentityLink {
            changes: changes.1,
            keys: new_keys.1,
            spare: spare.1,
            copies: copies.0,
            applied: directory.applied_word(),
            census: Some(Box::new(census)),
            names: Some(Box::new(names)),
        };
        let handler = Self {
            directory,
            keys,
            lacks_key: false,
            changes: changes.0,
            new_keys: new_keys.0,
            spare: spare.0,
            copies: copies.1,
        };
        (handler, link)
    }

    pub(crate) fn directory(&self) -> Directory {
        self.directory.clone()
    }

    /// Takes a newer registry from the core, and passes reloaded keys to it.
    pub(crate) fn poll(&mut self, keys: Option<&Keyring>, core: &CoreLink, events: &mut EventSink) {
        let mut changed = false;
        if let Ok(mut copy) = self.copies.try_recv() {
            self.directory.update(|to| core::mem::swap(&mut to.registry, &mut copy));
            changed = self.spare.try_send(copy).is_ok();
        }
        if let Some(keys) =
            keys.map(Keyring::identity).filter(|new| !new.iter().eq(self.keys.iter()))
        {
            let issuers = Issuers::new(keys, hmac_sha256);
            if self.new_keys.try_send(issuers).is_ok() {
                self.directory.update(|to| to.keys = issuers);
                (self.keys, changed) = (*keys, true);
            }
        }
        if changed {
            core.send(ControlToCore::Identities);
            self.report_missing_key(events);
        }
    }

    fn report_missing_key(&mut self, events: &mut EventSink) {
        let contents = self.directory.read();
        let mut credentials = contents.registry.credentials().iter();
        let missing = credentials.find(|issued| contents.keys.find(issued.key).is_none());
        if let Some(Issued { name, .. }) = missing.filter(|_| !self.lacks_key) {
            events.identity_key_missing(name.as_str());
        }
        self.lacks_key = missing.is_some();
    }

    /// The admin command `credential NAME`: derives a new credential, which is not valid until it is
    /// issued. The answer is secret, so the command is never forwarded.
    pub(crate) fn derive(&self, name: IdentityName, renews: bool, keys: &KeyHandler) -> Answer {
        let contents = self.directory.read();
        let key = contents.keys.first().ok_or_else(|| {
            Refusal::declined(
                "this node has no identity key: run `quorate key add --identity`, copy the key \
                 file to every node, and run `quorate key reload` on each",
            )
        })?;
        // Once the old key is removed, no leader could find the rows of the old credential.
        let renewed =
            contents.registry.find(name).filter(|it| renews && it.key == key.fingerprint());
        let id =
            renewed.map_or_else(random_u64, |it| renewed_id(it.id, random_u64() as u32)).max(1);
        let issuer = contents.keys.first_number().filter(|_| keys.has_short_envelope());
        let file = Credential::derive(&key, contents.group, name, id)
            .with_datagram_key(&key, issuer)
            .to_toml();
        Ok(Response::Credential(DerivedCredential {
            id: Hex(id),
            key: Hex(key.fingerprint()),
            file,
        }))
    }

    /// The identities whose credential comes from another identity key than the one with this id.
    pub(crate) fn not_from_key(&self, id: u8) -> Vec<IdentityName> {
        let contents = self.directory.read();
        let is_old = |issued: &&Issued| contents.keys.find(issued.key).is_some_and(|it| it.0 != id);
        contents.registry.credentials().iter().filter(is_old).map(|issued| issued.name).collect()
    }

    pub(crate) fn list(&self, after: Option<IdentityName>) -> Response {
        let contents = self.directory.read();
        let all = contents.registry.credentials();
        let rest = &all[all.partition_point(|issued| Some(issued.name) <= after)..];
        let identities = rest.iter().take(PAGE).map(|one| row(&contents, one).into()).collect();
        Response::Identities(IdentityPage { identities, more: rest.len() > PAGE })
    }

    pub(crate) fn show(&self, reader: IdentityName, owner: Option<Owner>) -> Response {
        let registry = &self.directory.read().registry;
        Response::Identity(IdentityState {
            changed: registry.changed().0,
            id: registry.find(reader).map(|issued| Hex(issued.id)),
            granted: owner.map(|owner| registry.has_grant(reader, owner.0)),
        })
    }

    /// Gives the core the change that `check` returns. `identities show` reports when it has taken effect.
    pub(crate) fn propose(
        &self,
        check: &dyn Fn(&Contents) -> Result<Change, Refusal>,
        holds_names: bool,
        by: Who,
        core: &CoreLink,
    ) -> Answer {
        let (change, changed) = {
            let contents = self.directory.read();
            (check(&contents)?, contents.registry.changed().0)
        };
        let accepted = IdentityAccepted { id: Hex(change.id), changed };
        let record = change.record().with_held_names(holds_names);
        // After a timeout the caller repeats the request, like any that the core drops.
        let _ = self.changes.send_timeout((record, by), SEND_TIMEOUT);
        core.send(ControlToCore::Identities);
        Ok(Response::IdentityAccepted(accepted))
    }
}

pub(crate) fn issue(
    all: &Contents,
    name: IdentityName,
    id: Hex,
    key: Hex,
) -> Result<Change, Refusal> {
    if all.registry.find(name).is_some_and(|current| current.id != id.0) {
        return Err(Refusal::Declined(format!("{name} already has a credential; use --replace")));
    }
    replace(all, name, id, key)
}

pub(crate) fn replace(
    all: &Contents,
    name: IdentityName,
    Hex(id): Hex,
    Hex(key): Hex,
) -> Result<Change, Refusal> {
    let current = all.registry.find(name).map(|issued| issued.id);
    if id == 0 {
        return Err(Refusal::invalid("the id of a credential is never 0"));
    }
    if current.is_none() && all.registry.credentials().len() == IDENTITIES_MAX {
        return Err(Refusal::Declined(format!(
            "the limit of {IDENTITIES_MAX} identities is reached"
        )));
    }
    if all.keys.find(key).is_none() {
        return Err(Refusal::declined(
            "the leader lacks this node's identity key: copy the key file to every node, and run \
             `quorate key reload` on each",
        ));
    }
    Ok(Change { name, id, action: Action::Issue { key, replaces: current.unwrap_or(0) } })
}

pub(crate) fn revoke(all: &Contents, name: IdentityName) -> Result<Change, Refusal> {
    change_existing(all, name, Action::Revoke)
}

pub(crate) fn grant(all: &Contents, name: IdentityName, owner: Owner) -> Result<Change, Refusal> {
    if all.registry.grant_count() == GRANTS_MAX && !all.registry.has_grant(name, owner.0) {
        return Err(Refusal::Declined(format!("the limit of {GRANTS_MAX} grants is reached")));
    }
    change_existing(all, name, Action::Grant(owner.0))
}

pub(crate) fn withdraw(
    all: &Contents,
    name: IdentityName,
    owner: Owner,
) -> Result<Change, Refusal> {
    let change = change_existing(all, name, Action::Withdraw(owner.0))?;
    if !all.registry.has_grant(name, owner.0) {
        return Err(Refusal::Declined(format!("{name} has no grant for {}", owner.streams())));
    }
    Ok(change)
}

fn change_existing(all: &Contents, name: IdentityName, action: Action) -> Result<Change, Refusal> {
    let missing = || Refusal::Declined(format!("{name} has no credential"));
    Ok(Change { name, id: all.registry.find(name).ok_or_else(missing)?.id, action })
}

fn row(contents: &Contents, issued: &Issued) -> IdentityRow {
    let owner = |owner| Owner(owner).to_string();
    let time = jiff::Timestamp::UNIX_EPOCH + Duration::from_nanos(issued.time.0);
    IdentityRow {
        name: issued.name.as_str().to_owned(),
        id: Hex(issued.id).to_string(),
        soup_user: String::from_utf8_lossy(&soup_user(issued.name, issued.id))
            .trim_end()
            .to_owned(),
        key: contents.keys.find(issued.key).map(|(number, _)| number),
        issued: format!("{time:.0}"),
        reads: contents.registry.grants(issued.name).map(owner).collect(),
    }
}
