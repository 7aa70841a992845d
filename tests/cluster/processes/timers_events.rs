//! Timers and events of a service: with an engine in this process, and with engines in processes of their own that are killed.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::group::polling::every_ms;
use crate::group::ports::Ports;
use crate::group::{STEADY, out, quorate};
use crate::reminders::{Reminders, cancel, remind, say};
use quorate::Engine;
use quorate::client::{ClientConfig, ClientError, Outcome, SharedGateway};
use quorate::events::{Call, Calls};
use quorate::link::EventReceiver;
use quorate::runtime::config::{Bootstrap, BootstrapMember, ConfigBuilder, TransportKind};
use quorate::runtime::engine::ENGINE_FILE;
use quorate::runtime::{ConnectOptions, EngineBuilder, ExecuteError, UdpClient};
use quorate::service::Rejection;
use quorate::types::{GroupId, Nanos};

/// Long enough for a machine that does much else.
const PATIENCE: Duration = Duration::from_secs(60);
/// Names the node's file to a process that embeds an engine.
const CHILD_VARIABLE: &str = "TEST_TIMERS_CHILD";

/// An eighth of the standard queue, which the tests fill sooner.
const EVENTS_MAX: usize = 65_536;

/// A folder of one test, removed with it.
struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }
    fn open(&self) -> Engine {
        small(Engine::builder(self.0.path()))
            .small_event_queue(EVENTS_MAX)
            .open(Reminders::default())
            .unwrap()
    }
}

fn small(builder: EngineBuilder) -> EngineBuilder {
    builder
        .set("group.command_bytes_max", "64 KiB")
        .set("group.window_bytes", "256 KiB")
        .set("group.segment_bytes", "1 MiB")
}

fn fired(engine: &Engine) -> u64 {
    let reply = engine.query(b"", PATIENCE).unwrap().reply;
    u64::from_le_bytes(reply[..8].try_into().unwrap())
}

fn wait(what: &str, happened: impl FnMut() -> bool) {
    every_ms(5).within(PATIENCE).until(what, happened);
}

/// The next event, as text, with its number.
fn next(inlet: &EventReceiver) -> (u64, String) {
    let event = inlet.next(PATIENCE).expect("an event comes");
    (event.number(), String::from_utf8(event.bytes().to_vec()).unwrap())
}

#[test]
fn a_timer_fires_once_after_its_time_and_one_that_was_cancelled_does_not() {
    let folder = Folder::new();
    let engine = folder.open();
    let events = engine.service_events();
    for (id, after) in [(1, 30_000), (2, 0), (3, 20), (4, 20)] {
        engine.execute(&remind(id, after), PATIENCE).unwrap();
    }
    let cancelled = engine.execute(&cancel(4), PATIENCE).unwrap().reply;
    // Scheduled again, it moves: what was in the log for the first time is nothing.
    engine.execute(&remind(1, 60), PATIENCE).unwrap();
    let mut told: Vec<_> = (0..3).map(|_| next(&events).1).collect();
    told.sort_unstable();
    if cancelled == [1] {
        assert_eq!(told, ["fired 1", "fired 2", "fired 3"]);
        assert_eq!(fired(&engine), 3);
    }
    engine.execute(&say("last"), PATIENCE).unwrap();
    let last = next(&events);
    assert!(cancelled == [0] || last == (4, "last".to_owned()), "{last:?}");
}

#[test]
fn events_that_were_not_taken_and_a_timer_survive_a_restart() {
    let folder = Folder::new();
    let engine = folder.open();
    let [.., last] =
        ["one", "two", "three"].map(|text| engine.execute(&say(text), PATIENCE).unwrap().sequence);
    let events = engine.service_events();
    let numbers: Vec<_> = (0..3).map(|_| next(&events).0).collect();
    assert_eq!(numbers, [1, 2, 3]);
    events.taken_through(1);
    events.finish_within(Duration::ZERO);
    // The timer is scheduled afterwards, so that its entry is not taken for the cursor's.
    wait("the cursor is recorded", || engine.status().applied_sequence > last);
    engine.execute(&remind(7, 500), PATIENCE).unwrap();
    let _ = engine.stop();
    std::thread::sleep(Duration::from_millis(600));
    let engine = folder.open();
    let events = engine.service_events();
    let told: Vec<_> = (0..3).map(|_| next(&events)).collect();
    let expected = [(2, "two"), (3, "three"), (4, "fired 7")];
    assert_eq!(told, expected.map(|(number, text)| (number, text.to_owned())));
    assert_eq!(fired(&engine), 1);
}

