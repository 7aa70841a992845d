use core::sync::atomic::Ordering::Release;

use zerocopy::{FromZeros, IntoBytes};

use super::*;
use crate::maintenance::retainer::{Retainer, RetainerSettings};
use crate::maintenance::snapshotter::{SnapshotSettings, Snapshotter};
use quorate_base::frame::Kind;
use quorate_base::frame::levels::{LEVEL_4, OUTPUT_LEVEL};
use quorate_base::frame::lineage::UncertainTail;
use quorate_base::frame::output::{LevelRecord, StreamName};
use quorate_base::frame::payload::{CommandPrefix, SessionOpen, TermStart};
use quorate_base::mutants::Mutants;
use quorate_base::types::{Commit, GroupId, NodeId, Timestamp};
use quorate_journal::DurableFile;
use quorate_journal::backup::{Restoring, Taking, check, restore, take};
use quorate_journal::output::rig::{settings, wakers};
use quorate_journal::output::{Cursor, OUTPUT_FOLDER, OutputFloor};
use quorate_journal::rig::{GENERATION, GROUP, Rig, SEGMENT};
use quorate_journal::segment::files::first_segment;
use quorate_journal::segment::retention::RetentionLimits;
use quorate_journal::snapshot::snapshots;
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_machine::service::Sequencer;
use quorate_machine::session::{SessionLimits, StateLimits};

const COMMANDS: StreamName = StreamName::public("commands");

/// The committed log of a sequencer, which publishes every command.
struct Log {
    rig: Rig,
    session: u64,
    commands: u64,
}

fn limits() -> StateLimits {
    let sessions = SessionLimits {
        sessions_max: 4,
        in_flight_max: 8,
        reply_bytes_total: 64 * 1024,
        session_reply_bytes: 32 * 1024,
    };
    StateLimits { sessions, reply_bytes_max: 4096, ..StateLimits::default() }
}

fn fresh() -> State<Sequencer> {
    State::new(Sequencer::new(), limits())
}

fn command(number: u64) -> Vec<u8> {
    vec![number as u8; 1000]
}

impl Log {
    fn new() -> Self {
        let mut rig = Rig::started();
        let level = LevelRecord::new(OUTPUT_LEVEL, GENERATION);
        rig.append_kind(Kind::GroupSetting, 1, level.as_bytes());
        let open = SessionOpen { nonce: 5.into(), timeout: 1_000_000.into() };
        rig.append_kind(Kind::SessionOpen, 1, open.as_bytes());
        Self { session: rig.tail().sequence.0, rig, commands: 0 }
    }

    fn grow(&mut self, count: u64) {
        for number in self.commands + 1..=self.commands + count {
            let prefix = CommandPrefix {
                session: self.session.into(),
                client_sequence: number.into(),
                received_through: (number - 1).into(),
            };
            let term = self.rig.tail().term.0;
            self.rig.append_kind(
                Kind::Command,
                term,
                &[prefix.as_bytes(), &command(number)].concat(),
            );
            self.rig.keep();
            self.rig.sync_all();
        }
        self.commands += count;
        let tail = self.rig.tail().position;
        self.rig.node().shared.commit.store(tail.0, Release);
    }

    /// Takes a snapshot, and trims snapshots and the log as far as `output` allows.
    fn snapshot(&mut self, output: &OutputFloor) -> Snapshotter<MemoryDisk, Sequencer> {
        let (disk, shared) = (self.rig.disk.clone(), self.rig.node().shared.clone());
        let (group, segment_bytes) = (GROUP, SEGMENT);
        let settings =
            SnapshotSettings { group, segment_bytes, limits: limits(), interval_bytes: 1, kept: 2 };
        let mut worker =
            Snapshotter::new(disk.clone(), shared.clone(), settings, Sequencer::new()).unwrap();
        worker.wait_for(output.clone());
        while worker.step(Nanos(0), &mut |_| Ok(())) > 0 {}
        let limits = RetentionLimits { size_bytes: 1, age_ns: 0, member_bytes: 0 };
        let settings = RetainerSettings { group, segment_bytes, limits, mutants: Mutants::NONE };
        let mut retainer = Retainer::new(disk, shared, settings, None);
        retainer.wait_for(output.clone());
        while retainer.step(Nanos(0), Timestamp(0), &[], &mut |_| Ok(())) > 0 {}
        worker
    }

