//! Rotates the keys during the faults. The operator sometimes starts two rotations at once, starts
//! again or aborts, and sometimes puts a node's first key file back. `handler.rs` has the nodes' part.
//!
//! # Invariants
//!
//! `key_rotation`:
//!
//! * Every member accepts the keys with which any member or client signs, and every client accepts
//!   the members' client keys.
//! * No node switches to the new client key before the operator has finished the rotation.
//! * A census counts every session whose client lacks the new key.
//! * A key file names every removed member that holds its new keys.
//! * After the faults, all members have one group key and one client key, and those are the same.

mod handler;

use std::collections::BTreeSet;
use std::rc::Rc;

pub(crate) use self::handler::RotationHandler;
use crate::check::Violation;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::features::Feature;
use crate::host::machine::Part;
use crate::world::World;
use crate::world::keyed::first_keys;
use crate::world::wire::SharedPort;
use quorate_assembly::key_exchange::{
    holder_against_finish, removed, removed_holders, tracked_removals,
};
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, NodeId, Sequence};
use quorate_replica::clients::key_census::Census;
use quorate_transport::auth::keys::{Key, KeyKind, Keyring, SECRET_BYTES};
use quorate_transport::auth::rotation::{self, Progress, Secrets};

/// The mean number of the operator's steps during the faults.
const STEPS: u64 = 60;
const ROTATIONS_MAX: u64 = 4;

#[derive(Default)]
pub(crate) struct Rotations {
    step_at: Nanos,
    begun: u64,
    /// The new group keys of the rotations that the operator has finished. A removed member may
    /// still be in an earlier one.
    finished: BTreeSet<u8>,
    /// The new client keys with which some client has signed.
    delivered: BTreeSet<u8>,
    /// The node that has been given an old key file, until it has replaced that.
    outdated: Option<usize>,
    /// Bit mask of the nodes whose removal was requested. A rotation need not wait for those.
    leaving: u32,
    /// Bit mask of the two nodes that have begun the last rotation at once.
    rivals: u32,
}

fn draw_secret(random: &mut Prng) -> [u8; SECRET_BYTES] {
    core::array::from_fn(|_| random.next_u64() as u8)
}

fn accepts(keys: &Keyring, key: Option<&Key>) -> bool {
    key.and_then(|key| Some((keys.find(key.kind, key.id)?, key)))
        .is_some_and(|(known, key)| known.secret() == key.secret())
}

fn broken<T>(text: String) -> Result<T, Violation> {
    Err(Violation::new("key_rotation", text))
}

impl Rotations {
    /// Records that the removal of `node` was requested.
    pub(crate) const fn see_removal(&mut self, node: usize) {
        self.leaving |= 1 << node;
    }

    /// Writes a node's key file and puts it into use. A step that a full disk prevents is repeated.
    fn store_keys(
        &mut self,
        world: &mut World,
        node: usize,
        keys: Option<Keyring>,
    ) -> Result<(), Violation> {
        let Some(keys) = keys.filter(|_| !world.machines[node].is_failing()) else { return Ok(()) };
        let keys = Keyring::parse(&keys.text(&KeyKind::ALL)).expect("a key file can be read");
        world
            .trace
            .line(world.now, || format!("node {node}: its keys are {}", Progress::of(&keys)));
        if let Some(own) = keys.rotation().filter(|it| it.phase == rotation::Phase::Finishing)
            && !self.finished.contains(&own.group)
        {
            return broken(format!("node {node} finishes {own} by itself"));
        }
        world.process(node).guard.set_keys(keys.clone());
        world.machines[node].port.borrow_mut().key_file = Some(Rc::new(keys));
        world.wake_soon(node, Part::Core);
        world.wake_soon(node, Part::Control);
        self.check_keys_are_accepted(world)
    }

    fn check_keys_are_accepted(&self, world: &World) -> Result<(), Violation> {
        let Rotations { leaving, outdated, .. } = *self;
        let stays = |node: &usize| leaving >> node & 1 == 0 && outdated != Some(*node);
        for node in (0..world.plan.nodes).filter(stays) {
            let own = world.key_file(node);
            // The next offer of `node` replaces the rival that a removed node has spread.
            let has_rival = |other: &usize| {
                let accepting = |keys: &Keyring| {
                    keys.rotation().is_some_and(|it| it.phase == rotation::Phase::Accepting)
                };
                self.rivals & leaving != 0 && accepting(&world.key_file(*other)) && !accepting(&own)
            };
            for other in (0..world.plan.nodes).filter(|it| stays(it) && !has_rival(it)) {
                if !KeyKind::ALL
                    .iter()
                    .all(|kind| accepts(&world.key_file(other), own.signer(*kind)))
                {
                    return broken(format!("node {other} lacks a key that node {node} signs with"));
                }
            }
            for (client, port) in client_ports(world).enumerate() {
                let theirs = port.borrow().keys();
                if !accepts(&own, theirs.signer(KeyKind::Client))
                    || !accepts(&theirs, own.signer(KeyKind::Client))
                {
                    return broken(format!("node {node} and client {client} have other keys"));
                }
            }
        }
        Ok(())
    }

