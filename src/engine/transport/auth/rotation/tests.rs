//! Runs rotations among nodes that crash, over a network that loses, delays and repeats messages.

use super::*;
use quorate_base::prng::Prng;
use quorate_base::types::NodeId;

const NODES: usize = 4;

fn first_file() -> String {
    let line = |(kind, byte): (&str, u8)| format!("{kind} 1 {}\n", hex::encode([byte; 32]));
    [("group", 1), ("client", 2), ("identity", 3)].map(line).concat()
}

fn first_keys() -> Keyring {
    Keyring::parse(&first_file()).unwrap()
}

fn secrets(random: &mut Prng, identity: bool) -> Secrets {
    let mut draw = || core::array::from_fn(|_| random.next_u64() as u8);
    Secrets { group: draw(), client: draw(), identity: identity.then(draw) }
}

#[derive(Clone)]
enum Message {
    Offer(String),
    Answer(String),
}

struct Node {
    /// The index of its key file. Nodes on one host may share one.
    file: usize,
    keys: Keyring,
    heard: [Option<Progress>; NODES],
}

struct World {
    random: Prng,
    files: Vec<String>,
    nodes: Vec<Node>,
    /// Sender, receiver and content.
    network: Vec<(usize, usize, Message)>,
    /// This node neither sends nor receives.
    down: Option<usize>,
    has_faults: bool,
    /// The client key that the operator has not allowed to retire yet.
    client_key: Key,
}

impl World {
    fn new(seed: u64) -> Self {
        let file = |node: usize| if seed.is_multiple_of(3) { node / 2 } else { node };
        let node = |node| Node { file: file(node), keys: first_keys(), heard: [None; NODES] };
        Self {
            random: Prng::new(seed),
            files: vec![first_file(); NODES],
            nodes: (0..NODES).map(node).collect(),
            network: Vec::new(),
            down: None,
            has_faults: true,
            client_key: first_keys().signer(KeyKind::Client).unwrap().clone(),
        }
    }

    fn pick(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    fn fault(&mut self) -> bool {
        self.has_faults && self.pick(5) == 0
    }

    fn restart(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        (node.keys, node.heard) = (Keyring::parse(&self.files[node.file]).unwrap(), [None; NODES]);
        self.check();
    }

    /// Changes a key file as a node does. The node may crash before or after the write.
    fn change(&mut self, node: usize, step: impl Fn(&Keyring) -> Option<Keyring>) {
        if step(&self.nodes[node].keys).is_none() {
            return;
        }
        if self.fault() {
            return self.restart(node);
        }
        let file = &mut self.files[self.nodes[node].file];
        if let Some(keys) = step(&Keyring::parse(file).unwrap()) {
            *file = keys.text(&KeyKind::ALL);
        }
        self.nodes[node].keys = Keyring::parse(file).unwrap();
        self.check();
        if self.fault() {
            self.restart(node);
        }
    }

    fn begin(&mut self, node: usize) {
        let identity = self.pick(2) == 0;
        let secrets = secrets(&mut self.random, identity);
        self.change(node, |keys| begin(keys, &secrets, Nodes::default()).unwrap());
    }

    fn step(&mut self) {
        let (node, other) = (self.pick(NODES), self.pick(NODES));
        if self.down == Some(node) {
            return;
        }
        let Node { keys, heard, .. } = &self.nodes[node];
        if node != other && Progress::of(keys).is_ahead_of(heard[other]) {
            let text = offer(keys).unwrap().text(&KeyKind::ALL);
            self.network.push((node, other, Message::Offer(text)));
        }
        let mut members = heard.to_vec();
        members.remove(node);
        self.change(node, |keys| advance(keys, &members));
        self.deliver();
        self.deliver();
    }

    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let at = self.pick(self.network.len());
        let (from, to, message) =
            if self.fault() { self.network[at].clone() } else { self.network.swap_remove(at) };
        if self.down == Some(to) || self.fault() {
            return;
        }
        match message {
            Message::Answer(text) => self.nodes[to].heard[from] = Progress::parse(&text),
            Message::Offer(text) => {
                let offer = Keyring::parse(&text).unwrap();
                self.nodes[to].heard[from] = Some(Progress::of(&offer));
                self.change(to, |keys| accept(keys, &offer).ok().flatten());
                let answer = Message::Answer(Progress::of(&self.nodes[to].keys).to_string());
                self.network.push((to, from, answer));
            }
        }
    }