    fn start(&mut self) -> StartedOutput<MemoryDisk> {
        let disk = self.rig.disk.clone();
        self.start_on(&disk, GROUP)
    }

    /// Starts on a directory that has this log.
    fn start_on(&mut self, disk: &MemoryDisk, group: GroupId) -> StartedOutput<MemoryDisk> {
        let (tail, mut state) = (self.rig.tail().position, fresh());
        let log = ReplayLog { disk, group, segment_bytes: SEGMENT };
        let settings = OutputSettings { group, ..settings() };
        let at = log.replay(Commit::default(), tail, &mut state).unwrap().at;
        let mut start =
            OutputStart::open(&log, settings, wakers(), tail, state.output().lineage()).unwrap();
        start.reach(&log, &state, at, &Skipped::default(), &fresh).unwrap();
        let at =
            log.apply_with(at, tail, u64::MAX, &mut state, |state, end| start.entry(state, end));
        start.finish(&state, at.unwrap()).unwrap()
    }

    fn raise_level(&mut self) {
        self.rig.append_kind(
            Kind::GroupSetting,
            1,
            LevelRecord::new(LEVEL_4, GENERATION).as_bytes(),
        );
    }

    /// Appends the term start of a leader that may lack committed entries.
    fn fork(&mut self) {
        let (generation, base) = (GENERATION.to_u64().into(), self.rig.tail().position.0.into());
        let start = TermStart { generation, base, ..TermStart::new_zeroed() };
        let payload = [start.as_bytes(), UncertainTail::default().as_bytes()].concat();
        self.rig.append_kind(Kind::TermStart, 2, &payload);
    }

    /// The name and content of each output segment.
    fn outputs(&self) -> Vec<(String, Vec<u8>)> {
        let read = |name: String| {
            let file = self.rig.disk.open(&name).unwrap();
            let mut bytes = vec![0; file.length().unwrap() as usize];
            file.read_at(&mut bytes, 0).unwrap();
            (name, bytes)
        };
        let names = self.rig.disk.list().unwrap().into_iter();
        names.filter(|name| name.contains(".qout")).map(read).collect()
    }

    fn lose_outputs(&self) {
        let disk = &self.rig.disk;
        for name in disk.list().unwrap().iter().filter(|name| name.starts_with(OUTPUT_FOLDER)) {
            disk.remove(name).unwrap();
        }
    }

    /// Checks every message from the oldest on, and returns the oldest number.
    fn check(&self, output: &StartedOutput<MemoryDisk>) -> u64 {
        let mut reader = output.store.reader();
        let (oldest, next) = reader.bounds(COMMANDS).unwrap();
        let mut cursor = Cursor::new(COMMANDS, oldest);
        let check = |number, bytes: &[u8]| assert!(bytes.ends_with(&command(number)), "{number}");
        while reader.read(&mut cursor, usize::MAX, check).unwrap() > 0 {}
        assert_eq!([next, cursor.next_number()], [self.commands + 1; 2]);
        oldest
    }

    fn start_of_log(&self) -> Position {
        first_segment(&self.rig.disk).unwrap().unwrap()
    }
}

fn sync(output: &mut StartedOutput<MemoryDisk>) {
    output.store.writer.flush(Nanos(Nanos::SECOND));
    output.store.keeper.step(Nanos(10 * Nanos::SECOND), Timestamp(0));
}

