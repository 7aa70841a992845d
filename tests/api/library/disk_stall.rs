//! Nodes in this process on disks that a test lets stand still or run out of room, and what the settings of `[disk]` do then.

mod causes;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::Engine;
use quorate::client::Outcome;
use quorate::control::event::Event;
use quorate::io::disk::files::FileDisk;
use quorate::journal::storage::memory_disk::MemoryFile;
use quorate::journal::{Disk, DurableFile, HeapHotTier};
use quorate::runtime::config::{
    Bootstrap, BootstrapMember, ConfigBuilder, Settings, TransportKind,
};
use quorate::runtime::environment::{InMemory, InProcess, OwnedDisk, Storage};
use quorate::runtime::{Ended, NodeError};
use quorate::service::{Role, Sequencer, Service};
use quorate::types::GroupId;

use crate::PATIENCE;
use crate::polling::wait;

/// A storage in memory whose writes and syncs wait while it stands still.
#[derive(Clone, Default)]
struct Stalling {
    memory: InMemory,
    stands_still: Arc<AtomicBool>,
}

#[derive(Clone)]
struct StallingDisk {
    disk: OwnedDisk,
    stands_still: Arc<AtomicBool>,
}

struct StallingFile {
    file: MemoryFile,
    stands_still: Arc<AtomicBool>,
}

impl Storage for Stalling {
    type Disk = StallingDisk;
    type HotTier = HeapHotTier;

    fn disk(&self, folder: &FileDisk) -> Result<StallingDisk, NodeError> {
        let stands_still = Arc::clone(&self.stands_still);
        self.memory.disk(folder).map(|disk| StallingDisk { disk, stands_still })
    }
    fn hot_tier(
        &self,
        folder: &FileDisk,
        settings: &Settings,
    ) -> Result<(HeapHotTier, Vec<String>), NodeError> {
        self.memory.hot_tier(folder, settings)
    }
}

impl StallingDisk {
    fn file(&self, file: MemoryFile) -> StallingFile {
        StallingFile { file, stands_still: Arc::clone(&self.stands_still) }
    }
}

impl Disk for StallingDisk {
    type File = StallingFile;

    fn open(&self, name: &str) -> io::Result<StallingFile> {
        self.disk.open(name).map(|file| self.file(file))
    }
    fn create(&self, name: &str) -> io::Result<StallingFile> {
        self.disk.create(name).map(|file| self.file(file))
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }
    fn sync_directory(&self) -> io::Result<()> {
        self.disk.sync_directory()
    }
    fn space_left(&self) -> io::Result<Option<u64>> {
        self.disk.space_left()
    }
}

impl StallingFile {
    fn wait(&self) {
        while self.stands_still.load(Ordering::Acquire) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl DurableFile for StallingFile {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.wait();
        self.file.write_at(bytes, offset)
    }
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(bytes, offset)
    }
    fn sync(&mut self) -> io::Result<()> {
        self.wait();
        self.file.sync()
    }
    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }
    fn set_length(&mut self, length: u64) -> io::Result<()> {
        self.wait();
        self.file.set_length(length)
    }
}

type Node = Engine<(InProcess, Stalling)>;

/// A group in a folder of its own, with the settings of `set`; the folder goes with it.
struct Group {
    nodes: Vec<Node>,
    disks: Vec<Stalling>,
    folder: PathBuf,
}

impl Group {
    fn start(name: &str, nodes: usize, set: &[(&str, &str)]) -> Self {
        Self::start_with(name, nodes, set, |_| Sequencer::new())
    }

    fn start_with<S: Service + Clone + 'static>(
        name: &str,
        nodes: usize,
        set: &[(&str, &str)],
        service: impl Fn(usize) -> S,
    ) -> Self {
        let folder =
            std::env::temp_dir().join(format!("quorate-disk-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&folder);
        let place = InProcess::new();
        let address = |_| BootstrapMember { data: place.address(), control: place.address() };
        let founding = Bootstrap {
            group: GroupId(u64::from(std::process::id())),
            transport: TransportKind::Unicast,
            multicast_port: 0,
            members: (0..nodes).map(address).collect(),
            settings: vec![("node.bootstrap".into(), "true".into())],
        };
        let disks: Vec<_> = (0..nodes).map(|_| Stalling::default()).collect();
        let open = |(node, disk): (usize, &Stalling)| {
            let text = founding.file(&folder, node).unwrap();
            let layers = ConfigBuilder::new().text(&folder.join(Bootstrap::file_name(node)), &text);
            let builder = Engine::node_of(layers)
                .set("group.segment_bytes", "262144")
                .set("group.window_bytes", "131072")
                .set("group.command_bytes_max", "16384")
                // Longer than the pauses of a busy host.
                .set("timing.leader_timeout_ms", "1500")
                .set("timing.session_timeout_min_ms", "3000");
            let builder = set.iter().fold(builder, |builder, (key, text)| builder.set(key, text));
            builder.environment((place.clone(), disk.clone())).open(service(node)).unwrap()
        };
        let nodes = disks.iter().enumerate().map(open).collect();
        Self { nodes, disks, folder }
    }

    fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| {
            let status = node.status();
            status.role == Some(Role::Leader) && status.quorum
        })
    }

    fn stop(self) {
        let stops: Vec<_> = self.nodes.into_iter().map(Engine::stop).collect();
        assert!(stops.iter().all(|ended| *ended == Ended::Orderly), "{stops:?}");
        let _ = std::fs::remove_dir_all(self.folder);
    }
}

