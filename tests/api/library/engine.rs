//! A node inside one's own program: what it keeps, what it says, and what it calls.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use quorate::Engine;
use quorate::admin::MemberChange;
use quorate::client::{Outcome, Refusal};
use quorate::conformance;
use quorate::control::event::Event;
use quorate::environment::{Environment, Host, InMemory, InProcess, Transport};
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::io::memory::hot_tier::told_tier;
use quorate::io::process::cpu::thread_time_ns;
use quorate::link::{ThreadOf, Wake};
use quorate::runtime::config::{
    Bootstrap, BootstrapMember, ConfigBuilder, Settings, TransportKind,
};
use quorate::runtime::{
    ConnectError, ConnectOptions, Ended, EngineBuilder, EngineError, ExecuteError, NodeError,
    UdpClient, ask, ask_value,
};
use quorate::service::hash::Fingerprint;
use quorate::service::{CloseReason, Context, Rejection, Reply, Role, Service};
use quorate::types::{GroupId, Nanos, NodeId};

use crate::PATIENCE;
use crate::polling::wait;
use crate::ports::Ports;
use crate::watched::{Stateless, Watch, Watched};

/// Names the folder to a child process that embeds an engine.
const CHILD_VARIABLE: &str = "TEST_ENGINE_CHILD";
/// A command of 0 is rejected with this.
const NOTHING_TO_ADD: u16 = 7;

/// This question holds the core up for so long.
const SLOW: &[u8] = b"take your time";
const SLOW_FOR: Duration = Duration::from_millis(60);

/// This amount takes [`SLOW_FOR`] of CPU time to add.
const COSTLY: u64 = u64::MAX - 1;
/// This amount allocates [`GROWTH_PAGES`] for good. Its reply is the thread's page faults so far.
const GROWING: u64 = u64::MAX - 2;
const GROWTH_PAGES: usize = 16;
/// This amount sleeps for [`SLOW_FOR`], so it takes hardly longer on a busy host.
const SLEEPING: u64 = u64::MAX - 3;

/// A sum; each command adds to it. Tells a test what was called.
#[derive(Clone, Default, Debug)]
struct Sum {
    total: u64,
    before: u64,
    sessions: u64,
    calls: Arc<Mutex<Vec<String>>>,
}

impl Sum {
    fn tell(&self, call: String) {
        self.calls.lock().unwrap().push(call);
    }
    fn heard(&self, call: &str) -> bool {
        self.calls.lock().unwrap().iter().any(|known| known.starts_with(call))
    }
}

impl Service for Sum {
    fn name(&self) -> &'static str {
        "sum"
    }
    fn begin(&mut self) {
        self.before = self.total;
    }
    fn keep(&mut self) {}
    fn roll_back(&mut self) {
        self.total = self.before;
    }
    fn apply(
        &mut self,
        _: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let amount = command.try_into().map(u64::from_le_bytes).map_err(|_| Rejection(1))?;
        if amount == COSTLY {
            let until_ns = thread_time_ns() + SLOW_FOR.as_nanos() as u64;
            while thread_time_ns() < until_ns {}
        } else if amount == SLEEPING {
            std::thread::sleep(SLOW_FOR);
        } else if amount == GROWING {
            (0..GROWTH_PAGES).for_each(|_| self.tell("x".repeat(4096)));
            let stat = fs::read_to_string("/proc/thread-self/stat").unwrap();
            let faults = stat.rsplit(')').next().unwrap().split_whitespace().nth(7).unwrap();
            return reply.write(&faults.parse::<u64>().unwrap().to_le_bytes());
        }
        // After the change, so that there is something to roll back.
        self.total = self.total.wrapping_add(amount);
        if amount == 0 {
            self.total = u64::MAX;
            return Err(Rejection(NOTHING_TO_ADD));
        }
        reply.write(&self.total.to_le_bytes())
    }
    fn query(&self, question: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        if question == SLOW {
            std::thread::sleep(SLOW_FOR);
        }
        reply.write(&self.total.to_le_bytes())?;
        reply.write(&self.sessions.to_le_bytes())
    }
    fn session_opened(&mut self, context: &Context<'_>) {
        self.sessions += 1;
        self.tell(format!("opened {}", context.session));
    }
    fn session_closed(&mut self, context: &Context<'_>, why: CloseReason) {
        self.sessions = self.sessions.saturating_sub(1);
        self.tell(format!("closed {} {why:?}", context.session));
    }
    fn role_changed(&mut self, role: Role) {
        self.tell(format!("role {role:?}"));
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        [self.total, self.sessions]
            .iter()
            .try_for_each(|word| writer.write_all(&word.to_le_bytes()))
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let mut words = [[0; 8]; 2];
        words.iter_mut().try_for_each(|word| reader.read_exact(word))?;
        [self.total, self.sessions] = words.map(u64::from_le_bytes);
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        Fingerprint::new(1).pair(self.total, self.sessions).finish()
    }
}