#[test]
fn stop_waits_for_the_event_under_way_and_delivers_no_other() {
    let folder = Folder::new();
    let engine = folder.open();
    let events = engine.service_events();
    events.finish_within(PATIENCE);
    for text in ["one", "two", "three"] {
        engine.execute(&say(text), PATIENCE).unwrap();
    }
    let first = events.next(PATIENCE).unwrap();
    engine.request_stop();
    std::thread::sleep(Duration::from_millis(300));
    assert!(!engine.is_ended());
    events.taken_through(1);
    let _ = engine.stop();
    assert_eq!(events.try_next(), None);
    let engine = folder.open();
    let events = engine.service_events();
    assert_eq!(next(&events), (2, "two".to_owned()));
    events.finish_within(Duration::ZERO);

    let folder = Folder::new();
    let other = folder.open();
    other.execute(&say("one"), PATIENCE).unwrap();
    let alike = other.service_events().next(PATIENCE).unwrap();
    other.service_events().taken_through(1);
    assert_eq!((alike.number(), alike.bytes()), (first.number(), first.bytes()));
    assert_ne!(alike.key(), first.key());
}

#[test]
fn embedded_calls_give_the_service_their_results() {
    let folder = Folder::new();
    let engine = folder.open();
    let (told, heard) = std::sync::mpsc::channel();
    let call = move |_: &Call, event: &[u8]| {
        told.send(event.to_vec()).unwrap();
        match event {
            b"panic" => panic!("on purpose"),
            b"long" => Ok(vec![0; 1025]),
            _ => Ok::<_, String>(cancel(9)),
        }
    };
    let calls = Calls::raw(|_| (), call, |_, why| say(why.split(' ').next().unwrap()));
    calls.attempts(2).start(engine.service_events()).unwrap();
    engine.execute_batch(&[&say("panic"), &say("long")], PATIENCE).unwrap();
    for expected in ["panic", "panic", "long", "panicked:", "its"] {
        assert_eq!(heard.recv_timeout(PATIENCE).unwrap(), expected.as_bytes());
    }
}

#[test]
fn without_anybody_to_take_events_a_command_that_emits_is_rejected_by_name() {
    let folder = Folder::new();
    let engine = folder.open();
    let batch: Vec<Vec<u8>> = (0..1024).map(|number| say(&number.to_string())).collect();
    let batch: Vec<&[u8]> = batch.iter().map(Vec::as_slice).collect();
    for _ in 0..EVENTS_MAX / 1024 {
        engine.execute_batch(&batch, PATIENCE).unwrap();
    }
    match engine.execute(&say("one too many"), PATIENCE).unwrap_err() {
        ExecuteError::Rejected { code, .. } => assert_eq!(code, Rejection::EVENTS_FULL.0),
        other => panic!("{other}"),
    }
    // A timer waits for room, and fires when there is some.
    engine.execute(&remind(1, 0), PATIENCE).unwrap();
    std::thread::sleep(Duration::from_millis(50));
    assert_eq!(fired(&engine), 0);
    let events = engine.service_events();
    for expected in 1..=EVENTS_MAX as u64 {
        assert_eq!(next(&events).0, expected);
        events.taken_through(expected);
    }
    assert_eq!(next(&events), (EVENTS_MAX as u64 + 1, "fired 1".to_owned()));
    assert_eq!(fired(&engine), 1);
}

