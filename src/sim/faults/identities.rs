//! Issues, replaces and revokes the clients' credentials during the faults.
//! A client gets its new credential late, so it goes on using the revoked one for a while.
//!
//! # Invariants
//!
//! * `revoked`: once a leader has applied a revocation, no command that is sent afterwards with that
//!   credential takes effect.

use std::collections::BTreeMap;

use crossbeam_channel::{Sender, bounded};

use super::nemesis::Phase;
use crate::check::Violation;
use crate::features::Feature;
use crate::host::machine::{GROUP, Part};
use crate::operator::held_names;
use crate::workload::client::{ClientResult, Ended};
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::frame::controls::Who;
use quorate_base::frame::identities::{Action, Change, ChangeRecord};
use quorate_base::frame::output::IdentityName;
use quorate_base::link::ControlToCore;
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Sequence};
use quorate_machine::service::hash::Fingerprint;
use quorate_replica::RoleState;
use quorate_replica::clients::identities::IdentityLink;
use quorate_replica::clients::key_census::KeyCensus;
use quorate_replica::clients::names::NameLink;
use quorate_transport::auth::identity_keys::IdentityKeys;
use quorate_transport::auth::proof::{Issuers, Prover, Secret};

/// The most changes in a run. Each can leave a session behind.
const CHANGES_MAX: u64 = 8;
/// How long a client keeps its old credential, ns.
const DELIVERY_NS: u64 = 150 * Nanos::MILLISECOND;
/// Additional commands that a client may send with each credential.
const COMMANDS: u64 = 5;
/// The id of the only credential of a guest's client.
pub(crate) const FIRST_CREDENTIAL: u64 = 1;
const KEY: [u8; 32] = [0x1D; 32];

/// The operator's records.
pub(crate) struct Credentials {
    random: Prng,
    requests: u64,
    request_at: Nanos,
    /// The newest change that a leader has applied.
    changed: Sequence,
    /// By client: the id of its credential after that change, and when it was first seen.
    current: Vec<(Option<u64>, Nanos)>,
    /// By credential id: when a leader had applied its revocation.
    revoked_at: BTreeMap<u64, Nanos>,
}

impl Credentials {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            random: Prng::new(plan.seed ^ 0x4944_454E),
            requests: 0,
            request_at: Nanos(0),
            changed: Sequence(0),
            current: vec![(None, Nanos(0)); plan.clients],
            revoked_at: BTreeMap::new(),
        }
    }

    /// Checks the result of a request that was sent with `credential`.
    pub(crate) fn check(&self, credential: Option<u64>, ended: &Ended) -> Result<(), Violation> {
        let revoked_at = credential.and_then(|id| self.revoked_at.get(&id));
        match ended.reported {
            ClientResult::Placed { number, .. }
                if revoked_at.is_some_and(|at| ended.sent_at > *at) =>
            {
                let text = format!("command {number:x} took effect with a revoked credential");
                Err(Violation::new("revoked", text))
            }
            _ => Ok(()),
        }
    }
}

/// Stands in for HMAC-SHA256. No simulated party forges anything.
fn keyed_hash(key: &[u8; 32], parts: &[&[u8]]) -> [u8; 32] {
    let hash = parts.iter().fold(Fingerprint::new(0).bytes(key), |hash, part| hash.bytes(part));
    let bytes = hash.finish().to_le_bytes();
    core::array::from_fn(|index| bytes[index % 8])
}

pub(crate) fn name(plan: &Plan, client: usize) -> IdentityName {
    let given = plan.guest.as_ref().and_then(|guest| guest.clients[client]);
    given.unwrap_or_else(|| IdentityName::parse(&[b'a' + client as u8]).expect("a letter"))
}

/// The change that issues [`FIRST_CREDENTIAL`] to a client.
pub(crate) fn first_credential(plan: &Plan, client: usize) -> Change {
    let action = Action::Issue { key: Secret::new(KEY, keyed_hash).fingerprint(), replaces: 0 };
    Change { name: name(plan, client), id: FIRST_CREDENTIAL, action }
}

