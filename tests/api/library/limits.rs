//! Limits of a user's service and its timers, and the admin calls of an embedded engine that raise them.

use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use quorate::admin::{AdminError, GroupControl, MemberChange};
use quorate::service::{Capacity, read_words, write_words};
use quorate::types::NodeId;
use quorate::{Context, Engine, EngineError, Rejection, Reply, Service};

const PATIENCE: Duration = Duration::from_secs(40);
const FULL: Rejection = Rejection(7);

/// Each command takes a seat. A new cluster has one.
#[derive(Clone)]
struct Seats {
    taken: u64,
    before: u64,
    limit: u64,
    room: u64,
    version: u32,
}

impl Service for Seats {
    fn name(&self) -> &'static str {
        "seats"
    }
    fn version(&self) -> u32 {
        self.version
    }
    fn versions(&self) -> std::ops::RangeInclusive<u32> {
        1..=self.version
    }
    fn begin(&mut self) {
        self.before = self.taken;
    }
    fn keep(&mut self) {}
    fn roll_back(&mut self) {
        self.taken = self.before;
    }
    fn apply(&mut self, _: &Context<'_>, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        self.taken += 1;
        if self.taken <= self.limit { Ok(()) } else { Err(FULL) }
    }
    fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.taken])
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        [self.taken] = read_words(reader)?;
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        self.taken
    }
    fn capacity(&self, index: usize) -> Option<Capacity> {
        let seats = Capacity::new("seats_max", self.limit, self.room);
        (index == 0).then_some(seats.with_used(self.taken))
    }
    fn set_limit(&mut self, _: usize, limit: u64) {
        self.limit = limit;
    }
}

fn open(folder: &tempfile::TempDir, room: u64) -> Result<Engine, EngineError> {
    open_build(folder, room, 1)
}

fn open_build(folder: &tempfile::TempDir, room: u64, version: u32) -> Result<Engine, EngineError> {
    let builder = Engine::builder(folder.path()).set("threads.idle", "park");
    builder.open(Seats { taken: 0, before: 0, limit: 1, room, version })
}

