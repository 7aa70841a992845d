//! Restores of generated logs, compared with the state that each log had at every entry.

use zerocopy::{FromZeros, IntoBytes};

use super::restore::list_location_revocations;
use crate::{Place, ReplayLog};
use quorate_base::frame::capacity::LimitId;
use quorate_base::frame::controls::GroupControl;
use quorate_base::frame::controls::Who;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::fix_operation::{self, Operation, Ticket};
use quorate_base::frame::identities::{Action, Change};
use quorate_base::frame::levels::LEVEL_5;
use quorate_base::frame::levels::{LEVEL_4, LEVEL_5_MARKER};
use quorate_base::frame::lineage::TermRecord;
use quorate_base::frame::locations::{
    Body, ClientsRecord, LocationRecord, Ordered, Record, RecordId, RecordKind, SecretRecord, Text,
};
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::frame::output::IdentityName;
use quorate_base::frame::output::LevelRecord;
use quorate_base::frame::payload::{SessionOpen, TermStart};
use quorate_base::frame::run::Unpacker;
use quorate_base::frame::skip::Resolution;
use quorate_base::frame::{FrameHeader, crc, span};
use quorate_base::frame::{Kind, Predecessor};
use quorate_base::limits::SEGMENT_BYTES_MIN;
use quorate_base::types::{CutEpoch, GroupId, Incarnation, NodeId, Term, split_mix};
use quorate_base::types::{Generation, Position, Sequence, Timestamp};
use quorate_journal::HeapHotTier;
use quorate_journal::backup::BackupError;
use quorate_journal::backup::point::*;
use quorate_journal::backup::restore::Restoring;
use quorate_journal::backup::{RESTORE_MARK, Taking, take};
use quorate_journal::recovery::{Boot, RecoverySettings, readable_members, recover};
use quorate_journal::segment::file::{file_bytes, file_offset, seal_base, write_seal};
use quorate_journal::segment::header::{Content, SegmentHeader};
use quorate_journal::snapshot::Stamp;
use quorate_journal::snapshot::{SnapshotWriter, snapshots};
use quorate_journal::state::node_state::{BootId, NodeStateStore};
use quorate_journal::storage::DurableFile;
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_journal::storage::{Disk, segment_name};
use quorate_machine::service::Echo;
use quorate_machine::session::{SessionLimits, State, StateLimits};

const SEGMENT: u64 = SEGMENT_BYTES_MIN;
const GROUP: GroupId = GroupId(0xFEED);
const GENERATION: Generation = Generation { counter: 1, random: 0xABCD };
const NEW_GROUP: GroupId = GroupId(0xBEEF);
const LATER: Generation = Generation { counter: 2, random: 7 };
/// The entry that opens the only session.
const SESSION: u64 = 2;

fn new_state() -> State<Echo> {
    let sessions = SessionLimits {
        sessions_max: 2,
        in_flight_max: 8,
        reply_bytes_total: 65_536,
        session_reply_bytes: 32_768,
    };
    State::new(
        Echo::new(),
        StateLimits { sessions, reply_bytes_max: 4096, ..StateLimits::default() },
    )
}

