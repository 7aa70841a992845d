use super::*;
use crate::rig::{GROUP, Rig, SEGMENT, write_snapshot};
use crate::snapshot::outgoing::Outgoing;
use crate::snapshot::{SNAPSHOT_FOLDER, verify};
use crate::storage::memory_disk::MemoryDisk;
use crate::sync::loss::count_log;
use quorate_base::frame::Predecessor;
use quorate_base::types::Nanos;

const PIECE: u64 = 50_000;
const SETTINGS: IncomingSettings =
    IncomingSettings { group: GROUP, segment_bytes: SEGMENT, mutants: Mutants::NONE };

/// A sender whose log has four segments, with snapshots in the second and the fourth.
fn source() -> (Rig, Vec<Predecessor>) {
    let mut rig = started();
    rig.fill_to(4 * SEGMENT);
    rig.keep();
    rig.sync_all();
    let at = |position| *rig.ends.range(..=Position(position)).next_back().unwrap().1;
    let places = vec![at(SEGMENT + 5000), at(3 * SEGMENT + 9000)];
    for place in &places {
        write_snapshot(&rig.disk, *place);
    }
    (rig, places)
}

fn started() -> Rig {
    let mut rig = Rig::started();
    rig.settings.known_names.extend([SNAPSHOT_FOLDER.to_owned(), INCOMING_FOLDER.to_owned()]);
    rig
}

/// Starts or resumes a transfer of the newest snapshot at or below `at_most`. Returns the outcome
/// and the number of bytes sent.
fn transfer(from: &MemoryDisk, to: &MemoryDisk, at_most: u64) -> io::Result<(Taken, u64)> {
    let mut incoming = Incoming::new(SETTINGS);
    let mut sent = 0;
    let mut taken = incoming.resume(to)?;
    loop {
        let (at_most, next) = match taken {
            Taken::Part { position, end, .. } if position > Position(0) => (position, end),
            Taken::Part { .. } => (Position(at_most), 0),
            done => return Ok((done, sent)),
        };
        let piece = read_piece(from, &SETTINGS, at_most, next, PIECE).unwrap();
        sent += piece.bytes.len() as u64;
        assert!(piece.position > Position(0), "the source has one");
        taken = incoming.take(to, &piece)?;
    }
}

/// The name of the file in `quarantine/` with this suffix.
fn quarantined(disk: &MemoryDisk, ending: &str) -> String {
    let names = disk.list().unwrap();
    names
        .into_iter()
        .find(|name| name.starts_with("quarantine/") && name.ends_with(ending))
        .unwrap()
}

/// Restarts the node, and returns whether a snapshot was installed. If so, its log must end at `place`.
fn start_at(rig: &mut Rig, place: Predecessor) -> bool {
    let installed = install(&rig.disk, &SETTINGS, CutEpoch(0)).unwrap();
    if installed.is_some() {
        rig.ends.clear();
        rig.ends.insert(place.position, place);
        rig.reported = place.position;
    }
    rig.start().unwrap();
    installed.is_some()
}

#[test]
fn installed_snapshot_replaces_the_local_log() {
    let (theirs, places) = source();
    for (at_most, place) in [(u64::MAX, places[1]), (2 * SEGMENT, places[0])] {
        let mut rig = started();
        rig.fill_to(3000);
        rig.sync_all();
        let (taken, _) = transfer(&theirs.disk, &rig.disk, at_most).unwrap();
        assert_eq!(taken, Taken::Whole(place.position));
        rig.crash_process();
        assert!(!start_at(&mut rig, place), "nothing is decided yet");
        rig.crash_process();
        adopt(&rig.disk, SEGMENT, place.position).unwrap();
        assert!(start_at(&mut rig, place));
        assert_eq!(rig.tail(), place);
        verify(&rig.disk, GROUP, place.position, &mut |_| Ok(())).unwrap();
        let kept = rig.disk.list().unwrap();
        assert!(!kept.iter().any(|name| name.starts_with(INCOMING_FOLDER)), "{kept:?}");
        // The installed log grows and recovers like any other.
        rig.fill_to(place.position.0 + 3 * SEGMENT);
        rig.sync_all();
        rig.power_loss(5);
        rig.start().unwrap();
        assert!(rig.tail().position.0 >= place.position.0 + 3 * SEGMENT);
    }
}

