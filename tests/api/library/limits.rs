//! A limit of a user's service, raised through an embedded engine.

use std::io::{self, Read, Write};
use std::time::Duration;

use quorate::admin::AdminError;
use quorate::service::{Capacity, read_words, write_words};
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
}

impl Service for Seats {
    fn name(&self) -> &'static str {
        "seats"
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
    let builder = Engine::builder(folder.path()).set("threads.idle", "park");
    builder.open(Seats { taken: 0, before: 0, limit: 1, room })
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