/// A folder of one test, removed with it.
struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }
    /// Small segments: the tests run side by side.
    fn builder(&self) -> EngineBuilder {
        small(Engine::builder(self.0.path()))
    }
    fn open(&self) -> Engine {
        self.builder().open(Sum::default()).unwrap()
    }
}

fn small(builder: EngineBuilder) -> EngineBuilder {
    builder
        .set("group.command_bytes_max", "64 KiB")
        .set("group.window_bytes", "256 KiB")
        .set("group.segment_bytes", "1 MiB")
}

fn add<E: Environment>(engine: &Engine<E>, amount: u64) -> Result<u64, ExecuteError> {
    engine.execute(&amount.to_le_bytes(), PATIENCE).map(|done| word(&done.reply))
}

fn total(engine: &Engine) -> u64 {
    word(&engine.query(b"", PATIENCE).unwrap().reply)
}

fn word(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(bytes[..8].try_into().unwrap())
}

#[test]
fn the_service_of_these_tests_conforms() {
    let commands: Vec<Vec<u8>> = (0..40_u64).map(|n| (n % 5).to_le_bytes().to_vec()).collect();
    let passed = conformance::service::check(Sum::default, &commands).unwrap();
    assert_eq!((passed.commands, passed.rejected), (40, 8));
}

#[test]
fn an_engine_is_shared_by_threads() {
    fn shared<T: Send + Sync>() {}
    shared::<Engine>();
}

#[test]
fn what_was_executed_is_there_after_a_stop_and_after_a_drop() {
    let folder = Folder::new();
    let engine = folder.open();
    let group = engine.settings().group.id;
    let data_dir = engine.settings().node.data_dir.clone();
    assert_eq!(add(&engine, 5).unwrap(), 5);
    assert_eq!(add(&engine, 7).unwrap(), 12);
    let done = engine.execute(&8_u64.to_le_bytes(), PATIENCE).unwrap();
    assert_eq!(word(&done.reply), 20);
    wait("the status shows it", || engine.status().applied_sequence >= done.sequence);
    let status = engine.status();
    assert_eq!((status.role, status.quorum), (Some(Role::Leader), true));
    assert!(status.applied <= status.tail && status.tail.0 > 0, "{status:?}");
    let tier = told_tier(&data_dir).unwrap();
    assert!(tier.is_dir());
    assert_eq!(engine.stop(), Ended::Orderly);
    assert!(!tier.exists(), "{} is left behind", tier.display());

    // The log of an engine that has stopped is an ordinary log.
    let mut reader = LogReader::open(&data_dir, ReadOptions::default()).unwrap();
    let mut last = 0;
    while let Some(found) = reader.next_frame().unwrap() {
        last = found.header.sequence.get();
    }
    assert!(last >= done.sequence.0, "{last}");

    let engine = folder.open();
    assert_eq!(engine.settings().group.id, group);
    assert_eq!(total(&engine), 20);
    assert_eq!(add(&engine, 1).unwrap(), 21);
    drop(engine);
    assert_eq!(total(&folder.open()), 21);
}

/// The other half of the next test; on its own it does nothing.
#[test]
fn child_that_embeds_an_engine() {
    let Some(path) = std::env::var_os(CHILD_VARIABLE) else { return };
    let engine = small(Engine::builder(Path::new(&path))).open(Sum::default()).unwrap();
    loop {
        let total = add(&engine, 1).unwrap();
        // Whole lines: the parent reads them while they are written.
        io::stdout().write_all(format!("acknowledged {total}\n").as_bytes()).unwrap();
    }
}