fn takes_a_seat(engine: &Engine) -> bool {
    match engine.execute(b"seat", PATIENCE) {
        Ok(_) => true,
        Err(quorate::ExecuteError::Rejected { .. }) => false,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn limit_of_a_users_service_rises_and_outlasts_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(&folder, 4).unwrap();
    assert!(takes_a_seat(&engine) && !takes_a_seat(&engine));
    engine.raise_limit("seats_max", 3).unwrap();
    assert!(takes_a_seat(&engine));
    let lowered = engine.raise_limit("seats_max", 2);
    assert!(matches!(&lowered, Err(AdminError::Refused(why)) if why.contains("cannot be lowered")));
    engine.snapshot().unwrap();
    engine.stop();

    let Err(refused) = open(&folder, 2) else { panic!("the log needs room for 3") };
    assert!(refused.to_string().contains("a service that has room for 3"), "{refused}");
    let engine = open(&folder, 3).unwrap();
    assert!(takes_a_seat(&engine) && !takes_a_seat(&engine));
    engine.stop();
}

/// Each command opens an account and sets a timer for it.
mod bank {
    use quorate::typed::Limit;
    use quorate::typed::prelude::*;

    state! {
        pub(super) struct Bank {
            accounts: Map<u64, ()>,
        }
    }

    const UNUSED: Limit<Bank> = Limit::new("unused_max", 50..=60);
    const ACCOUNTS: Limit<Bank> =
        Limit::<Bank>::new("accounts_max", 1..=4).with_used(|bank| bank.accounts.len());

    impl Machine for Bank {
        const NAME: &'static str = "bank";
        const VERSIONS: RangeInclusive<u32> = 1..=2;
        const LIMITS: &'static [Limit<Self>] = &[UNUSED, ACCOUNTS];
        type Command = u8;
        type Reply = ();
        type Error = ();
        type Query = ();
        type Answer = ();
        type Event = ();

        fn apply(&mut self, cx: &mut Cx<'_, Self>, account: u8) -> Result<(), ()> {
            self.accounts.insert(account.into(), ());
            cx.schedule(account.into(), Duration::from_secs(86_400));
            if self.accounts.len() > cx.limit(&ACCOUNTS) { Err(()) } else { Ok(()) }
        }

        fn query(&self, (): ()) {}
    }
}

fn open_bank(folder: &tempfile::TempDir, timers: &str) -> Result<Engine, EngineError> {
    let builder = Engine::builder(folder.path()).set("threads.idle", "park");
    builder.set("capacity.timers_max", timers).open(bank::Bank::default())
}

fn opens(engine: &Engine, account: u8) -> bool {
    match engine.execute(&[account], PATIENCE) {
        Err(quorate::ExecuteError::Rejected { .. }) => false,
        result => result.map(|_| true).unwrap(),
    }
}

fn assert_refused(result: Result<(), AdminError>, text: &str) {
    let why = result.unwrap_err();
    assert!(matches!(&why, AdminError::Refused(why) if why.contains(text)), "{why}");
}

fn await_capacity(engine: &Engine, name: &str, [limit, room, used]: [u64; 3]) {
    let wanted = serde_json::json!({"name": name, "limit": limit, "room": room, "used": used});
    let begin = Instant::now();
    loop {
        let status = quorate::runtime::ask(&engine.settings().node.admin_socket, "status").unwrap();
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        if status["capacities"].as_array().unwrap().contains(&wanted) {
            return;
        }
        assert!(begin.elapsed() < PATIENCE, "{wanted} is not in {}", status["capacities"]);
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn limit_of_a_typed_service_rises_and_outlasts_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open_bank(&folder, "262144").unwrap();
    assert!(opens(&engine, 1) && !opens(&engine, 2));
    engine.raise_limit("accounts_max", 2).unwrap();
    assert!(opens(&engine, 2) && !opens(&engine, 3));
    await_capacity(&engine, "accounts_max", [2, 4, 2]);
    engine.snapshot().unwrap();
    engine.stop();

    let engine = open_bank(&folder, "262144").unwrap();
    assert!(opens(&engine, 2) && !opens(&engine, 3));
    await_capacity(&engine, "accounts_max", [2, 4, 2]);
    engine.stop();
}

#[test]
fn limit_on_names_rises_up_to_the_configured_room() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Engine::builder(folder.path()).set("threads.idle", "park");
    let engine = builder.set("capacity.names_max", "300000").open(bank::Bank::default()).unwrap();
    assert!(opens(&engine, 1));
    engine.raise_limit("names_max", 290_000).unwrap();
    await_capacity(&engine, "names_max", [290_000, 300_000, 0]);
    engine.stop();
}

#[test]
fn setting_capacity_idempotency_keys_max() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Engine::builder(folder.path()).set("threads.idle", "park");
    let builder = builder.set("capacity.idempotency_keys_max", "5000000");
    let engine = builder.open(bank::Bank::default()).unwrap();
    assert!(opens(&engine, 1));
    engine.raise_limit("idempotency_keys_max", 4_500_000).unwrap();
    await_capacity(&engine, "idempotency_keys_max", [4_500_000, 5_000_000, 0]);
    engine.stop();
}

#[test]
fn limit_on_timers_rises_up_to_the_configured_room() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open_bank(&folder, "300000").unwrap();
    assert!(opens(&engine, 1));
    await_capacity(&engine, "timers_max", [262_144, 300_000, 1]);
    assert_refused(engine.raise_limit("timers_max", 300_001), "capacity.timers_max = 300001");
    engine.raise_limit("timers_max", 290_000).unwrap();
    engine.snapshot().unwrap();
    engine.stop();

    let Err(refused) = open_bank(&folder, "262144") else { panic!("the log needs more room") };
    assert!(refused.to_string().contains("capacity.timers_max = 290000"), "{refused}");
    let engine = open_bank(&folder, "290000").unwrap();
    await_capacity(&engine, "timers_max", [290_000, 290_000, 1]);
    engine.stop();
}

