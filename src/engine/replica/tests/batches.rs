//! Batches of applied entries end by time.

use core::cell::Cell;

use super::overload::{cheap_world, send_all};
use super::runs::{LOSSY, client_settings, collect, command, connect, runs_in_log, world};
use super::{Faults, World};
use crate::apply::current_entry;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::types::Nanos;

thread_local! {
    static READINGS: Cell<u64> = const { Cell::new(0) };
    /// The entry that [`one_slow_entry`] takes a second for.
    static SLOW: Cell<u64> = const { Cell::new(0) };
    static TIME: Cell<u64> = const { Cell::new(0) };
}

/// A clock that advances by `NS` from one reading to the next.
fn ticking<const NS: u64>() -> Nanos {
    READINGS.set(READINGS.get() + 1);
    Nanos(READINGS.get() * NS)
}

/// A clock that jumps when it is first read inside a run at or after the entry [`SLOW`].
fn one_slow_entry() -> Nanos {
    if current_entry::get().is_some_and(|entry| entry.sequence.0 >= SLOW.get()) {
        TIME.set(Nanos::SECOND);
    }
    Nanos(TIME.get())
}

fn applied(world: &World) -> u64 {
    world.nodes[0].core.state.sequence().0
}

#[test]
fn first_reply_does_not_wait_for_the_slow_commands_after_it() {
    for packs in [true, false] {
        let mut world = world(NEWEST_LEVEL, Faults::default());
        world.nodes[0].core.set_pack_runs(packs);
        let mut client = connect(&mut world, client_settings());
        world.nodes[0].core.time_batches(ticking::<{ Nanos::MILLISECOND }>, false);
        let before = applied(&world);
        (1..=200).for_each(|number| _ = client.send(&command(number)).unwrap());
        assert!(world.run(1000, |world| {
            client.poll(world.now, |_| {});
            client.unanswered() < 200
        }));
        assert_eq!(runs_in_log(&world).is_empty(), !packs);
        assert!(applied(&world) - before <= 3, "{}", applied(&world) - before);
    }
}

#[test]
fn nodes_whose_batches_end_at_different_entries_agree_and_answer_in_order() {
    let mut world = world(NEWEST_LEVEL, LOSSY);
    world.nodes[0].core.time_batches(ticking::<9_000>, false);
    world.nodes[1].core.time_batches(ticking::<70_000>, true);
    let mut client = connect(&mut world, client_settings());
    (1..=1500).for_each(|number| _ = client.send(&command(number)).unwrap());
    assert_eq!(collect(&mut world, &mut client, 1), 1500);
    assert!(world.run(100_000, |world| world.all_applied()));
    world.assert_equal_logs();
}

#[test]
fn quick_commands_share_a_few_readings_of_the_clock() {
    let (mut world, mut client) = cheap_world();
    world.nodes[0].core.time_batches(ticking::<1>, false);
    send_all(&mut world, &mut client, &[&b"order"[..]; 200]);
    assert!((2..=12).contains(&READINGS.get()), "{}", READINGS.get());
}

#[test]
fn slowest_step_has_the_slow_entry() {
    for each_entry in [false, true] {
        let (mut world, mut client) = cheap_world();
        let slow = applied(&world) + 5;
        SLOW.set(slow);
        TIME.set(0);
        world.nodes[0].core.time_batches(one_slow_entry, each_entry);
        send_all(&mut world, &mut client, &[&b"order"[..]; 100]);
        let step = world.nodes[0].core.take_slowest_step();
        let entries = if each_entry { (slow, slow) } else { (slow - 3, slow + 4) };
        assert_eq!(((step.first.0, step.last.0), step.ns), (entries, Nanos::SECOND));
        assert_eq!(world.nodes[0].core.take_slowest_step().ns, 0);
    }
}

#[test]
fn new_kind_after_many_cheap_commands_is_timed_by_itself() {
    let (mut world, mut client) = cheap_world();
    let slow = applied(&world) + 202;
    SLOW.set(slow);
    world.nodes[0].core.time_batches(one_slow_entry, false);
    send_all(&mut world, &mut client, &[&[&b"order"[..]; 200][..], &[&b"report"[..]; 50]].concat());
    let step = world.nodes[0].core.take_slowest_step();
    assert_eq!((step.first.0, step.last.0), (slow, slow));
}