#[test]
fn what_was_acknowledged_survives_the_kill_of_the_program() {
    let folder = Folder::new();
    let mut acknowledged = 0;
    for life in 1..=2 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["engine::child_that_embeds_an_engine", "--exact", "--nocapture"])
            .env(CHILD_VARIABLE, folder.0.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // Killed amidst its work; what it wrote until then is read to the end.
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut killed = false;
        for line in lines.map_while(Result::ok) {
            // The harness writes to the same place, without ending its line.
            let Some((_, number)) = line.split_once("acknowledged ") else { continue };
            acknowledged = number.parse().unwrap();
            if acknowledged >= 25 * life && !killed {
                child.kill().unwrap();
                killed = true;
            }
        }
        child.wait().unwrap();
        assert!(killed, "the child ended by itself, after {acknowledged}");
    }
    // As after a power loss: what was in memory is gone, what is on the disk is enough.
    let tier = told_tier(&folder.0.path().join("node-0")).unwrap();
    assert!(tier.is_dir(), "hot segments outlive the process");
    fs::remove_dir_all(tier).unwrap();
    let engine = folder.open();
    let total = total(&engine);
    // One more may have been under way.
    assert!((acknowledged..=acknowledged + 1).contains(&total), "{total}, not {acknowledged}");
    assert_eq!(engine.stop(), Ended::Orderly);
}

#[test]
fn output_port_raises_the_soft_limit_of_open_files() {
    // The limit belongs to the whole process, so the test runs again in one of its own.
    let Some(path) = std::env::var_os(CHILD_VARIABLE) else {
        let folder = Folder::new();
        let output = Command::new("sh")
            .args(["-c", "ulimit -Sn 256 && ulimit -Hn 1024 && exec \"$0\" \"$@\""])
            .arg(std::env::current_exe().unwrap())
            .args(["engine::output_port_raises_the_soft_limit", "--nocapture"])
            .env(CHILD_VARIABLE, folder.0.path())
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("room for 300\n"), "{output:?}");
        return;
    };
    let ports = Ports::reserve();
    let engine = small(Engine::builder(Path::new(&path)))
        .set("output.listen", &ports.address().to_string())
        .set("output.subscribers_max", "300")
        .open(Sum::default())
        .unwrap();
    let status = ask_value(&engine.settings().node.admin_socket, "status fresh").unwrap();
    println!("room for {}", status["subscribers"]["limit"]);
}

#[test]
fn sessions_and_roles_reach_the_service() {
    let folder = Folder::new();
    let service = Sum::default();
    let engine = folder.builder().open(service.clone()).unwrap();
    let mut client = engine.client().unwrap();
    assert!(service.heard("role Leader"));
    let session = client.client.session().unwrap();
    assert!(service.heard(&format!("opened {session}")));
    wait("the session is counted", || engine.status().sessions == 1);
    client.close(Nanos::SECOND * 10);
    wait("the session closes", || service.heard(&format!("closed {session} Asked")));
    // The engine's own session ends with the engine.
    add(&engine, 1).unwrap();
    assert_eq!(engine.stop(), Ended::Orderly);
    let calls = service.calls.lock().unwrap().join("\n");
    assert_eq!(calls.matches("opened").count(), 2, "{calls}");
    assert_eq!(calls.matches("Asked").count(), 2, "{calls}");
}

#[test]
fn stop_applies_the_close_of_the_engine_s_session_behind_slow_commands() {
    let folder = Folder::new();
    let service = Sum::default();
    let engine = folder.builder().open(service.clone()).unwrap();
    add(&engine, 1).unwrap();
    let mut other = engine.client().unwrap();
    for _ in 0..20 {
        other.client.send(&SLEEPING.to_le_bytes()).unwrap();
    }
    other.client.flush(other.now());
    assert_eq!(engine.stop(), Ended::Orderly);
    assert!(service.heard("closed"), "{:?}", service.calls);
}

