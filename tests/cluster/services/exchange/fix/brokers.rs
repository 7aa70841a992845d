//! QuickFIX/J, QuickFIX/Go and QuickFIX C++ each act as the router's venue, while leaders and gateways
//! are killed. Each runs inside a relay program, so that one piece of code here is the venue's logic.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex};

use super::engines::{Engine, cpp, go, java};
use super::firm::{Firm, order};
use super::value;
use super::venue::{Process, wait_until};
use crate::group::STEADY;

/// It fills each order at once, in two parts.
#[derive(Default)]
struct Broker {
    position: i64,
    orders: BTreeSet<String>,
    /// While it is set, the reports wait here.
    withheld: Option<Vec<String>>,
    is_logged_on: bool,
    faults: Vec<String>,
    transcript: Vec<String>,
}

impl Broker {
    /// Returns the messages to send.
    fn handle(&mut self, line: &str) -> Vec<String> {
        self.transcript.push(line.to_owned());
        let (word, message) = line.split_once(' ').unwrap_or((line, ""));
        let field = |tag| value(message, tag).unwrap_or_default();
        let start = format!("35=8|37=1|11={}|55=ACME|54={}|6=10", field("11"), field("54"));
        let mut reports = Vec::new();
        match (word, field("35")) {
            ("logon" | "logout", _) => self.is_logged_on = word == "logon",
            (_, "3" | "j") => self.faults.push(format!("a reject: {line}")),
            (_, "A") if field("141") == "Y" => self.faults.push(format!("a reset: {line}")),
            ("in", "D") if !self.orders.insert(field("11").to_owned()) => {
                self.faults.push(format!("an order came twice: {line}"));
            }
            ("in", "D") => {
                let shares: i64 = field("38").parse().unwrap();
                self.position += if field("54") == "1" { shares } else { -shares };
                for (status, filled) in [(1, 1), (2, shares)] {
                    let id = format!("17={}-{status}", field("11"));
                    reports.push(format!(
                        "{start}|{id}|150=F|39={status}|14={filled}|151={}",
                        shares - filled
                    ));
                }
            }
            // The status of a known order would hide a fill that the session layer has lost.
            ("in", "H") if !self.orders.contains(field("11")) => {
                reports.push(format!("{start}|17=0|150=I|39=8|14=0|151=0"));
            }
            _ => {}
        }
        if let Some(withheld) = &mut self.withheld {
            withheld.append(&mut reports);
        }
        reports
    }
}

struct Running {
    _process: Process,
    shared: Arc<Mutex<(Broker, ChildStdin)>>,
}