/// A node's log, and its state hash and time after each entry.
struct History {
    disk: MemoryDisk,
    state: State<Echo>,
    end: Predecessor,
    generation: Generation,
    time: u64,
    random: u64,
    commands: u64,
    /// By sequence number.
    hashes: Vec<u64>,
    times: Vec<u64>,
    /// The last entry of each full segment.
    boundaries: Vec<u64>,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut history = Self {
            disk: MemoryDisk::new(),
            state: new_state(),
            end: Predecessor::genesis(GROUP),
            generation: Generation::default(),
            time: 1000,
            random: seed,
            commands: 0,
            hashes: vec![0],
            times: vec![0],
            boundaries: Vec::new(),
        };
        history.start_term(GENERATION);
        let open = SessionOpen { nonce: 1.into(), timeout: 1_000_000.into() };
        history.append(Kind::SessionOpen, 1, open.as_bytes(), None);
        history
    }

    fn below(&mut self, bound: u64) -> u64 {
        split_mix(&mut self.random) % bound
    }

    fn last(&self) -> u64 {
        self.end.sequence.0
    }

    fn start_term(&mut self, generation: Generation) {
        let start = TermStart {
            generation: generation.to_u64().into(),
            base: self.end.position.0.into(),
            reserved: (if self.last() == 0 { LEVEL_4 as u16 } else { 0 }).into(),
            ..TermStart::new_zeroed()
        };
        self.append(Kind::TermStart, 1, start.as_bytes(), None);
        self.generation = generation;
    }

    fn write(&mut self, mut header: FrameHeader, payload: &[u8]) -> FrameHeader {
        let (position, base) = (self.end.position, self.end.position.segment_base(SEGMENT));
        if position == base {
            let page = SegmentHeader {
                content: Content::Segment,
                group: GROUP,
                generation: self.generation,
                segment_bytes: SEGMENT,
                before: self.end,
                cut_epoch: CutEpoch(0),
            };
            let mut file = self.disk.create(&segment_name(base)).unwrap();
            file.write_at(&page.encode(), 0).unwrap();
            file.set_length(file_bytes(SEGMENT)).unwrap();
        }
        header.crc = crc::chain(self.end.chain, &header, position, payload).0.into();
        let mut file = self.disk.open(&segment_name(base)).unwrap();
        file.write_at(&[header.as_bytes(), payload].concat(), file_offset(base, position)).unwrap();
        self.end = self.end.after(&header);
        if self.end.position == base.plus(SEGMENT) {
            self.boundaries.push(self.last());
            self.commit();
        }
        header
    }

    fn pad(&mut self) {
        let Predecessor { position, term, sequence, .. } = self.end;
        let room = (SEGMENT - position.0 % SEGMENT) as u32;
        self.write(
            FrameHeader::new(room, Kind::Padding, term, sequence, Timestamp(self.time)),
            &[],
        );
    }

    /// Appends and applies a frame. Returns the id of its entry number `skipped`, which is skipped.
    fn append(
        &mut self,
        kind: Kind,
        entries: u64,
        payload: &[u8],
        skipped: Option<u64>,
    ) -> Option<EntryId> {
        let length = 32 + payload.len() as u32;
        if SEGMENT - self.end.position.0 % SEGMENT < span(length) {
            self.pad();
        }
        self.time += 10;
        let term = Term(self.end.term.0 + u32::from(kind == Kind::TermStart));
        let (position, sequence) = (self.end.position, Sequence(self.last() + entries));
        let header = FrameHeader::new(length, kind, term, sequence, Timestamp(self.time));
        let header = self.write(FrameHeader { flags: entries as u8 - 1, ..header }, payload);
        let (mut run, mut id) = (Unpacker::default(), None);
        run.load(position, &header, payload);
        for index in 0..entries {
            let (position, header, payload) =
                if entries > 1 { run.next_entry().unwrap() } else { (position, header, payload) };
            if skipped == Some(index) {
                self.state.skipped_mut().insert(*id.insert(EntryId::of(position, &header)));
            }
            self.state.apply_frame(kind, &header, payload);
            self.hashes.push(self.state.state_hash());
            self.times.push(self.time);
        }
        id
    }

    /// Appends one frame with commands of these sizes.
    fn send(&mut self, sizes: &[u64], skipped: Option<u64>) -> Option<EntryId> {
        let mut payload = [SESSION, self.commands + 1, self.commands].as_bytes().to_vec();
        for &size in sizes {
            if sizes.len() > 1 {
                payload.extend((size as u32).to_le_bytes());
            }
            payload.extend(vec![self.below(256) as u8; size as usize]);
        }
        self.commands += sizes.len() as u64;
        self.append(Kind::Command, sizes.len() as u64, &payload, skipped)
    }

    /// Appends single commands and runs until the log reaches `position`.
    fn fill_to(&mut self, position: u64) {
        while self.end.position.0 < position {
            let sizes: Vec<_> = (0..=self.below(5))
                .map(|_| if self.below(3) == 0 { self.below(4) } else { self.below(2500) })
                .collect();
            self.send(&sizes, None);
        }
    }

    fn commit(&self) {
        let name = segment_name(seal_base(self.end.position, Position(0), SEGMENT));
        let seal = quorate_journal::backup::seal_at(self.end, CutEpoch(0));
        write_seal(&mut self.disk.open(&name).unwrap(), &seal, GROUP).unwrap();
    }

    /// Returns the snapshot's last entry.
    fn snapshot(&self) -> u64 {
        let mut pace = |_| Ok(());
        let mut writer = SnapshotWriter::create(&self.disk, self.end, &mut pace).unwrap();
        self.state.snapshot(&mut writer).unwrap();
        let stamp = Stamp {
            group: GROUP,
            generation: self.generation,
            before: self.end,
            time: self.state.time(),
            state_hash: self.state.state_hash(),
            service: "echo".to_owned(),
            service_version: 1,
            state_bytes: 0,
            blocks_crc: 0,
        };
        writer.finish(stamp).unwrap();
        self.last()
    }

    fn backup(&self) -> MemoryDisk {
        let (to, limit) = (MemoryDisk::new(), self.end.position);
        let taking = Taking {
            group: GROUP,
            segment_bytes: SEGMENT,
            node: NodeId(0),
            limit,
            taken: Timestamp(1),
        };
        take(&self.disk, &to, &taking, &mut || None, &mut |_| Ok(())).unwrap();
        to
    }

    /// A directory with copies of the segments that have these numbers.
    fn source(&self, name: &str, segments: impl IntoIterator<Item = u64>) -> Source<MemoryDisk> {
        let disk = MemoryDisk::new();
        for name in segments.into_iter().map(segment) {
            disk.put(&name, &self.disk.bytes(&name).unwrap());
        }
        Source { name: name.to_owned(), disk }
    }
}

fn segment(number: u64) -> String {
    segment_name(Position(number * SEGMENT))
}

fn entry(sequence: u64) -> Target {
    Target::Entry(Sequence(sequence))
}