    /// Checks a census that the core of `node` was asked for after it had applied `since`.
    fn check_census(
        &mut self,
        world: &mut World,
        node: usize,
        census: &Census,
        since: Sequence,
    ) -> Result<(), Violation> {
        world.coverage.hit("key-census", 1);
        let sessions = world.process(node).core.state().sessions();
        let older = sessions.iter().filter(|session| session.id.0 <= since.0).count();
        // A gateway counts once for all sessions that it carries.
        let has_gateway = (0..world.plan.clients).any(|client| world.plan.has_gateway(client));
        let older = if has_gateway { older.min(1) } else { older };
        // An abort returns to a key that the clients have.
        let is_new =
            !self.delivered.contains(&census.key) && !world.key_file(node).custody().is_abort;
        if is_new && census.found + census.unconnected < older {
            return broken(format!(
                "{older} sessions lack the key, and node {node} has {census:?}"
            ));
        }
        Ok(())
    }

    pub(super) fn rotate_keys(&mut self, world: &mut World, node: usize) -> Result<(), Violation> {
        if !world.plan.uses(Feature::KeyRotation) {
            return Ok(());
        }
        self.drive_rotation(world, node)?;
        if world.now < self.step_at || !world.is_open_leader(node) {
            return Ok(());
        }

        let is_chaos = world.phase == Phase::Chaos;
        self.step_at = if is_chaos {
            world.operator.next_turn(world.now, &world.plan, STEPS)
        } else {
            world.now
        };
        let Some(members) = survey(world, node) else { return Ok(()) };
        self.outdated = None;
        match world.key_file(node).rotation() {
            None if is_chaos => self.begin_rotation(world, &members),
            Some(own) if own.phase == rotation::Phase::Waiting => {
                self.conclude_rotation(world, node, own)
            }
            _ => Ok(()),
        }
    }

    fn begin_rotation(&mut self, world: &mut World, members: &[usize]) -> Result<(), Violation> {
        let random = &mut world.operator.random;
        let [first, second] =
            [(); 2].map(|()| members[random.below(members.len() as u64) as usize]);
        let draw = random.below(6);
        // The node must reach a member with the current keys, even if only a majority is connected.
        let has_peer = world.voters().count() > 2 && !world.plan.members_change;
        if draw == 0 && self.begun > 0 && has_peer {
            world.trace.line(world.now, || format!("node {first}: gets its first key file back"));
            self.outdated = Some(first);
            return self.store_keys(world, first, Some((*first_keys()).clone()));
        }
        if self.begun >= ROTATIONS_MAX {
            return Ok(());
        }
        self.begun += 1;
        self.rivals = if draw < 3 && first != second { 1 << first | 1 << second } else { 0 };
        for node in if draw < 3 { vec![first, second] } else { vec![first] } {
            let secrets = draw_secrets(world, draw.is_multiple_of(2));
            let removed = removed(&world.process(node).controller);
            match rotation::begin(&world.key_file(node), &secrets, removed) {
                Ok(keys) => self.store_keys(world, node, keys)?,
                Err(obstacle) => return broken(format!("node {node} does not begin: {obstacle}")),
            }
        }
        Ok(())
    }

