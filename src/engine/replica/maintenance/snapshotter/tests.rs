use zerocopy::IntoBytes;

use super::*;
use quorate_base::frame::Kind;
use quorate_base::frame::payload::{CommandPrefix, SessionOpen};
use quorate_base::types::{ClientSequence, Commit, SessionId};
use quorate_journal::rig::{GROUP, Rig, SEGMENT};
use quorate_journal::segment::retention::RetentionLimits;
use quorate_journal::snapshot::SNAPSHOT_FOLDER;
use quorate_journal::space::NoRoom;
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_journal::storage::segment_name;
use quorate_machine::service::{Context, Echo, Rejection, Reply};

type Worker = Snapshotter<MemoryDisk, Echo>;

/// A log with one session whose client sends commands, everything committed and on the disk.
struct World {
    rig: Rig,
    session: u64,
    commands: u64,
}

impl World {
    fn new() -> Self {
        let mut rig = Rig::started();
        rig.settings.known_names.push(SNAPSHOT_FOLDER.to_owned());
        let open = SessionOpen { nonce: 5.into(), timeout: 1_000_000.into() };
        rig.append_kind(Kind::SessionOpen, 1, open.as_bytes());
        let session = rig.tail().sequence.0;
        let mut world = Self { rig, session, commands: 0 };
        world.commands(3);
        world
    }

    fn commands(&mut self, count: u64) {
        for _ in 0..count {
            self.commands += 1;
            let payload = self.command();
            let term = self.rig.tail().term.0;
            self.rig.append_kind(Kind::Command, term, &payload);
        }
        self.commit();
    }

    /// The payload of the client's last command.
    fn command(&self) -> Vec<u8> {
        let number = self.commands;
        let prefix = CommandPrefix {
            session: self.session.into(),
            client_sequence: number.into(),
            received_through: number.saturating_sub(2).into(),
        };
        let mut payload = prefix.as_bytes().to_vec();
        payload.resize(payload.len() + 100 + number as usize % 700, number as u8);
        payload
    }

    fn fill_to(&mut self, position: u64) {
        while self.rig.tail().position.0 < position {
            self.commands(1);
        }
    }

    /// Marks the whole log as committed and synced.
    fn commit(&mut self) {
        self.rig.keep();
        self.rig.sync_all();
        let tail = self.rig.tail().position;
        self.rig.node().shared.commit.store(tail.0, Ordering::Release);
    }

    fn worker(&mut self, interval_bytes: u64, kept: usize) -> Worker {
        self.worker_of(Echo::new(), interval_bytes, kept)
    }

    fn worker_of<S: Service>(
        &mut self,
        service: S,
        interval_bytes: u64,
        kept: usize,
    ) -> Snapshotter<MemoryDisk, S> {
        let settings = SnapshotSettings {
            group: GROUP,
            segment_bytes: SEGMENT,
            limits: limits(),
            interval_bytes,
            kept,
        };
        let (disk, shared) = (self.rig.disk.clone(), self.rig.node().shared.clone());
        Snapshotter::new(disk, shared, settings, service).unwrap()
    }

    /// Requests and takes a snapshot. Returns its position.
    fn snapshot(&mut self) -> Position {
        let mut worker = self.worker(0, 9);
        worker.ask(1);
        match run(&mut worker).as_slice() {
            [SnapshotEvent::Taken { stamp, answers: 1 }] => stamp.before.position,
            events => panic!("{events:?}"),
        }
    }

    fn log(&self) -> ReplayLog<'_, MemoryDisk> {
        ReplayLog { disk: &self.rig.disk, group: GROUP, segment_bytes: SEGMENT }
    }

    /// Replays to the end of the log as a start does. Returns the state and the replay's result.
    fn start(&mut self) -> (State<Echo>, crate::Replayed) {
        let tail = self.rig.tail().position;
        let mut state = State::new(Echo::new(), limits());
        let replayed = self.log().replay(Commit(tail), tail, &mut state).unwrap();
        assert_eq!(replayed.at.before, self.rig.tail());
        (state, replayed)
    }

    /// The state hash from a replay of the log without snapshots.
    fn hash_of_the_log(&mut self) -> u64 {
        let tail = self.rig.tail().position;
        let mut state = State::new(Echo::new(), limits());
        self.log().apply(Place::genesis(GROUP), tail, u64::MAX, &mut state).unwrap();
        state.state_hash()
    }
}