#[test]
fn a_restart_stores_no_message_twice() {
    let mut log = Log::new();
    for _ in 0..3 {
        log.grow(20);
        let mut output = log.start();
        assert_eq!((log.check(&output), output.report), (1, OutputReport::default()));
        sync(&mut output);
    }
}

#[test]
fn a_tail_that_was_lost_below_the_newest_snapshot_is_rebuilt_from_an_older_one() {
    let mut log = Log::new();
    log.grow(100);
    log.snapshot(&OutputFloor::default());
    log.grow(10);
    sync(&mut log.start());
    log.grow(50);
    log.snapshot(&OutputFloor::default());
    log.grow(5);
    assert!(log.start_of_log() > Position(0));
    let output = log.start();
    assert_eq!((log.check(&output), output.report.rebuilt, output.report.missing.0), (1, 50, 0));
}

#[test]
fn deleted_outputs_are_rebuilt_as_far_back_as_the_log_goes() {
    let mut log = Log::new();
    log.grow(100);
    log.snapshot(&OutputFloor::default());
    let output = log.start();
    assert_eq!((log.check(&output), output.report.rebuilt), (1, 100));
    log.grow(50);
    log.snapshot(&OutputFloor::default());
    log.lose_outputs();
    let mut output = log.start();
    assert_eq!(
        (log.check(&output), output.report.rebuilt, output.report.missing.0),
        (101, 50, 100)
    );
    sync(&mut output);
    let output = log.start();
    assert_eq!((log.check(&output), output.report), (101, OutputReport::default()));
}

#[test]
fn idle_node_deletes_an_old_snapshot_once_its_outputs_are_synced() {
    let mut log = Log::new();
    log.grow(1);
    let mut output = log.start();
    let workers = [(); 3].map(|()| {
        log.grow(70);
        log.snapshot(&output.store.floor())
    });
    let [.., mut worker] = workers;
    let mut count_after_a_step = || {
        worker.step(Nanos(0), &mut |_| Ok(()));
        snapshots(&log.rig.disk).unwrap().len()
    };
    assert_eq!(count_after_a_step(), 3);
    sync(&mut output);
    assert_eq!(count_after_a_step(), 2);
}

#[test]
fn snapshots_and_the_log_stay_until_their_outputs_are_synced() {
    let mut log = Log::new();
    log.grow(1);
    let mut output = log.start();
    for _ in 0..3 {
        log.grow(70);
        log.snapshot(&output.store.floor());
    }
    assert_eq!((log.start_of_log(), snapshots(&log.rig.disk).unwrap().len()), (Position(0), 3));
    sync(&mut output);
    log.grow(1);
    log.snapshot(&output.store.floor());
    assert!(log.start_of_log() > Position(0));
    assert_eq!(snapshots(&log.rig.disk).unwrap().len(), 2);
}

#[test]
fn dropped_messages_keep_their_log_and_are_rebuilt_without_a_restart() {
    let mut log = Log::new();
    log.grow(200);
    log.rig.disk.set_space(Some(0));
    let mut output = log.start();
    log.rig.disk.set_space(None);
    let (history, floor) = (output.store.history(), output.store.floor());
    sync(&mut output);
    assert!(history.completeness().missing > 100);
    assert!(!floor.covers(log.rig.tail().position));
    log.snapshot(&floor);
    assert_eq!((log.check(&output), history.completeness().missing), (1, 0));
    assert!(floor.covers(log.rig.tail().position));
    let output = log.start();
    assert_eq!((log.check(&output), output.report), (1, OutputReport::default()));
}

#[test]
fn files_deleted_under_a_running_node_are_rebuilt_as_far_back_as_the_log_goes() {
    let mut log = Log::new();
    for count in [100, 50] {
        log.grow(count);
        sync(&mut log.start());
        log.snapshot(&OutputFloor::default());
    }
    log.grow(10);
    let mut output = log.start();
    sync(&mut output);
    log.lose_outputs();
    output.store.keeper.step(Nanos(20 * Nanos::SECOND), Timestamp(0));
    assert_eq!(output.store.history().completeness().missing, 160);
    log.snapshot(&output.store.floor());
    assert_eq!((log.check(&output), output.store.history().completeness().missing), (101, 100));
    assert!(output.store.floor().covers(log.rig.tail().position), "the rest is left to the peers");
}

