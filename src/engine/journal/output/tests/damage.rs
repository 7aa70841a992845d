//! Deleted and damaged files.

use super::*;

fn remove_segment(disk: &MemoryDisk, number: u64) {
    disk.remove(&output_segment_name(number)).unwrap();
    disk.remove(&index_name(number)).unwrap();
}

#[test]
fn writing_continues_in_a_new_segment_after_all_files_are_deleted() {
    let mut rig = filled(settings(), 300);
    for name in rig.disk.list().unwrap() {
        rig.disk.remove(&name).unwrap();
    }
    rig.settle();
    assert!(events(&rig).contains("Deleted"));
    assert_eq!((missing(&rig), hole(&rig, 1)), (600, (0, 301)));
    publish(&mut rig, 301..=400);
    rig.settle();
    let rig = Rig::open(&rig.disk, rig.settings, END);
    assert_eq!((missing(&rig), whole(&rig, 301)), (600, messages(301..=400)));
}

#[test]
fn a_segment_without_a_readable_block_hides_only_its_own_messages() {
    for restart in [false, true] {
        let mut rig = filled(settings(), 600);
        let middle = segments_among(&rig.disk.list().unwrap()).len() as u64 / 2;
        remove_segment(&rig.disk, middle);
        rig.disk.put(&output_segment_name(middle), b"");
        if restart {
            rig = Rig::open(&rig.disk, rig.settings, END);
        }
        rig.settle();
        let (last, oldest) = hole(&rig, 1);
        assert!(last > 200 && oldest < last + 100, "{last} {oldest}");
        assert_eq!(whole(&rig, oldest), messages(oldest..=600));
        assert!(missing(&rig) > 0 && events(&rig).contains(&output_segment_name(middle)));
    }
}

#[test]
fn the_scrub_finds_corruption_that_nobody_reads() {
    let scrubbed = OutputSettings {
        scrub_interval_ns: Nanos::SECOND,
        scrub_bytes_per_second: 3000,
        ..settings()
    };
    let mut rig = filled(scrubbed, 300);
    assert_eq!(missing(&rig), 0);
    rig.disk.rot(&output_segment_name(2), 2000, |bytes| bytes[0] ^= 1);
    (0..10).for_each(|_| rig.settle());
    assert!(missing(&rig) > 0 && events(&rig).contains(&output_segment_name(2)));
}

#[test]
fn purged_messages_are_not_holes_but_deleted_ones_are() {
    let retention = OutputRetention { size_bytes: 16 * 1024, age_ns: 0 };
    let rig = filled(OutputSettings { retention, ..settings() }, 1000);
    assert_eq!(missing(&rig), 0);
    assert_eq!(missing(&Rig::open(&rig.disk, settings(), END)), 0, "the limit was lifted");
    let names = rig.disk.list().unwrap();
    let record = names.iter().find(|name| purged::parse_purged_name(name).is_some()).unwrap();
    rig.disk.remove(record).unwrap();
    let mut rig = Rig::open(&rig.disk, rig.settings, END);
    assert_eq!(missing(&rig), 0, "earlier releases kept no record");
    rig.settle();
    remove_segment(&rig.disk, segments_among(&names)[0]);
    assert!(missing(&Rig::open(&rig.disk, rig.settings, END)) > 0);
}