fn limits() -> StateLimits {
    let sessions = quorate_machine::session::SessionLimits {
        sessions_max: 4,
        in_flight_max: 8,
        reply_bytes_total: 64 * 1024,
        session_reply_bytes: 32 * 1024,
    };
    StateLimits { sessions, reply_bytes_max: 4096, ..StateLimits::default() }
}

/// Steps the worker until it is idle, and returns its events.
fn run(worker: &mut Snapshotter<MemoryDisk, impl Service>) -> Vec<SnapshotEvent> {
    for _ in 0..1000 {
        if worker.step(Nanos(0), &mut |_| Ok(())) == 0 {
            return core::iter::from_fn(|| worker.poll_event()).collect();
        }
    }
    panic!("it never comes to rest");
}

fn refused(replayed: &crate::Replayed) -> Vec<Position> {
    replayed.refused.iter().map(|(position, _)| *position).collect()
}

#[test]
fn a_snapshot_carries_its_position_and_a_start_from_it_reports_it() {
    let mut world = World::new();
    let at = world.snapshot();
    assert_eq!(at, world.rig.tail().position);
    world.fill_to(3 * SEGMENT);
    let (state, replayed) = world.start();
    let stamp = replayed.snapshot.expect("it begins with the snapshot");
    assert_eq!(stamp.before, world.rig.ends[&at]);
    assert_eq!(state.state_hash(), world.hash_of_the_log());
    assert_eq!(state.sequence(), world.rig.tail().sequence);
}

#[test]
fn resent_command_gets_its_stored_reply_after_a_restore() {
    let mut world = World::new();
    let at = world.snapshot();
    let (mut state, _) = world.start();
    let (session, last) = (SessionId(world.session), ClientSequence(world.commands));
    let reply = |state: &State<Echo>| -> Vec<u8> {
        let stored = state.sessions().reply(session, last).expect("kept in the snapshot");
        stored.chunks.flatten().copied().collect()
    };
    let kept = reply(&state);
    assert_eq!(kept, world.command()[size_of::<CommandPrefix>()..]);
    // The same command, once more in the log.
    let seen = state.service().seen();
    world.commands -= 1;
    world.commands(1);
    let (from, tail) = (world.rig.ends[&at], world.rig.tail());
    let from = Place { before: from, ..Place::genesis(GROUP) };
    let to = world.log().apply(from, tail.position, u64::MAX, &mut state).unwrap();
    assert_eq!(to.before, tail);
    assert_eq!(state.service().seen(), seen, "the service did not see it again");
    assert_eq!(reply(&state), kept);
}

#[test]
fn a_damaged_snapshot_falls_back_to_the_older_one_and_the_log() {
    let mut world = World::new();
    let older = world.snapshot();
    world.fill_to(2 * SEGMENT);
    let newer = world.snapshot();
    let right = world.hash_of_the_log();
    assert_eq!(world.start().1.snapshot.unwrap().before.position, newer);
    // Corrupt each part in turn: the stamp, a block header and the state.
    for offset in [3, 40, 4096 + 1, 4096 + 90] {
        world.rig.disk.rot(&snapshot_name(newer), offset, |bytes| bytes[0] ^= 1);
        let (state, replayed) = world.start();
        assert_eq!(replayed.snapshot.as_ref().unwrap().before.position, older, "byte {offset}");
        assert_eq!(refused(&replayed), [newer]);
        assert_eq!(state.state_hash(), right);
        world.rig.disk.rot(&snapshot_name(newer), offset, |bytes| bytes[0] ^= 1);
    }
    // With both snapshots corrupt, the start replays the whole log.
    for at in [older, newer] {
        world.rig.disk.rot(&snapshot_name(at), 4096 + 90, |bytes| bytes[0] ^= 1);
    }
    let (state, replayed) = world.start();
    assert_eq!((replayed.snapshot.is_none(), refused(&replayed)), (true, vec![newer, older]));
    assert_eq!(state.state_hash(), right);
    // The worker replays the log, and sets the corrupt snapshots aside.
    world.commands(1);
    let mut worker = world.worker(0, 9);
    worker.ask(1);
    let events = run(&mut worker);
    assert!(
        matches!(
            events.as_slice(),
            [
                SnapshotEvent::Damaged { kept_at: Some(_), .. },
                SnapshotEvent::Damaged { kept_at: Some(_), .. },
                SnapshotEvent::Taken { .. }
            ]
        ),
        "{events:?}"
    );
    assert_eq!(snapshots(&world.rig.disk).unwrap(), [world.rig.tail().position]);
}

