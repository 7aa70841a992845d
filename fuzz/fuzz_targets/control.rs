//! Any bytes as one datagram on the control port, and as a series of them that a voter receives from
//! its two peers. In the series, the first byte of each datagram is the delay after it in milliseconds.

#![no_main]

use std::hint::black_box;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use libfuzzer_sys::fuzz_target;
use quorate::control::admission::GroupConstants;
use quorate::control::cluster::feature_level::FeatureLevels;
use quorate::control::cluster::limits::Limits;
use quorate::control::cluster::skips::Skips;
use quorate::control::controller::{Controller, ControllerSettings, Input};
use quorate::control::datagram::Datagram;
use quorate::control::election::Founding;
use quorate::control::election::{CoreStatus, ElectionSettings, Member};
use quorate::control::membership::changes::Changes;
use quorate::control::message::{CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram, VoterStatus};
use quorate::control::monitor::disk::DiskSettings;
use quorate::control::output::Output;
use quorate::control::program_message;
use quorate::control::rollback::RollbackStart;
use quorate::frame::history::{Compared, HistoryFacts};
use quorate::frame::levels::NEWEST_LEVEL;
use quorate::frame::lineage::Stamp;
use quorate::frame::members::{ListedMember, MemberList, MemberRole};
use quorate::link::InitialDurability;
use quorate::link::{ControlToCore, CoreToControl, Durability, DurabilityLevel, SharedWords};
use quorate::mutants::Mutants;
use quorate::types::{
    Durable, Generation, GroupId, Incarnation, Leadership, Nanos, NodeId, Sequence, Term, Timestamp,
};
use zerocopy::{FromBytes, IntoBytes};

const GROUP: GroupId = GroupId(7);
const OWN: NodeId = NodeId(0);
const GENERATION: Generation = Generation { counter: 1, random: 5 };

fuzz_target!(|bytes: &[u8]| {
    decode(bytes);
    if let Some((from, topic, payload)) = program_message::decode(bytes, GROUP, OWN) {
        let again = program_message::encode(GROUP, from, OWN, topic, payload);
        assert_eq!(program_message::decode(&again, GROUP, OWN), Some((from, topic, payload)));
    }
    Voter::new().receive_all(bytes);
});

fn decode(bytes: &[u8]) -> Option<Datagram> {
    black_box(ControlDatagram::clock(bytes));
    let datagram = Datagram::decode(bytes, GROUP).ok()?;
    let written = datagram.encode(GROUP, Timestamp(1));
    match (datagram, Datagram::decode(written.as_bytes(), GROUP).expect("its own datagram")) {
        // The notices of older releases are written again in today's form.
        (Datagram::Election(envelope, _), Datagram::Election(again, _)) => {
            assert_eq!(again, envelope)
        }
        (_, again) => assert_eq!(again, datagram),
    }
    Some(datagram)
}

fn address(node: NodeId) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], node.0.wrapping_add(1)))
}

/// A controller whose core and disk answer at once. What it sends is dropped.
struct Voter {
    controller: Controller,
    words: Arc<SharedWords>,
    facts: HistoryFacts,
    now: Nanos,
}

impl Voter {
    fn new() -> Self {
        let words = Arc::new(SharedWords::default());
        words.feature_level.store(NEWEST_LEVEL, Relaxed);
        words.last_generation.store(GENERATION.to_u64(), Relaxed);
        words.last_term.store(1, Relaxed);
        words.verified.store(128, Relaxed);
        let entry = Stamp { sequence: Sequence(2), time: Timestamp(1) };
        let facts = HistoryFacts::begin(GENERATION, Term(1), entry);
        let now = Nanos(Nanos::SECOND);
        Self { controller: Controller::new(now, settings(), words.clone()), words, facts, now }
    }

    /// Returns `None` at the end of the input, or once the node stops.
    fn receive_all(&mut self, mut bytes: &[u8]) -> Option<()> {
        loop {
            self.controller.handle(self.now, Input::Sample(CoreStatus::of(&self.words)));
            self.controller.handle(self.now, Input::Tick);
            self.settle()?;
            black_box(self.controller.next_step().map(|step| step.to_string()));
            let (wire, rest) = ControlDatagram::read_from_prefix(bytes).ok()?;
            if let Some(datagram) = decode(self.repaired(wire).as_bytes()) {
                let _ = self.controller.receive(self.now, address(datagram.sender()), &datagram);
                self.settle()?;
            }
            self.now = self.now.plus(u64::from(bytes[0]) * Nanos::MILLISECOND);
            bytes = rest;
        }
    }

