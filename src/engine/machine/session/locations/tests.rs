//! Changes to the table, and its image.

use zerocopy::FromZeros;

use super::*;
use quorate_base::frame::locations::{
    AssignmentRecord, Body, LocationRecord, ModuleRecord, Ordered, Record, SystemRecord, Text,
};
use quorate_base::types::Timestamp;

fn text<const N: usize>(text: &str) -> Text<N> {
    Text::new(text).expect(text)
}

/// A record that was decided on what entry `after` left.
fn record(id: &str, after: u64, body: &Body<'_>) -> Record {
    let ordered = Ordered { after: Sequence(after), ..Ordered::default() };
    Record::new(text(id), ordered, body).expect("a record")
}

fn location(id: &str, after: u64) -> Record {
    let mut location = LocationRecord::new_zeroed();
    location.name = text(id);
    record(id, after, &Body::Location(&location))
}

fn system(id: &str, after: u64, at: &str) -> Record {
    let system = SystemRecord { name: text(id), description: text(""), location: text(at) };
    record(id, after, &Body::System(&system))
}

fn module(id: &str, after: u64, system: &str, index: u16) -> Record {
    let module = ModuleRecord {
        system: text(system),
        name: text("Display"),
        address: text(""),
        driver: text(""),
        index: index.into(),
        stage: 1,
        stopped: 0,
        always: 0,
        reserved: [0; 3],
    };
    record(id, after, &Body::Module(&module))
}

/// The edge has it, in assignment `epoch` of those up to `offered`.
fn assignment(id: &str, after: u64, epoch: u64, offered: u64) -> Record {
    let (epoch, offered) = (epoch.into(), offered.into());
    let assignment = AssignmentRecord { epoch, offered, owner: 1, ..Default::default() };
    record(id, after, &Body::Assignment(&assignment))
}

fn removal(kind: RecordKind, id: &str, after: u64) -> Record {
    let ordered = Ordered { after: Sequence(after), ..Ordered::default() };
    Record::removal(kind, text(id), ordered).expect("a removal")
}

/// Applies what must do something.
fn apply(table: &mut Locations, at: u64, record: &Record) {
    assert!(table.judge(record).is_ok(), "{:?}: {record:?}", table.judge(record));
    table.apply(record, Sequence(at), Timestamp(at));
    assert_eq!(table.newest(), Sequence(at));
}

fn refuse(table: &mut Locations, record: &Record) -> RecordRefusal {
    let why = table.judge(record).expect_err("it may not be");
    let before = (table.state_hash(), table.newest());
    table.apply(record, Sequence(999), Timestamp(0));
    assert_eq!((table.state_hash(), table.newest()), before, "it changes nothing");
    why
}

fn image(table: &Locations) -> Vec<u8> {
    let mut image = Vec::new();
    table.snapshot(&mut image).expect("memory takes it");
    image
}

#[test]
fn what_was_decided_on_an_older_state_changes_nothing() {
    let mut table = Locations::default();
    apply(&mut table, 1, &location("london", 0));
    let changed = |now| RecordRefusal::Changed { now: Sequence(now) };
    assert_eq!(refuse(&mut table, &location("london", 0)), changed(1));
    apply(&mut table, 2, &location("london", 1));
    assert_eq!(refuse(&mut table, &location("london", 1)), changed(2));
    assert_eq!(refuse(&mut table, &removal(RecordKind::Location, "london", 1)), changed(2));
    apply(&mut table, 3, &removal(RecordKind::Location, "london", 2));
    assert_eq!(table.all().count(), 0);
    assert_eq!(table.state_hash(), 0, "as if it had never been");
    assert_eq!(refuse(&mut table, &location("london", 2)), changed(0));
    let unknown = refuse(&mut table, &removal(RecordKind::Location, "london", 0));
    assert_eq!(unknown, RecordRefusal::Unknown);
}

#[test]
fn nothing_belongs_to_what_is_not_there() {
    let mut table = Locations::default();
    let missing = refuse(&mut table, &system("room", 0, "london"));
    assert_eq!(missing, RecordRefusal::NoOwner(RecordKind::Location, text("london")));
    apply(&mut table, 1, &location("london", 0));
    apply(&mut table, 2, &system("room", 0, "london"));
    apply(&mut table, 3, &system("hall", 0, ""));
    apply(&mut table, 4, &module("display", 0, "room", 1));
    let taken = refuse(&mut table, &module("other", 0, "room", 1));
    assert_eq!(taken, RecordRefusal::Taken(text("display")));
    apply(&mut table, 5, &module("other", 0, "room", 2));
    let used = refuse(&mut table, &removal(RecordKind::System, "room", 2));
    assert_eq!(used, RecordRefusal::InUse(RecordKind::Module, text("display")));
    let used = refuse(&mut table, &removal(RecordKind::Location, "london", 1));
    assert_eq!(used, RecordRefusal::InUse(RecordKind::System, text("room")));
    apply(&mut table, 6, &system("room", 2, ""));
    apply(&mut table, 7, &removal(RecordKind::Location, "london", 1));
}