#[test]
fn segments_not_known_as_committed_are_quarantined() {
    let (theirs, places) = source();
    let mut rig = started();
    rig.fill_to(2 * SEGMENT);
    rig.keep();
    rig.node().shared.commit.store(SEGMENT + 100, core::sync::atomic::Ordering::Release);
    rig.fill_to(2 * SEGMENT + 500);
    rig.keep();
    rig.sync_all();
    let old = rig.payload(SEGMENT);
    transfer(&theirs.disk, &rig.disk, u64::MAX).unwrap();
    let (known, tail) = (Position(SEGMENT + 100), rig.tail());
    let (_, first) = rig.ends.range(known..).next().unwrap();
    let loss = count_log(&rig.disk, SEGMENT, known, tail.position).unwrap();
    assert_eq!(loss.entries, tail.sequence.0 - first.sequence.0);
    assert_eq!(loss.promised_entries, loss.entries);
    rig.crash_process();
    adopt(&rig.disk, SEGMENT, places[1].position).unwrap();
    start_at(&mut rig, places[1]);
    let name = format!("quarantine/{}", segment_name(Position(SEGMENT)));
    assert_eq!(rig.disk.bytes(&name).unwrap()[4096..], old);
    let first = format!("quarantine/{}", segment_name(Position(0)));
    assert!(!rig.disk.list().unwrap().contains(&first), "the group has all of that");
}

#[test]
fn interrupted_transfer_resumes_after_a_restart() {
    let (theirs, places) = source();
    let whole = read_piece(&theirs.disk, &SETTINGS, Position(u64::MAX), 0, 1).unwrap().total;
    let mut all = 0;
    let disk = MemoryDisk::new();
    for pieces in [2, 3, 90] {
        // Each iteration is a new process.
        let mut incoming = Incoming::new(SETTINGS);
        let mut taken = incoming.resume(&disk).unwrap();
        for _ in 0..pieces {
            let Taken::Part { position, end, .. } = taken else { break };
            let at_most = if end == 0 { Position(u64::MAX) } else { position };
            let piece = read_piece(&theirs.disk, &SETTINGS, at_most, end, PIECE).unwrap();
            all += piece.bytes.len() as u64;
            // Late, early and repeated pieces change nothing.
            let late = Piece { from: piece.from + 1, ..piece.clone() };
            if end > 0 {
                incoming.take(&disk, &late).unwrap();
            }
            taken = incoming.take(&disk, &piece).unwrap();
            if end > 0 && !matches!(taken, Taken::Whole(_)) {
                assert_eq!(incoming.take(&disk, &piece).unwrap(), taken);
            }
        }
        if pieces == 90 {
            assert_eq!(taken, Taken::Whole(places[1].position));
        }
    }
    assert!(all < whole + 3 * SNAPSHOT_BLOCK_BYTES as u64, "{all} of {whole}");
}

#[test]
fn damage_anywhere_is_refused_and_an_older_one_is_taken() {
    let (theirs, places) = source();
    let snapshot = snapshot_name(places[1].position);
    let segment = segment_name(Position(3 * SEGMENT));
    let spots = [(&snapshot, 20), (&snapshot, 4096), (&snapshot, 100_000), (&segment, 17)];
    for (name, offset) in spots.into_iter().chain([(&segment, 4096 + 40), (&segment, 4096 + 8000)])
    {
        theirs.disk.rot(name, offset, |bytes| bytes[0] ^= 4);
        let disk = MemoryDisk::new();
        let (taken, _) = transfer(&theirs.disk, &disk, u64::MAX).unwrap();
        // A sender that detects the corruption itself sends an older snapshot.
        let refused = taken == Taken::Damaged(places[1].position);
        assert!(refused || taken == Taken::Whole(places[0].position), "{name} {offset}: {taken:?}");
        if refused {
            assert_eq!(disk.list().unwrap(), Vec::<String>::new(), "nothing of it is kept");
            let (taken, _) = transfer(&theirs.disk, &disk, places[1].position.0 - 1).unwrap();
            assert_eq!(taken, Taken::Whole(places[0].position));
        }
        theirs.disk.rot(name, offset, |bytes| bytes[0] ^= 4);
    }
    let none = read_piece(&theirs.disk, &SETTINGS, Position(32), 0, PIECE).unwrap();
    assert_eq!((none.position, none.total), (Position(0), 0));
}