    /// Takes the next step of a rotation in which every member waits for the operator.
    fn conclude_rotation(
        &mut self,
        world: &mut World,
        node: usize,
        own: rotation::Rotation,
    ) -> Result<(), Violation> {
        let keys = world.key_file(node);
        let controller = &world.process(node).controller;
        let removed = removed(controller);
        let holders = removed_holders(controller, &keys);
        let is_exposed = holder_against_finish(controller, &keys).is_some();
        let holds = |id: &u16| {
            accepts(&world.key_file(usize::from(*id)), keys.find(KeyKind::Client, own.client))
        };
        if let Some(id) = removed.without(holders).ids().into_iter().find(holds) {
            return broken(format!(
                "the removed node {id} has the new keys, unknown to node {node}"
            ));
        }

        let may_hesitate = world.phase == Phase::Chaos && self.begun < ROTATIONS_MAX;
        let draw = if may_hesitate { world.operator.random.below(12) } else { u64::MAX };
        if is_exposed || draw < 2 {
            self.begun += 1;
            let secrets = draw_secrets(world, own.identity.is_some());
            // A key file without room for more keys can still abort.
            let again = rotation::again(&keys, own.group.into(), &secrets, removed);
            if let Some(keys) = again.ok().filter(|_| draw != 0) {
                world.coverage.hit("rotation-restarted", 1);
                return self.store_keys(world, node, keys);
            }
            world.coverage.hit("rotation-aborted", 1);
            return match rotation::abort(&keys, own.group.into(), secrets.group) {
                Ok(keys) => self.store_keys(world, node, keys),
                Err(obstacle) => broken(format!("node {node} does not abort: {obstacle}")),
            };
        }
        if self.deliver_client_keys(world, &keys) {
            return self.check_keys_are_accepted(world);
        }
        world.coverage.hit("rotation-finished", 1);
        self.finished.insert(own.group);
        match rotation::finish(&keys, own.client.into()) {
            Ok(keys) => self.store_keys(world, node, keys),
            Err(obstacle) => broken(format!("node {node} does not finish: {obstacle}")),
        }
    }

    /// Gives the new key file to some of the clients that lack it. Returns false if all have it.
    fn deliver_client_keys(&mut self, world: &mut World, keys: &Keyring) -> bool {
        let text = keys.client_text();
        let file = Rc::new(Keyring::parse(&text).expect("a key file can be read"));
        let signer = |keys: &Keyring| keys.signer(KeyKind::Client).map(|key| key.id);
        let ports = client_ports(world).cloned();
        let lacking: Vec<_> =
            ports.filter(|it| signer(&it.borrow().keys()) != signer(&file)).collect();
        self.delivered.extend(signer(&file));
        for port in lacking.iter().take(lacking.len().div_ceil(2)) {
            port.borrow_mut().key_file = Some(Rc::clone(&file));
        }
        !lacking.is_empty()
    }
}

fn client_ports(world: &World) -> impl Iterator<Item = &SharedPort> {
    world.clients.iter().map(|it| &it.port).chain(world.readers.iter().map(|it| &it.port))
}

/// Checks the key files after a new host has got the id of one that is lost with the keys.
pub(super) fn check_holder_is_named(
    world: &mut World,
    leader: usize,
    lost: NodeId,
) -> Result<(), Violation> {
    let controller = &world.process(leader).controller;
    let removed = removed(controller);
    // The leader that added the host has the record, and the operator's commands ask every member.
    let is_named = |node| world.key_file(node).custody().holders(removed).contains(lost);
    if world.plan.uses(Feature::KeyRotation) && !(0..world.plan.nodes).any(is_named) {
        return broken(format!("the members forget that node {} has the keys", lost.0));
    }
    Ok(())
}

/// The members, if all of them run and report the same keys and removals as `leader`.
fn survey(world: &World, leader: usize) -> Option<Vec<usize>> {
    let report = |node: usize| {
        let controller = &world.machines[node].process.as_ref()?.controller;
        Some((Progress::of(&world.key_file(node)), tracked_removals(controller)?))
    };
    let own = report(leader)?;
    let list = world.machines[leader].process.as_ref()?.controller.members().list();
    let members: Vec<_> = list.members().map(|it| usize::from(it.node().0)).collect();
    members.iter().all(|node| report(*node) == Some(own)).then_some(members)
}

fn draw_secrets(world: &mut World, with_identity: bool) -> Secrets {
    let random = &mut world.operator.random;
    let [group, client, identity] = [(); 3].map(|()| draw_secret(random));
    Secrets { group, client, identity: with_identity.then_some(identity) }
}

pub(super) fn await_rotation(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    if !world.plan.uses(Feature::KeyRotation) {
        return Ok(true);
    }
    let files = (0..world.plan.nodes).filter(|it| world.belongs(*it)).map(|it| world.key_file(it));
    let files: Vec<_> = files.collect();
    let is_done = |keys: &Rc<Keyring>| {
        let is_same = |kind| keys.of(kind).count() == 1 && accepts(keys, files[0].signer(kind));
        keys.rotation().is_none() && KeyKind::ALL.into_iter().all(is_same)
    };
    if files.iter().all(is_done) {
        return Ok(true);
    }
    let states: Vec<_> = files.iter().map(|keys| Progress::of(keys).to_string()).collect();
    world.keep_waiting(waited_ns > AGREE_NS, "key_rotation", &format!("the keys are {states:?}"))
}

impl World {
    fn key_file(&self, node: usize) -> Rc<Keyring> {
        self.machines[node].port.borrow().keys()
    }
}