#[test]
fn timers_fill_half_of_the_queue_and_are_reported_until_events_max_is_raised() {
    let folder = Folder::new();
    let builder = small(Engine::builder(folder.0.path())).set("capacity.events_max", "600000");
    let engine = builder.small_event_queue(256).open(Reminders::default()).unwrap();
    let events = engine.service_events();
    assert_eq!(events.try_next(), None);
    let timers: Vec<_> = (0..200).map(|id| remind(id, 0)).collect();
    let timers: Vec<_> = timers.iter().map(Vec::as_slice).collect();
    engine.execute_batch(&timers, PATIENCE).unwrap();
    wait("half of the queue is full", || fired(&engine) >= 128);
    let journal = folder.0.path().join("node-0/events.jsonl");
    wait("the event", || fs::read_to_string(&journal).is_ok_and(|text| text.contains("Q-1530")));
    assert_eq!(fired(&engine), 128);
    let status = || {
        let file = folder.0.path().join(ENGINE_FILE);
        out(&quorate().args(["status", "--config"]).arg(file).output().unwrap())
    };
    wait("the line", || {
        status().contains("behind 128 unfinished events (Q-1530; raise events_max)")
    });
    wait("the hold", || {
        let slow = quorate().arg("slow").arg(folder.0.path().join("node-0")).output().unwrap();
        out(&slow).lines().any(|line| line.contains("the timers waited") && line.contains("event"))
    });

    engine.raise_limit("events_max", 600_000).unwrap();
    for id in 0..200 {
        assert_eq!(next(&events).1, format!("fired {id}"));
    }
    wait("the new limit", || status().contains("limit_events_max 600000 (200 used"));
    wait("the line is gone", || !status().contains("timers_waiting"));
    events.taken_through(200);
}

#[test]
fn backlog_delays_only_its_sender_and_rejects_nothing() {
    const EVENTS: u64 = 70 * 1024;
    let folder = Folder::new();
    let engine = folder.open();
    let events = engine.service_events();
    assert_eq!(events.try_next(), None);
    let word = say("x");
    let mut sender = engine.client().unwrap();
    sender.connect(PATIENCE.as_nanos() as u64).unwrap();
    let flood = std::thread::spawn(move || {
        for _ in 0..EVENTS / 1024 {
            let deadline = sender.now().plus(PATIENCE.as_nanos() as u64);
            let answer = sender.call(deadline, |it| {
                it.send_batch(&[&word[..]; 1024]).map(quorate::client::Request::Command)
            });
            assert_eq!(answer.unwrap().unwrap().0, Outcome::Applied);
        }
    });
    let deadline = Instant::now() + PATIENCE;
    while engine.words().events_backlogged.load(std::sync::atomic::Ordering::Relaxed) == 0 {
        assert!(Instant::now() < deadline && !flood.is_finished());
        std::thread::sleep(Duration::from_millis(5));
    }
    // A query, a command without an event, and one with a single event all pass the sender.
    assert_eq!(fired(&engine), 0);
    engine.execute(&say("urgent"), PATIENCE).unwrap();
    engine.execute(&cancel(9), PATIENCE).unwrap();
    assert!(!flood.is_finished());
    for _ in 0..=EVENTS {
        events.taken_through(next(&events).0);
    }
    flood.join().unwrap();
}

#[test]
fn commands_that_wait_for_the_handler_expire_without_it() {
    let folder = Folder::new();
    let engine = folder.open();
    let events = engine.service_events();
    assert_eq!(events.try_next(), None);
    let mut config = ClientConfig::of(engine.settings());
    config.timeout = PATIENCE;
    config.max_age = Some(Duration::from_millis(300));
    let gateway = SharedGateway::new(&config).unwrap();
    for connecting in [quorate::Client::connect_with(config.clone()), gateway.connect(config)] {
        let client: quorate::Client = connecting.wait().unwrap();
        // They exceed the queue, and fill the leader's window, so that it drops some of them.
        let batch = quorate::client::Operation::Batch(vec![say("x"); 1024]);
        let sent: Vec<_> = (0..=EVENTS_MAX / 1024).map(|_| client.request(batch.clone())).collect();
        let errors: Vec<_> = sent.into_iter().filter_map(|batch| batch.wait().err()).collect();
        assert!(!errors.is_empty());
        for error in errors {
            assert!(matches!(error, ClientError::Rejected(Rejection::EXPIRED, _)), "{error}");
        }
    }
}