fn plan<'a>(
    backup: &'a MemoryDisk,
    sources: &'a [Source<MemoryDisk>],
    target: Target,
    group: GroupId,
) -> Result<Plan<'a, MemoryDisk>, PlanError> {
    let restoring = Restoring { group, segment_bytes: SEGMENT, as_new_group: group != GROUP };
    Plan::make(backup, sources, target, restoring)
}

fn write(plan: &Plan<'_, MemoryDisk>, to: &MemoryDisk) -> Result<Predecessor, BackupError> {
    let restored = plan.restore(to, &|_| Ok((GENERATION, Vec::new())), &mut |_| Ok(()))?;
    Ok(restored.end)
}

/// Recovers a restored directory as a node does, and returns its state hash after entry `last`.
fn hash_of(disk: &MemoryDisk, group: GroupId, end: Predecessor, last: u64) -> u64 {
    state_of(disk, group, end, last).state_hash()
}

fn state_of(disk: &MemoryDisk, group: GroupId, end: Predecessor, last: u64) -> State<Echo> {
    let mut settings = RecoverySettings::new(group, NodeId(0), SEGMENT);
    settings.known_names = vec!["snapshots/".to_owned(), LEVEL_5_MARKER.to_owned()];
    settings.hot_bytes = SEGMENT;
    let store = NodeStateStore::open(disk, group, NodeId(0)).unwrap();
    let boot = Boot { boot_id: BootId([9; 16]), first_incarnation: Incarnation(5000) };
    let node = recover(disk, &mut HeapHotTier::new(SEGMENT, 1), &settings, &store, boot).unwrap();
    assert_eq!((node.tail, node.known_commit.position()), (end, end.position));
    assert!(node.report.rewritten.is_empty() && node.report.cut.is_none(), "{}", node.report);
    assert!(snapshots(disk).unwrap().iter().all(|&at| at <= end.position));
    let (log, mut state) = (ReplayLog { disk, group, segment_bytes: SEGMENT }, new_state());
    let (snapshot, refused) = log.restore(end.position, &mut state);
    assert!(refused.is_empty(), "{refused:?}");
    let mut at = snapshot.as_ref().map_or_else(|| Place::genesis(group), Place::of);
    log.find_skipped(at, end.position, state.skipped_mut()).unwrap();
    while state.sequence().0 < last {
        assert!(at.before.position < end.position, "the log ends before entry {last}");
        at = log.apply(at, end.position, 1, &mut state).unwrap();
    }
    assert_eq!(state.sequence().0, last);
    state
}

/// Restores a plan, and checks that the result is `history` up to entry `last`.
#[track_caller]
fn assert_restores(plan: &Plan<'_, MemoryDisk>, history: &History, last: u64) -> MemoryDisk {
    let to = MemoryDisk::new();
    let end = write(plan, &to).unwrap();
    assert_eq!(
        end.sequence.0,
        last + plan.contents.skips.len() as u64 + u64::from(plan.undone.members.is_some())
    );
    let hash = hash_of(&to, plan.restoring.group, end, last);
    assert_eq!(hash, history.hashes[last as usize], "entry {last}");
    to
}

/// A log of three segments, and a backup that ends in the first.
fn three_segments() -> (History, MemoryDisk) {
    let mut history = History::new(1);
    history.fill_to(SEGMENT / 2);
    let backup = history.backup();
    history.fill_to(2 * SEGMENT + 9000);
    history.commit();
    (history, backup)
}

#[test]
fn restore_to_an_entry_has_the_state_hash_that_the_cluster_had_there() {
    for seed in 0..2 {
        let mut history = History::new(seed);
        history.fill_to(SEGMENT + 9000);
        let oldest = history.snapshot();
        history.fill_to(2 * SEGMENT - 20_000);
        history.pad();
        let newest = history.snapshot();
        history.fill_to(2 * SEGMENT + 9000);
        let (backup, backup_end) = (history.backup(), history.last());
        history.start_term(GENERATION);
        history.fill_to(4 * SEGMENT + 9000);
        history.commit();
        assert_eq!(history.state.service().seen().count, history.commands);
        let sources = [history.source("archive", 0..4), history.source("node", 3..5)];

        let marks = [oldest, newest, backup_end, history.last()];
        let marks = marks.into_iter().chain(history.boundaries.clone());
        let mut points: Vec<_> = marks.flat_map(|mark| mark - 1..=mark + 1).collect();
        let entries = history.last() - oldest;
        points.extend((0..12).map(|_| oldest + history.below(entries)));
        let mut inside_runs = 0;
        for (point, round) in points.into_iter().zip(seed..) {
            let group = if round % 2 == 0 { GROUP } else { NEW_GROUP };
            match plan(&backup, &sources, entry(point), group) {
                Ok(plan) => {
                    assert_eq!((plan.log.flaws.as_slice(), &plan.log.gap), (&[][..], &None));
                    inside_runs += u32::from(plan.contents.end.sequence.0 > point);
                    assert_restores(&plan, &history, point);
                }
                Err(PlanError::TooEarly { earliest }) => {
                    assert!(point < oldest && earliest.0 == oldest, "{point}");
                }
                Err(PlanError::TooLate { last, .. }) => {
                    assert!(point > history.last() && last.sequence.0 == history.last(), "{point}");
                }
                Err(error) => panic!("{point}: {error:?}"),
            }
        }
        assert!(inside_runs >= 5, "{inside_runs}");
    }
}