#[test]
fn a_snapshot_outlasts_damage_to_the_log_below_it() {
    let mut world = World::new();
    world.fill_to(SEGMENT + SEGMENT / 2);
    let at = world.snapshot();
    world.commands(3);
    let rot = |world: &World, offset| {
        world.rig.disk.rot(&segment_name(Position(SEGMENT)), offset, |bytes| bytes[0] ^= 1);
    };
    // Corrupt an entry below the snapshot. The snapshot can no longer be confirmed, nor replaced.
    rot(&world, 4096 + 300);
    let mut worker = world.worker(0, 9);
    worker.ask(1);
    let events = run(&mut worker);
    assert!(matches!(events.as_slice(), [SnapshotEvent::Failed { .. }]), "{events:?}");
    assert_eq!(snapshots(&world.rig.disk).unwrap(), [at], "it is as good as before");
    rot(&world, 4096 + 300);
    // Corrupt the segment's header page. The log can still be read from its start.
    rot(&world, 20);
    let second = world.snapshot();
    rot(&world, 20);
    // After the repair, the next snapshot builds on it.
    world.commands(3);
    let third = world.snapshot();
    assert_eq!(snapshots(&world.rig.disk).unwrap(), [at, second, third]);
}

#[test]
fn snapshot_of_another_log_is_refused() {
    let mut world = World::new();
    let at = world.snapshot();
    let stolen = world.rig.disk.bytes(&snapshot_name(at)).unwrap();
    // Another history of the same group, with an entry that ends at the same place.
    let mut other = World { rig: Rig::started(), session: 0, commands: 0 };
    let before = other.rig.tail().position;
    let payload = vec![9; (at.since(before) - 32) as usize];
    other.rig.append_kind(Kind::Command, 1, &payload);
    other.commit();
    assert_eq!(other.rig.tail().position, at);
    other.rig.disk.put(&snapshot_name(at), &stolen);
    let (_, replayed) = other.start();
    assert!(replayed.snapshot.is_none());
    let [(_, SnapshotError::OtherLog { log: Some(_), .. })] = replayed.refused.as_slice() else {
        panic!("{:?}", replayed.refused)
    };
    // And a history in which no entry ends at that position.
    let mut other = World { rig: Rig::started(), session: 0, commands: 0 };
    other.rig.append_kind(Kind::Command, 1, &vec![9; 2000]);
    other.commit();
    other.rig.disk.put(&snapshot_name(at), &stolen);
    let (_, replayed) = other.start();
    assert!(matches!(
        replayed.refused.as_slice(),
        [(_, SnapshotError::OtherLog { log: None, .. })]
    ));
}

#[test]
fn snapshot_of_a_discarded_log_is_refused_by_its_successor() {
    let mut world = World::new();
    let kept = world.rig.tail();
    world.fill_to(SEGMENT / 2);
    let dead = world.snapshot();
    // Discard everything after `kept`, including committed entries, as only an operator may.
    world.rig.ask_cut(kept);
    world.rig.sync_all();
    world.rig.crash_process();
    world.rig.start().unwrap();
    assert_eq!(world.rig.tail(), kept);
    let (state, replayed) = world.start();
    assert!(replayed.snapshot.is_none() && refused(&replayed) == [dead]);
    assert_eq!(state.state_hash(), world.hash_of_the_log());
    // Another history grows past the snapshot, with an entry that ends exactly at its position.
    let open = SessionOpen { nonce: 6.into(), timeout: 1_000_000.into() };
    world.rig.append_kind(Kind::SessionOpen, 2, open.as_bytes());
    (world.session, world.commands) = (world.rig.tail().sequence.0, 0);
    world.fill_to(dead.0 - 2000);
    world.commands += 1;
    let mut payload = world.command();
    payload.resize((dead.since(world.rig.tail().position) - 32) as usize, 7);
    world.rig.append_kind(Kind::Command, 2, &payload);
    assert_eq!(world.rig.tail().position, dead);
    world.commands(3);
    let (state, replayed) = world.start();
    assert!(replayed.snapshot.is_none() && refused(&replayed) == [dead]);
    assert_eq!(state.state_hash(), world.hash_of_the_log());
}

