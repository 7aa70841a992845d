//! QuickFIX/J, QuickFIX/Go and QuickFIX C++ trade on one cluster, across a daily reset and through
//! kills. Each runs inside a relay program, so that one piece of code here trades for all of them.

use std::collections::{HashMap, HashSet};
use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use jiff::{SignedDuration, Timestamp};

use super::super::EXCHANGE;
use super::peer::Peer;
use super::venue::{PATIENT, Process, Venue, wait_until};
use super::{LOGON, TIME, assert_has, order, value};
use crate::group::{Folder, STEADY, err, out};
use crate::programs::{installed, missing};

/// The most orders of one engine that wait for their fill.
const UNFILLED_MAX: usize = 10;
/// How many new fills show that an engine is trading.
const PROGRESS: usize = 20;

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", err(&output));
    out(&output)
}

fn build(folder: &str) -> String {
    let script = format!("{}/tools/examples/{folder}/build", env!("CARGO_MANIFEST_DIR"));
    run(&mut Command::new(script)).trim().to_owned()
}

fn class_path() -> Option<String> {
    (installed("javac") && installed("mvn")).then(|| build("quickfixj"))
}

pub(super) struct Engine {
    /// Its identity and its `CompID`.
    pub(super) name: &'static str,
    pub(super) command: Vec<String>,
    pub(super) settings: &'static str,
}

pub(super) fn java(name: &'static str, settings: &'static str) -> Option<Engine> {
    let class_path = class_path()?;
    let java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", &class_path, "Relay"];
    Some(Engine { name, command: java.map(String::from).into(), settings })
}

pub(super) fn go() -> Option<Engine> {
    installed("go").then(|| Engine {
        name: "go",
        command: vec![build("quickfix-go")],
        settings: "",
    })
}

pub(super) fn cpp() -> Option<Engine> {
    if !Path::new("/usr/include/quickfix/Session.h").exists() {
        missing("libquickfix-dev");
        return None;
    }
    let command = vec![build("quickfix-cpp")];
    Some(Engine { name: "cpp", command, settings: "UseDataDictionary=N" })
}

/// The engines that can be built here.
pub(super) fn engines() -> Vec<Engine> {
    let with_next = java("java-next", "EnableNextExpectedMsgSeqNum=Y");
    [java("java", ""), with_next, go(), cpp()].into_iter().flatten().collect()
}

#[derive(Default)]
#[allow(clippy::struct_excessive_bools)] // each is a separate fact
struct Order {
    fields: String,
    is_accepted: bool,
    is_filled: bool,
    /// It was sent before a reset for which the venue has announced a loss.
    is_excused: bool,
    is_from_first_day: bool,
}

