//! Datagram authentication in the simulator: the keys, and an independent audit of accepted datagrams.
//!
//! # Invariants
//!
//! * `keyed`: no process accepts a datagram with a wrong MAC. It never accepts a peer's datagram twice,
//!   or one from an older process instance than it has already heard.
//! * `keyed`: a host that has not offered AEGIS never signs with it, and has no client channel with it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use zerocopy::FromBytes;

use super::plan::Plan;
use super::wire::{Endpoint, Port};
use crate::features::Feature;
use crate::host::machine::GROUP;
use quorate_base::prng::Prng;
use quorate_transport::auth::authenticator::{Authenticator, ControlMac};
use quorate_transport::auth::keys::{Key, KeyKind, Keyring, SECRET_BYTES, TAG_BYTES};
use quorate_transport::stream::datagram::{DatagramHeader, parse};

/// Log2 of the datagram counter range that each process instance gets.
const INSTANCE_DATAGRAMS_LOG2: u32 = 40;

/// Whether a datagram parses, belongs to this group, and has a valid MAC or none.
pub(crate) fn is_whole(bytes: &[u8], at: &Port) -> bool {
    parse(bytes, GROUP).is_ok_and(|(header, ..)| {
        header.key_id == 0 || has_valid_mac(&at.keys(), Claim::of(header), bytes)
    })
}

/// The key and the algorithm that a datagram names for its MAC.
#[derive(Clone, Copy, Debug)]
struct Claim {
    kind: KeyKind,
    id: u8,
    has_aegis: bool,
}

impl Claim {
    fn of(header: &DatagramHeader) -> Self {
        Self { kind: KeyKind::of(header), id: header.key_id, has_aegis: header.has_aegis() }
    }
}

fn has_valid_mac(keys: &Keyring, claim: Claim, bytes: &[u8]) -> bool {
    let (signed, tag) = bytes.split_at(bytes.len() - TAG_BYTES);
    let mac = |key: &Key| key.mac(claim.has_aegis, core::iter::once(signed));
    keys.find(claim.kind, claim.id).is_some_and(|key| mac(key).to_le_bytes() == tag)
}

/// Whether a host computes AEGIS quickly, as seven in eight do. The real processor must not decide that.
pub(crate) fn offers_aegis(plan: &Plan, host: Endpoint) -> bool {
    let mut random = Prng::new(plan.seed ^ u64::from(host.address().port()) << 48);
    plan.uses(Feature::Keys) && random.below(8) != 0
}

/// The key file with which every node and client begins.
pub(crate) fn first_keys() -> Rc<Keyring> {
    thread_local!(static KEYS: Rc<Keyring> = Rc::new(keys()));
    KEYS.with(Rc::clone)
}

fn keys() -> Keyring {
    let mut keys = Keyring::default();
    for (kind, secret) in KeyKind::ALL.into_iter().zip(1..) {
        let added = keys.add(Key::new(kind, 1, [secret; SECRET_BYTES]));
        assert!(added.is_ok(), "one of each kind");
    }
    keys.identity_mut().add(1, [3; SECRET_BYTES]).expect("the first key");
    keys
}

/// The authenticator for a socket of process instance `life`.
pub(crate) fn guard(plan: &Plan, life: u64) -> Authenticator {
    let keys = plan.uses(Feature::Keys).then(keys);
    Authenticator::new(GROUP, keys, life << INSTANCE_DATAGRAMS_LOG2, None).plant(plan.mutants())
}

/// Records every datagram that one process accepts, and detects forgeries and replays among them.
#[derive(Debug, Default)]
pub(crate) struct Witness {
    believed: BTreeSet<(u16, u64)>,
    lives: BTreeMap<u16, u64>,
    wrong: Option<String>,
}

impl Witness {
    /// Audits an accepted data datagram.
    pub(crate) fn datagram(&mut self, bytes: &[u8], keys: Option<&Keyring>) {
        let Ok((header, ..)) = parse(bytes, GROUP) else { return };
        if header.key_id == 0 {
            return;
        }
        let claim = Claim::of(header);
        self.tag(keys, claim, bytes);
        if claim.kind == KeyKind::Group {
            let DatagramHeader { node, counter, .. } = *header;
            self.number(node.get(), counter.get());
        }
    }

    /// Audits a datagram that a host sends or accepts although it is slow at AEGIS. Only the log may reach such a
    /// member, until the leader has its status.
    pub(crate) fn at_slow_host(&mut self, header: &DatagramHeader, is_sent: bool) {
        if header.has_aegis() && (is_sent || KeyKind::of(header) == KeyKind::Client) {
            self.wrong =
                Some(format!("a host that has not offered AEGIS must compute it for {header:?}"));
        }
    }

    /// Audits an accepted control datagram.
    pub(crate) fn control_datagram(&mut self, bytes: &[u8], keys: Option<&Keyring>) {
        let Ok((_, behind)) = ControlMac::ref_from_suffix(bytes) else { return };
        self.tag(keys, Claim { kind: KeyKind::Group, id: behind.key_id, has_aegis: false }, bytes);
        self.number(behind.node.get(), behind.counter.get());
    }

    /// Takes the description of a wrongly accepted datagram, if there was one.
    pub(crate) fn wrong(&mut self) -> Option<String> {
        self.wrong.take()
    }

    fn tag(&mut self, keys: Option<&Keyring>, claim: Claim, bytes: &[u8]) {
        if !keys.is_some_and(|keys| has_valid_mac(keys, claim, bytes)) {
            self.wrong = Some(format!("{claim:?} does not vouch for {bytes:02x?}"));
        }
    }

    fn number(&mut self, node: u16, number: u64) {
        let newest = self.lives.entry(node).or_default();
        let life = number >> INSTANCE_DATAGRAMS_LOG2;
        if life < *newest {
            self.wrong = Some(format!("{number} of node {node} is of life {life}, not {newest}"));
        }
        *newest = life.max(*newest);
        if !self.believed.insert((node, number)) {
            self.wrong = Some(format!("{number} of node {node} was believed twice"));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::features::{Feature, Overrides};
    use crate::{Plan, run};
    use quorate_base::mutants::Mutant;

    /// A plan with frequent corruption and duplication.
    fn rough(seed: u64, mutant: Option<Mutant>) -> Plan {
        let mut plan = Overrides::only(&[Feature::Keys]).nodes(3).plan(seed);
        (plan.corrupt, plan.duplicate) = (5_000, 10_000);
        (plan.chaos_ns, plan.mutant) = (2_000_000_000, mutant);
        plan
    }

    #[test]
    fn corrupted_authenticated_datagrams_cause_no_violation() {
        for plan in (0..6).map(|seed| rough(seed, None)) {
            let outcome = run(&plan, false);
            assert!(outcome.violation.is_none(), "{}: {:?}", plan.seed, outcome.violation);
            assert!(outcome.coverage.of("corrupted") > 0, "{}", plan.seed);
        }
    }

    #[test]
    fn disabled_mac_or_replay_check_is_detected() {
        for mutant in [Mutant::AnyTag, Mutant::TakeReplays] {
            let outcome = run(&rough(1, Some(mutant)), false);
            let (_, violation) = outcome.violation.expect("it is noticed");
            assert_eq!(violation.checker, "keyed", "{mutant:?}: {violation:?}");
        }
    }
}