#[test]
fn backup_from_the_first_entry_restores_to_every_entry_before_its_snapshot() {
    let mut history = History::new(0);
    history.send(&[1, 0, 2, 40, 1], None);
    history.snapshot();
    let backup = history.backup();
    for point in 1..=history.last() {
        assert_restores(&plan(&backup, &[], entry(point), GROUP).unwrap(), &history, point);
    }
}

#[test]
fn restore_to_a_time_stops_before_the_first_later_entry() {
    let (mut history, backup) = three_segments();
    let (before_step, time) = (history.last(), history.time);
    history.send(&[5, 5], None);
    history.time -= 500;
    history.send(&[5], None);
    history.commit();
    let sources = [history.source("archive", 0..3)];
    let to_time = |time| plan(&backup, &sources, Target::Time(Timestamp(time)), GROUP);
    for time in [time, time + 9] {
        assert_restores(&to_time(time).unwrap(), &history, before_step);
    }
    let earlier = history.times.iter().position(|&it| it == time).unwrap() as u64 - 1;
    assert_restores(&to_time(time - 1).unwrap(), &history, earlier);
    assert!(matches!(to_time(time + 10), Err(PlanError::TooLate { .. })));
    assert!(matches!(to_time(1), Err(PlanError::TooEarly { earliest: Sequence(1) })));
}

#[test]
fn entry_that_a_record_after_the_point_skips_stays_skipped() {
    // The room that the run leaves in its segment: plenty, too little for the record, and none.
    for room in [4096, 32, 0] {
        let mut history = History::new(0);
        let backup = history.backup();
        history.fill_to(SEGMENT - 24_000);
        let start = SEGMENT - room - 96;
        while history.end.position.0 < start {
            let bytes = (start - history.end.position.0).min(2048);
            // The header and the prefix take 56 bytes, and no frame is shorter than 64.
            let is_rest_too_short = start - history.end.position.0 - bytes == 32;
            history.send(&[bytes - 56 - if is_rest_too_short { 32 } else { 0 }], None);
        }
        let skipped = history.send(&[4, 4, 4, 4], Some(1)).unwrap();
        assert_eq!(history.end.position.0, SEGMENT - room);
        history.start_term(GENERATION);
        let record = Resolution { entry: skipped, skip: true }.payload(Who::new(b"alice"));
        history.append(Kind::GroupSetting, 1, &record, None);
        history.commit();
        assert_eq!(history.state.service().seen().count, history.commands - 1);
        let sources = [history.source("node", 0..=history.end.position.0 / SEGMENT)];
        for point in skipped.sequence.0 - 1..=history.last() {
            let group = if point % 2 == 0 { GROUP } else { NEW_GROUP };
            let plan = plan(&backup, &sources, entry(point), group).unwrap();
            let is_between = (skipped.sequence.0..history.last()).contains(&point);
            assert_eq!(plan.contents.skips.len(), usize::from(is_between));
            assert_restores(&plan, &history, point);
        }
    }
}

#[test]
fn gap_is_named_and_only_the_entries_before_it_are_restored() {
    let (history, backup) = three_segments();
    let sources = [history.source("archive", [0, 2])];
    let (after, later) = (history.boundaries[0], history.boundaries[1] + 1);
    for target in [Target::End, entry(after + 1), entry(later)] {
        let Err(PlanError::TooLate { gap: Some(gap), .. }) = plan(&backup, &sources, target, GROUP)
        else {
            panic!("{target:?} is beyond the gap");
        };
        let expected = format!(
            "entries {} to {} are missing: no copy of {} continues the log after entry {after}, \
             but archive/{} begins at entry {later}",
            after + 1,
            later - 1,
            segment(1),
            segment(2)
        );
        assert_eq!(gap.to_string(), expected);
    }
    assert_restores(&plan(&backup, &sources, entry(after), GROUP).unwrap(), &history, after);
}

#[test]
fn half_copied_segment_is_used_as_far_as_it_goes_or_replaced_by_another_copy() {
    let (history, backup) = three_segments();
    let whole = history.disk.bytes(&segment(1)).unwrap();
    // A copy tool either appends to the file, or allocates it first.
    let all = whole.len();
    for (copied, length) in [(0, 0), (100, 100), (30_000, 30_000), (0, all), (30_000, all)] {
        let mut bytes = whole[..copied].to_vec();
        bytes.resize(length, 0);
        let sources = [history.source("archive", 0..3), history.source("other", [1])];
        sources[0].disk.put(&segment(1), &bytes);
        sources[0].disk.put(&format!("{}.part", segment(3)), &bytes);
        let Err(PlanError::TooLate { last, gap: Some(gap), flaws, .. }) =
            plan(&backup, &sources[..1], Target::End, GROUP)
        else {
            panic!("{copied} bytes are no whole segment");
        };
        assert_eq!((gap.needed, flaws.len()), (Position(SEGMENT), 1), "{flaws:?}");
        assert_eq!(flaws[0].file, format!("archive/{}", segment(1)));
        let last = last.sequence.0;
        assert_eq!(last > history.boundaries[0], copied == 30_000);
        assert_restores(&plan(&backup, &sources[..1], entry(last), GROUP).unwrap(), &history, last);
        let both = plan(&backup, &sources, Target::End, GROUP).unwrap();
        assert_restores(&both, &history, history.last());
    }
}