#[test]
fn one_snapshot_is_taken_per_interval_and_old_ones_are_deleted() {
    let mut world = World::new();
    let mut worker = world.worker(SEGMENT, 2);
    assert!(run(&mut worker).is_empty(), "the log has not grown by the interval");
    let mut taken: Vec<Position> = Vec::new();
    for _ in 0..4 {
        let last = taken.last().copied().unwrap_or_default();
        world.fill_to(last.0 + SEGMENT - 2000);
        assert!(run(&mut worker).is_empty(), "not yet");
        world.fill_to(last.0 + SEGMENT);
        match run(&mut worker).as_slice() {
            [SnapshotEvent::Taken { stamp, answers: 0 }] => taken.push(stamp.before.position),
            events => panic!("{events:?}"),
        }
        assert!(run(&mut worker).is_empty(), "once");
    }
    assert_eq!(snapshots(&world.rig.disk).unwrap(), taken[2..]);
    // A request when nothing is new.
    worker.ask(1);
    let events = run(&mut worker);
    let current = SnapshotEvent::Current { position: taken[3], answers: 1 };
    assert_eq!(format!("{events:?}"), format!("{:?}", [current]));
    worker.ask(1);
    assert!(run(&mut worker).is_empty(), "that request was answered");
}

#[test]
fn superseded_snapshot_is_kept_only_with_a_history() {
    let mut world = World::new();
    let mut worker = world.worker(0, 1);
    for (request, keeps, kept) in [(1, false, 1), (2, false, 1), (3, true, 2)] {
        worker.keep_history(keeps);
        world.commands(1);
        worker.ask(request);
        run(&mut worker);
        assert_eq!(snapshots(&history::WithHistory(&world.rig.disk)).unwrap().len(), kept);
    }
}

#[test]
fn nothing_uncommitted_and_nothing_that_is_not_on_the_disk_gets_into_a_snapshot() {
    let mut world = World::new();
    let committed = world.rig.tail().position;
    world.commands(5);
    let tail = world.rig.tail().position;
    for (commit, durable, expected) in [
        (committed.0, tail.0, committed),
        (tail.0, committed.0, committed),
        // A limit inside an entry: the snapshot ends before that entry.
        (committed.0 + 40, tail.0, committed),
    ] {
        let shared = world.rig.node().shared.clone();
        shared.commit.store(commit, Ordering::Release);
        shared.durable.store(durable, Ordering::Release);
        assert_eq!(world.snapshot(), expected);
        world.rig.disk.remove(&snapshot_name(expected)).unwrap();
    }
}

#[test]
fn a_power_loss_at_every_change_leaves_a_start_with_the_same_state() {
    let mut done = false;
    let mut changes = 0;
    while !done {
        let mut world = World::new();
        world.snapshot();
        world.fill_to(SEGMENT + 1000);
        let right = world.hash_of_the_log();
        let mut worker = world.worker(0, 1);
        worker.ask(1);
        world.rig.disk.stop_after(changes);
        done = matches!(run(&mut worker).as_slice(), [SnapshotEvent::Taken { .. }]);
        world.rig.power_loss(changes);
        world.rig.start().unwrap();
        let (state, replayed) = world.start();
        assert_eq!(state.state_hash(), right, "after {changes} changes");
        assert!(refused(&replayed).is_empty() && replayed.snapshot.is_some());
        changes += 1;
    }
    assert!(changes > 5, "it was stopped in the middle, too");
}

#[test]
fn full_disk_is_reported_and_the_snapshot_is_retried() {
    let mut world = World::new();
    let mut worker = world.worker(0, 2);
    worker.ask(1);
    world.rig.disk.set_space(Some(0));
    let events = run(&mut worker);
    assert!(
        matches!(events.as_slice(), [SnapshotEvent::Failed { answers: 1, error }]
            if error.kind() == io::ErrorKind::StorageFull),
        "{events:?}"
    );
    world.rig.disk.set_space(None);
    worker.ask(2);
    assert!(matches!(run(&mut worker).as_slice(), [SnapshotEvent::Taken { answers: 2, .. }]));
}

/// Asks for a snapshot of a log that has grown, on a volume with `free` bytes.
fn snapshot_with(world: &mut World, worker: &mut Worker, free: u64) -> io::Result<Stamp> {
    world.commands(1);
    world.rig.disk.set_volume(free);
    worker.ask(world.commands);
    let outcome = run(worker).pop();
    world.rig.disk.set_space(None);
    match outcome {
        Some(SnapshotEvent::Taken { stamp, .. }) => Ok(stamp),
        Some(SnapshotEvent::Failed { error, .. }) => Err(error),
        other => panic!("{other:?}"),
    }
}

