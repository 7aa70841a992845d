//! Long logs of every feature level replay to the state hashes that release 0.1.8 computed for them.
//!
//! A leader no longer writes the levels below 9, so neither the simulator nor a cluster test reaches their rules.

mod script;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorate::log::{LogReader, ReadOptions};
use quorate::session::State;

use self::script::Script;
use super::unpack;

/// The replay with snapshots restores one at so many recorded hashes.
const HASHES_BETWEEN_SNAPSHOTS: usize = 9;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Replay {
    /// Applies each run whole, as a node does.
    Packed,
    /// Applies each command alone, and often continues from a snapshot.
    WithSnapshots,
}

fn initial_state() -> State<Script> {
    State::new(Script::default(), script::limits())
}

/// Compares the state with each line of `hashes.txt`, and returns the levels that it has passed.
fn replay(folder: &Path, how: Replay) -> BTreeSet<u64> {
    let mut log = LogReader::open(&folder.join("log"), ReadOptions::default()).unwrap();
    if how == Replay::Packed {
        log.keep_all_runs_packed();
    }
    let mut state = initial_state();
    let mut levels = BTreeSet::new();
    let hashes = fs::read_to_string(folder.join("hashes.txt")).unwrap();
    for (index, recorded) in hashes.lines().enumerate() {
        let entry: u64 = recorded.split(' ').next().unwrap().parse().unwrap();
        while state.sequence().0 < entry {
            let frame = log.next_frame().unwrap().expect("the log has every recorded entry");
            state.apply_frame(frame.header.kind().unwrap(), &frame.header, frame.payload);
            assert_eq!(state.stopped(), None);
        }
        if how == Replay::WithSnapshots && index % HASHES_BETWEEN_SNAPSHOTS == 0 {
            let mut image = Vec::new();
            state.snapshot(&mut image).unwrap();
            state = initial_state();
            state.restore(&mut image.as_slice()).unwrap();
        }
        let level = state.feature_level();
        let found = format!("{} {level} {:016x}", state.sequence().0, state.state_hash());
        assert_eq!(found, recorded, "entry, level and state hash, replayed {how:?}");
        levels.insert(level);
    }
    assert!(log.next_frame().unwrap().is_none(), "the last hash is that of the whole log");
    levels
}

fn assert_replays(name: &str, levels: &[u64]) {
    let folder = unpack("levels", name);
    for how in [Replay::Packed, Replay::WithSnapshots] {
        assert_eq!(Vec::from_iter(replay(folder.path(), how)), levels);
    }
}

/// The state does not record levels 1 and 2.
#[test]
fn log_below_level_3_keeps_its_state_hashes() {
    assert_replays("level-0", &[0, 9, 10]);
}

#[test]
fn log_of_level_3_keeps_its_state_hashes() {
    assert_replays("level-3", &[3, 9, 10]);
}

#[test]
fn log_of_level_4_keeps_its_state_hashes() {
    assert_replays("level-4", &[4, 9, 10]);
}

#[test]
fn log_of_level_5_keeps_its_state_hashes() {
    assert_replays("level-5", &[5, 9, 10]);
}

#[test]
fn log_of_level_6_keeps_its_state_hashes() {
    assert_replays("level-6", &[6, 9, 10]);
}

#[test]
fn log_of_level_7_keeps_its_state_hashes() {
    assert_replays("level-7", &[7, 9, 10]);
}

#[test]
fn log_of_level_8_keeps_its_state_hashes() {
    assert_replays("level-8", &[8, 9, 10]);
}

#[test]
fn log_of_level_9_keeps_its_state_hashes() {
    assert_replays("level-9", &[9, 10]);
}

#[test]
fn log_of_level_10_keeps_its_state_hashes() {
    assert_replays("level-10", &[10]);
}

#[test]
fn log_that_switches_to_each_level_in_turn_keeps_its_state_hashes() {
    assert_replays("every-level", &[0, 3, 4, 5, 6, 7, 8, 9, 10]);
}