#[test]
fn snapshot_corrupted_after_adoption_is_quarantined_and_fetched_again() {
    let (theirs, places) = source();
    let place = places[1];
    let segment = format!("incoming/{}", segment_name(Position(3 * SEGMENT)));
    let snapshot = decided_name(place.position);
    for (name, offset) in [(&snapshot, 20), (&snapshot, 100_000), (&segment, 17), (&segment, 9000)]
    {
        let mut rig = started();
        rig.fill_to(3000);
        rig.sync_all();
        let own = rig.tail();
        transfer(&theirs.disk, &rig.disk, u64::MAX).unwrap();
        rig.crash_process();
        adopt(&rig.disk, SEGMENT, place.position).unwrap();
        rig.disk.rot(name, offset, |bytes| bytes[0] ^= 4);
        assert!(!start_at(&mut rig, place), "{name} at {offset}");
        assert_eq!(rig.tail(), own, "it has its own log");
        let kept = rig.disk.list().unwrap();
        assert_eq!(kept.iter().filter(|name| name.starts_with("quarantine/")).count(), 2);
        rig.crash_process();
        transfer(&theirs.disk, &rig.disk, u64::MAX).unwrap();
        adopt(&rig.disk, SEGMENT, place.position).unwrap();
        assert!(start_at(&mut rig, place));
        assert_eq!(rig.tail(), place);
    }
}

#[test]
fn without_the_check_a_damaged_snapshot_would_be_taken() {
    let (theirs, places) = source();
    let name = snapshot_name(places[1].position);
    theirs.disk.rot(&name, 100_000, |bytes| bytes[0] ^= 4);
    let settings =
        IncomingSettings { mutants: Mutants::NONE.with(Mutant::TakeUnverified), ..SETTINGS };
    let disk = MemoryDisk::new();
    let mut incoming = Incoming::new(settings);
    let mut taken = incoming.resume(&disk).unwrap();
    while let Taken::Part { position, end, .. } = taken {
        let at_most = if end == 0 { Position(u64::MAX) } else { position };
        let piece = read_piece(&theirs.disk, &settings, at_most, end, PIECE).unwrap();
        taken = incoming.take(&disk, &piece).unwrap();
    }
    assert_eq!(taken, Taken::Whole(places[1].position));
    adopt(&disk, SEGMENT, places[1].position).unwrap();
    // Installation verifies the snapshot again, so it is still not used.
    assert_eq!(install(&disk, &settings, CutEpoch(0)).unwrap(), None);
    disk.rename(&quarantined(&disk, "qsnap"), &name).unwrap();
    assert!(verify(&disk, GROUP, places[1].position, &mut |_| Ok(())).is_err());
}

#[test]
fn transfer_and_installation_survive_a_power_loss_at_any_step() {
    let (theirs, places) = source();
    let place = places[1];
    for changes in 0.. {
        let mut rig = started();
        rig.fill_to(2 * SEGMENT);
        rig.keep();
        rig.sync_all();
        let own = rig.tail();
        rig.crash_process();
        rig.disk.stop_after(changes);
        let all = || -> io::Result<()> {
            let (taken, _) = transfer(&theirs.disk, &rig.disk, u64::MAX)?;
            assert_eq!(taken, Taken::Whole(place.position));
            adopt(&rig.disk, SEGMENT, place.position)?;
            install(&rig.disk, &SETTINGS, CutEpoch(0)).map(drop)
        };
        let done = all().is_ok();
        rig.power_loss(changes * 13 + 3);
        // The snapshot was either adopted, and perhaps installed already, or not adopted at all.
        let decided =
            rig.disk.list().unwrap().iter().any(|name| *name == decided_name(place.position));
        let installed = rig.disk.list().unwrap().contains(&snapshot_name(place.position));
        if decided || installed {
            rig.ends.clear();
            rig.ends.insert(place.position, place);
            rig.reported = place.position;
            start_at(&mut rig, place);
            assert_eq!(rig.tail(), place, "after {changes} changes");
        } else {
            assert!(!start_at(&mut rig, place));
            assert_eq!(rig.tail(), own, "after {changes} changes");
            let (taken, _) = transfer(&theirs.disk, &rig.disk, u64::MAX).unwrap();
            assert_eq!(taken, Taken::Whole(place.position));
            rig.crash_process();
            adopt(&rig.disk, SEGMENT, place.position).unwrap();
            start_at(&mut rig, place);
            assert_eq!(rig.tail(), place);
        }
        verify(&rig.disk, GROUP, place.position, &mut |_| Ok(())).unwrap();
        if done {
            return;
        }
    }
}

