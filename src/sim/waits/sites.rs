//! The catch-up rows with two sites of three nodes and the default limits. The standby site, or one of its
//! members, is away for longer than the leader's memory lasts. The wait ends when the whole site is level.

use std::collections::VecDeque;

use super::catch_up::{LOOK_NS, PATIENCE, PAYLOAD_PERCENT, START_NS, follows_at, highest_commit};
use super::table::Row;
use super::{MS, fault, run_until};
use crate::faults::Fault;
use crate::features::Feature;
use crate::world::World;
use crate::world::narrow::{LinkShape, NarrowLink};
use crate::world::paths::Traffic;
use crate::world::plan::Plan;
use quorate_base::limits::{CATCH_UP_BYTES_PER_SECOND_DEFAULT, WINDOW_BYTES_DEFAULT};
use quorate_base::types::Nanos;

const STANDBY: core::ops::Range<usize> = 3..6;
/// In bytes a second.
const GROWTH: u64 = 1_000_000;
const OUTAGE_NS: u64 = 30 * Nanos::SECOND;

struct SetUp {
    mbit: u64,
    round_trip_ms: u64,
    /// In parts per million.
    loss: u64,
    /// The link is down. Otherwise only the site's first member is.
    is_whole_site: bool,
}

pub(super) fn rows() -> impl Iterator<Item = Row> {
    let set_ups = [
        (100, 70, 2_000, true),
        (100, 70, 0, true),
        (50, 40, 10_000, true),
        (100, 150, 1_000, true),
        (100, 70, 2_000, false),
    ];
    set_ups.into_iter().zip(1000..).map(|((mbit, round_trip_ms, loss, is_whole_site), seed)| {
        SetUp { mbit, round_trip_ms, loss, is_whole_site }.row(seed)
    })
}

impl SetUp {
    fn world(&self, seed: u64) -> World {
        let mut plan = Plan {
            clients: 1,
            commands: u64::MAX / 2,
            in_flight: 256,
            command_bytes_max: 2 * 3900,
            think_ns: (3900 + 72) * Nanos::SECOND / GROWTH,
            window_bytes: WINDOW_BYTES_DEFAULT,
            segment_bytes: 4 * WINDOW_BYTES_DEFAULT,
            multicast: false,
            leader_timeout_ns: 2 * Nanos::SECOND,
            heartbeat_ns: 2 * Nanos::SECOND / 15,
            features: [Feature::NarrowLink].into_iter().collect(),
            ..Plan::fixed(seed, STANDBY.end)
        };
        plan.set_up_sites();
        plan.chaos_ns = 3600 * Nanos::SECOND;
        plan.site_period_ns = plan.chaos_ns;
        plan.site_link_ns = 0;
        let link = LinkShape {
            bytes_per_second: self.mbit * 125_000,
            round_trip_ns: self.round_trip_ms * MS,
            loss: self.loss,
            queue_ns: 100 * MS,
        };
        let mut world = World::new(&plan, false);
        world.paths.narrow = NarrowLink::of(&plan, STANDBY, link);
        world.clients[0].queries = false;
        world.begin();
        run_until(&mut world, Nanos(START_NS));
        world
    }

    fn row(&self, seed: u64) -> Row {
        let mut world = self.world(seed);
        if self.is_whole_site {
            cut_link(&mut world, true);
        } else {
            world.strike(&fault(Fault::Crash, STANDBY.start, OUTAGE_NS));
        }
        let returned = world.now.plus(OUTAGE_NS);
        run_until(&mut world, returned);
        cut_link(&mut world, false);

        // The log crosses the link once, or comes from a neighbour at the rate limit.
        let carried = self.mbit * 125_000 * PAYLOAD_PERCENT / 100;
        let gain =
            if self.is_whole_site { carried - GROWTH } else { CATCH_UP_BYTES_PER_SECOND_DEFAULT };
        let least_ns = 2 * self.round_trip_ms * MS + OUTAGE_NS * GROWTH / gain;
        let goal_ns = 2 * least_ns + 3 * Nanos::SECOND;
        let mut commits = VecDeque::new();
        while world.now.since(returned) < PATIENCE * goal_ns {
            let next = world.now.plus(LOOK_NS);
            run_until(&mut world, next);
            commits.push_back(highest_commit(&world));
            if commits.len() as u64 * LOOK_NS > (2 * self.round_trip_ms + 200) * MS {
                commits.pop_front();
            }
            if STANDBY.clone().all(|node| follows_at(&world, node, commits[0])) {
                break;
            }
        }
        let wait_ns = world.now.since(returned);
        let once = (OUTAGE_NS + wait_ns) * GROWTH / Nanos::SECOND;
        let allowed = if self.is_whole_site { once + once / 4 } else { 0 };
        let crossed = world.paths.narrow.crossed_bytes;
        assert!(
            crossed <= allowed,
            "seed {seed}: {crossed} bytes have crossed the link for {once}"
        );
        let set_up = format!(
            "two sites: {} kbit/s, {} ms, {} % loss; log {} kB/s; {} for {} s; until level",
            self.mbit * 1000,
            self.round_trip_ms,
            self.loss as f64 / 10_000.0,
            GROWTH / 1000,
            if self.is_whole_site { "link down" } else { "one member down" },
            OUTAGE_NS / Nanos::SECOND,
        );
        Row { set_up, least_ms: least_ns / MS, goal_ms: goal_ns / MS, wait_ms: wait_ns / MS }
    }
}

fn cut_link(world: &mut World, is_cut: bool) {
    for near in 0..STANDBY.start {
        for far in STANDBY {
            world.paths.cut(near, far, Traffic::Both, is_cut);
            world.paths.cut(far, near, Traffic::Both, is_cut);
        }
    }
}