#[test]
fn who_listens_hears_every_event_in_order_and_as_it_is_written() {
    let folder = Folder::new();
    let engine = folder.open();
    let events = engine.events();
    let mut heard = Vec::new();
    wait("founded and leading", || {
        heard.extend(events.try_recv());
        let founded = heard.iter().any(|event| matches!(event, Event::Founded { .. }));
        founded && heard.iter().any(|event| matches!(event, Event::RoleChange { leads: true, .. }))
    });
    drop(engine);
    heard.extend(events.try_iter());
    let text = fs::read_to_string(folder.0.path().join("node-0/events.jsonl")).unwrap();
    // How the node itself started and stopped is written, and is no event of the group.
    let of_the_node = ["Q-1001", "Q-1190", "Q-1191", "Q-1192", "Q-1315"];
    let codes = text.lines().filter_map(|line| line.split("\"code\":\"").nth(1)?.get(..6));
    let (own, written): (Vec<_>, Vec<_>) = codes.partition(|code| of_the_node.contains(code));
    let heard: Vec<_> = heard.iter().map(|event| format!("Q-{}", event.code())).collect();
    assert_eq!(heard, written, "{text}");
    assert!(own.contains(&"Q-1190"), "{text}");
}

#[test]
fn how_long_the_core_was_held_up_at_most_is_told() {
    let folder = Folder::new();
    let engine = folder.open();
    engine.query(SLOW, PATIENCE).unwrap();
    let core = &engine.words().threads[ThreadOf::Core as usize];
    let told = |word: &AtomicU64| word.load(Ordering::Relaxed);
    wait("it is counted", || told(&core.longest_ns) >= SLOW_FOR.as_nanos() as u64);
    let [over_100us, over_1ms] = [&core.over_100us, &core.over_1ms].map(told);
    assert!((1..=over_100us).contains(&over_1ms), "{over_1ms} of {over_100us}");
    assert!(over_100us < told(&core.cycles));
}

#[test]
fn longest_cycle_is_in_cpu_time_and_names_its_entry() {
    let folder = Folder::new();
    let engine = folder.open();
    add(&engine, COSTLY).unwrap();
    let (words, read) = (engine.words(), |word: &AtomicU64| word.load(Ordering::Relaxed));
    wait("it is counted", || read(&words.longest_cycle_cpu_ns) >= SLOW_FOR.as_nanos() as u64);
    // These sleep for as long, so they use no CPU time.
    (0..3).for_each(|_| drop(engine.query(SLOW, PATIENCE).unwrap()));
    let entry = read(&words.applied_sequence);
    let cause = [&words.longest_cycle_cause, &words.longest_cycle_last].map(read);
    assert!(cause[0] == 1 && (1..=entry).contains(&cause[1]), "{cause:?} of {entry}");
}

#[test]
#[cfg(target_env = "gnu")]
fn core_takes_few_page_faults_while_the_state_grows() {
    const COMMANDS: usize = 400;
    quorate::allow_process_tuning();
    let folder = Folder::new();
    let engine = folder.open();
    let faults: Vec<_> = (0..COMMANDS).map(|_| add(&engine, GROWING).unwrap()).collect();
    let taken = (faults[COMMANDS - 1] - faults[0]) as usize;
    // Usually there are none. The margin is for a busy host, where the other thread may be late.
    assert!(taken < COMMANDS * GROWTH_PAGES / 2, "{taken}");
}

#[test]
fn two_engines_do_not_share_a_folder() {
    let folder = Folder::new();
    let engine = folder.open();
    let file = folder.0.path().join("engine.toml");
    let before = fs::read_to_string(&file).unwrap();
    let error = folder.builder().open(Sum::default()).unwrap_err().to_string();
    let holder = format!("process {}", std::process::id());
    assert!(error.contains(&holder) && error.contains("node-0"), "{error}");
    assert_eq!(fs::read_to_string(&file).unwrap(), before, "the first one's file is as it was");
    assert_eq!(add(&engine, 1).unwrap(), 1, "and it works on");
    assert_eq!(engine.stop(), Ended::Orderly);
    assert_eq!(total(&folder.open()), 1);
}