/// Waits for an event of this code.
fn wait_told(node: &Node, code: u16) -> Event {
    let events = node.events();
    loop {
        let event = events.recv_timeout(PATIENCE).unwrap_or_else(|_| panic!("no Q-{code}"));
        if event.code() == code {
            return event;
        }
    }
}

#[test]
fn setting_disk_stall_ms() {
    let group = Group::start("stall", 3, &[("disk.stall_ms", "300")]);
    let ask = |node: &Node| node.execute(b"a command", PATIENCE).unwrap().sequence;
    let mut last = ask(&group.nodes[0]);
    // A node that has not yet stored its term would block on the disk before it can report anything.
    wait("all follow", || group.nodes.iter().all(|node| node.status().applied_sequence >= last));
    let leader = group.leader().unwrap();
    let other = (leader + 1) % 3;
    // A follower's disk stands still: nobody waits for it.
    group.disks[other].stands_still.store(true, Ordering::Release);
    for _ in 0..20 {
        let sequence = ask(&group.nodes[leader]);
        assert!(sequence > last);
        last = sequence;
    }
    let Event::DiskStalled { passed_ms } = wait_told(&group.nodes[other], 1163) else { panic!() };
    assert!(passed_ms >= 300, "{passed_ms}");
    assert_eq!(group.leader(), Some(leader), "for a follower there is no election");
    group.disks[other].stands_still.store(false, Ordering::Release);
    wait_told(&group.nodes[other], 1164);
    // The leader's: another leads, without a word of this one, whose thread may wait for its disk.
    group.disks[leader].stands_still.store(true, Ordering::Release);
    let rest: Vec<_> = (0..3).filter(|node| *node != leader).collect();
    let sequence = ask(&group.nodes[rest[0]]);
    assert!(sequence > last, "it was acknowledged by a group that went on");
    wait_told(&group.nodes[leader], 1165);
    wait("another node leads", || rest.iter().any(|node| group.leader() == Some(*node)));
    group.disks[leader].stands_still.store(false, Ordering::Release);
    wait_told(&group.nodes[leader], 1164);
    let sequence = ask(&group.nodes[leader]);
    wait("all hold the same", || {
        group.nodes.iter().all(|node| node.status().applied_sequence >= sequence)
    });
    group.stop();
}

#[test]
fn a_sync_that_fails_is_final_and_the_client_that_waits_is_told_at_once() {
    // Followers that sync could commit the command before the leader's sync has failed.
    let mut group = Group::start("fails", 3, &[("group.durability.follower", "memory")]);
    let first = group.nodes[0].execute(b"a command", PATIENCE).unwrap().sequence;
    let leader = group.leader().unwrap();
    // It is with the leader: without a word of it only its own time-out would send it elsewhere.
    let mut client = group.nodes[(leader + 1) % 3].client().unwrap();
    let disk = group.disks[leader].memory.memory_disk();
    let lanes = client.client.counters().lanes;
    disk.fail_syncs("0000000000000000.qlog");
    assert!(client.client.send(b"what the disk does not take").is_ok());
    let mut answer = None;
    wait("it is answered", || {
        client.poll(|told| answer = Some((told.outcome, told.sequence)));
        answer.is_some()
    });
    let (outcome, sequence) = answer.unwrap();
    assert!(outcome == Outcome::Applied && sequence > first, "by the next leader: {outcome:?}");
    assert!(client.client.counters().lanes > lanes);
    wait_told(&group.nodes[leader], 1107);
    wait("the node has ended", || group.nodes[leader].is_ended());
    let failed = group.nodes.remove(leader);
    assert_eq!(failed.stop(), Ended::Halted);
    client.close(1_000_000_000);
    group.stop();
}

#[test]
fn setting_disk_low_bytes() {
    let set = [("disk.low_bytes", "9 MiB"), ("disk.full_bytes", "1 MiB")];
    let group = Group::start("low", 1, &set);
    let disk = group.disks[0].memory.memory_disk();
    disk.set_space(Some(9 * 1024 * 1024 - 1));
    let told = wait_told(&group.nodes[0], 1160);
    // What was written in between is gone from it, too.
    let low = |free: u64| free < 9 * 1024 * 1024 && free > 1024 * 1024;
    assert!(matches!(told, Event::DiskLow { free_bytes: Some(free) } if low(free)), "{told:?}");
    group.nodes[0].execute(b"it goes on", PATIENCE).unwrap();
    disk.set_space(None);
    wait_told(&group.nodes[0], 1162);
    group.stop();
}

#[test]
fn setting_disk_full_bytes() {
    let set = [("disk.low_bytes", "2 MiB"), ("disk.full_bytes", "1 MiB")];
    let group = Group::start("full", 1, &set);
    group.nodes[0].execute(b"a command", PATIENCE).unwrap();
    let disk = group.disks[0].memory.memory_disk();
    let left = 1024 * 1024 + 1000;
    disk.set_space(Some(left));
    // A segment would fit, and take of what is to be left free: it is not made.
    let (events, mut is_full) = (group.nodes[0].events(), false);
    wait("the log comes to its end", || {
        // A timeout alone may be a pause of the host.
        let failed = group.nodes[0].execute(&[7; 16_000], Duration::from_millis(500)).is_err();
        is_full = is_full || events.try_iter().any(|event| event.code() == 1161);
        failed && is_full
    });
    // The replay hashes may take two pages of the reserve; a segment would take 256 KiB.
    assert!(disk.space_left().unwrap() >= Some(left - 16 * 1024), "no segment was allocated");
    disk.set_space(None);
    wait_told(&group.nodes[0], 1162);
    group.nodes[0].execute(b"it goes on by itself", PATIENCE).unwrap();
    group.stop();
}