#[test]
fn entries_that_no_file_records_as_committed_are_restored_only_with_the_tail() {
    let (mut history, backup) = three_segments();
    let committed = history.last();
    history.send(&[5, 5, 5], None);
    let sources = [history.source("node", 0..3)];
    assert_restores(&plan(&backup, &sources, Target::End, GROUP).unwrap(), &history, committed);
    let beyond = plan(&backup, &sources, entry(committed + 1), GROUP);
    assert!(matches!(beyond, Err(PlanError::TooLate { uncommitted: 3, gap: None, .. })));
    assert_restores(
        &plan(&backup, &sources, Target::Tail, GROUP).unwrap(),
        &history,
        committed + 3,
    );
}

#[test]
fn replaced_entries_and_a_discarded_history_lose_in_any_order_of_the_sources() {
    for generation in [GENERATION, LATER] {
        let ((mut old, backup), (mut new, _)) = (three_segments(), three_segments());
        old.fill_to(2 * SEGMENT + 40_000);
        if generation == LATER {
            old.commit();
        }
        new.start_term(generation);
        new.send(&[7, 7], None);
        new.commit();
        let mut sources = [old.source("old", 0..3), new.source("new", 0..3)];
        for _ in 0..2 {
            let plan = plan(&backup, &sources, Target::End, GROUP).unwrap();
            let files: Vec<_> = plan.log.flaws.iter().map(|flaw| flaw.file.clone()).collect();
            let discarded = (generation == LATER).then(|| format!("old/{}", segment(2)));
            assert_eq!(files, discarded.as_slice());
            assert_restores(&plan, &new, new.last());
            sources.reverse();
        }
        // A backup of the old history chooses that history.
        let backup = old.backup();
        assert_restores(&plan(&backup, &sources, Target::End, GROUP).unwrap(), &old, old.last());
    }
}

#[test]
fn segment_of_another_history_in_the_same_folder_ends_the_log() {
    let ((history, backup), mut other) = (three_segments(), History::new(2));
    other.fill_to(2 * SEGMENT);
    let sources = [history.source("archive", 0..3)];
    sources[0].disk.put(&segment(1), &other.disk.bytes(&segment(1)).unwrap());
    let Err(PlanError::TooLate { last, flaws, .. }) = plan(&backup, &sources, Target::End, GROUP)
    else {
        panic!("the histories were mixed");
    };
    assert_eq!(last.sequence.0, history.boundaries[0]);
    assert!(flaws[0].what.contains("another history"), "{flaws:?}");
}

#[test]
fn older_releases_are_kept_out_exactly_if_the_restored_log_is_at_level_5() {
    let (mut history, earlier) = three_segments();
    history.append(Kind::GroupSetting, 1, LevelRecord::new(LEVEL_5, GENERATION).as_bytes(), None);
    let switch = history.last();
    history.snapshot();
    history.commit();
    let sources = [history.source("archive", 0..3)];
    for backup in [earlier, history.backup()] {
        for point in [switch - 1, switch] {
            let plan = plan(&backup, &sources, entry(point), GROUP).unwrap();
            let disk = assert_restores(&plan, &history, point);
            assert_eq!(disk.open(LEVEL_5_MARKER).is_ok(), point == switch);
        }
    }
}

#[test]
fn source_that_changes_after_the_plan_fails_the_restore() {
    let ((history, backup), mut other) = (three_segments(), History::new(2));
    other.fill_to(3 * SEGMENT);
    for number in [1, 2] {
        let sources = [history.source("archive", 0..3)];
        let (plan, to) = (plan(&backup, &sources, Target::End, GROUP).unwrap(), MemoryDisk::new());
        sources[0].disk.put(&segment(number), &other.disk.bytes(&segment(number)).unwrap());
        assert!(matches!(write(&plan, &to), Err(BackupError::Damaged(_))));
        assert!(to.open(RESTORE_MARK).is_ok());
    }
}

