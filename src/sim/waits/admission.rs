//! The waits of all sessions while one of them, the *desk*, changes what it sends.
//!
//! Beside the desk, a *trader* sends single cheap commands, and *workers* send slow ones. Each kind of
//! past traffic of the desk meets each kind of new traffic, under drawn conditions. Each set-up has a row
//! for the desk, for the trader and for the workers, with the manual's bound for that session.

mod sessions;

use self::sessions::{CHEAP_US, ENDLESS, Sessions, Traffic};
use super::MS;
use super::table::{self, Row};
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

/// The number of set-ups for each pair of past and new traffic.
const DRAWS: usize = 5;
/// The same for a service whose commands show their kinds.
const DRAWS_WITH_KINDS: usize = 2;
/// Each set-up is played this often, because a longest wait depends on how the sessions' commands meet.
const PLAYS: u64 = 3;
/// The seed of the first set-up whose nodes are always far apart.
const FIRST_DISTANT_SEED: u64 = 301;
/// The seed of the first set-up whose workers send only cheap commands.
const FIRST_CHEAP_SEED: u64 = 401;
const DESK: usize = 0;
const TRADER: usize = 1;
const FIRST_WORKER: usize = 2;
/// The time for which all sessions are watched at least. Of a long batch, only this much is played.
const WATCH_NS: u64 = 2 * Nanos::SECOND;
/// The cost of a feed's commands. Together they take more than a session may save of its share.
const FEED_US: u64 = 200;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Nothing,
    CheapSingles,
    CheapBurst,
    CheapStream,
    Feed,
    SlowSingles,
    SlowBatch,
    MixedBatch,
    /// Only a command's kind can tell the leader where the slow ones begin.
    CheapThenSlow,
    /// A cheap burst of many kinds that the leader has never timed, one kind after another.
    NewKinds,
}

const PAST: [Kind; 5] =
    [Kind::Nothing, Kind::CheapSingles, Kind::CheapBurst, Kind::SlowSingles, Kind::SlowBatch];
const NEW: [Kind; 7] = [
    Kind::CheapSingles,
    Kind::CheapBurst,
    Kind::CheapStream,
    Kind::Feed,
    Kind::SlowSingles,
    Kind::SlowBatch,
    Kind::MixedBatch,
];
/// The new traffic that has kinds which the leader has never timed.
const UNTIMED: [Kind; 2] = [Kind::NewKinds, Kind::CheapThenSlow];
/// The new traffic beside cheap workers.
const BURSTS: [Kind; 6] = [
    Kind::CheapBurst,
    Kind::CheapStream,
    Kind::NewKinds,
    Kind::SlowBatch,
    Kind::MixedBatch,
    Kind::CheapThenSlow,
];