#[test]
fn queries_pass_the_waiting_commands_of_their_session() {
    const BACKLOG: usize = 40 * 1024;
    let folder = Folder::new();
    let engine = folder.open();
    let events = engine.service_events();
    assert_eq!(events.try_next(), None);
    let mut config = ClientConfig::of(engine.settings());
    config.timeout = PATIENCE;
    let gateway = SharedGateway::new(&config).unwrap();
    // The commands are few, or fill the client's places, or fill the leader's window.
    for (is_carried, count, width) in
        [(false, 3, 4), (false, 1000, 4), (false, 1000, 250), (true, 1000, 250)]
    {
        let connecting = if is_carried {
            gateway.connect(config.clone())
        } else {
            quorate::Client::connect_with(config.clone())
        };
        let client: quorate::Client = connecting.wait().unwrap();
        let batch = quorate::client::Operation::Batch(vec![say("x"); 1024]);
        let batches: Vec<_> = (0..BACKLOG / 1024).map(|_| client.request(batch.clone())).collect();
        let texts: Vec<_> = (0..count).map(|number| format!("{number:width$}")).collect();
        let mut commands: Vec<_> = texts.iter().map(|text| client.execute(&say(text))).collect();
        for _ in 0..300 {
            client.query(b"").wait().unwrap();
        }
        assert!(commands[0].wait_for(Duration::ZERO).is_none());

        for expected in std::iter::repeat_n("x", BACKLOG).chain(texts.iter().map(String::as_str)) {
            let (number, text) = next(&events);
            assert_eq!(text, expected);
            events.taken_through(number);
        }
        assert!(batches.into_iter().all(|batch| batch.wait().is_ok()));
        assert!(commands.into_iter().all(|command| command.wait().is_ok()));
    }
}

#[test]
fn sender_whose_commands_are_dropped_keeps_its_part_of_the_handler() {
    let folder = Folder::new();
    let engine = folder.open();
    let events = engine.service_events();
    assert_eq!(events.try_next(), None);
    let mut config = ClientConfig::of(engine.settings());
    config.timeout = PATIENCE;
    let clients: [quorate::Client; 2] =
        [(); 2].map(|()| quorate::Client::connect_with(config.clone()).wait().unwrap());
    for client in &clients {
        let filling: Vec<_> = (0..16_000).map(|_| client.execute(&say(""))).collect();
        assert!(filling.into_iter().all(|command| command.wait().is_ok()));
    }
    // Only the long commands fill the leader's window.
    let mut commands = Vec::new();
    for _ in 0..3000 {
        commands.push(clients[0].execute(&say("short")));
        commands.push(clients[1].execute(&say(&"long".repeat(60))));
    }
    let mut long = 0;
    for count in 0..38_000 {
        let (number, text) = next(&events);
        events.taken_through(number);
        if count < 2500 {
            std::thread::sleep(Duration::from_millis(1));
        }
        // These entered the queue while the handler was slow.
        long += usize::from((32_768..35_268).contains(&count) && text.starts_with("long"));
    }
    assert!((600..1900).contains(&long), "{long} of 2500");
    assert!(commands.into_iter().all(|command| command.wait().is_ok()));
}

/// The other half of the next test; on its own it does nothing.
#[test]
fn child_that_embeds_a_node() {
    let Some(file) = std::env::var_os(CHILD_VARIABLE) else { return };
    let file = Path::new(&file);
    let builder = Engine::node_of(ConfigBuilder::new().file(file));
    let hot = file.with_extension("hot");
    let builder = small(builder).set("node.hot_dir", &hot.to_string_lossy());
    let engine = builder.open(Reminders::default()).unwrap();
    let events = engine.service_events();
    loop {
        let Some(event) = events.next(PATIENCE) else { continue };
        let text = String::from_utf8_lossy(event.bytes());
        // Whole lines: the parent reads them while they are written.
        let line = format!("event {} {text}\n", event.number());
        io::stdout().write_all(line.as_bytes()).unwrap();
        // Every other one is taken late: a leader that dies leaves some that come again.
        if event.number() % 2 == 0 {
            events.taken_through(event.number());
        }
    }
}

/// What came out, in the order in which it was read: node, number, text.
type Told = Arc<Mutex<Vec<(usize, u64, String)>>>;

/// Nodes in processes of their own, killed with the test.
struct Children(Vec<Child>);