#[test]
fn power_loss_at_every_step_leaves_the_whole_restore_or_one_that_can_be_repeated() {
    let mut history = History::new(0);
    history.snapshot();
    let backup = history.backup();
    history.fill_to(SEGMENT);
    let skipped = history.send(&[4, 4, 4], Some(1)).unwrap();
    let record = Resolution { entry: skipped, skip: true }.payload(Who::new(b"alice"));
    history.append(Kind::GroupSetting, 1, &record, None);
    history.commit();
    let (sources, point) = ([history.source("archive", 0..2)], skipped.sequence.0);
    let plan = plan(&backup, &sources, entry(point), GROUP).unwrap();
    let end = write(&plan, &MemoryDisk::new()).unwrap();
    for changes in 0.. {
        let to = MemoryDisk::new();
        to.stop_after(changes);
        let is_done = write(&plan, &to).is_ok();
        to.crash(changes);
        to.stop_after(u64::MAX);
        if to.list().unwrap().is_empty() || to.open(RESTORE_MARK).is_ok() {
            assert!(!is_done);
            write(&plan, &to).unwrap();
        }
        assert_eq!(hash_of(&to, GROUP, end, point), history.hashes[point as usize], "{changes}");
        if is_done {
            break;
        }
    }
}

fn name(text: &str) -> IdentityName {
    IdentityName::parse(text.as_bytes()).unwrap()
}

fn undone(plan: &Plan<'_, MemoryDisk>) -> Vec<&'static str> {
    plan.undone.decisions.listed.iter().map(|decision| decision.kind).collect()
}

impl History {
    fn decide(&mut self, record: &[u8]) {
        self.append(Kind::GroupSetting, 1, record, None);
    }

    fn revoke(&mut self, identity: &str) {
        let change = Change { name: name(identity), id: 7, action: Action::Revoke };
        self.decide(&[change.record().as_bytes(), b"olga"].concat());
    }

    fn set_voters(&mut self, nodes: &[u16]) -> MemberList {
        let voter = |node: &u16| ListedMember::new(NodeId(*node), MemberRole::Voter, 1, "node");
        let list = MemberList::of(nodes.iter().map(voter)).unwrap();
        self.append(Kind::Membership, 1, list.payload(), None);
        list
    }
}

#[test]
fn plan_lists_the_decisions_after_the_point_even_beyond_a_gap() {
    let (mut history, backup) = three_segments();
    history.revoke("before");
    let point = history.last();
    history.revoke("mallory");
    history.decide(LimitId::SESSIONS.entry(2).as_bytes());
    history.fill_to(4 * SEGMENT + 100);
    history.decide(GroupControl::Takeover.entry(1).as_bytes());
    history.start_term(LATER);
    history.decide(GroupControl::Durability.entry(1).as_bytes());
    let ticket = Ticket { id: 1, revision: 0, next_inbound: 0 };
    let (party, action) = (name("alice"), fix_operation::Action::Kill);
    history.decide(&Operation { party, action, ticket, by: Who::new(b"olga") }.payload());
    history.commit();
    for has_gap in [false, true] {
        let archive = history.source("archive", 0..if has_gap { 3 } else { 4 });
        let sources = [archive, history.source("node", [4])];
        let plan = plan(&backup, &sources, entry(point), GROUP).unwrap();
        assert_eq!(undone(&plan), ["revocation", "limit", "setting", "generation", "fix"]);
        let first = plan.undone.decisions.listed.first().unwrap();
        assert_eq!((first.what.as_str(), first.by.as_str()), ("the revocation of mallory", "olga"));
        assert_eq!((plan.undone.newer_log.is_some(), &plan.undone.revival), (has_gap, &None));
    }
    let sources = [history.source("archive", 0..5)];
    assert!(undone(&plan(&backup, &sources, Target::End, GROUP).unwrap()).is_empty());
}

fn id(text: &str) -> RecordId {
    Text::new(text).unwrap()
}

fn location(name: &str, secret: u8, admins: &[&str]) -> LocationRecord {
    let mut location = LocationRecord::new_zeroed();
    location.name = Text::new(name).unwrap();
    location.verifier = [secret; 32];
    location.admins.iter_mut().zip(admins).for_each(|(place, admin)| *place = id(admin));
    location
}

fn revoked(names: &[impl AsRef<str>]) -> ClientsRecord {
    let mut clients = ClientsRecord::new_zeroed();
    clients.revoked.iter_mut().zip(names).for_each(|(place, name)| *place = id(name.as_ref()));
    clients
}

impl History {
    /// Writes a record of a location, or removes it.
    fn record(&mut self, kind: RecordKind, location: &str, body: Option<Body<'_>>) {
        let now = self.state.locations().find(kind, &id(location));
        let after = now.map_or(Sequence(0), |kept| kept.sequence);
        let ordered = Ordered { after, order: self.last(), by: Who::new(b"olga") };
        let record = match body {
            Some(body) => Record::new(id(location), ordered, &body),
            None => Record::removal(kind, id(location), ordered),
        };
        let record = record.unwrap();
        self.state.locations().judge(&record).unwrap();
        self.append(Kind::Location, 1, record.payload(), None);
    }

    fn set_location(&mut self, id: &str, location: &LocationRecord) {
        self.record(RecordKind::Location, id, Some(Body::Location(location)));
    }

    fn set_revoked(&mut self, location: &str, names: &[impl AsRef<str>]) {
        self.record(RecordKind::Clients, location, Some(Body::Clients(&revoked(names))));
    }
}

/// The state after all entries of a restore that keeps revocations, and what its plan repeats.
fn with_revocations(mut plan: Plan<'_, MemoryDisk>) -> (State<Echo>, Vec<String>) {
    list_location_revocations(&mut plan).unwrap();
    assert!(plan.keep_revocations());
    let to = MemoryDisk::new();
    let end = write(&plan, &to).unwrap();
    let state = state_of(&to, plan.restoring.group, end, end.sequence.0);
    (state, plan.undone.repeated.into_iter().map(|it| it.what).collect())
}

fn body_of<'a>(state: &'a State<Echo>, kind: RecordKind, location: &str) -> Option<Body<'a>> {
    state.locations().find(kind, &id(location))?.record.body()
}