    fn repaired(&self, mut wire: ControlDatagram) -> ControlDatagram {
        wire.magic.set(CONTROL_MAGIC);
        wire.version = CONTROL_VERSION;
        wire.group.set(GROUP.0);
        // A statement names the log that it judges by a hash, for which the input has a 1.
        if wire.generation.get() == 1 {
            wire.generation.set(self.facts.summary().unwrap_or_default().key());
        }
        wire
    }

    fn settle(&mut self) -> Option<()> {
        while let Some(output) = self.controller.poll() {
            let input = match output {
                Output::Stop(_) => return None,
                Output::Store(record) => Some(Input::Stored { record, durable: true }),
                Output::ToCore(request) => self.answer(request).map(Input::Core),
                _ => None,
            };
            if let Some(input) = input {
                self.controller.handle(self.now, input);
            }
        }
        Some(())
    }

    fn answer(&self, request: ControlToCore) -> Option<CoreToControl> {
        let recency = CoreStatus::of(&self.words).recency;
        let tail = recency.tail;
        Some(match request {
            ControlToCore::Fence(leadership) => {
                CoreToControl::Fenced { leadership, recency, durable: Durable(tail.0) }
            }
            ControlToCore::Lead(leadership) => {
                CoreToControl::Entered { leadership, leads: true, tail }
            }
            ControlToCore::Follow { leadership, .. } => {
                CoreToControl::Entered { leadership, leads: false, tail }
            }
            ControlToCore::CompareHistory(other) => {
                let findings = self.facts.about(&other);
                CoreToControl::HistoryCompared(Compared::Facts(self.facts.summary()?, findings))
            }
            _ => return None,
        })
    }
}

fn settings() -> ControllerSettings {
    let nodes = [0, 1, 2].map(NodeId);
    let listed = nodes.map(|node| {
        let member = ListedMember::new(node, MemberRole::Voter, 1, &format!("n{}", node.0));
        member.at(address(node), address(node), address(node))
    });
    let list = MemberList::of(listed).expect("three members fit");
    let election = ElectionSettings {
        node: OWN,
        members: nodes.iter().map(|&node| Member { node, voter: true, priority: 1 }).collect(),
        promised: Leadership { generation: GENERATION, term: Term(1) },
        vote: None,
        standing: VoterStatus::Clean,
        won_founding: false,
        founding: Founding::Asked,
        left: false,
        may_ack_memory: true,
        incarnation: Incarnation(1),
        durability: Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Memory },
        leader_timeout_ns: 150 * Nanos::MILLISECOND,
        takeover: false,
        start_wait_ns: Nanos::SECOND,
        generation_random: 1,
        instance: 1,
        seed: 1,
        mutants: Mutants::NONE,
    };
    ControllerSettings {
        election,
        heartbeat_ns: 10 * Nanos::MILLISECOND,
        members: Changes::new(OWN, list, Default::default()),
        wants_snapshot: false,
        primary_second_ns: Nanos::SECOND,
        reboot_ns: Nanos::SECOND,
        primary_doublings: 0,
        constants: GroupConstants::from_fn(|_| 0),
        levels: FeatureLevels::new(OWN, NEWEST_LEVEL, |_| true, Mutants::NONE),
        service_versions: (1..=1).into(),
        service_version: 1,
        limits: Limits::new(OWN, 1, Vec::new()),
        skips: Skips::new(OWN, Default::default(), Mutants::NONE),
        modes: Default::default(),
        ancestry: Default::default(),
        disk: DiskSettings { low_bytes: 0, full_bytes: 0, stall_ns: 3600 * Nanos::SECOND },
        durability: InitialDurability::chosen(Durability {
            leader: DurabilityLevel::Disk,
            follower: DurabilityLevel::Memory,
        }),
        rollback: RollbackStart {
            instance: 1,
            incarnation: Incarnation(1),
            notes: Default::default(),
            tail: quorate::types::Position(0),
        },
    }
}