#[test]
fn who_has_a_location_is_kept_beside_it_and_no_epoch_comes_twice() {
    let mut table = Locations::default();
    let london = Text::new("london").expect("short");
    let has = |table: &Locations| {
        let kept = table.find(RecordKind::Location, &london).expect("it is there");
        (kept.sequence.0, kept.assigned.sequence.0, kept.assigned.record.epoch.get())
    };
    let missing = refuse(&mut table, &assignment("london", 0, 1, 1));
    assert_eq!(missing, RecordRefusal::NoOwner(RecordKind::Location, text("london")));
    apply(&mut table, 5, &location("london", 0));
    assert_eq!(has(&table), (5, 5, 5));
    assert_eq!(refuse(&mut table, &assignment("london", 5, 4, 6)), RecordRefusal::Over);
    apply(&mut table, 6, &assignment("london", 5, 6, 7));
    let late = refuse(&mut table, &assignment("london", 5, 7, 7));
    assert_eq!(late, RecordRefusal::Changed { now: Sequence(6) });
    // An edit was decided on the entry before it, whatever became of who has it.
    apply(&mut table, 7, &location("london", 5));
    assert_eq!(has(&table), (7, 6, 6));
    assert_eq!(refuse(&mut table, &assignment("london", 6, 6, 6)), RecordRefusal::Over);
    apply(&mut table, 8, &removal(RecordKind::Location, "london", 7));
    apply(&mut table, 9, &location("london", 0));
    assert_eq!(has(&table), (9, 9, 9));
}

#[test]
fn the_table_ends_where_its_memory_does() {
    let mut table = Locations::default();
    let room = table.places.capacity();
    for number in 0..LOCATION_RECORDS_MAX as u64 {
        apply(&mut table, number + 1, &location(&format!("l{number}"), 0));
    }
    assert_eq!(refuse(&mut table, &location("more", 0)), RecordRefusal::Full);
    apply(&mut table, 2000, &removal(RecordKind::Location, "l7", 8));
    apply(&mut table, 2001, &location("more", 0));
    assert_eq!(table.places[7].record.head().id.as_str(), "more", "the place that was free");
    assert_eq!((table.places.capacity(), table.clone().places.capacity()), (room, room));
}

#[test]
fn an_image_and_whoever_is_told_of_each_change_have_the_same_table() {
    let mut table = Locations::default();
    let mut told = (Locations::default(), Sequence(0));
    apply(&mut table, 1, &location("a", 0));
    apply(&mut table, 2, &location("b", 0));
    apply(&mut table, 3, &location("c", 0));
    apply(&mut table, 4, &location("a", 1));
    apply(&mut table, 5, &removal(RecordKind::Location, "b", 2));
    apply(&mut table, 6, &assignment("c", 3, 3, 7));
    let places = std::iter::from_fn(|| {
        let (place, kept) = table.changed_after(told.1)?;
        told.0.put(place, *kept);
        told.1 = kept.newest();
        Some(place)
    });
    assert_eq!(places.collect::<Vec<_>>(), [0, 1, 2], "in the order of their entries");
    let mut restored = Locations::default();
    restored.restore(&mut &image(&table)[..]).expect("its own image");
    for mut other in [told.0, restored] {
        assert_eq!(other.state_hash(), table.state_hash());
        assert_eq!(image(&other), image(&table));
        apply(&mut other, 7, &location("d", 0));
        assert_eq!(other.places[1].record.head().id.as_str(), "d");
    }
}

#[test]
fn an_image_that_is_none_is_refused() {
    let mut table = Locations::default();
    apply(&mut table, 1, &location("a", 0));
    apply(&mut table, 2, &location("b", 0));
    let good = image(&table);
    for at in 0..good.len() {
        let mut bytes = good.clone();
        bytes[at] ^= 0xFF;
        let mut restored = Locations::default();
        // What is read after all has another fingerprint: the state that it is in refuses it.
        let read = restored.restore(&mut &bytes[..]).is_ok();
        assert!(!read || restored.state_hash() != table.state_hash(), "byte {at}");
        assert!(restored.restore(&mut &good[..at]).is_err(), "{at} bytes");
    }
}