#[test]
fn a_restore_brings_back_messages_that_the_log_cannot_rebuild() {
    let mut log = Log::new();
    for count in [100, 50, 50] {
        log.grow(count);
        sync(&mut log.start());
        log.snapshot(&OutputFloor::default());
    }
    assert!(log.start_of_log() > Position(0));
    let (backup, limit) = (MemoryDisk::new(), log.rig.tail().position);
    let (node, taken) = (NodeId(0), Timestamp(0));
    let taking = Taking { group: GROUP, segment_bytes: SEGMENT, node, limit, taken };
    let taken = take(&log.rig.disk, &backup, &taking, &mut || None, &mut |_| Ok(())).unwrap();
    let checked = check(&backup, &mut |_| Ok(())).unwrap();
    assert_eq!((taken.left_out, checked.flaws, checked.strays), (vec![], vec![], vec![]));
    assert!(checked.manifest.encode().starts_with("quorate backup 2\n"));
    for group in [GROUP, GroupId(0xBEEF)] {
        let (disk, as_new_group) = (MemoryDisk::new(), group != GROUP);
        let restoring = Restoring { group, segment_bytes: SEGMENT, as_new_group };
        restore(&backup, &disk, &restoring, &mut |_| Ok(())).unwrap();
        let output = log.start_on(&disk, group);
        assert_eq!((log.check(&output), output.report), (1, OutputReport::default()));
    }
}

#[test]
fn messages_have_stamps_from_level_4_on_also_after_a_rebuild() {
    let mut log = Log::new();
    log.grow(3);
    sync(&mut log.start());
    let has_version_2 = |log: &Log| {
        log.outputs().iter().any(|(_, bytes)| bytes.windows(5).any(|at| at == b"QOUT\x02"))
    };
    assert!(!has_version_2(&log));
    log.raise_level();
    log.grow(1);
    let entry = log.rig.tail().sequence.0;
    let mut output = log.start();
    let entries = |output: &StartedOutput<MemoryDisk>| {
        [3, 4].map(|number| {
            let (found, stamp) =
                output.store.reader().stamp_from(COMMANDS, number).unwrap().unwrap();
            (found, stamp.sequence.0)
        })
    };
    assert_eq!(entries(&output), [(3, 0), (4, entry)]);
    sync(&mut output);
    assert!(has_version_2(&log));
    log.lose_outputs();
    output.store.keeper.step(Nanos(20 * Nanos::SECOND), Timestamp(0));
    log.snapshot(&output.store.floor());
    assert_eq!((log.check(&output), entries(&output)), (1, [(3, 0), (4, entry)]));
}

#[test]
fn snapshot_install_keeps_shared_messages_and_drops_those_of_a_lost_tail() {
    let [mut lost, mut log] = [Log::new(), Log::new()];
    lost.raise_level();
    for count in [10, 5] {
        lost.grow(count);
        sync(&mut lost.start());
    }
    log.raise_level();
    log.grow(10);
    log.fork();
    for count in [190, 50] {
        log.grow(count);
        log.snapshot(&OutputFloor::default());
    }
    assert!(log.start_of_log() > lost.rig.tail().position);
    for (name, bytes) in lost.outputs() {
        log.rig.disk.create(&name).unwrap().write_at(&bytes, 0).unwrap();
    }
    for _ in 0..2 {
        let mut output = log.start();
        let mut reader = output.store.reader();
        let stored = [10, 11].map(|from| reader.stamp_from(COMMANDS, from).unwrap().unwrap().0);
        assert_eq!((stored, output.store.history().completeness().missing), ([10, 201], 190));
        sync(&mut output);
    }
}