impl Running {
    fn start(engine: &Engine, firm: &Firm, address: &str) -> Self {
        let (host, port) = address.split_once(':').unwrap();
        // The engine's day starts an hour ago, so that it does not end during the test.
        let start =
            (jiff::Timestamp::now() - jiff::SignedDuration::from_hours(1)).strftime("%H:%M");
        let settings = format!(
            "[DEFAULT]\nConnectionType=acceptor\nSocketAcceptAddress={host}\nSocketAcceptHost={host}\n\
             SocketAcceptPort={port}\nStartTime={start}:30\nEndTime={start}:00\nFileLogPath=.\n\
             [SESSION]\nBeginString=FIX.4.4\nSenderCompID=BROKER\nTargetCompID=VENUE\n{}\n",
            engine.settings
        );
        fs::write(firm.group.path().join("broker.cfg"), settings).unwrap();
        let mut relay = Command::new(&engine.command[0]);
        relay.args(&engine.command[1..]).arg("broker.cfg").current_dir(firm.group.path());
        let mut process =
            Process(relay.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let shared = Arc::new(Mutex::new((Broker::default(), process.0.stdin.take().unwrap())));
        let (output, running) =
            (BufReader::new(process.0.stdout.take().unwrap()), Arc::clone(&shared));
        let (sender, lines) = std::sync::mpsc::channel();
        // The relay must never wait for its output to be read.
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        std::thread::spawn(move || {
            for line in lines {
                let (broker, input) = &mut *running.lock().unwrap();
                broker.handle(&line).iter().for_each(|it| drop(writeln!(input, "{it}")));
            }
        });
        Self { _process: process, shared }
    }

    fn with<R>(&self, call: impl FnOnce(&mut Broker) -> R) -> R {
        call(&mut self.shared.lock().unwrap().0)
    }

    fn release(&self) {
        let (broker, input) = &mut *self.shared.lock().unwrap();
        broker.withheld.take().unwrap().iter().for_each(|it| writeln!(input, "{it}").unwrap());
    }

    /// Sends orders until the venue has had some more.
    fn trade(&self, firm: &Firm) {
        let before = self.with(|it| it.orders.len());
        wait_until("more orders", || {
            send_orders(firm);
            self.with(|it| it.orders.len()) >= before + 20
        });
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let (true, Ok(shared)) = (std::thread::panicking(), self.shared.lock()) {
            let transcript = &shared.0.transcript;
            println!("{}", transcript[transcript.len().saturating_sub(200)..].join("\n"));
        }
    }
}

/// During an outage, the orders may be refused.
fn send_orders(firm: &Firm) {
    firm.run(&["send"], &(order("Buy", 7) + &order("Sell", 4)).repeat(10));
}

fn kill_leader(firm: &mut Firm) -> usize {
    let statuses = firm.group.wait_until("all nodes can vote", |all| {
        all.iter().all(|it| it["standing"] == "voter")
            && all.iter().any(|it| it["role"] == "leader")
    });
    let leader = statuses.iter().position(|it| it["role"] == "leader").unwrap();
    firm.group.kill(leader);
    leader
}

fn positions_agree_through_kills(engine: Option<Engine>, keys: &str) {
    let Some(engine) = engine else { return };
    let mut firm = Firm::open(3, STEADY, "");
    let address = firm.group.free_address();
    firm.cluster_timeout_s = 3;
    firm.configure(&format!(
        "connect = '{address}'\nreconnect_max_s = 1\norder_age_max_ms = 2000\n{keys}"
    ));
    wait_until("the limit", || firm.try_limit(1_000_000));
    let (broker, first) = (Running::start(&engine, &firm, &address), firm.gateway("first"));
    firm.wait_for_event("first", "Q-1540", "BROKER");
    broker.trade(&firm);

    let leader = kill_leader(&mut firm);
    broker.trade(&firm);
    firm.start_node(leader);

    // Only a resend can bring these fills, and the orders after the kill are written by no gateway.
    broker.with(|it| it.withheld = Some(Vec::new()));
    broker.trade(&firm);
    drop(first);
    broker.release();
    send_orders(&firm);
    let second = firm.gateway("second");
    kill_leader(&mut firm);
    broker.trade(&firm);

    // The venue closes after its answer to this Logout.
    wait_until("a Logout", || firm.run(&["fix", "logout", "venue"], "").is_some());
    send_orders(&firm);
    broker.trade(&firm);

    let _third = firm.gateway("third");
    send_orders(&firm);
    drop(second);
    broker.trade(&firm);
    wait_until("equal positions", || firm.book() == Some([broker.with(|it| it.position), 0, 0]));
    broker.with(|it| {
        assert_eq!(it.faults, [""; 0]);
        assert!(it.position > 0);
        let is_request = |line: &String| line.starts_with("in") && line.contains("|35=2|");
        // `NextExpectedMsgSeqNum` takes the place of a ResendRequest.
        assert!(keys.contains("next_expected") || it.transcript.iter().any(is_request));
    });
}

/// `QUORATE_FIX_VENUE` selects another engine than QuickFIX/Go.
#[test]
fn router_agrees_with_a_stock_engine() {
    let (engine, keys) = match std::env::var("QUORATE_FIX_VENUE").as_deref().unwrap_or("go") {
        "go" => (go(), ""),
        "cpp" => (cpp(), ""),
        "java" => (java("java", ""), ""),
        "java-789" => (java("java", "EnableNextExpectedMsgSeqNum=Y"), "send_next_expected = true"),
        other => panic!("QUORATE_FIX_VENUE is {other}; expected go, cpp, java or java-789"),
    };
    positions_agree_through_kills(engine, keys);
}
