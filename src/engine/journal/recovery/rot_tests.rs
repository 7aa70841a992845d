//! Flips one bit in each kind of file in a data directory. The node either starts with its whole log, or
//! refuses and names the file. `docs/internals/recovery.md` describes the repair from peers.

use core::sync::atomic::Ordering;
use std::collections::BTreeMap;

use super::tests::{flip, name};
use super::*;
use crate::rig::{GROUP, Rig, SEGMENT, write_snapshot};
use crate::snapshot::incoming::INCOMING_FOLDER;
use crate::snapshot::{SNAPSHOT_FOLDER, parse_snapshot_name, snapshot_name, verify};

/// A powered-off node whose data directory has every kind of file.
fn full() -> Rig {
    let mut rig = Rig::started();
    rig.settings.known_names.extend([SNAPSHOT_FOLDER.to_owned(), INCOMING_FOLDER.to_owned()]);
    rig.fill_to(2 * SEGMENT + 3000);
    rig.keep();
    rig.sync_all();
    let place = *rig.ends.range(..=Position(SEGMENT + 5000)).next_back().unwrap().1;
    write_snapshot(&rig.disk, place);
    let at = *rig.ends.range(..=Position(2 * SEGMENT + 1000)).next_back().unwrap().1;
    rig.ask_cut(at);
    rig.sync_all();
    rig.append_term_start(2);
    rig.fill_to(2 * SEGMENT + 6000);
    rig.keep();
    rig.sync_all();
    let taken = rig.disk.bytes(&snapshot_name(place.position)).unwrap();
    rig.disk.put(&format!("{INCOMING_FOLDER}0000000000009000.qsnap.part"), &taken[..9000]);
    rig.power_loss(1);
    rig
}

/// Classifies the byte at `offset` of a file.
fn kind(name: &str, offset: u64) -> &'static str {
    if name == "node.state" {
        return "node state";
    }
    let page = offset < 4096;
    match name.split_once('/').map(|(folder, _)| folder) {
        Some("quarantine") => "quarantine",
        Some("snapshots") => "snapshot",
        Some("incoming") => "incoming",
        _ if page && (1024..2048).contains(&offset) => "seals",
        _ if page => "header page",
        _ => "log",
    }
}

/// How often the node started and how often it refused.
#[derive(Default, Debug)]
struct Came {
    started: u32,
    refused: u32,
}

#[test]
fn bit_flip_in_any_file_is_harmless_or_reported_with_the_file_name() {
    let mut came: BTreeMap<&str, Came> = BTreeMap::new();
    let names = full().disk.list().unwrap();
    for name in names {
        let length = full().disk.bytes(&name).unwrap().len() as u64;
        let offsets = [9, 70, 1030, 1540, 4097, 4110, 4096 + 40, 4096 + 900, length / 2];
        for offset in offsets.into_iter().filter(|&offset| offset < length) {
            let mut rig = full();
            rig.disk.rot(&name, offset, |bytes| bytes[0] ^= 1);
            let damaged = rig.disk.bytes(&name);
            let all = rig.reported;
            let context = format!("{name} at {offset}");
            let of = came.entry(kind(&name, offset)).or_default();
            match rig.start() {
                Ok(()) => {
                    of.started += 1;
                    // A flipped bit above the tail counts as a torn write, and is quarantined.
                    assert!(rig.tail().position >= all, "{context}");
                    assert!(!rig.node().report.provisional, "{context}");
                }
                Err(error) => {
                    of.refused += 1;
                    let told = error.to_string();
                    assert!(told.contains(&name), "{context}: {told}");
                    assert_eq!(rig.disk.bytes(&name), damaged, "{context}: it is left as it is");
                }
            }
            if let Some(position) = parse_snapshot_name(&name) {
                let used = verify(&rig.disk, GROUP, position, &mut |_| Ok(()));
                assert!(used.is_err(), "{context}: no start takes it for good");
            }
        }
    }
    let kinds: Vec<_> = came.keys().copied().collect();
    let all = ["header page", "incoming", "log", "node state", "quarantine", "seals", "snapshot"];
    assert_eq!(kinds, all);
    for (kind, of) in &came {
        assert!(of.started > 0, "{kind}: {of:?}");
        // Only the log has no local redundancy. Its repair needs a peer.
        assert_eq!(of.refused > 0, *kind == "log", "{kind}: {of:?}");
    }
}

#[test]
fn flipped_bit_in_magic_or_version_is_repaired_at_start() {
    // Segment 5 is the first of a trimmed log: only its own header says what precedes it.
    for (number, byte) in [(5, 0), (5, 8), (7, 7), (7, 9), (9, 3), (9, 8)] {
        let mut rig = long();
        (0..5).for_each(|purged| rig.disk.remove(&name(purged * SEGMENT)).unwrap());
        let file = name(number * SEGMENT);
        let good = rig.disk.bytes(&file).unwrap();
        rig.disk.rot(&file, byte, |bytes| bytes[0] ^= 2);
        rig.start().unwrap();
        assert!(!rig.node().report.provisional);
        let repaired = rig.disk.bytes(&file).unwrap();
        assert!(repaired[..128] == good[..128] && repaired[4096..] == good[4096..], "{file}");
    }
}

/// A powered-off node with ten committed segments, a term start in segment 3 and snapshots in 6 and 8.
fn long() -> Rig {
    let mut rig = Rig::started();
    rig.settings.known_names.push(SNAPSHOT_FOLDER.to_owned());
    (rig.settings.read_back_bytes, rig.settings.hot_bytes) = (0, 0);
    rig.append_term_start(1);
    for number in 0..10 {
        rig.fill_to(number * SEGMENT + 3000);
        if number == 3 {
            rig.append_term_start(2);
        }
        let tail = rig.tail();
        if number == 6 || number == 8 {
            write_snapshot(&rig.disk, tail);
        }
        rig.node().shared.commit.store(tail.position.0, Ordering::Release);
        rig.keep();
        rig.sync_all();
    }
    rig.power_loss(1);
    rig
}

#[test]
fn start_skips_old_segments_without_a_term_start() {
    let is_read = |number: &u64| {
        let mut rig = long();
        flip(&rig, number * SEGMENT, 8);
        rig.start().is_err()
    };
    assert_eq!((0..10).filter(is_read).collect::<Vec<_>>(), [0, 3, 6, 7, 8, 9]);
    let found = [0, u64::MAX].map(|read_back_bytes| {
        let mut rig = long();
        rig.settings.read_back_bytes = read_back_bytes;
        let scan = scan::examine(&rig.disk, &mut rig.tier, &rig.settings, None, false).unwrap();
        (scan.tail, scan.terms.iter().collect::<Vec<_>>(), scan.bases)
    });
    assert_eq!(found[0], found[1]);
}

#[test]
fn missing_or_short_old_segment_is_not_skipped() {
    let (mut gone, mut short, file) = (long(), long(), name(2 * SEGMENT));
    gone.disk.remove(&file).unwrap();
    short.disk.put(&file, &short.disk.bytes(&file).unwrap()[..9000]);
    for rig in [&mut gone, &mut short] {
        assert!(rig.start().unwrap_err().to_string().contains(&file));
    }
}
