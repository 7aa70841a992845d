//! Any bytes as what a node stores. The first byte chooses log entries, a state image, records of
//! slow batches and holds, small files, the manifest of a backup, or a typed command.
//! Checksums are repaired, so that inputs get past them.

#![no_main]

#[path = "../support/replica.rs"]
mod replica;

use std::collections::BTreeMap;
use std::hint::black_box;
use std::io;

use libfuzzer_sys::fuzz_target;
use quorate::frame::Kind;
use quorate::frame::crc::crc32c;
use quorate::frame::held_calls::Decision;
use quorate::frame::history::{HistoryFacts, Plan};
use quorate::frame::names::NameChange;
use quorate::journal::backup::Manifest;
use quorate::journal::state::description::Description;
use quorate::journal::state::history_notes::{
    read_discarded, read_wait, store_discarded, store_wait,
};
use quorate::journal::state::start_notes::StartNotes;
use quorate::journal::storage::memory_disk::MemoryDisk;
use quorate::service::image::ImageError;
use quorate::service::{Context, Fingerprint, StreamName};
use quorate::session::{read_locations, read_schema};
use quorate::typed::prelude::*;
use quorate::types::{Leadership, Position};
use quorate_admin::telemetry::slow_files::SlowRecord;
use replica::Replica;
use zerocopy::IntoBytes;

/// Those of the sessions, their holders, the history and the whole state.
const IMAGE_CHECKSUMS: usize = 4;
const SMALL_FILES: [&str; 6] = [
    "parting",
    "snapshots/.awaited-history",
    "snapshots/.diverged-log",
    "snapshots/.replay-settings",
    "snapshots/.unreported-discard",
    "snapshots/.wants-snapshot",
];

fuzz_target!(|input: &[u8]| {
    match input {
        [b'e', entries @ ..] => check_entries(entries),
        [b'i', image @ ..] => check_image(image.to_vec()),
        [b's', records @ ..] => check_slow_records(records.to_vec()),
        [b'f', text @ ..] => check_small_files(text),
        [b'm', text @ ..] => check_manifest(text),
        [b'c', command @ ..] => check_command(command),
        _ => {}
    }
});

state! {
    /// Leaves something in each part of the image.
    struct Notes {
        texts: Map<u8, String>,
        keys: OrderedMap<String, u8>,
        last: Cell<Option<u8>>,
    }
}

impl Machine for Notes {
    const NAME: &'static str = "notes";
    type Command = (u8, String);
    type Reply = String;
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = ();

    fn apply(&mut self, cx: &mut Cx<'_, Self>, (key, text): (u8, String)) -> Result<String, ()> {
        self.texts.insert(key, text.clone());
        self.keys.insert(text.clone(), key);
        self.last.set(Some(key));
        let effect = match key % 4 {
            0 => Context::publish(cx, StreamName::public("notes"), text.as_bytes()),
            1 => Context::schedule(cx, key.into(), cx.time),
            2 => Context::emit(cx, text.as_bytes()).map(drop),
            _ => Context::emit_with_key(cx, key.into(), text.as_bytes()).map(drop),
        };
        effect.map(|()| text).map_err(drop)
    }

    fn query(&self, (): ()) {}
}

/// Each entry is its kind, a length of two bytes, and its payload.
fn check_entries(mut bytes: &[u8]) {
    let mut replica = Replica::<Notes>::new();
    while let [kind, low, high, rest @ ..] = bytes {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(rest.len());
        let payload = &rest[..length];
        bytes = &rest[length..];
        check_record(payload);
        let Some(kind) = Kind::from_u8(*kind) else { continue };
        replica.append(kind, payload);
        if replica.state.stopped().is_some() {
            return;
        }
    }
    check_state(&replica);
}

fn check_record(payload: &[u8]) {
    if let Some((decision, _)) = Decision::read(payload) {
        assert_eq!(Decision::read(decision.record().as_bytes()).map(|it| it.0), Some(decision));
    }
    if let Some((change, _)) = NameChange::read(payload) {
        assert_eq!(NameChange::read(change.record().as_bytes()).map(|it| it.0), Some(change));
    }
    if let Some(plan) = Plan::read(payload) {
        assert_eq!(Plan::read(&plan.record()), Some(plan));
    }
}