#[test]
fn a_batch_that_fails_leaves_no_trace_and_the_code_arrives() {
    let folder = Folder::new();
    let engine = folder.open();
    let [one, two, zero] = [1_u64, 2, 0].map(u64::to_le_bytes);
    engine.execute_batch(&[&one, &two], PATIENCE).unwrap();
    assert_eq!(total(&engine), 3);
    let rejected = engine.execute_batch(&[&one, &two, &zero], PATIENCE).unwrap_err();
    assert!(matches!(rejected, ExecuteError::Rejected { code: NOTHING_TO_ADD, .. }), "{rejected}");
    assert_eq!(total(&engine), 3);
    let rejected = engine.execute(&zero, PATIENCE).unwrap_err();
    assert!(matches!(rejected, ExecuteError::Rejected { code: NOTHING_TO_ADD, .. }), "{rejected}");
    assert_eq!(add(&engine, 4).unwrap(), 7, "a rejection is no end");
    let long = vec![0; 64 * 1024 + 1];
    let refused = engine.execute(&long, PATIENCE).unwrap_err();
    let bytes_max = 64 * 1024;
    let expected = Refusal::TooLong { bytes: bytes_max + 1, bytes_max };
    assert!(matches!(refused, ExecuteError::Refused(found) if found == expected), "{refused}");
}

#[test]
fn a_client_of_ones_own_has_many_in_flight() {
    let folder = Folder::new();
    let engine = folder.open();
    let mut client: UdpClient = engine.client().unwrap();
    let (mut sent, mut answered) = (0_u64, 0_u64);
    let mut most = 0;
    let deadline = Instant::now() + PATIENCE;
    while answered < 500 {
        assert!(Instant::now() < deadline, "{answered} of {sent} answered");
        while sent < 500 && client.client.send(&1_u64.to_le_bytes()).is_ok() {
            sent += 1;
        }
        most = most.max(client.client.unanswered());
        client.turn(|answer| {
            answered += 1;
            assert_eq!((answer.outcome, word(answer.reply)), (Outcome::Applied, answered));
        });
    }
    assert!(most > 1, "{most}");
    client.close(Nanos::SECOND);
    assert_eq!(total(&engine), 500);
}

#[test]
fn settings_that_are_wrong_are_named_and_nothing_is_founded() {
    let folder = Folder::new();
    let wrong = folder.builder().set("timing.heartbeat", "5").set("sync.batch_bytes_max", "much");
    let error = wrong.open(Sum::default()).unwrap_err();
    assert!(matches!(error, EngineError::Config(_)));
    let error = error.to_string();
    assert!(
        error.contains("timing.heartbeat_ms") && error.contains("set by the program"),
        "{error}"
    );
    assert!(error.contains("sync.batch_bytes_max"), "{error}");
    assert!(!folder.0.path().join("engine.toml").exists());

    let file = folder.0.path().join("own.toml");
    fs::write(&file, "[timing]\nheartbeat_ms = 5\nleader_timeout_ms = 100\n").unwrap();
    let engine = folder.builder().config_file(&file).set("timing.leader_timeout_ms", "200");
    let engine = engine.open(Sum::default()).unwrap();
    let timing = &engine.settings().timing;
    assert_eq!(timing.heartbeat_ns, 5 * Nanos::MILLISECOND);
    assert_eq!(timing.leader_timeout_ns, 200 * Nanos::MILLISECOND);
    drop(engine);
    // What holds for the life of the group was written down, the rest was not.
    let engine = Engine::open(folder.0.path(), Sum::default()).unwrap();
    assert_eq!(engine.settings().group.segment_bytes, 1 << 20);
    assert_eq!(engine.settings().timing.heartbeat_ns, 10 * Nanos::MILLISECOND);
}

#[test]
fn a_port_that_was_taken_in_the_meantime_is_exchanged() {
    let folder = Folder::new();
    let engine = folder.open();
    let own = engine.settings().own().clone();
    add(&engine, 3).unwrap();
    drop(engine);
    let _other = UdpSocket::bind(own.data).unwrap();
    let engine = folder.open();
    assert_ne!(engine.settings().own().data, own.data);
    assert_eq!(total(&engine), 3);
    let file = folder.0.path().join("engine.toml");
    let told = ConfigBuilder::new().file(&file).check().unwrap();
    assert_eq!(told.own(), engine.settings().own(), "tools read it there");
}

/// The host's transport, on which another socket takes a port right after its first choice.
struct Contested {
    port: fn(&BootstrapMember) -> SocketAddr,
    other: OnceLock<UdpSocket>,
}

impl Transport for Contested {
    type Network = <Host as Transport>::Network;
    type Control = <Host as Transport>::Control;

