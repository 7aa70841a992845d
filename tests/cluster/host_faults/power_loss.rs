//! All nodes lose power under load, on ext4 over disks that forget what was not flushed. They must
//! start again without an operator, and have every acknowledged command.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::Command;

use quorate::client::Outcome;
use quorate::frame::Kind;
use quorate::frame::payload::CommandPrefix;
use quorate::io::log_reader::{LogReader, ReadOptions};
use zerocopy::FromBytes;

use crate::group::{Group, SMALL, STEADY, numbered};
use crate::host_faults::support::{Mount, assert_serves, run, with_private_mounts};
use crate::host_faults::volatile_disk::Rack;
use crate::programs::installed;

const DISK_BYTES: u64 = 16 << 20;
/// Snapshots and retention run too, so the log soon continues in recycled files.
const SETTINGS: &[&str] = &[
    "threads.idle=park",
    "snapshot.interval_bytes=256KiB",
    "retention.size_bytes=1MiB",
    "disk.low_bytes=1MiB",
    "disk.full_bytes=256KiB",
];

/// The session and client sequence of commands, by the sequence of their entry.
type Commands = BTreeMap<u64, (u64, u64)>;

/// A cluster in which each node has its own disk.
struct Site {
    /// Each file system comes before its disk, which is the order of unmounting.
    mounts: Vec<Mount>,
    rack: Rack,
    group: Group,
    boots: u64,
}

impl Site {
    /// Returns `None`, after a message, if this host cannot provide the disks.
    fn start(nodes: u16) -> Option<Self> {
        if !installed("mkfs.ext4") {
            return None;
        }
        let group = Group::found(nodes, "echo", &[SMALL, STEADY, SETTINGS].concat());
        let image = group.path().join("image");
        File::create(&image).unwrap().set_len(DISK_BYTES).unwrap();
        run(Command::new("mkfs.ext4").args(["-q", "-b", "4096"]).arg(&image));
        let rack = Rack::new(vec![fs::read(image).unwrap(); nodes.into()]);
        let mut site = Self { mounts: Vec::new(), rack, group, boots: 0 };
        if site.mount().is_none() {
            println!("SKIPPED: needs FUSE and a loop device");
            return None;
        }
        site.group.start_and_elect();
        Some(site)
    }

    fn mount(&mut self) -> Option<()> {
        self.boots += 1;
        for node in 0..self.group.nodes.len() {
            let disk = self.group.path().join(format!("disk-{node}-{}", self.boots));
            self.mounts.insert(0, self.rack.attach(node, &disk)?);
            let flags = ["-t", "ext4", "-o", "loop"];
            self.mounts.insert(0, Mount::new(&flags, &disk, self.group.data(node))?);
        }
        Some(())
    }

    fn switch_off(&mut self) {
        for node in self.group.runs().collect::<Vec<_>>() {
            self.group.kill(node);
        }
        self.mounts.clear();
    }

    /// Cuts the power under load, restarts, and returns how many acknowledged commands are missing.
    /// Of every four unflushed sectors, about `surviving` reach the disk.
    fn lose_power(&mut self, surviving: u64) -> usize {
        let mut caller = self.group.client("writer");
        // Bursts use buffered writes, and a run of single commands uses direct ones.
        caller.load(100 + 7 * self.boots, 3000);
        for number in 0..30 {
            caller.call(&numbered(number, 100));
        }
        // The power fails right after a reply, while later commands are being written.
        let wanted = caller.done.len() + 5;
        for number in 0.. {
            if caller.done.len() >= wanted {
                break;
            }
            caller.send(&numbered(number, 700));
            caller.turn_within(100_000);
        }
        let mut random = self.boots;
        let mut survives = || {
            random = random.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(1);
            random >> 62 < surviving
        };
        let images =
            self.rack.lock().iter().map(|disk| disk.after_power_loss(&mut survives)).collect();
        self.switch_off();
        for node in 0..self.group.nodes.len() {
            fs::remove_dir_all(self.group.hot(node)).unwrap();
        }
        self.rack = Rack::new(images);
        self.mount().expect("the file systems survive");
        self.group.start_and_elect();
        assert_serves(&self.group);
        self.group.settle();
        self.group.stop_all();
        let logs: Vec<_> = (0..self.group.nodes.len()).map(|node| self.logged(node)).collect();
        self.group.start_and_elect();
        let session = caller.session().0;
        assert!(caller.done.values().all(|done| done.outcome == Outcome::Applied));
        let missing = caller.done.iter().filter(|(number, done)| {
            logs.iter().any(|log| log.get(&done.sequence.0) != Some(&(session, number.0)))
        });
        missing.count()
    }

    /// The commands in the log of a stopped node. Retention keeps more than one round writes.
    fn logged(&self, node: usize) -> Commands {
        let options = ReadOptions { uncommitted: true, ..ReadOptions::default() };
        let mut reader = LogReader::open(self.group.data(node), options).unwrap();
        let mut commands = Commands::new();
        loop {
            let found = match reader.next_frame() {
                Ok(Some(found)) => found,
                Err(trouble) if !trouble.may_be_end() => panic!("node {node}: {trouble}"),
                Ok(None) | Err(_) => return commands,
            };
            if found.header.kind() == Some(Kind::Command) {
                let (prefix, _) = CommandPrefix::read_from_prefix(found.payload).unwrap();
                let command = (prefix.session.get(), prefix.client_sequence.get());
                commands.insert(found.header.sequence().0, command);
            }
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.switch_off();
    }
}

fn assert_loses_nothing(nodes: u16, surviving: &[u64]) {
    with_private_mounts(|| {
        let Some(mut site) = Site::start(nodes) else { return };
        for &surviving in surviving {
            assert_eq!(site.lose_power(surviving), 0, "after {} boots", site.boots);
        }
    });
}

#[test]
fn single_node_keeps_every_acknowledged_command() {
    assert_loses_nothing(1, &[0, 2, 3, 1, 2]);
}

#[test]
fn three_nodes_keep_every_acknowledged_command() {
    assert_loses_nothing(3, &[0, 2]);
}

/// Shows that the two tests above can fail.
#[test]
fn disk_that_drops_flushes_is_noticed() {
    with_private_mounts(|| {
        let Some(mut site) = Site::start(1) else { return };
        site.rack.lock()[0].drops_flushes = true;
        assert!(site.lose_power(0) > 100);
    });
}