#[test]
fn snapshot_that_is_deleted_during_its_transfer_still_arrives() {
    let (theirs, places) = source();
    let position = places[1].position;
    let mut outgoing = Outgoing::new(SETTINGS);
    let mut incoming = Incoming::new(SETTINGS);
    let disk = MemoryDisk::new();
    let first = outgoing.read(&theirs.disk, Nanos(0), position, 0, PIECE).unwrap();
    let mut taken = incoming.take(&disk, &first).unwrap();
    theirs.disk.remove(&snapshot_name(position)).unwrap();
    while let Taken::Part { position, end, .. } = taken {
        let piece = outgoing.read(&theirs.disk, Nanos(0), position, end, PIECE).unwrap();
        taken = incoming.take(&disk, &piece).unwrap();
    }
    assert_eq!(taken, Taken::Whole(position));
    outgoing.close_unused(Nanos(3600 * Nanos::SECOND));
    let piece = outgoing.read(&theirs.disk, Nanos(0), position, 0, PIECE).unwrap();
    assert_eq!(piece.position, places[0].position);
}

/// A receiver that leaves the log one segment, and the first pieces of a transfer to it.
fn begun(from: &MemoryDisk, to: &MemoryDisk) -> Incoming<<MemoryDisk as Disk>::File> {
    let mut incoming = Incoming::new(SETTINGS).reserving(LogReserve::new(SEGMENT, 0));
    let piece = read_piece(from, &SETTINGS, Position(u64::MAX), 0, 2 * PIECE).unwrap();
    incoming.take(to, &piece).unwrap();
    incoming
}

fn has_part(disk: &MemoryDisk) -> bool {
    disk.list().unwrap().iter().any(|name| is_incoming_part(name))
}

#[test]
fn transfer_that_does_not_fit_leaves_nothing_and_succeeds_with_room() {
    let (theirs, places) = source();
    let rig = started();
    let reserve = LogReserve::new(SEGMENT, 0);
    let mut incoming = Incoming::new(SETTINGS).reserving(reserve);
    let mut fetch = || {
        let mut from = 0;
        loop {
            let piece =
                read_piece(&theirs.disk, &SETTINGS, places[1].position, from, PIECE).unwrap();
            match incoming.take(&rig.disk, &piece)? {
                Taken::Part { end, .. } => from = end,
                done => return io::Result::Ok(done),
            }
        }
    };
    let used = rig.disk.used_bytes();
    rig.disk.set_volume(200_000);
    let no_room = crate::space::NoRoom::of(&fetch().unwrap_err()).unwrap();
    assert_eq!((rig.disk.used_bytes(), no_room.free_bytes), (used, 200_000));
    assert!(rig.disk.take_least_space().unwrap() >= reserve.bytes());
    let changes = rig.disk.changes();
    assert!(fetch().is_err());
    assert_eq!(rig.disk.changes(), changes);
    // It replaces the log, so it needs no space beside its own.
    rig.disk.set_volume(no_room.needed_bytes);
    assert_eq!(fetch().unwrap(), Taken::Whole(places[1].position));
}

#[test]
fn stopped_transfer_is_kept_only_while_the_log_has_room() {
    let (theirs, _) = source();
    let second = Nanos::SECOND;
    // The free space, the time without a piece, the growth of the log, and whether the part stays.
    for (free, idle_ns, growth, stays) in [
        (2 * SEGMENT, 100 * second, 64, true),
        (SEGMENT, 5 * second, 0, true),
        (SEGMENT, second, 64, false),
        (SEGMENT, STOPPED_NS, 0, false),
    ] {
        let rig = started();
        let mut incoming = begun(&theirs.disk, &rig.disk);
        rig.disk.set_volume(free);
        incoming.review(&rig.disk, Nanos(0), Position(0)).unwrap();
        incoming.review(&rig.disk, Nanos(idle_ns), Position(growth)).unwrap();
        assert_eq!(has_part(&rig.disk), stays, "{free} {idle_ns} {growth}");
    }
    let rig = started();
    drop(begun(&theirs.disk, &rig.disk));
    rig.disk.set_volume(SEGMENT);
    let mut restarted = Incoming::new(SETTINGS).reserving(LogReserve::new(SEGMENT, 0));
    restarted.review(&rig.disk, Nanos(0), Position(0)).unwrap();
    assert!(!has_part(&rig.disk));
}
