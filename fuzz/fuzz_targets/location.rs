//! Decodes arbitrary bytes as location records. An accepted record must encode to the same bytes, and a table
//! must be the same after it is sent to a reader or restored from its image. After an `m`, the bytes are
//! also the lines of a module and its supervisor.

#![no_main]

#[path = "../support/supervisor.rs"]
mod supervisor;

use libfuzzer_sys::fuzz_target;
use quorate::frame::locations::Record;
use quorate::session::Locations;
use quorate::types::{Sequence, Timestamp};
use quorate_edge::api::views::record_json;
use supervisor::{api, net};

fuzz_target!(|bytes: &[u8]| {
    if let [b'm', lines @ ..] = bytes {
        supervisor::check_lines(lines);
    }
    if let Ok(record) = Record::read(bytes) {
        assert_eq!(record.payload(), bytes);
        assert!(record_json(&record).is_object());
        let plain = record.with_reload_id(0);
        assert_eq!(Record::read(plain.payload()), Ok(plain));
        assert_eq!(plain.with_reload_id(record.reload_id()), record);
    }
    // Entries, each behind its length.
    let (mut table, mut told) = (Locations::default(), Locations::default());
    let (mut rest, mut number, mut known) = (bytes, Sequence(0), Sequence(0));
    while let Some((length, behind)) = rest.split_first_chunk::<2>() {
        let length = usize::from(u16::from_le_bytes(*length)).min(behind.len());
        let (payload, behind) = behind.split_at(length);
        rest = behind;
        number = Sequence(number.0 + 1);
        if let Ok(record) = Record::read(payload) {
            table.apply(&record, number, Timestamp(1));
        }
    }
    while let Some((place, kept)) = table.changed_after(known) {
        told.put(place, *kept);
        known = kept.newest();
    }
    let mut image = Vec::new();
    table.snapshot(&mut image).expect("memory takes it");
    let mut restored = Locations::default();
    restored.restore(&mut &image[..]).expect("an image of its own");
    assert_eq!(restored.state_hash(), table.state_hash());
    assert_eq!(told.state_hash(), table.state_hash());
});
