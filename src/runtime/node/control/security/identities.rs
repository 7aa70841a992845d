//! Client identities: their admin commands, and the copy of the registry for subscribers.

use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use serde_json::{Value, json};

use crate::frame::controls::Who;
use crate::frame::identities::{Action, Change};
use crate::frame::output::{IdentityName, OUTPUT_LEVEL};
use crate::io::random::random_u64;
use crate::limits::{GRANTS_MAX, IDENTITIES_MAX};
use crate::link::ControlToCore;
use crate::replica::clients::identities::IdentityLink;
use crate::runtime::admin::commands::{ALL_STREAMS, NOT_LEADER, invalid, refused};
use crate::runtime::node::control::core_link::CoreLink;
use crate::runtime::security::credential::{Credential, hmac_sha256, soup_user};
use crate::runtime::security::directory::{Contents, Directory};
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::service::identities::{Issued, Registry};
use crate::stream::auth::identity_keys::IdentityKeys;
use crate::stream::auth::keys::Keyring;
use crate::stream::auth::proof::Issuers;
use crate::text::escape;
use crate::types::GroupId;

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
    changes: Sender<(Change, Who)>,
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
            let text = format!(
                "keys.file lacks the identity key of the credential of {name}, so this node \
                 cannot authenticate that client"
            );
            events.emit(EventCode::IDENTITY_KEY_MISSING, text, json!({"identity": name.as_str()}));
        }
        self.lacks_key = missing.is_some();
    }

    /// The admin command `credential NAME`: derives a new credential, which is not valid until it is
    /// issued. The answer is secret, so the command is never forwarded.
    pub(crate) fn derive(&self, argument: &str) -> Result<Value, Value> {
        let (name, contents) = (name(argument)?, self.directory.read());
        let key = contents.keys.first().ok_or_else(|| {
            refused(
                "this node has no identity key: run `quorate key add --identity`, copy the key \
                 file to every node, and run `quorate key reload` on each",
            )
        })?;
        let id = random_u64().max(1);
        let file = Credential::derive(&key, contents.group, name, id).to_toml();
        Ok(json!({"id": hex(id), "key": hex(key.fingerprint()), "file": file}))
    }

    /// The admin commands `identities list [AFTER]` and `identities show NAME [OWNER]`.
    pub(crate) fn view(&self, argument: &str) -> Result<Value, Value> {
        let contents = self.directory.read();
        let registry = &contents.registry;
        match argument.split_whitespace().collect::<Vec<_>>()[..] {
            ["list", ref after @ ..] if after.len() <= 1 => {
                let after = after.first().map(|after| name(after)).transpose()?;
                let all = registry.credentials();
                let rest = &all[all.partition_point(|issued| Some(issued.name) <= after)..];
                let page: Vec<_> = rest.iter().take(PAGE).map(|one| row(&contents, one)).collect();
                Ok(json!({"identities": page, "more": rest.len() > PAGE}))
            }
            ["show", reader, ref owners @ ..] if owners.len() <= 1 => {
                let reader = name(reader)?;
                let owner = owners.first().map(|text| owner(text)).transpose()?;
                Ok(json!({
                    "changed": registry.changed().0,
                    "id": registry.find(reader).map(|issued| hex(issued.id)),
                    "granted": owner.map(|owner| registry.has_grant(reader, owner)),
                }))
            }
            _ => Err(usage("identities list [AFTER] | show NAME [OWNER]", argument)),
        }
    }

    /// The admin command `identity`. The answer confirms only the request; `identities show` reports
    /// when it has taken effect.
    pub(crate) fn request(
        &self,
        (argument, who): (&str, &str),
        (leads, feature_level): (bool, u64),
        core: &CoreLink,
    ) -> Result<Value, Value> {
        if !leads {
            return Err(refused(NOT_LEADER));
        }
        if feature_level < OUTPUT_LEVEL {
            return Err(refused(format!(
                "identities need feature level {OUTPUT_LEVEL}; upgrade and start every member"
            )));
        }
        let (change, changed) = {
            let contents = self.directory.read();
            (parse(&contents, argument)?, contents.registry.changed())
        };
        // After a timeout the caller repeats the request, like any that the core drops.
        let _ = self.changes.send_timeout((change, Who::new(who.as_bytes())), SEND_TIMEOUT);
        core.send(ControlToCore::Identities);
        Ok(json!({"id": hex(change.id), "changed": changed.0}))
    }
}