    fn network(
        &self,
        settings: &Settings,
        wake: Arc<dyn Wake>,
    ) -> Result<Self::Network, NodeError> {
        Host.network(settings, wake)
    }
    fn control(
        &self,
        settings: &Settings,
        wake: Arc<dyn Wake>,
    ) -> Result<Self::Control, NodeError> {
        Host.control(settings, wake)
    }
    fn client(
        &self,
        options: &ConnectOptions,
        wake: Arc<dyn Wake>,
    ) -> Result<Self::Network, ConnectError> {
        Host.client(options, wake)
    }
    fn addresses(&self, last: Option<BootstrapMember>) -> io::Result<BootstrapMember> {
        loop {
            let chosen = Host.addresses(last)?;
            if self.other.get().is_some() {
                return Ok(chosen);
            }
            if let Ok(socket) = UdpSocket::bind((self.port)(&chosen)) {
                self.other.set(socket).unwrap();
                return Ok(chosen);
            }
        }
    }
}

#[test]
fn a_port_that_is_taken_during_the_start_is_exchanged() {
    let ports: [fn(&BootstrapMember) -> SocketAddr; 2] = [|it| it.data, |it| it.control];
    for port in ports {
        let folder = Folder::new();
        let transport = Contested { port, other: OnceLock::new() };
        let engine = folder.builder().environment((transport, Host)).open(Sum::default()).unwrap();
        add(&engine, 3).unwrap();
        let stored = ConfigBuilder::new().file(&folder.0.path().join("engine.toml"));
        assert_eq!(stored.check().unwrap().own(), engine.settings().own());
    }
}

#[test]
fn a_log_without_its_file_is_not_taken_for_a_new_group() {
    let folder = Folder::new();
    drop(folder.open());
    let file = folder.0.path().join("engine.toml");
    fs::remove_file(&file).unwrap();
    let error = folder.builder().open(Sum::default()).unwrap_err();
    assert!(matches!(error, EngineError::Orphan { .. }));
    assert!(error.to_string().contains("engine.toml") && !file.exists(), "{error}");
}

#[test]
fn an_engine_that_was_stopped_from_outside_says_so() {
    let folder = Folder::new();
    let engine = folder.open();
    add(&engine, 1).unwrap();
    let answer = ask(&engine.settings().node.admin_socket, "stop").unwrap();
    assert!(answer.contains("stopping"), "{answer}");
    wait("the node ends", || engine.is_ended());
    let error = engine.execute(&1_u64.to_le_bytes(), Duration::from_millis(300)).unwrap_err();
    // Its session was open when it was sent, or the leader had been missed before.
    assert!(matches!(error, ExecuteError::Unknown | ExecuteError::Refused(_)), "{error}");
    assert_eq!(engine.stop(), Ended::Orderly);
    assert_eq!(total(&folder.open()), 1);
}

#[test]
fn three_engines_are_a_group() {
    let folder = Folder::new();
    let ports = Ports::reserve();
    let members =
        (0..3).map(|_| BootstrapMember { data: ports.address(), control: ports.address() });
    let founding = Bootstrap {
        group: GroupId(0x00C0_FFEE),
        transport: TransportKind::Unicast,
        multicast_port: 0,
        members: members.collect(),
        settings: vec![("node.bootstrap".into(), "true".into())],
    };
    fs::create_dir_all(folder.0.path()).unwrap();
    let open = |node: usize| {
        let file = folder.0.path().join(Bootstrap::file_name(node));
        fs::write(&file, founding.file(folder.0.path(), node).unwrap()).unwrap();
        let hot = folder.0.path().join(format!("hot-{node}"));
        let builder = Engine::node_of(ConfigBuilder::new().file(&file));
        let builder = small(builder).set("node.hot_dir", &hot.to_string_lossy());
        // No busy host talks these into an election.
        let builder = builder.set("timing.leader_timeout_ms", "3000");
        builder.set("timing.session_timeout_min_ms", "6000").open(Sum::default()).unwrap()
    };
    let mut engines = [0, 1, 2].map(open);
    // Each asks its own node, and ends up with the leader.
    assert_eq!(add(&engines[0], 1).unwrap(), 1);
    assert_eq!(add(&engines[1], 2).unwrap(), 3);
    assert_eq!(add(&engines[2], 4).unwrap(), 7);
    // Node 0 loses the first election if it takes too long to store its vote.
    let elected = engines.iter().position(|engine| engine.status().role == Some(Role::Leader));
    engines.rotate_left(elected.unwrap());
    let [leader, second, third] = engines;
    let applied = |engine: &Engine| engine.status().applied_sequence;
    wait("all have applied it", || {
        [&second, &third].iter().all(|engine| applied(engine) == applied(&leader))
    });
    assert_eq!(second.status().role, Some(Role::Follower));
    assert_eq!(second.status().leader, Some(leader.settings().node.id));
    assert_eq!(second.status().leadership, leader.status().leadership);
    drop(second);
    assert_eq!(add(&leader, 1).unwrap(), 8, "two of three are a quorum");
    drop(third);
    let error = leader.execute(&1_u64.to_le_bytes(), Duration::from_millis(700)).unwrap_err();
    let fits = matches!(error, ExecuteError::Unknown | ExecuteError::Refused(Refusal::NoQuorum));
    assert!(fits, "one of three is none: {error}");
    let _ = leader.stop();
}