#[test]
fn rights_that_locations_lost_after_the_point_stay_away_and_other_changes_are_undone() {
    let mut history = History::new(1);
    history.set_location("london", &location("London", 1, &["ann", "bob", "@desk"]));
    history.set_location("paris", &location("Paris", 2, &["ann"]));
    history.set_location("rome", &location("Rome", 3, &["ann"]));
    history.fill_to(SEGMENT + 9000);
    // The state at the point comes from this snapshot and from the log after it.
    history.snapshot();
    history.set_revoked("london", &["early"]);
    let next = SecretRecord { verifier: [4; 32] };
    history.record(RecordKind::Secret, "rome", Some(Body::Secret(&next)));
    history.commit();
    let backup = history.backup();
    let point = history.last();
    history.fill_to(2 * SEGMENT + 100);
    history.set_revoked("london", &["early", "mallory"]);
    history.fill_to(3 * SEGMENT + 100);
    history.set_revoked("london", &["mallory", "eve"]);
    history.set_location("london", &location("Renamed", 5, &["ann", "@desk", "new"]));
    history.set_location("london", &location("Renamed", 6, &["bob", "ann", "@desk"]));
    history.record(RecordKind::Location, "paris", None);
    history.record(RecordKind::Secret, "rome", None);
    history.set_revoked("rome", &["first"]);
    history.set_location("oslo", &location("Oslo", 7, &[]));
    history.set_revoked("oslo", &["other"]);
    history.commit();
    // The second history lacks the segment in which mallory was revoked.
    for (segments, group) in [(&[1, 2, 3][..], GROUP), (&[1, 3], NEW_GROUP)] {
        let sources = [history.source("node", segments.iter().copied())];
        let (state, repeated) =
            with_revocations(plan(&backup, &sources, entry(point), group).unwrap());
        for (place, expected) in [
            ("london", Body::Location(&location("London", 6, &["ann", "@desk"]))),
            ("paris", Body::Location(&location("Paris", 0, &[]))),
            ("rome", Body::Location(&location("Rome", 3, &["ann"]))),
        ] {
            assert_eq!(body_of(&state, RecordKind::Location, place), Some(expected));
        }
        for (place, names) in [("london", &["mallory", "eve", "early"][..]), ("rome", &["first"])] {
            let found = body_of(&state, RecordKind::Clients, place);
            assert_eq!(found, Some(Body::Clients(&revoked(names))));
        }
        assert_eq!(state.locations().all().count(), 5, "no next secret, and nothing of oslo");
        assert!(repeated.contains(&"the removal of the admin bob of location london".to_owned()));
        assert_eq!(repeated.len(), 9, "{repeated:#?}");
    }
}

#[test]
fn newest_revoked_clients_stay_revoked_if_not_all_fit() {
    let names = |prefix: &str| (0..20).map(|n| format!("{prefix}{n}")).collect::<Vec<_>>();
    let (mut history, backup) = three_segments();
    history.set_location("london", &location("London", 1, &[]));
    history.set_revoked("london", &names("old"));
    let point = history.last();
    history.set_revoked("london", &names("new"));
    history.commit();
    let sources = [history.source("node", 0..3)];
    let (state, _) = with_revocations(plan(&backup, &sources, entry(point), GROUP).unwrap());
    let expected = revoked(&[names("new"), names("old")].concat());
    assert_eq!(body_of(&state, RecordKind::Clients, "london"), Some(Body::Clients(&expected)));
}

#[test]
fn frequent_kind_of_decision_does_not_hide_a_rare_one() {
    let (mut history, backup) = three_segments();
    let point = history.last();
    for wait in 0..150 {
        history.decide(GroupControl::StartWait.entry(wait).as_bytes());
    }
    history.revoke("mallory");
    history.commit();
    let sources = [history.source("node", 0..3)];
    let plan = plan(&backup, &sources, entry(point), GROUP).unwrap();
    assert_eq!(undone(&plan)[99..], ["setting", "revocation"]);
    assert_eq!(Vec::from_iter(plan.undone.decisions.omitted), ["setting"]);
}