    /// Checks the keys in use, and those that a restart would load.
    fn check(&self) {
        let stored = self.nodes.iter().map(|node| Keyring::parse(&self.files[node.file]).unwrap());
        let all: Vec<_> = stored.chain(self.nodes.iter().map(|node| node.keys.clone())).collect();
        let has = |keys: &Keyring, key: &Key| {
            keys.find(key.kind, key.id).is_some_and(|own| own.secret() == key.secret())
        };
        for receiver in &all {
            assert!(has(receiver, &self.client_key), "a client is locked out: {all:?}");
            for sender in &all {
                for kind in KeyKind::ALL {
                    assert!(has(receiver, sender.signer(kind).unwrap()), "{kind:?}: {all:?}");
                }
                let issuing = sender.identity().iter().next().unwrap();
                assert!(receiver.identity().iter().any(|key| key == issuing), "{all:?}");
            }
        }
    }

    fn all_in(&self, phase: Option<Phase>) -> bool {
        self.nodes.iter().all(|node| node.keys.rotation().map(|own| own.phase) == phase)
    }

    /// Faults end after a while, and the cluster must then get there.
    fn run_until(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) {
        for step in 0..5000 {
            self.has_faults = step < 300;
            if is_done(self) {
                return;
            }
            self.step();
        }
        panic!("stuck: {:?}", self.nodes.iter().map(|node| &node.keys).collect::<Vec<_>>());
    }

    /// Operators start rotations on any node, until one waits for them.
    fn start(&mut self) {
        self.run_until(|world| {
            let node = world.pick(NODES);
            if world.nodes[node].keys.rotation().is_none() {
                world.begin(node);
            }
            world.all_in(Some(Phase::Waiting))
        });
    }

    fn finish(&mut self) {
        let clients = Keyring::parse(&self.nodes[0].keys.client_text()).unwrap();
        self.client_key = clients.signer(KeyKind::Client).unwrap().clone();
        let (id, node) = (self.client_key.id.into(), self.pick(NODES));
        self.run_until(|world| {
            world.change(node, |keys| finish(keys, id).unwrap());
            world.all_in(None)
        });
    }
}

#[test]
fn members_always_share_their_keys_through_crashes_and_rival_rotations() {
    for seed in 0..24 {
        let mut world = World::new(seed);
        for round in 2..4 {
            let before = world.nodes[0].keys.signer(KeyKind::Group).unwrap().secret();
            world.start();
            (0..30).for_each(|_| world.step());
            assert!(world.all_in(Some(Phase::Waiting)), "seed {seed}: only an operator goes on");
            world.finish();
            for node in &world.nodes {
                assert_eq!(world.files[node.file], world.files[0], "seed {seed}");
                for kind in KeyKind::ALL {
                    let ids: Vec<_> = node.keys.of(kind).map(|key| key.id).collect();
                    assert_eq!(ids, [round], "seed {seed}");
                }
                assert_eq!(node.keys.identity().iter().count(), 1, "seed {seed}");
                assert_ne!(node.keys.signer(KeyKind::Group).unwrap().secret(), before);
            }
        }
    }
}

#[test]
fn rotation_waits_for_a_member_that_is_down_and_goes_on_when_it_returns() {
    let mut world = World::new(1);
    (world.down, world.has_faults) = (Some(3), false);
    world.begin(0);
    (0..300).for_each(|_| world.step());
    for node in &world.nodes[..3] {
        assert_eq!(node.keys.rotation().unwrap().phase, Phase::Accepting);
    }
    world.down = None;
    world.run_until(|world| world.all_in(Some(Phase::Waiting)));
}