/// A designated primary continues alone by restarting. After `open`, it would end with `Ended::Alone` instead.
#[test]
fn open_restarting_restarts_the_node_on_a_custom_environment() {
    let (folder, network) = (Folder::new(), InProcess::new());
    let member = |_| BootstrapMember { data: network.address(), control: network.address() };
    let founding = Bootstrap {
        group: GroupId(0x00C0_FFEF),
        transport: TransportKind::Unicast,
        multicast_port: 0,
        members: (0..2).map(member).collect(),
        settings: vec![("node.bootstrap".into(), "true".into())],
    };
    let open = |node: usize| {
        let file = folder.0.path().join(Bootstrap::file_name(node));
        let text = founding.file(folder.0.path(), node).unwrap();
        let hot = folder.0.path().join(format!("hot-{node}"));
        small(Engine::node_of(ConfigBuilder::new().text(&file, &text)))
            .set("node.hot_dir", &hot.to_string_lossy())
            // The primary waits at least four leader timeouts before it continues alone.
            .set("timing.leader_timeout_ms", "1500")
            .set("timing.session_timeout_min_ms", "6000")
            .environment((network.clone(), InMemory::new()))
            .open_restarting(Sum::default())
            .unwrap()
    };
    let [primary, other] = [0, 1].map(open);
    assert_eq!(add(&primary, 5).unwrap(), 5);
    // Only the leader accepts the change, and on a busy host either node may lead.
    let solo = MemberChange::Solo(NodeId(0), Some(1));
    wait("node 0 is the designated primary", || {
        [&primary, &other].iter().any(|engine| engine.change_member(&solo, PATIENCE).is_ok())
    });
    let last = primary.execute(&7_u64.to_le_bytes(), PATIENCE).unwrap().sequence;
    wait("node 0 has applied the change", || primary.status().applied_sequence >= last);
    let generation = primary.status().leadership.generation;

    assert_eq!(other.stop(), Ended::Orderly);
    wait("node 0 leads a new generation", || {
        assert!(!primary.is_ended(), "node 0 did not restart: {:?}", primary.wait());
        let status = primary.status();
        status.quorum && status.leadership.generation > generation
    });
    assert_eq!(add(&primary, 1).unwrap(), 13, "the restarted node replays the same storage");
    assert_eq!(primary.stop(), Ended::Orderly);
}

#[test]
fn data_directory_stays_locked_until_the_core_has_ended() {
    /// A state that takes long to free, as a large one does.
    #[derive(Clone, Default)]
    struct Large(Sum);

    impl Drop for Large {
        fn drop(&mut self) {
            if std::thread::current().name() == Some("quorate-core") {
                std::thread::sleep(Duration::from_millis(500));
                self.0.tell("freed".into());
            }
        }
    }

    impl Watch<Stateless> for Large {}

    let (folder, large) = (Folder::new(), Large::default());
    let engine =
        folder.builder().open(Watched { service: Stateless, watch: large.clone() }).unwrap();
    let lock = fs::File::open(engine.settings().node.data_dir.join("lock")).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| drop(engine));
        lock.lock_shared().unwrap();
        assert!(large.0.heard("freed"));
    });
}