#[test]
fn harness_raises_the_limits_of_the_service_and_of_the_engine() {
    let mut bank = quorate::testing::Harness::new(bank::Bank::default());
    let session = bank.open(None);
    bank.raise_limit("timers_max", 300_000);
    bank.raise_limit("accounts_max", 2);
    bank.restart().unwrap();
    assert_eq!([1, 2, 3].map(|it| bank.execute(session, &it).is_ok()), [true, true, false]);
}

#[test]
fn admin_calls_right_after_open_wait_for_the_election() {
    let calls: [fn(&Engine); 7] = [
        |engine| engine.set_service_version(2).unwrap(),
        |engine| engine.set(GroupControl::Takeover, "manual").unwrap(),
        |engine| engine.raise_limit("accounts_max", 2).unwrap(),
        |engine| assert!(engine.snapshot().unwrap().sequence.0 > 0),
        |engine| {
            let change = MemberChange::Priority(NodeId(0), 7);
            assert_eq!(engine.change_member(&change, PATIENCE).unwrap(), NodeId(0));
        },
        |engine| {
            let why = engine.step_down().unwrap_err().to_string();
            assert!(!why.contains("does not lead"), "{why}");
        },
        |engine| engine.stop_group().unwrap(),
    ];
    std::thread::scope(|scope| {
        for call in calls {
            scope.spawn(move || {
                let folder = tempfile::tempdir().unwrap();
                call(&open_bank(&folder, "262144").unwrap());
            });
        }
    });
}

#[test]
fn new_build_raises_the_service_version_right_after_open() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(&folder, 1).unwrap();
    assert!(takes_a_seat(&engine));
    engine.stop();
    open_build(&folder, 1, 2).unwrap().set_service_version(2).unwrap();
}

/// Declares a build of a service that differs from the others only in its limits.
macro_rules! club {
    ($build:ident: $($name:literal = $values:expr),+) => {
        quorate::state! {
            struct $build {
                members: quorate::typed::Map<u8, ()>,
            }
        }

        impl quorate::typed::Machine for $build {
            const NAME: &'static str = "club";
            const LIMITS: &'static [quorate::typed::Limit<Self>] =
                &[$(quorate::typed::Limit::new($name, $values)),+];
            type Command = u8;
            type Reply = ();
            type Error = ();
            type Query = ();
            type Answer = ();
            type Event = ();

            fn apply(&mut self, _: &mut quorate::typed::Cx<'_, Self>, id: u8) -> Result<(), ()> {
                self.members.insert(id, ());
                Ok(())
            }

            fn query(&self, (): ()) {}
        }
    };
}

#[test]
fn build_that_starts_a_limit_at_another_value_or_moves_it_is_refused() {
    club!(First: "members_max" = 1..=4);
    club!(Higher: "members_max" = 2..=4);
    club!(Moved: "guests_max" = 1..=4, "members_max" = 1..=4);
    club!(Extended: "members_max" = 1..=9, "guests_max" = 5..=6);

    let folder = tempfile::tempdir().unwrap();
    let builder = || Engine::builder(folder.path()).set("threads.idle", "park");
    let engine = builder().open(First::default()).unwrap();
    engine.execute(&[1], PATIENCE).unwrap();
    engine.stop();

    let Err(why) = builder().open(Higher::default()) else { panic!("the start value differs") };
    let expected = "limit members_max: this build starts it at 2 instead of 1";
    assert!(why.to_string().contains(expected), "{why}");

    let (first, schema) = (quorate::typed::schema::<First>(), quorate::typed::schema::<Moved>());
    let why = schema.can_read(first).unwrap_err().to_string();
    assert_eq!(why, "limit members_max: guests_max has taken its place in LIMITS");
    quorate::typed::schema::<Extended>().can_read(first).unwrap();
    quorate::typed::schema::<Higher>().can_call(first).unwrap();
}