/// Parses the argument of `identity`, and checks it against the registry.
fn parse(contents: &Contents, argument: &str) -> Result<Change, Value> {
    let registry = &contents.registry;
    let wrong = || {
        usage(
            "identity issue|replace NAME ID KEY | revoke NAME | grant|withdraw NAME OWNER",
            argument,
        )
    };
    let words: Vec<_> = argument.split_whitespace().collect();
    let [verb, subject, ref rest @ ..] = words[..] else { return Err(wrong()) };
    let name = name(subject)?;
    let current = registry.find(name).map(|issued| issued.id);
    let action = match (verb, rest) {
        ("issue" | "replace", [id, key]) => {
            let number = |text: &str| u64::from_str_radix(text, 16).map_err(|_| wrong());
            let (id, key) = (number(id)?, number(key)?);
            if id == 0 {
                return Err(wrong());
            }
            if verb == "issue" && current.is_some_and(|current| current != id) {
                return Err(refused(format!("{name} already has a credential; use --replace")));
            }
            if current.is_none() && registry.credentials().len() == IDENTITIES_MAX {
                return Err(refused(format!(
                    "the limit of {IDENTITIES_MAX} identities is reached"
                )));
            }
            if contents.keys.find(key).is_none() {
                return Err(refused(
                    "the leader lacks this node's identity key: copy the key file to every node, \
                     and run `quorate key reload` on each",
                ));
            }
            let action = Action::Issue { key, replaces: current.unwrap_or(0) };
            return Ok(Change { name, id, action });
        }
        ("revoke", []) => Action::Revoke,
        ("grant", [text]) => {
            let owner = owner(text)?;
            if registry.grant_count() == GRANTS_MAX && !registry.has_grant(name, owner) {
                return Err(refused(format!("the limit of {GRANTS_MAX} grants is reached")));
            }
            Action::Grant(owner)
        }
        ("withdraw", [text]) => {
            let owner = owner(text)?;
            if current.is_some() && !registry.has_grant(name, owner) {
                let stream = owner.map_or("all streams".to_owned(), |owner| format!("@{owner}"));
                return Err(refused(format!("{name} has no grant for {stream}")));
            }
            Action::Withdraw(owner)
        }
        _ => return Err(wrong()),
    };
    let id = current.ok_or_else(|| refused(format!("{name} has no credential")))?;
    Ok(Change { name, id, action })
}

fn row(contents: &Contents, issued: &Issued) -> Value {
    let owner =
        |owner: Option<IdentityName>| owner.map_or(ALL_STREAMS.to_owned(), |n| n.to_string());
    let time = jiff::Timestamp::UNIX_EPOCH + Duration::from_nanos(issued.time.0);
    json!({
        "name": issued.name.as_str(),
        "id": hex(issued.id),
        "soup_user": String::from_utf8_lossy(&soup_user(issued.name, issued.id)).trim_end(),
        "key": contents.keys.find(issued.key).map(|(number, _)| number),
        "issued": format!("{time:.0}"),
        "reads": contents.registry.grants(issued.name).map(owner).collect::<Vec<_>>(),
    })
}

fn name(text: &str) -> Result<IdentityName, Value> {
    text.parse().map_err(|why| invalid(format!("{}: {why}", escape::quoted(text))))
}

fn owner(text: &str) -> Result<Option<IdentityName>, Value> {
    if text == ALL_STREAMS { Ok(None) } else { name(text).map(Some) }
}

fn hex(number: u64) -> String {
    format!("{number:016x}")
}

fn usage(form: &str, argument: &str) -> Value {
    invalid(format!("invalid argument {}; expected `{form}`", escape::quoted(argument)))
}