impl Drop for Children {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn start(node: usize, file: &Path, told: &Told) -> Child {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["timers_events::child_that_embeds_a_node", "--nocapture"])
        .env(CHILD_VARIABLE, file)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (lines, told) = (BufReader::new(child.stdout.take().unwrap()).lines(), Arc::clone(told));
    std::thread::spawn(move || {
        for line in lines.map_while(Result::ok) {
            let Some((_, event)) = line.split_once("event ") else { continue };
            let (number, text) = event.split_once(' ').unwrap();
            told.lock().unwrap().push((node, number.parse().unwrap(), text.to_owned()));
        }
    });
    child
}

fn send(client: &mut UdpClient, command: &[u8]) {
    let deadline = Instant::now() + PATIENCE;
    while client.client.send(command).is_err() {
        assert!(Instant::now() < deadline, "not sent in time");
        client.turn_within(10 * Nanos::MILLISECOND, |_| {});
    }
    while client.client.unanswered() > 0 {
        assert!(Instant::now() < deadline, "not answered in time");
        client.turn(|answer| assert_eq!(answer.outcome, Outcome::Applied));
    }
}

/// The next leader delivers a dead leader's events and timers, in order.
#[test]
fn a_timer_and_events_survive_a_killed_leader() {
    let folder = Folder::new();
    let ports = Ports::reserve();
    let members =
        (0..3).map(|_| BootstrapMember { data: ports.address(), control: ports.address() });
    let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let founding = Bootstrap {
        group: GroupId(0x00C0_FFEF),
        transport: TransportKind::Unicast,
        multicast_port: 0,
        members: members.collect(),
        settings: STEADY
            .iter()
            .chain(&["node.bootstrap=true"])
            .filter_map(|pair| pair.split_once('='))
            .map(owned)
            .collect(),
    };
    fs::create_dir_all(folder.0.path()).unwrap();
    let files = [0, 1, 2].map(|node| {
        let file = folder.0.path().join(Bootstrap::file_name(node));
        fs::write(&file, founding.file(folder.0.path(), node).unwrap()).unwrap();
        file
    });
    let told = Told::default();
    let mut children = Children(Vec::new());
    for (node, file) in files.iter().enumerate() {
        children.0.push(start(node, file, &told));
    }
    let settings = ConfigBuilder::new().file(&files[0]).check().unwrap();
    let mut client = UdpClient::new(ConnectOptions::of(&settings, "test")).unwrap();
    let deadline = Instant::now() + PATIENCE;
    while client.connect(Nanos::SECOND).is_err() {
        assert!(Instant::now() < deadline, "no leader in time");
    }
    send(&mut client, &remind(1, 0));
    send(&mut client, &remind(2, 3000));
    for number in 0..21 {
        send(&mut client, &say(&format!("said {number}")));
    }
    wait("the leader hands out what there is", || told.lock().unwrap().len() >= 22);
    let leader = told.lock().unwrap().last().unwrap().0;
    children.0[leader].kill().unwrap();
    children.0[leader].wait().unwrap();
    send(&mut client, &say("after"));
    // On a slow host the timer fires before the last command is applied.
    for text in ["fired 2", "after"] {
        wait(text, || told.lock().unwrap().iter().any(|(_, _, told)| told == text));
    }
    let told = told.lock().unwrap().clone();
    let next = told.iter().map(|(node, ..)| *node).find(|node| *node != leader).unwrap();
    // One number, one event, whoever told it; and of each node in order, without a gap to what was told before it.
    let mut events = BTreeMap::new();
    let mut last = BTreeMap::new();
    for (node, number, text) in &told {
        let before = last.insert(*node, *number).unwrap_or(number - 1);
        assert_eq!(before + 1, *number, "node {node}");
        let known = events.entry(*number).or_insert_with(|| text.clone());
        assert_eq!(known, text);
    }
    let numbers: Vec<_> = events.keys().copied().collect();
    assert_eq!(numbers, (1..=24).collect::<Vec<_>>(), "nothing is lost, by {leader} and {next}");
    for text in ["fired 1", "fired 2", "after"] {
        assert_eq!(events.values().filter(|event| *event == text).count(), 1, "{text}");
    }
}