#[test]
fn restored_log_ends_with_the_newest_members() {
    let (mut history, backup) = three_segments();
    history.set_voters(&[0, 1, 2]);
    let point = history.last();
    history.fill_to(3 * SEGMENT + 100);
    let now = history.set_voters(&[0, 1, 3]);
    history.fill_to(4 * SEGMENT + 100);
    let snapshot = quorate_journal::snapshot::snapshot_name(history.end.position);
    history.snapshot();
    history.commit();
    // Retention has deleted the node's entry with the list, which only its snapshot still has.
    let trimmed = history.source("node", [4]);
    trimmed.disk.put(&snapshot, &history.disk.bytes(&snapshot).unwrap());
    for newest in [history.source("node", 3..5), trimmed] {
        let sources = [history.source("archive", 0..3), newest];
        let to = assert_restores(
            &plan(&backup, &sources, entry(point), GROUP).unwrap(),
            &history,
            point,
        );
        let settings = RecoverySettings::new(GROUP, NodeId(0), SEGMENT);
        let settings = RecoverySettings { known_names: vec!["snapshots/".to_owned()], ..settings };
        assert_eq!(readable_members(&to, &settings, Position(u64::MAX)).unwrap(), now);
        assert!(!plan(&backup, &sources, entry(point), NEW_GROUP).unwrap().appends());
    }
    let sources = [history.source("archive", 0..3)];
    assert!(!plan(&backup, &sources, entry(point), GROUP).unwrap().appends());
}

#[test]
fn plan_reports_that_it_brings_back_what_a_later_generation_discarded() {
    let ((mut old, monday), (mut new, _)) = (three_segments(), three_segments());
    let fork = old.last();
    old.revoke("undone-before");
    old.fill_to(3 * SEGMENT + 100);
    old.commit();
    let tuesday = old.backup();
    new.start_term(LATER);
    new.revoke("mallory");
    new.commit();
    let sources = [old.source("old", 0..4), new.source("new", 0..3)];
    for (backup, target, revives) in [
        (&tuesday, Target::End, true),
        (&tuesday, entry(fork + 1), true),
        (&tuesday, entry(fork), false),
    ] {
        let plan = plan(backup, &sources, target, GROUP).unwrap();
        let revival = plan.undone.revival.as_ref().map(|it| (it.after.0, it.generation));
        assert_eq!(revival, revives.then_some((fork, Some(LATER))));
        assert!(undone(&plan).contains(&"generation") && undone(&plan).contains(&"revocation"));
    }
    let follows_the_later = plan(&monday, &sources, Target::End, GROUP).unwrap();
    assert!(follows_the_later.undone.revival.is_none() && undone(&follows_the_later).is_empty());

    // A snapshot remembers the fork after retention has deleted it from the log.
    let contents = plan(&tuesday, &[], Target::End, GROUP).unwrap().contents;
    new.snapshot();
    let reader =
        quorate_journal::snapshot::SnapshotReader::open(&new.disk, GROUP, new.end.position);
    let mut reader = reader.unwrap();
    let mut terms: Vec<TermRecord> = new_state().terms_in(&mut reader).unwrap();
    let revival = contents.revival_in("new", reader.stamp(), &terms).unwrap();
    assert_eq!(revival.after.0, fork);
    terms.last_mut().unwrap().first = contents.kept.sequence.next();
    assert_eq!(contents.revival_in("new", reader.stamp(), &terms), None);
}

#[test]
fn second_restore_names_the_point_of_the_first_even_inside_a_run() {
    let mut history = History::new(1);
    history.send(&[9; 4], None);
    history.commit();
    let backup = history.backup();
    let points = SESSION..=history.last();
    for first in points.clone() {
        let disk = MemoryDisk::new();
        write(&plan(&backup, &[], entry(first), GROUP).unwrap(), &disk).unwrap();
        let sources = [Source { name: "restored".to_owned(), disk }];
        for second in points.clone() {
            let plan = plan(&backup, &sources, entry(second), GROUP).unwrap();
            let after = plan.undone.revival.map(|it| it.after.0);
            assert_eq!(after, (second > first).then_some(first), "{first}, then {second}");
            for flaw in &plan.log.flaws {
                assert!(flaw.to_string().contains(&format!("after entry {first} ")), "{flaw}");
            }
        }
    }
}

#[test]
fn clock_step_near_the_point_is_reported() {
    let (mut history, backup) = three_segments();
    let (early, before) = (history.time - 100, history.time);
    history.time += 5000;
    history.send(&[5], None);
    history.send(&[5], None);
    let first = Sequence(history.last());
    for _ in 0..3 {
        history.time -= 10;
        history.send(&[5], None);
    }
    let (step, still) =
        (ClockStep::StoodStill { first, last: Sequence(history.last()) }, history.time);
    for _ in 0..4 {
        history.send(&[5], None);
    }
    history.time -= 25;
    history.send(&[5], None);
    history.commit();
    let sources = [history.source("archive", 0..3)];
    let step_at = |time| {
        plan(&backup, &sources, Target::Time(Timestamp(time)), GROUP).unwrap().contents.clock_step
    };
    assert_eq!([before + 1000, still].map(step_at), [Some(step); 2]);
    assert_eq!([early, still + 10].map(step_at), [None; 2]);
    assert_eq!(step_at(still + 30), Some(ClockStep::WentBack(Sequence(history.last()))));
}