#[test]
fn snapshot_leaves_the_reserve_unless_it_gives_space_back() {
    let mut world = World::new();
    let reserve = LogReserve::new(SEGMENT, 0);
    let mut worker = world.worker(0, 2);
    worker.reserve(reserve);
    let tight = reserve.bytes() + 1000;
    for _ in 0..2 {
        let no_room = NoRoom::of(&snapshot_with(&mut world, &mut worker, tight).unwrap_err());
        let NoRoom { needed_bytes, free_bytes, reserved_bytes } = no_room.unwrap();
        assert_eq!((free_bytes, reserved_bytes), (tight, reserve.bytes()));
        assert!(!world.rig.disk.list().unwrap().iter().any(|name| name.contains(".qsnap.")));
        let stamp = snapshot_with(&mut world, &mut worker, tight + needed_bytes).unwrap();
        assert!(stamp.file_bytes().abs_diff(needed_bytes) < 1000);
    }
    // The third replaces the first.
    snapshot_with(&mut world, &mut worker, tight).unwrap();
}

#[test]
fn snapshots_that_retention_awaits_may_use_the_reserve() {
    let mut world = World::new();
    world.fill_to(2 * SEGMENT);
    let limits = RetentionLimits { size_bytes: SEGMENT, age_ns: 0, member_bytes: 0 };
    let reserve = LogReserve::new(SEGMENT, 0).trimmed_to(limits);
    let mut worker = world.worker(0, 2);
    worker.reserve(reserve);
    let first = snapshot_with(&mut world, &mut worker, reserve.bytes() + 1000).unwrap();
    snapshot_with(&mut world, &mut worker, first.file_bytes() + 1000).unwrap();
}

#[test]
fn a_snapshot_that_could_not_be_read_back_stays_where_it_is() {
    let mut world = World::new();
    let mut worker = world.worker(0, 2);
    worker.ask(1);
    let disk = world.rig.disk.clone();
    // The node stops while the snapshot is being verified.
    let mut pace = |_| match snapshots(&disk).unwrap().len() {
        0 => Ok(()),
        _ => Err(io::Error::from(io::ErrorKind::Interrupted)),
    };
    while worker.step(Nanos(0), &mut pace) > 0 && worker.events.is_empty() {}
    let event = worker.poll_event();
    assert!(matches!(event, Some(SnapshotEvent::Failed { answers: 1, .. })), "{event:?}");
    let quarantined = |name: &String| name.starts_with("quarantine/");
    assert!(!disk.list().unwrap().iter().any(quarantined));
    let (state, replayed) = world.start();
    assert!(replayed.snapshot.is_some() && replayed.refused.is_empty());
    assert_eq!(state.state_hash(), world.hash_of_the_log());
    // The same worker takes it again.
    worker.ask(2);
    assert!(matches!(run(&mut worker).as_slice(), [SnapshotEvent::Taken { answers: 2, .. }]));
}

/// A service that counts commands and has a large initial state. `restore` handles a count that it has read.
struct Heavy {
    count: u64,
    restore: fn(&mut u64, u64) -> io::Result<()>,
}

const HEAVY_BYTES: usize = 1 << 20;

impl Service for Heavy {
    fn name(&self) -> &'static str {
        "heavy"
    }
    fn begin(&mut self) {}
    fn keep(&mut self) {}
    fn roll_back(&mut self) {}
    fn apply(&mut self, _: &Context<'_>, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        self.count += 1;
        Ok(())
    }
    fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn snapshot(&self, writer: &mut dyn io::Write) -> io::Result<()> {
        writer.write_all(self.count.as_bytes())?;
        writer.write_all(&vec![0; HEAVY_BYTES])
    }
    fn restore(&mut self, reader: &mut dyn io::Read) -> io::Result<()> {
        let mut count = 0_u64;
        reader.read_exact(count.as_mut_bytes())?;
        reader.read_exact(&mut vec![0; HEAVY_BYTES])?;
        (self.restore)(&mut self.count, count)
    }
    fn state_hash(&self) -> u64 {
        self.count
    }
}

/// Stores the count that it has read, and then refuses the state after three commands.
const CHOOSY: Heavy = Heavy {
    count: 0,
    restore: |count, read| {
        *count = read;
        if read == 3 { Err(io::ErrorKind::InvalidData.into()) } else { Ok(()) }
    },
};

