//! A node repairs its log, or rejoins with an empty one, without an operator.

use std::fs;

use crate::recovery::faults::{
    PAGE, add_voter, all_vote, assert_nothing_lost, flip, grown, lead, member, reboot, segments,
    write,
};

#[test]
fn damage_is_repaired_after_a_power_loss_before_any_election() {
    crate::group::allow_errors!(CORRUPTION_FOUND, REPAIR_FAILED);
    let (mut group, caller) = grown(3, &[]);
    for node in 0..3 {
        group.kill(node);
        reboot(&group, node);
    }
    flip(&segments(&group, 2)[1], PAGE + 900);
    (0..3).for_each(|node| group.start_node(node));
    group.wait_for_event(2, "Q-1171");
    assert_nothing_lost(group, &[&caller]);
}

#[test]
fn nodes_that_all_start_damaged_repair_each_other() {
    crate::group::allow_errors!(CORRUPTION_FOUND, REPAIR_FAILED);
    let (mut group, caller) = grown(2, &[]);
    for node in 0..2 {
        group.stop(node);
        reboot(&group, node);
        flip(&segments(&group, node)[node], PAGE + 900);
    }
    (0..2).for_each(|node| group.start_node(node));
    (0..2).for_each(|node| group.wait_for_event(node, "Q-1171"));
    assert_nothing_lost(group, &[&caller]);
}

#[test]
fn removed_first_segment_is_repaired() {
    crate::group::allow_errors!(CORRUPTION_FOUND, REPAIR_FAILED);
    let (mut group, caller) = grown(2, &[]);
    group.stop(1);
    reboot(&group, 1);
    fs::remove_file(&segments(&group, 1)[0]).unwrap();
    group.start_node(1);
    group.wait_for_event(1, "Q-1171");
    assert_nothing_lost(group, &[&caller]);
}

#[test]
fn damage_is_repaired_from_members_that_the_configuration_does_not_list() {
    crate::group::allow_errors!(CORRUPTION_FOUND, REPAIR_FAILED);
    let (mut group, caller) = grown(3, &[]);
    lead(&mut group, 0);
    for replaced in [1, 2] {
        add_voter(&mut group);
        member(&group, &["remove", &replaced.to_string()]);
        group.kill(replaced);
    }
    group.settle();
    group.stop(0);
    reboot(&group, 0);
    // Before the member lists, in their segment.
    flip(segments(&group, 0).last().unwrap(), PAGE + 900);
    group.start_node(0);
    group.wait_for_event(0, "Q-1171");
    lead(&mut group, 0);
    assert_nothing_lost(group, &[&caller]);
}

#[test]
fn emptied_founder_rejoins_while_an_added_node_leads() {
    crate::group::allow_forked_histories();
    let (mut group, caller) = grown(3, &[]);
    let added = add_voter(&mut group);
    lead(&mut group, added);
    group.stop(1);
    reboot(&group, 1);
    fs::remove_dir_all(group.data(1)).unwrap();
    group.start_node(1);
    all_vote(&mut group);
    assert_eq!(group.status(1).unwrap()["leader"], added);
    assert_nothing_lost(group, &[&caller]);
}

#[test]
fn flipped_bit_in_magic_or_version_is_repaired_without_a_peer() {
    crate::group::allow_errors!(CORRUPTION_FOUND, REPAIR_FAILED);
    let (mut group, caller) = grown(1, &[]);
    group.stop(0);
    reboot(&group, 0);
    let files = segments(&group, 0);
    flip(&files[0], 3);
    flip(files.last().unwrap(), 8);
    group.start_node(0);
    assert_nothing_lost(group, &[&caller]);
}

#[test]
fn more_damage_than_one_recovery_lists_is_repaired_in_one_start() {
    crate::group::allow_errors!(CORRUPTION_FOUND, REPAIR_FAILED);
    let (mut group, first) = grown(2, &[]);
    let second = write(&mut group, 400);
    group.settle();
    group.stop(1);
    reboot(&group, 1);
    // About every fourth entry is damaged, and recovery lists 64 ranges at most.
    let (files, mut flipped) = (segments(&group, 1), 0);
    for file in &files[..files.len() - 1] {
        for offset in (PAGE + 900..fs::metadata(file).unwrap().len() - PAGE).step_by(6400) {
            flip(file, offset);
            flipped += 1;
        }
    }
    assert!(flipped > 100, "{flipped}");
    group.start_node(1);
    assert_nothing_lost(group, &[&first, &second]);
}
