//! The feature level of output streams, and service events under load.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::client::ClientConfig;
use quorate::log::{LogReader, ReadOptions};
use quorate::service::Sequencer;
use quorate::session::{State, StateLimits};
use quorate::typed::prelude::*;
use quorate::{Client, Engine};

use crate::group::{Folder, Group, PATIENCE, STEADY, out};

const MARKER: &str = "needs-newer-quorate-feature-level-4";
const EVENTS: u64 = 40;

state! {
    struct Chatty {
        commands: Cell<u64>,
    }
}

/// Each command emits [`EVENTS`] events, and replies with the number of its message.
impl Machine for Chatty {
    const NAME: &'static str = "chatty";
    type Command = ();
    type Reply = u64;
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = u64;

    fn apply(&mut self, cx: &mut Cx<'_, Self>, (): ()) -> Result<u64, ()> {
        const COUNT: StreamName = StreamName::public("count");
        self.commands.set(self.commands.get() + 1);
        (0..EVENTS).for_each(|event| cx.emit(&event));
        cx.publish(COUNT, self.commands.get());
        Ok(cx.last_published(COUNT))
    }

    fn query(&self, (): ()) {}
}

fn open(folder: &Folder) -> Engine {
    let builder = Engine::builder(folder.path().join("engine")).set("threads.idle", "park");
    builder.open(Chatty::default()).unwrap()
}

#[test]
fn no_command_is_rejected_while_a_slow_consumer_takes_events() {
    const COMMANDS: u64 = 1000;
    let folder = Folder::new();
    let engine = open(&folder);
    let (events, done) = (engine.service_events(), AtomicBool::new(false));
    let client = Client::<Chatty>::connect_with(ClientConfig::of(engine.settings()));
    let client = client.wait().unwrap().with_timeout(PATIENCE);
    let replies: Vec<_> = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                let Some(event) = events.next(Duration::from_millis(10)) else { continue };
                events.taken_through(event.number());
                if event.number().is_multiple_of(500) {
                    std::thread::sleep(Duration::from_millis(5));
                }
            }
        });
        let pending: Vec<_> = (0..COMMANDS).map(|_| client.execute(&())).collect();
        let replies = pending.into_iter().filter_map(|reply| reply.wait().ok()).collect();
        done.store(true, Ordering::Relaxed);
        replies
    });
    assert_eq!(replies.len() as u64, COMMANDS, "commands that were not rejected");
    assert!(replies.into_iter().eq(1..=COMMANDS));
}

#[test]
fn an_engine_numbers_messages_from_its_first_command_and_across_a_restart() {
    let folder = Folder::new();
    for number in 1..=2 {
        let engine = open(&folder);
        assert_eq!(engine.execute(b"", PATIENCE).unwrap().reply, [number]);
        let data = engine.settings().node.data_dir.clone();
        let _ = engine.stop();
        assert!(data.join(MARKER).exists());
    }
}

#[test]
fn a_new_cluster_has_streams_from_its_first_entry() {
    let mut group = Group::start(3, "sequencer", STEADY);
    let input = group.path().join("input");
    std::fs::write(&input, "one\ntwo\n").unwrap();
    let sent = group.run(0, "send", &["--input", input.to_str().unwrap()]);
    assert_eq!(out(&sent).lines().count(), 2);
    group.settle();
    group.stop_all();
    for node in 0..3 {
        assert!(group.data(node).join(MARKER).exists());
        assert_eq!(group.events_with(node, "Q-1315"), 1);
    }
    let options = ReadOptions { uncommitted: true, ..ReadOptions::default() };
    let mut reader = LogReader::open(group.data(0), options).unwrap();
    let limits = StateLimits::default();
    let mut state = State::new(Sequencer::new(), limits);
    while let Ok(Some(found)) = reader.next_frame() {
        state.apply_frame(found.header.kind().unwrap(), &found.header, found.payload);
    }
    assert_eq!(state.output().started().map(|entry| entry.0), Some(1));
    assert_eq!(state.output().last(Sequencer::STREAM), 2);
}