fn pick<T: Copy>(random: &mut Prng, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

impl Kind {
    /// Past traffic is played to its end, so it has few slow commands.
    fn draw(self, is_past: bool, random: &mut Prng) -> Traffic {
        let batch = if is_past { 8 } else { 250 };
        match self {
            Self::Nothing => Traffic::default(),
            Self::CheapSingles => Traffic::new(if is_past { 60 } else { 3 }, CHEAP_US, 1),
            Self::CheapBurst => Traffic::new(pick(random, &[30, 200]), CHEAP_US, 200),
            Self::CheapStream => Traffic::new(5000, CHEAP_US, 250),
            Self::Feed => Traffic::new(500, FEED_US, 250),
            Self::SlowSingles => Traffic::new(2, pick(random, &[100_000, 300_000]), 1),
            Self::SlowBatch => Traffic::new(batch, pick(random, &[2_000, 20_000]), batch),
            Self::MixedBatch => {
                Traffic { one_in: 10, ..Traffic::new(1000, pick(random, &[2_000, 20_000]), 250) }
            }
            Self::CheapThenSlow => Traffic {
                cheap_first: pick(random, &[16, 40, 200]),
                ..Traffic::new(450, pick(random, &[2_000, 20_000]), 250)
            },
            Self::NewKinds => Traffic { per_kind: 16, ..Traffic::new(240, CHEAP_US, 240) },
        }
    }
}

fn describe(traffic: Traffic) -> String {
    let Traffic { count, cost_us, one_in, cheap_first, per_kind, depth, pause_us } = traffic;
    let cost = match (cost_us, one_in) {
        (0, _) => return "nothing".to_owned(),
        _ if per_kind > 0 => format!("cheap of {} new kinds", count / per_kind),
        (CHEAP_US, _) => "cheap".to_owned(),
        _ if cheap_first > 0 => format!("with {cheap_first} cheap before those of {cost_us} us"),
        (_, 1) => format!("of {cost_us} us"),
        _ => format!("with 1 in {one_in} of {cost_us} us"),
    };
    let amount = if count == ENDLESS { "commands".to_owned() } else { count.to_string() };
    let pace = match (depth, pause_us) {
        (1, 0) => "singly".to_owned(),
        (1, _) => format!("{pause_us} us apart"),
        _ if depth >= count => "at once".to_owned(),
        _ => format!("{depth} deep"),
    };
    format!("{amount} {cost} {pace}")
}

struct SetUp {
    seed: u64,
    has_kinds: bool,
    nodes: usize,
    /// The delay between any two hosts, in one direction.
    delay_us: u64,
    workers: u64,
    work: Traffic,
    past: Traffic,
    /// The time between the desk's past and new traffic.
    rest_ms: u64,
    new: Traffic,
}

impl SetUp {
    fn draw(seed: u64, past: Kind, new: Kind, has_kinds: bool) -> Self {
        let random = &mut Prng::new(seed);
        let workers = pick(random, &[1, 4, 12, 40]);
        let cost_us = pick(random, &[500, 2_000, 2_000, 8_000, 40_000]);
        let mut work = Traffic::new(ENDLESS, cost_us, pick(random, &[1, 1, 32]));
        if workers == 1 && work.depth == 1 {
            // The service then has time to spare.
            work = work.with_pause(5 * cost_us);
        }
        Self {
            seed,
            has_kinds,
            nodes: pick(random, &[1, 3]),
            delay_us: pick(random, &[20, 20, 1_000, 10_000, 30_000]),
            workers,
            work,
            past: past.draw(true, random),
            rest_ms: pick(random, &[0, 1_500]),
            new: new.draw(false, random),
        }
    }

    /// Makes each commit take a long round trip.
    const fn far_apart(self) -> Self {
        Self { nodes: 3, delay_us: 30_000, ..self }
    }

    /// Makes the workers send only cheap commands, so that any slow ones come from one session.
    fn with_cheap_workers(self) -> Self {
        let work = Traffic::new(ENDLESS, CHEAP_US, self.work.depth).with_pause(20_000);
        Self { workers: self.workers.min(4), work, ..self }
    }

    /// Returns the longest wait of the desk, of the trader and of any worker. The desk's cheap
    /// pipelined traffic counts as one wait, so that its throughput shows.
    fn play(&self, play: u64) -> [u64; 3] {
        let workers = FIRST_WORKER..FIRST_WORKER + self.workers as usize;
        let mut sessions =
            Sessions::open(PLAYS * self.seed + play, self.nodes, self.delay_us, workers.end);
        sessions.has_kinds = self.has_kinds;
        sessions.start(TRADER, Traffic::new(ENDLESS, CHEAP_US, 1).with_pause(20_000));
        // The leader learns the workers' cost before they all begin.
        sessions.start(FIRST_WORKER, Traffic::new(32, self.work.cost_us, 8));
        sessions.until(|it| it.is_done(FIRST_WORKER));
        workers.clone().for_each(|worker| sessions.start(worker, self.work));
        // Sessions that begin at once each have a saved share to spend first.
        let opening_us = 2 * self.workers * self.work.cost_us.max(20_000);
        sessions.run((300 + 137 * play) * MS + opening_us * Nanos::MICROSECOND);
        sessions.start(DESK, self.past);
        sessions.until(|it| it.is_done(DESK));
        sessions.run(self.rest_ms * MS);

        sessions.begin_timing();
        let began = sessions.now();
        sessions.start(DESK, self.new);
        if self.is_one_wait() || self.new.depth == 1 {
            sessions.until(|it| it.is_done(DESK));
        }
        let took_ns = sessions.now().since(began);
        sessions.run(WATCH_NS.saturating_sub(took_ns));
        sessions.finish_waits();
        let desk_ns = if self.is_one_wait() { took_ns } else { sessions.longest_wait_ns(DESK) };
        let worker_ns = workers.map(|worker| sessions.longest_wait_ns(worker)).fold(0, u64::max);
        [desk_ns, sessions.longest_wait_ns(TRADER), worker_ns]
    }

    const fn is_one_wait(&self) -> bool {
        self.new.cost_us <= FEED_US && self.new.depth > 1
    }

    /// The manual's bounds for the desk, the trader and a worker, in microseconds.
    fn bounds_us(&self) -> [u64; 3] {
        let trip_us = 2 * self.delay_us;
        // The followers may still be applying the desk's past traffic if it has not rested.
        let desk_us = self.new.cost_us.max(if self.rest_ms == 0 { self.past.cost_us } else { 0 });
        let worker_us = self.work.cost_us;
        let entry_us = worker_us.max(desk_us);
        // A follower acknowledges nothing during an entry.
        let commit_us = 1_000 + if self.nodes > 1 { trip_us + entry_us } else { 0 };
        // The log holds the work for a commit, 10 ms more, and three entries.
        let light_us = trip_us + 3 * commit_us / 2 + 10_000 + 3 * entry_us;
        // A session that has used more than its share waits for 5 ms, or one command, of each other
        // one, and for the time of its own last command.
        let round_us = |workers: u64| workers * worker_us.max(5_000);
        let heavy_us = light_us + round_us(self.workers - 1) + desk_us.max(5_000) + worker_us;
        let last_us = self.new.cost_us.max(self.past.cost_us);
        let debt_us = if last_us > CHEAP_US { round_us(self.workers) + last_us } else { 0 };
        if !self.is_one_wait() {
            return [light_us + debt_us, light_us, heavy_us];
        }
        // Cheap commands fill their pipeline in three commits, and then pass the log once for each fill.
        let passes = 2 + self.new.count.div_ceil(self.new.depth);
        let shared_us = self.new.count * self.new.cost_us * (self.workers + 1);
        [passes * light_us + debt_us + shared_us, light_us, heavy_us]
    }

    fn rows(&self) -> Vec<Row> {
        let Self { seed, nodes, delay_us, workers, rest_ms, .. } = self;
        let [work, past, new] = [self.work, self.past, self.new].map(describe);
        let kinds = if self.has_kinds { "; commands show their kinds" } else { "" };
        let conditions = format!(
            "{nodes} nodes, {delay_us} us away; {workers} workers send {work}; the desk sends {past}, \
             rests {rest_ms} ms, and sends {new}{kinds}"
        );
        let plays: Vec<_> = (0..PLAYS).map(|play| self.play(play)).collect();
        let figures =
            (0..3).map(|session| plays.iter().map(|waits| waits[session]).fold(0, u64::max));
        let figures = figures.zip(self.bounds_us());
        let row = |(session, (wait_ns, bound_us)): (&str, (u64, u64))| Row {
            set_up: format!("{seed} {session}: {conditions}"),
            least_ms: bound_us.div_ceil(1_000),
            goal_ms: 2 * bound_us.div_ceil(1_000),
            wait_ms: wait_ns.div_ceil(MS),
        };
        ["desk", "trader", "workers"].into_iter().zip(figures).map(row).collect()
    }
}

#[test]
fn no_session_waits_longer_than_recorded() {
    let pairs = PAST.into_iter().flat_map(|past| NEW.map(|new| (past, new)));
    let turning = PAST.map(|past| (past, Kind::CheapThenSlow));
    let plain = pairs.clone().flat_map(|pair| [(pair, false); DRAWS]);
    let typed = pairs.chain(turning).flat_map(|pair| [(pair, true); DRAWS_WITH_KINDS]);
    let draws = (1..).zip(plain.chain(typed));
    let set_ups = draws.map(|(seed, ((past, new), kinds))| SetUp::draw(seed, past, new, kinds));
    let untimed = PAST.into_iter().flat_map(|past| UNTIMED.map(|new| (past, new)));
    let distant = (FIRST_DISTANT_SEED..).zip(untimed);
    let distant = distant.map(|(seed, (past, new))| SetUp::draw(seed, past, new, true).far_apart());
    let bursts = PAST.into_iter().flat_map(|past| BURSTS.map(|new| (past, new)));
    let cheap = (FIRST_CHEAP_SEED..).zip(bursts);
    let cheap =
        cheap.map(|(seed, (past, new))| SetUp::draw(seed, past, new, true).with_cheap_workers());
    let set_ups = set_ups.chain(distant).chain(cheap);
    let rows: Vec<_> = set_ups.flat_map(|set_up| set_up.rows()).collect();
    table::check("admission", &rows);
}