fn check_state(replica: &Replica<Notes>) {
    black_box(replica.state.name_summary());
    black_box(replica.state.names_below(usize::MAX).last());
    replica.check_restart();
}

fn check_image(mut image: Vec<u8>) {
    let _ = read_locations(&mut &image[..]);
    let _ = read_schema(&mut &image[..]);
    for _ in 0..=IMAGE_CHECKSUMS {
        let mut replica = Replica::new();
        let mut rest = &image[..];
        let Err(error) = replica.state.restore(&mut rest) else { return check_state(&replica) };
        let end = image.len() - rest.len();
        let Some((before, found)) = image[..end].split_last_chunk_mut() else { return };
        let Some(expected) = expected_checksum(&error, before) else { return };
        *found = expected.to_le_bytes();
    }
}

/// The word that should follow `before`, if the image was refused for a checksum.
fn expected_checksum(error: &io::Error, before: &[u8]) -> Option<u64> {
    match error.get_ref()?.downcast_ref()? {
        ImageError::Hash { computed, .. } => Some(*computed),
        ImageError::Field { name: "checksum of the history facts", .. } => {
            let facts = before.as_rchunks().1.last_chunk::<{ HistoryFacts::WORDS }>()?;
            let words = facts.iter().copied().map(u64::from_le_bytes);
            Some(words.fold(Fingerprint::new(0x4157), Fingerprint::word).finish())
        }
        _ => None,
    }
}

fn check_slow_records(mut bytes: Vec<u8>) {
    for record in bytes.chunks_exact_mut(size_of::<SlowRecord>()) {
        let checksum = crc32c(0, &record[4..]);
        record[..4].copy_from_slice(&checksum.to_le_bytes());
    }
    let records = SlowRecord::decode(&bytes);
    black_box(SlowRecord::overwritten(&records).last());
    for record in records {
        assert!(record.batch.began() <= record.batch.ended());
        black_box((record.held(), record.batch.cause()));
    }
}

fn check_small_files(text: &[u8]) {
    let disk = MemoryDisk::new();
    for name in SMALL_FILES {
        disk.put(name, text);
    }
    let _ = Description::read(&disk);
    let _ = StartNotes::take(&disk, Position(0));
    if let Ok(discarded) = read_discarded(&disk) {
        store_discarded(&disk, discarded).expect("the disk works");
        assert_eq!(read_discarded(&disk).expect("its own file"), discarded);
    }
    let store_and_read = |wait| {
        store_wait(&disk, wait).expect("the disk works");
        read_wait(&disk, Leadership::default()).expect("its own file")
    };
    if let Ok(wait) = read_wait(&disk, Leadership::default()) {
        // Storing leaves out generations with the counter 0, which no node writes.
        let stored = store_and_read(wait);
        assert_eq!(stored.map(|it| it.theirs), wait.map(|it| it.theirs));
        assert_eq!(store_and_read(stored), stored);
    }
}

fn check_manifest(text: &[u8]) {
    let _ = Manifest::decode(text);
    let last_line = format!("crc {:08x}\n", crc32c(0, text));
    if let Ok(manifest) = Manifest::decode(&[text, last_line.as_bytes()].concat()) {
        assert_eq!(Manifest::decode(manifest.encode().as_bytes()).ok(), Some(manifest));
    }
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
enum Item {
    Unit,
    Optional(Option<char>),
    Unsigned(u8, u16, u32, u64, u128),
    Signed((i8, i16, i32, i64, i128)),
    Fields { text: String, flags: BTreeMap<u16, bool> },
}

/// Earlier releases decoded logged commands with postcard, so both must accept exactly the same bytes.
fn check_command(bytes: &[u8]) {
    let read = postcard::take_from_bytes::<Vec<Item>>(bytes).ok();
    let expected = read.and_then(|(items, rest)| rest.is_empty().then_some(items));
    assert_eq!(quorate::typed::Message::decode(bytes), expected);
}