/// What a client needs to log in with the credential `id`.
pub(crate) fn prover(plan: &Plan, client: usize, id: u64) -> Prover {
    let secret = Secret::new(KEY, keyed_hash).session_secret(GROUP, name(plan, client), id);
    Prover::new(name(plan, client), id, secret)
}

/// Gives a core the identity key, in a run with identities, `names` or a `census`. Returns the channel for changes.
pub(crate) fn identity_link(
    plan: &Plan,
    names: Option<NameLink>,
    census: Option<KeyCensus>,
) -> Option<(Sender<(ChangeRecord, Who)>, IdentityLink)> {
    if !plan.uses(Feature::Revocations)
        && plan.guest.is_none()
        && names.is_none()
        && census.is_none()
    {
        return None;
    }
    let (changes, keys, mut key_file) = (bounded(1), bounded(1), IdentityKeys::default());
    key_file.add(1, KEY).expect("the first key");
    keys.0.try_send(Issuers::new(&key_file, keyed_hash)).expect("the channel is empty");
    // No subscription server needs a copy of the registry.
    let (spare, copies) = (crossbeam_channel::never(), bounded(1).0);
    let applied = std::sync::Arc::default();
    Some((
        changes.0,
        IdentityLink {
            changes: changes.1,
            keys: keys.1,
            spare,
            copies,
            applied,
            census: census.map(Box::new),
            names: names.map(Box::new),
        },
    ))
}

impl Credentials {
    /// Acts as the operator at `node`, if it serves as leader.
    pub(crate) fn manage_identities(&mut self, world: &mut World, node: usize) {
        let process = world.machines[node].process.as_ref().expect("it runs");
        if process.identity_changes.is_none()
            || !world.plan.uses(Feature::Revocations)
            || !matches!(process.core.observe().doing, RoleState::Leads { open: true, .. })
        {
            return;
        }
        let registry = process.core.state().identities().registry();
        // A deposed leader has an older registry.
        let is_newer = registry.changed() > self.changed;
        self.changed = self.changed.max(registry.changed());
        for (number, client) in world.clients.iter_mut().enumerate() {
            let (current, since) = &mut self.current[number];
            let id = registry.find(name(&world.plan, number)).map(|issued| issued.id);
            if is_newer && id != *current {
                if let Some(revoked) = core::mem::replace(current, id) {
                    self.revoked_at.insert(revoked, world.now);
                    world.coverage.hit("credential-revoked", 1);
                }
                *since = world.now;
            }
            if client.credential != *current
                && world.now.since(*since) >= DELIVERY_NS / world.plan.pace
            {
                client.credential = *current;
                client.budget += COMMANDS;
                client.restart(&world.plan);
            }
        }
        if world.phase == Phase::Chaos
            && self.requests < CHANGES_MAX
            && world.now >= self.request_at
        {
            self.request_identity_change(world, node);
        }
    }

    /// The leader may drop the request, or lose it with its leadership.
    fn request_identity_change(&mut self, world: &mut World, node: usize) {
        self.requests += 1;
        self.request_at = world.now.plus(self.random.below(2 * world.plan.chaos_ns / CHANGES_MAX));
        let client = self.random.below(world.plan.clients as u64) as usize;
        let (name, key) = (name(&world.plan, client), Secret::new(KEY, keyed_hash).fingerprint());
        let change = match self.current[client].0 {
            Some(id) if self.random.below(2) == 0 => Change { name, id, action: Action::Revoke },
            current => {
                let action = Action::Issue { key, replaces: current.unwrap_or(0) };
                Change { name, id: self.requests, action }
            }
        };
        world.submit_identity_change(node, change);
    }
}

impl World {
    pub(crate) fn submit_identity_change(&mut self, node: usize, change: Change) {
        self.trace.line(self.now, || format!("node {node}: is to make {change:?}"));
        let record = change.record().with_held_names(held_names::holds_names(self));
        let process = self.process(node);
        if let Some(changes) = &process.identity_changes {
            let _ = changes.try_send((record, Who::default()));
            let _ = process.control_link.to_core.try_send(ControlToCore::Identities);
        }
        self.wake_soon(node, Part::Core);
    }
}