#[test]
fn foreign_keys_and_early_or_stale_finishes_are_refused() {
    let secrets = secrets(&mut Prng::new(1), false);
    let begun = begin(&first_keys(), &secrets, Nodes::default()).unwrap().unwrap();
    let foreign = Keyring::parse(&first_file().replace("0101", "0909")).unwrap();
    assert_eq!(accept(&foreign, &offer(&begun).unwrap()).err(), Some(Obstacle::OtherBase));
    assert_eq!(finish(&begun, 2).err(), Some(Obstacle::NotWaiting(2)));
    let waiting = advance(&advance(&begun, &[]).unwrap(), &[]).unwrap();
    assert_eq!(finish(&waiting, 3).err(), Some(Obstacle::NotWaiting(3)));
    assert!(finish(&waiting, 1).unwrap().is_none(), "a delayed request of the last rotation");
    let mut manual = first_keys();
    manual.add(Key::new(KeyKind::Client, 2, [9; 32])).unwrap();
    assert_eq!(begin(&manual, &secrets, Nodes::default()).err(), Some(Obstacle::Manual));
}

#[test]
fn offer_has_no_old_key_and_a_client_file_no_rotation() {
    let begun =
        begin(&first_keys(), &secrets(&mut Prng::new(1), true), Nodes::default()).unwrap().unwrap();
    let offered = offer(&begun).unwrap().text(&KeyKind::ALL);
    assert!(first_file().lines().all(|line| !offered.contains(line)));
    assert!(!begun.client_text().contains("rotate"));
    for comment in ["every May", "using 0 7 7", "using 0 0 0"] {
        let keys = Keyring::parse(&format!("{}# quorate rotate: {comment}\n", first_file()));
        assert_eq!(keys.unwrap().rotation(), None, "{comment}");
    }
}

impl World {
    /// Operators on any node start the waiting rotation again, or abort it, until a successor waits.
    fn succeed(&mut self, aborts: impl Fn(usize) -> bool) {
        let group = self.nodes[0].keys.rotation().unwrap().group;
        self.run_until(|world| {
            let (node, drawn) = (world.pick(NODES), secrets(&mut world.random, true));
            world.change(node, |keys| {
                if aborts(node) {
                    abort(keys, group.into(), drawn.group).unwrap()
                } else {
                    again(keys, group.into(), &drawn, Nodes::default()).unwrap()
                }
            });
            let is_successor = |it: Rotation| it.group != group && it.phase == Phase::Waiting;
            world.nodes.iter().all(|node| node.keys.rotation().is_some_and(is_successor))
        });
    }

    /// Every node's key lines, which must agree.
    fn key_lines(&self) -> Vec<&str> {
        assert!(self.nodes.iter().all(|node| self.files[node.file] == self.files[0]));
        self.files[0].lines().collect()
    }
}

#[test]
fn starting_again_retires_every_key_of_the_earlier_rotation() {
    for seed in 0..24 {
        let mut world = World::new(seed);
        world.start();
        let lost = world.files[0].clone();
        world.succeed(|_| false);
        world.finish();
        let kept = world.key_lines();
        assert_eq!(kept.len(), 3, "seed {seed}: {kept:?}");
        assert!(kept.iter().all(|line| !lost.contains(&line[line.len() - 64..])), "seed {seed}");
    }
}

#[test]
fn abort_returns_to_the_first_client_and_identity_keys() {
    for seed in 0..24 {
        let mut world = World::new(seed);
        world.start();
        if seed % 2 == 0 {
            world.succeed(|_| false);
        }
        world.succeed(|_| true);
        world.finish();
        assert_eq!(world.key_lines()[1..], first_file().lines().collect::<Vec<_>>()[1..]);
    }
}

#[test]
fn members_share_their_keys_when_an_abort_a_new_start_and_a_finish_race() {
    for seed in 0..48 {
        let mut world = World::new(seed);
        world.start();
        if seed % 2 == 0 {
            let waiting = world.nodes[0].keys.rotation().unwrap();
            let drawn = secrets(&mut world.random, true);
            world.has_faults = false;
            world.change(0, |keys| {
                again(keys, waiting.group.into(), &drawn, Nodes::default()).unwrap()
            });
            for node in 2..NODES {
                world.change(node, |keys| finish(keys, waiting.client.into()).unwrap());
            }
            world.run_until(|world| world.all_in(Some(Phase::Waiting)));
        } else {
            world.succeed(|node| node < 2);
        }
        world.finish();
        assert_eq!(world.key_lines().len(), 3, "seed {seed}");
    }
}