impl Order {
    fn is_settled(&self) -> bool {
        (self.is_accepted && self.is_filled) || self.is_excused
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Day {
    NotStarted,
    First,
    /// The engine has reset its numbers, and is logging on.
    Changing,
    Second,
}

/// Trades through one engine, and checks each message that the engine passes on.
struct Trader {
    name: &'static str,
    process: Process,
    lines: Receiver<String>,
    day: Day,
    is_logged_on: bool,
    /// The index is the `ClOrdID`.
    orders: Vec<Order>,
    /// The orders in ACME, which buy and sell in turn.
    flow: usize,
    /// The `ExecID` of each order's acceptance and fill, by `ClOrdID` and `ExecType`.
    reports: HashMap<(usize, String), String>,
    executions: HashSet<String>,
    fills: usize,
    resent: usize,
    transcript: Vec<String>,
}

impl Engine {
    /// Starts its relay, and returns that with the lines that it prints.
    pub(super) fn start(&self, folder: &Path, settings: &str) -> (Process, Receiver<String>) {
        let Self { name, command, settings: own } = self;
        let file = format!("{name}.cfg");
        fs::write(
            folder.join(&file),
            format!("{settings}\n[SESSION]\nSenderCompID={name}\n{own}\n"),
        )
        .unwrap();
        let mut relay = Command::new(&command[0]);
        relay.args(&command[1..]).arg(file).current_dir(folder);
        let mut process =
            Process(relay.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let (output, (sender, lines)) =
            (BufReader::new(process.0.stdout.take().unwrap()), channel());
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        (process, lines)
    }
}

impl Trader {
    fn start(engine: &Engine, folder: &Path, settings: &str) -> Self {
        let (process, lines) = engine.start(folder, settings);
        Self {
            name: engine.name,
            process,
            lines,
            day: Day::NotStarted,
            is_logged_on: false,
            orders: Vec::new(),
            flow: 0,
            reports: HashMap::new(),
            executions: HashSet::new(),
            fills: 0,
            resent: 0,
            transcript: Vec::new(),
        }
    }

    fn send(&mut self, header: &str, id: usize) {
        let line =
            format!("35=D|{header}11={id}|{}|40=2|44=10|60={TIME}\n", self.orders[id].fields);
        self.process.0.stdin.as_mut().unwrap().write_all(line.as_bytes()).unwrap();
    }

    fn enter(&mut self, fields: String) {
        let is_from_first_day = self.day == Day::First;
        self.orders.push(Order { fields, is_from_first_day, ..Order::default() });
        self.send("", self.orders.len() - 1);
    }

    fn enter_next(&mut self) {
        self.flow += 1;
        self.enter(format!("55=ACME|54={}|38=100|1=fund", 1 + self.flow % 2));
    }

    fn unsettled(&self) -> usize {
        self.orders.iter().filter(|order| !order.is_settled()).count()
    }

    fn poll(&mut self, keeps_trading: bool) {
        assert_eq!(self.process.0.try_wait().unwrap(), None, "{} has ended", self.name);
        while let Ok(line) = self.lines.try_recv() {
            self.transcript.push(line.clone());
            self.handle(&line);
        }
        // Every buy gets its sell, so that all orders can be filled.
        let is_due = (keeps_trading && self.unsettled() < UNFILLED_MAX) || self.flow % 2 == 1;
        if self.is_logged_on && is_due {
            self.enter_next();
        }
    }

    fn handle(&mut self, line: &str) {
        let (word, message) = line.split_once(' ').unwrap_or((line, ""));
        assert_ne!(value(message, "141"), Some("Y"), "{}: {line}", self.name);
        match (word, value(message, "35")) {
            ("logon", _) => self.logged_on(),
            ("logout", _) => self.is_logged_on = false,
            ("out", Some("A")) if self.day == Day::First && value(message, "34") == Some("1") => {
                self.day = Day::Changing;
            }
            ("in", Some("8")) => self.report(message),
            ("in", Some("B")) if self.day == Day::Second => {
                println!("{} was told: {message}", self.name);
                self.orders.iter_mut().for_each(|order| order.is_excused = order.is_from_first_day);
            }
            // QuickFIX/J sends orders until its Logout is confirmed. They are sent again the next day.
            ("in", Some("j")) => assert_has(message, "58=The message follows a Logout"),
            (_, Some("0" | "1" | "2" | "4" | "5" | "A")) => {}
            _ => panic!("{}: unexpected {line}", self.name),
        }
    }

    fn logged_on(&mut self) {
        self.is_logged_on = true;
        // A reset empties the engine's store, and the relay drops orders while it is logged out.
        for id in 0..self.orders.len() {
            if !self.orders[id].is_accepted {
                self.send("97=Y|", id);
            }
        }
        match self.day {
            Day::NotStarted => {
                self.day = Day::First;
                // Bob takes one of these during the reset, and one during the failover.
                for symbol in ["NIGHT", "CRASH"] {
                    self.enter(format!("55={symbol}|54=2|38=1|1=fund"));
                }
            }
            Day::Changing => self.day = Day::Second,
            Day::First | Day::Second => {}
        }
    }

    fn report(&mut self, report: &str) {
        let field = |tag| value(report, tag).unwrap_or_else(|| panic!("{report} lacks {tag}"));
        let (id, kind, execution) =
            (field("11").parse::<usize>().unwrap(), field("150"), field("17"));
        assert_eq!(field("1"), "fund");
        if kind == "I" {
            // The answer to a resent order does not stand in for that order's own reports.
            assert!(matches!(field("39"), "0" | "2"), "{report}");
            return;
        }
        let first =
            self.reports.entry((id, kind.to_owned())).or_insert_with(|| execution.to_owned());
        assert_eq!(
            first.as_str(),
            execution,
            "{} has two reports of one event: {report}",
            self.name
        );
        assert!(self.executions.insert(execution.to_owned()), "{} got {report} twice", self.name);
        self.resent += usize::from(value(report, "43") == Some("Y"));
        if kind == "0" {
            self.orders[id].is_accepted = true;
        } else {
            assert_has(report, "150=F|39=2|527=*");
            self.orders[id].is_filled = true;
            self.fills += 1;
        }
    }
}

impl Drop for Trader {
    fn drop(&mut self) {
        let Self { name, day, fills, resent, .. } = self;
        println!("{name}: {day:?} day, {fills} fills, {resent} reports by resend");
        if std::thread::panicking() {
            let unsettled = self.orders.iter().enumerate().filter(|(_, it)| !it.is_settled());
            println!("unsettled: {:?}", unsettled.map(|(id, _)| id).collect::<Vec<_>>());
            let is_unusual = |line: &&String| !line.contains("|35=8|") || line.contains("=Y|");
            self.transcript.iter().filter(is_unusual).for_each(|line| println!("  {line}"));
        }
    }
}

struct Traders(Vec<Trader>);

impl Traders {
    fn poll(&mut self, keeps_trading: bool) {
        self.0.iter_mut().for_each(|trader| trader.poll(keeps_trading));
    }

    fn trade_until(&mut self, what: &str, holds: impl Fn(&Trader) -> bool) {
        wait_until(what, || {
            self.poll(true);
            self.0.iter().all(&holds)
        });
    }

    fn make_progress(&mut self) {
        let before: HashMap<_, _> = self.0.iter().map(|it| (it.name, it.fills)).collect();
        self.trade_until("more fills", |it| it.fills >= before[it.name] + PROGRESS);
    }

    /// Has Bob buy what the traders offer of a symbol, and waits until the cluster has applied that.
    fn sell_to(&self, bob: &mut Peer, symbol: &str) {
        bob.send("D", &order(symbol, 1, self.0.len() as u32, "10").replace("ACME", symbol));
        while value(&bob.receive().unwrap(), "39") != Some("2") {}
    }
}

fn kill_leader(venue: &mut Venue) -> usize {
    let statuses = venue.group.wait_until("all nodes can vote", |all| {
        all.iter().all(|it| it["standing"] == "voter")
            && all.iter().any(|it| it["role"] == "leader")
    });
    let leader = statuses.iter().position(|it| it["role"] == "leader").unwrap();
    venue.group.kill(leader);
    leader
}

/// Runs a subcommand until it succeeds or fails with `done`, which shows that an earlier try has worked.
fn administer(venue: &Venue, arguments: &[&str], input: &str, done: &str) {
    wait_until(arguments[0], || {
        let output = EXCHANGE.run(&venue.group, 0, arguments, input);
        output.status.success() || (out(&output) + &err(&output)).contains(done)
    });
}

/// Returns false if the host is too slow to have all engines trade within `first_day`.
fn trade(engines: &[Engine], first_day: SignedDuration) -> bool {
    let mut venue = Venue::open(3, STEADY);
    let folder = venue.group.path().to_owned();
    let mut issue = vec!["identity", "issue", "--replace", "--dir", folder.to_str().unwrap()];
    issue.extend(engines.iter().map(|engine| engine.name));
    wait_until("the credentials", || EXCHANGE.run(&venue.group, 0, &issue, "").status.success());
    let operator = folder.join("operator.credential");
    for symbol in ["NIGHT", "CRASH"] {
        let send = ["send", "--credential", operator.to_str().unwrap()];
        administer(&venue, &send, &format!("{{\"List\": \"{symbol}\"}}\n"), "AlreadyListed");
    }

    // The engines end their day before the venue's reset, and start the next one after it.
    let end = Timestamp::from_second((Timestamp::now() + first_day).as_second()).unwrap();
    let [end_time, reset_time, start_time] =
        [0, 2, 3].map(|s| (end + SignedDuration::from_secs(s)).strftime("%H:%M:%S").to_string());
    let mut parties = String::new();
    for Engine { name, .. } in engines {
        writeln!(
            parties,
            "[[counterparty]]\ncomp_id = '{name}'\ncredential = '{name}.credential'\nno_password = true\ndaily_reset = '{reset_time}'"
        )
        .unwrap();
    }
    let [first, bobs] = [(); 2].map(|()| venue.gateway(PATIENT, &parties));
    let second = venue.group.free_address();
    let mut settings = format!(
        "[DEFAULT]\nConnectionType=initiator\nBeginString=FIX.4.4\nTargetCompID=VENUE\nStartTime={start_time}\n\
         EndTime={end_time}\nHeartBtInt=30\nReconnectInterval=1\nLogonTimeout=60\nFileLogPath=.\n"
    );
    for (suffix, address) in [("", &first.address), ("1", &second)] {
        let (host, port) = address.split_once(':').unwrap();
        writeln!(settings, "SocketConnectHost{suffix}={host}\nSocketConnectPort{suffix}={port}")
            .unwrap();
    }
    let mut traders =
        Traders(engines.iter().map(|it| Trader::start(it, &folder, &settings)).collect());
    let mut bob = bobs.log_on("BOB", 1, LOGON);
    bob.expect(&["35=A"]);

    let is_trading = |it: &Trader| it.fills > 0 && it.orders[..2].iter().all(|it| it.is_accepted);
    let mut have_traded = false;
    while Timestamp::now() < end {
        have_traded = traders.0.iter().all(is_trading);
        // Orders of the quick engines would slow down those that are still starting.
        let have_started = traders.0.iter().all(|it| it.day != Day::NotStarted);
        traders.poll(have_started);
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    if !have_traded {
        return false;
    }
    traders.trade_until("the end of the day", |it| !it.is_logged_on || it.day != Day::First);
    traders.sell_to(&mut bob, "NIGHT");
    traders.trade_until("the second day", |it| it.day == Day::Second && it.orders[0].is_settled());
    traders.make_progress();

    let leader = kill_leader(&mut venue);
    traders.make_progress();
    venue.start_node(leader);

    // The engines have no gateway while Bob trades, so only a resend can bring them those fills.
    kill_leader(&mut venue);
    traders.poll(true);
    drop(first);
    traders.sell_to(&mut bob, "CRASH");
    let _second = venue.gateway_at(&second, PATIENT, &parties);
    traders.trade_until("the resent fill", |it| it.orders[1].is_filled && it.resent > 0);
    traders.make_progress();

    wait_until("every report", || {
        traders.poll(false);
        traders.0.iter().all(|it| it.flow.is_multiple_of(2) && it.unsettled() == 0)
    });
    let node = venue.group.runs().next().unwrap();
    wait_until("an empty book", || {
        out(&EXCHANGE.run(&venue.group, node, &["query"], "\"ACME\"\n")).trim() == "[]"
    });
    drop(traders);
    if engines.iter().any(|it| it.name == "java") && installed("tshark") {
        assert_wireshark_decodes(&folder);
    }
    true
}

/// QuickFIX/J logs the bytes of each message in both directions.
fn assert_wireshark_decodes(folder: &Path) {
    let log = fs::read_to_string(folder.join("FIX.4.4-java-VENUE.messages.log")).unwrap();
    // The engine was killed, perhaps in the middle of a line.
    let log = log.rsplit_once('\n').unwrap().0;
    let mut dump = String::new();
    for message in log.lines() {
        dump += "\n000000";
        message.bytes().for_each(|byte| write!(dump, " {byte:02x}").unwrap());
    }
    fs::write(folder.join("dump"), dump + "\n").unwrap();
    run(Command::new("text2pcap")
        .args(["-T", "40000,9878", "dump", "fix.pcap"])
        .current_dir(folder));
    let arguments =
        "-n -r fix.pcap -d tcp.port==9878,fix -Y fix.checksum_good==1 -T fields -e fix.MsgType";
    let decoded = run(Command::new("tshark").args(arguments.split(' ')).current_dir(folder));
    assert_eq!(decoded.lines().count(), log.lines().count());
}

#[test]
fn each_engine_gets_each_report_once_across_a_reset_and_through_kills() {
    let engines = engines();
    // An engine needs the time of the reset before it starts, and nothing says how long it takes to
    // start. So a first day that was too short for this host is followed by a longer one.
    let mut first_days = [10, 30, 90, 270].into_iter().map(SignedDuration::from_secs);
    assert!(
        engines.is_empty() || first_days.any(|first_day| trade(&engines, first_day)),
        "the engines do not trade"
    );
}

#[test]
fn example_trader_stops_when_its_number_is_too_low() {
    let Some(class_path) = class_path() else { return };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, folder) = (listener.local_addr().unwrap().port(), Folder::new());
    let settings = format!(
        "[SESSION]\nConnectionType=initiator\nBeginString=FIX.4.4\nSenderCompID=A\nTargetCompID=V\n\
         SocketConnectHost=127.0.0.1\nSocketConnectPort={port}\nHeartBtInt=30\nNonStopSession=Y\n\
         LogonTimeout=600\nCheckLatency=N\nFileLogPath=.\n"
    );
    folder.write("trader.cfg", settings);
    let venue = std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        socket.read_exact(&mut [0]).unwrap();
        let logout = "8=FIX.4.4|9=91|35=5|34=7|49=V|52=20300101-00:00:00|56=A|\
                      58=MsgSeqNum too low, expecting 99 but received 1|10=104|";
        socket.write_all(logout.replace('|', "\x01").as_bytes()).unwrap();
        socket
    });
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-cp", &class_path, "Trader", "trader.cfg"]);
    let ended = java.current_dir(folder.path()).output().unwrap();
    assert_eq!(ended.status.code(), Some(1), "{}", err(&ended));
    assert!(err(&ended).contains("Use another SenderCompID"), "{}", err(&ended));
    venue.join().unwrap();
}

#[test]
fn bench_compares_fix_with_ouch_and_quickfixj() {
    let Some(class_path) = class_path() else { return };
    let printed =
        run(EXCHANGE.command().args(["bench", "--orders", "100", "--quickfixj", &class_path]));
    for name in ["OUCH order", "FIX order", "QuickFIX/J"] {
        let row = printed.lines().find(|line| line.starts_with(name)).expect(&printed);
        assert!(row.rsplit(' ').next().unwrap().parse::<u64>().unwrap() > 0, "{printed}");
    }
}

#[test]
fn bench_measures_a_session_beside_floods() {
    let printed = run(EXCHANGE.command().args(["bench", "--orders", "100", "--flood"]));
    for (name, count) in [("alone", 1), ("beside a flood", 3)] {
        let rows = printed.lines().filter(|line| line.starts_with(name));
        let medians = rows.map(|row| row.split_whitespace().nth_back(3).unwrap().parse::<f64>());
        assert_eq!(medians.flatten().filter(|&micros| micros > 0.0).count(), count, "{printed}");
    }
}