#[test]
fn nothing_of_a_refused_snapshot_is_in_the_next_one() {
    let mut world = World::new();
    let restore = |count: &mut u64, read| (CHOOSY.restore)(count, read).or(Ok(()));
    let mut worker = world.worker_of(Heavy { count: 0, restore }, 1, 2);
    run(&mut worker);
    assert_eq!(worker.service.replace(CHOOSY).unwrap().count, 0);
    world.commands(2);
    let events = run(&mut worker);
    let [SnapshotEvent::Damaged { .. }, SnapshotEvent::Taken { stamp, .. }] = &events[..] else {
        panic!("{events:?}")
    };
    let mut state = State::new(CHOOSY, limits());
    world.log().apply(Place::genesis(GROUP), stamp.before.position, u64::MAX, &mut state).unwrap();
    assert_eq!((state.service().count, state.state_hash()), (5, stamp.state_hash));
}

#[test]
fn snapshot_that_cannot_be_restored_is_neither_reported_nor_kept() {
    let mut world = World::new();
    let events = run(&mut world.worker_of(CHOOSY, 1, 2));
    let [SnapshotEvent::Failed { error, .. }] = &events[..] else { panic!("{events:?}") };
    assert!(error.to_string().starts_with("the service cannot restore"), "{error}");
    assert!(!world.rig.disk.list().unwrap().iter().any(|name| name.contains("qsnap")));
}

#[test]
fn a_service_whose_restore_replaces_nothing_is_named() {
    let mut worker = World::new().worker_of(Heavy { count: 0, restore: |_, _| Ok(()) }, 1, 2);
    let events = run(&mut worker);
    let [SnapshotEvent::Failed { error, .. }] = &events[..] else { panic!("{events:?}") };
    assert!(error.to_string().contains("`restore` of the service heavy"), "{error}");
}

#[test]
fn node_can_stop_in_any_phase_of_a_large_snapshot() {
    // Stop in each phase: saving the initial state, writing the file, verifying it, and resetting.
    for ends_at in [30, 70, 90, 130] {
        let mut worker = World::new().worker_of(CHOOSY, 1, 2);
        let mut calls = 0;
        let mut pace = |_| {
            calls += 1;
            assert!(calls < ends_at + 3, "it goes on after call {ends_at}");
            if calls < ends_at { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
        };
        while worker.step(Nanos(0), &mut pace) > 0 {}
        assert!(calls >= ends_at, "all of it in {calls} pieces");
    }
}

#[test]
fn worker_takes_no_snapshot_that_contradicts_a_recorded_result() {
    let mut world = World::new();
    let recorded = world.start().0.checkpoint().unwrap();
    world.commands(5);
    let mut worker = world.worker(0, 9);
    worker.expect(vec![Checkpoint { replies: !recorded.replies, ..recorded }]);
    worker.ask(1);
    let events = run(&mut worker);
    let [SnapshotEvent::Failed { error, .. }] = events.as_slice() else { panic!("{events:?}") };
    let expected = format!("entries 1 to {} gave other replies", recorded.sequence);
    assert!(error.to_string().contains(&expected), "{error}");
    assert_eq!(snapshots(&world.rig.disk).unwrap(), []);
    worker.expect(vec![recorded]);
    worker.ask(2);
    assert!(matches!(run(&mut worker).as_slice(), [SnapshotEvent::Taken { .. }]));
    assert_eq!(worker.take_checkpoint().unwrap().position, world.rig.tail().position);
}

#[test]
fn replay_omits_confirmed_replies_and_is_repeated_if_the_log_does_not_release_them() {
    for is_out_of_turn in [false, true] {
        let mut world = World::new();
        world.snapshot();
        world.fill_to(SEGMENT / 2);
        world.commands += u64::from(is_out_of_turn);
        world.fill_to(SEGMENT + SEGMENT / 2);
        let mut worker = world.worker(0, 9);
        worker.ask(1);
        for _ in 0..2 {
            worker.step(Nanos(0), &mut |_| Ok(()));
        }
        let ring = worker.work.as_ref().unwrap().state.sessions().reply_ring();
        if is_out_of_turn {
            assert!(ring[1024..].iter().all(|byte| *byte == 0), "all replies used one place");
        }
        let events = run(&mut worker);
        assert!(matches!(events[..], [SnapshotEvent::Taken { answers: 1, .. }]), "{events:?}");
        let (state, replayed) = world.start();
        assert_eq!(refused(&replayed), []);
        assert_eq!(state.state_hash(), world.hash_of_the_log());
    }
}