fn alone_until_waiting(keys: Option<Keyring>) -> Keyring {
    let stored = Keyring::parse(&keys.unwrap().text(&KeyKind::ALL)).unwrap();
    advance(&advance(&stored, &[]).unwrap(), &[]).unwrap()
}

fn alone_until_finished(waiting: &Keyring) -> Keyring {
    let finishing = finish(waiting, waiting.rotation().unwrap().client.into()).unwrap().unwrap();
    Keyring::parse(&advance(&finishing, &[]).unwrap().text(&KeyKind::ALL)).unwrap()
}

#[test]
fn member_that_is_removed_after_the_draw_counts_as_a_holder_of_the_keys() {
    let set = |ids: &[u16]| ids.iter().map(|id| NodeId(*id)).collect::<Nodes>();
    let holders = |keys: &Keyring, removed: &[u16]| keys.custody().holders(set(removed)).ids();
    let random = &mut Prng::new(1);
    let first =
        alone_until_waiting(begin(&first_keys(), &secrets(random, true), set(&[1])).unwrap());
    assert_eq!((holders(&first, &[1]), holders(&first, &[1, 2])), (vec![], vec![2]));
    assert_eq!(holders(&alone_until_finished(&first), &[1, 2]), [2]);

    let second =
        alone_until_waiting(again(&first, 2, &secrets(random, true), set(&[1, 2])).unwrap());
    let finished = alone_until_finished(&second);
    assert!(holders(&finished, &[1, 2]).is_empty());
    let aborted = alone_until_finished(&alone_until_waiting(abort(&second, 3, [7; 32]).unwrap()));
    assert_eq!(holders(&aborted, &[1, 2]), [1, 2], "they hold the first client key");

    // The ids 2 and 3 are used again, and the new node 2 is removed too.
    let reused = finished.custody().after_reuse(set(&[1, 2, 3]), set(&[1]));
    assert_eq!(reused.holders(set(&[1])).ids(), [3]);
    assert_eq!(reused.holders(set(&[1, 2])).ids(), [2, 3]);
}

#[test]
fn removed_member_holds_the_identity_key_until_a_rotation_replaces_it() {
    let (random, removed) = (&mut Prng::new(1), [NodeId(2)].into_iter().collect::<Nodes>());
    let mut start = |keys: &Keyring, identity| {
        alone_until_waiting(begin(keys, &secrets(random, identity), removed).unwrap())
    };
    let holders = |keys: &Keyring| keys.custody().identity_holders(removed).ids();
    let kept = alone_until_finished(&start(&first_keys(), false));
    assert!(kept.custody().holders(removed).is_empty());
    assert_eq!(holders(&kept), [2]);

    let waiting = start(&kept, true);
    let aborting = alone_until_waiting(abort(&waiting, 3, [7; 32]).unwrap());
    assert_eq!(holders(&alone_until_finished(&aborting)), [2]);
    let replaced = alone_until_finished(&waiting);
    assert!(holders(&replaced).is_empty() && replaced.custody().former.contains(NodeId(2)));
}

#[test]
fn only_an_older_key_file_is_replaced_by_that_of_a_member() {
    let begun = begin(&first_keys(), &secrets(&mut Prng::new(1), true), Nodes::default()).unwrap();
    let (accepting, waiting) = (begun.clone().unwrap(), alone_until_waiting(begun));
    let text = |keys: &Keyring| keys.text(&KeyKind::ALL);
    for newer in [&waiting, &alone_until_finished(&waiting)] {
        assert_eq!(text(&outdated::adopt(&first_keys(), newer).unwrap()), text(newer));
        assert!(outdated::adopt(newer, &first_keys()).is_none());
        assert!(outdated::adopt(&accepting, newer).is_none(), "it can take its own steps");
    }
    let foreign = Keyring::parse(&first_file().replace("0101", "0909")).unwrap();
    assert!(outdated::adopt(&first_keys(), &foreign).is_none());
    let last_id = Keyring::parse(&first_file().replace("group 1", "group 255")).unwrap();
    assert!(outdated::adopt(&last_id, &foreign).is_some());
    assert!(outdated::adopt(&foreign, &last_id).is_none());
}
