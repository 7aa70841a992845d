//! The project's own transports and storages are held to the suites that others use.

use std::path::Path;

use quorate::conformance::{disk, hot_tier, storage, transport};
use quorate::io::disk::files::FileDisk;
use quorate::io::{HotTierSettings, MappedHotTier};
use quorate::journal::HeapHotTier;
use quorate::journal::storage::memory_disk::MemoryDisk;
use quorate::runtime::config::{Bootstrap, BootstrapMember, Settings, TransportKind};
use quorate::runtime::environment::{Host, InMemory, InProcess};
use quorate::types::GroupId;

use crate::ports::Ports;

#[test]
fn files_conform() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FileDisk::open(folder.path()).unwrap();
    let reopen = |disk| {
        drop(disk);
        Ok(FileDisk::open(folder.path()).unwrap())
    };
    let passed = disk::check(disk, reopen).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(passed.steps > 50 && passed.reopened == 3, "{passed:?}");
}

#[test]
fn a_disk_in_memory_conforms_through_power_losses() {
    for seed in 0..32 {
        let mut losses = 0;
        let reopen = |disk: MemoryDisk| {
            losses += 1;
            disk.crash(seed * 100 + losses);
            Ok(disk)
        };
        let passed = disk::check(MemoryDisk::new(), reopen);
        passed.unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
    }
}

#[test]
fn mapped_memory_conforms() {
    const BYTES: u64 = 256 * 1024;
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(folder.path()).unwrap();
    let open = |directory: &Path| {
        let settings = HotTierSettings {
            data_directory: folder.path().to_owned(),
            directory: Some(directory.to_owned()),
            segment_bytes: BYTES,
            segments_min: 1,
        };
        MappedHotTier::open(&settings).unwrap().0
    };
    // On a disk, and in memory where there is a memory file system.
    let memory = tempfile::tempdir_in("/dev/shm").ok();
    let places = [Some(&folder), memory.as_ref()].map(|parent| Some(parent?.path().join("hot")));
    for place in places.into_iter().flatten() {
        let reopen = |tier| {
            drop(tier);
            Ok(open(&place))
        };
        let passed = hot_tier::check(open(&place), BYTES, reopen);
        let passed = passed.unwrap_or_else(|failure| panic!("{}: {failure}", place.display()));
        assert!(passed.frames == 5 && passed.steps > 30, "{passed:?}");
    }
}

#[test]
fn heap_memory_conforms() {
    const BYTES: u64 = 64 * 1024;
    let passed = hot_tier::check(HeapHotTier::new(BYTES, 7), BYTES, Ok);
    passed.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn the_storages_conform() {
    let folder = tempfile::tempdir().unwrap();
    let passed = storage::check(&Host, &folder.path().join("host"), || {});
    passed.unwrap_or_else(|failure| panic!("{failure}"));
    let memory = InMemory::new();
    let mut seed = 0;
    let power_loss = || {
        seed += 1;
        memory.memory_disk().crash(seed);
    };
    let passed = storage::check(&memory, &folder.path().join("memory"), power_loss);
    passed.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn udp_conforms() {
    let passed = transport::check(&Host).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{passed:?}");
    assert!(passed.wakes && passed.network.messages > 50 && passed.control.messages > 30);
    assert!(passed.network.dropped_bytes > 0 && passed.control.dropped > 0);
}

#[test]
fn multicast_conforms() {
    let ports = Ports::reserve();
    let founding = Bootstrap {
        group: GroupId(0xC0F0),
        transport: TransportKind::Multicast,
        multicast_port: ports.take(1),
        members: (0..3)
            .map(|_| BootstrapMember { data: ports.address(), control: ports.address() })
            .collect(),
        settings: Vec::new(),
    };
    let settings = |node| founding.settings(Path::new("/conformance"), node).unwrap();
    let settings: Vec<Settings> = (0..3).map(settings).collect();
    let passed = transport::check_group(&Host, &settings);
    let passed = passed.unwrap_or_else(|failure| panic!("{failure}"));
    assert!(passed.wakes, "{passed:?}");
}

#[test]
fn a_place_in_the_process_conforms() {
    let passed = transport::check(&InProcess::new()).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(passed.wakes, "{passed:?}");
    assert_eq!(passed.network.repeated, 0);
    println!("{passed:?}");
}
