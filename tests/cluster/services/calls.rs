//! Calls to another system: the example `payouts` and a bank that records what it is asked.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use crate::group::polling::wait;
use crate::group::{Group, SMALL, STEADY};
use crate::services::example::{Example, LEDGER};
use crate::services::tools::shows;

const PAYOUTS: Example = Example("payouts");
/// As in the example.
const CONCURRENCY: usize = 8;
/// The bank closes the connection for this account, and never answers for the next.
const BROKEN: u64 = 100;
const SILENT: u64 = 101;

#[derive(Clone, Debug)]
struct Asked {
    key: String,
    account: u64,
    id: u64,
}

struct Bank {
    address: SocketAddr,
    asked: Arc<Mutex<Vec<Asked>>>,
    /// The number of payments that the test has sent. Their ids count from 1.
    sent: u64,
}

impl Bank {
    fn open(delay: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, asked) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(Vec::new())));
        let record = Arc::clone(&asked);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let record = Arc::clone(&record);
                thread::spawn(move || Self::serve(&stream, &record, delay));
            }
        });
        Self { address, asked, sent: 0 }
    }

    fn serve(mut stream: &TcpStream, record: &Mutex<Vec<Asked>>, delay: Duration) -> Option<()> {
        let mut lines = BufReader::new(stream).lines();
        let line = lines.next()?.ok()?;
        let mut words = line.split(' ');
        let key = words.next()?.to_owned();
        let (account, id) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        record.lock().unwrap().push(Asked { key, account, id });
        thread::sleep(delay);
        match account {
            BROKEN => None,
            SILENT => lines.next().map(drop),
            _ => stream.write_all(b"paid\n").ok(),
        }
    }

    fn asked(&self) -> Vec<Asked> {
        self.asked.lock().unwrap().clone()
    }

    fn start_node(&self, group: &mut Group, node: usize) {
        let mut command = PAYOUTS.command();
        command.env("BANK", self.address.to_string());
        group.start_node_as(node, command, &[]);
    }

    fn cluster(&self, nodes: u16, set: &[&str]) -> Group {
        let mut group = PAYOUTS.found(nodes, set);
        (0..nodes.into()).for_each(|node| self.start_node(&mut group, node));
        group
    }

    /// Sends a payment for each account, and waits until the bank is asked for the first.
    fn pay(&mut self, group: &Group, accounts: impl Iterator<Item = u64>) {
        let first = self.sent + 1;
        let lines: Vec<_> = (first..)
            .zip(accounts)
            .map(|(id, account)| {
                format!(r#"{{"Pay":{{"id":{id},"account":{account},"cents":5}}}}"#)
            })
            .collect();
        self.sent += lines.len() as u64;
        PAYOUTS.ok(group, 0, &["send", "--timeout", "40"], &lines.join("\n"));
        wait("the bank is asked", || self.asked().iter().any(|asked| asked.id == first));
    }

    fn statuses(&self, group: &Group) -> Vec<String> {
        let ids: Vec<_> = (1..=self.sent).map(|id| id.to_string()).collect();
        let answers = PAYOUTS.ok(group, 0, &["query"], &ids.join("\n"));
        answers.lines().map(str::to_owned).collect()
    }

    /// Checks that each payment has one key of its own, and that each account's are in order.
    fn assert_keys_and_order(&self) {
        let (mut keys, mut newest) = (BTreeMap::new(), BTreeMap::new());
        for Asked { key, account, id } in self.asked() {
            assert_eq!(*keys.entry(id).or_insert_with(|| key.clone()), key, "payment {id}");
            assert!(newest.insert(account, id) <= Some(id), "payment {id} is late");
        }
        assert_eq!(keys.values().collect::<BTreeSet<_>>().len() as u64, self.sent);
    }
}

fn leader(group: &mut Group) -> usize {
    let leads = |status: &serde_json::Value| status["role"] == "leader" && status["quorum"] == true;
    let statuses = group.wait_until("all follow one leader", |all| {
        all.iter().any(leads) && all.iter().all(|it| it["role"] == "follower" || leads(it))
    });
    group.runs().nth(statuses.iter().position(leads).unwrap()).unwrap()
}

fn wait_for_waiting(group: &mut Group, events: u64) {
    group.wait_until("the calls are finished", |all| {
        all.iter().any(|it| it["role"] == "leader" && it["words"]["events_waiting"] == events)
    });
}

#[test]
fn orderly_changes_of_leader_repeat_no_call() {
    let mut bank = Bank::open(Duration::from_millis(200));
    let mut group = bank.cluster(3, SMALL);
    for change in ["step-down", "signal", "restart", "stop"] {
        let old = leader(&mut group);
        bank.pay(&group, (0..32).map(|index| index % 12));
        match change {
            "step-down" => _ = PAYOUTS.ok(&group, old, &["step-down", "--wait", "40"], ""),
            "signal" => {
                group.signal(old, "TERM");
                assert!(group.wait_end(old).success());
                bank.start_node(&mut group, old);
            }
            "restart" => _ = PAYOUTS.ok(&group, old, &["restart", "--cluster"], ""),
            _ => {
                PAYOUTS.ok(&group, old, &["stop", "--cluster"], "");
                (0..3).for_each(|node| assert!(group.wait_end(node).success()));
                (0..3).for_each(|node| bank.start_node(&mut group, node));
            }
        }
        leader(&mut group);
        wait(change, || bank.statuses(&group).iter().all(|status| status == r#""Paid""#));
        assert_eq!(bank.asked().len() as u64, bank.sent, "after {change}");
    }
    bank.assert_keys_and_order();
}

#[test]
fn crash_or_lost_quorum_repeats_only_the_calls_under_way_and_with_their_keys() {
    let mut bank = Bank::open(Duration::from_millis(20));
    let mut group = bank.cluster(3, &[SMALL, STEADY].concat());
    let old = leader(&mut group);
    // These stay unfinished for long, ahead of all the others.
    bank.pay(&group, [SILENT; 20].into_iter());
    bank.pay(&group, (0..200).map(|index| index % 12));
    wait("most are paid", || bank.asked().len() > 150);
    group.kill(old);
    bank.start_node(&mut group, old);

    let old = leader(&mut group);
    bank.pay(&group, (0..200).map(|index| index % 12));
    let others = || (0..3).filter(move |node| *node != old);
    others().for_each(|node| group.signal(node, "STOP"));
    wait("the leader gives up", || group.status(old).is_some_and(|it| it["role"] != "leader"));
    others().for_each(|node| group.signal(node, "CONT"));
    leader(&mut group);

    wait("all are paid", || bank.statuses(&group)[20..].iter().all(|it| it == r#""Paid""#));
    assert_eq!(bank.statuses(&group)[19], r#""Pending""#);
    let made = bank.asked().iter().filter(|asked| asked.account != SILENT).count();
    assert!(made - 400 <= group.term() as usize * CONCURRENCY, "{made} calls");
    bank.asked.lock().unwrap().retain(|asked| asked.account != SILENT);
    bank.sent = 400;
    bank.assert_keys_and_order();
}

#[test]
fn calls_after_a_restore_wait_for_the_operator_and_keep_their_order() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(CALLS_HELD, CALL_RESULT_REJECTED);
    let mut bank = Bank::open(Duration::ZERO);
    let mut group = bank.cluster(1, SMALL);
    leader(&mut group);
    // A backup needs a committed entry, and a node leads before it has one.
    group.settle();
    group.stop(0);
    let backup = group.path().join("backup");
    let backup = backup.to_str().unwrap();
    PAYOUTS.ok(&group, 0, &["backup", "--to", backup], "");
    let plan = PAYOUTS.ok(&group, 0, &["recover", "--from", backup, "--yes"], "");
    assert!(plan.contains("any calls to other systems"), "{plan}");
    bank.start_node(&mut group, 0);
    let payments =
        [1, 2, 3, 4].map(|id| format!(r#"{{"Pay":{{"id":{id},"account":7,"cents":5}}}}"#));
    PAYOUTS.ok(&group, 0, &["send", "--timeout", "40"], &payments.join("\n"));
    bank.sent = 4;

    let calls =
        |group: &Group, words: &[&str]| PAYOUTS.ok(group, 0, &[&["calls"], words].concat(), "");
    assert_eq!(calls(&group, &["list"]).matches(" held ").count(), 4);
    assert_eq!(calls(&group, &["release", "3"]), "released 1 call\n");
    group.wait_for_event(0, "Q-1513");
    wait("the status shows the hold", || {
        PAYOUTS.ok(&group, 0, &["status"], "").contains("calls_held   3 held")
    });
    assert!(bank.asked().is_empty());
    let wrong = PAYOUTS.run(&group, 0, &["calls", "answer", "1", &payments[0]], "");
    assert!(String::from_utf8_lossy(&wrong.stderr).contains("rejected"), "{wrong:?}");
    calls(&group, &["answer", "1", r#"{"Settle":{"id":1,"status":"Declined"}}"#]);
    assert_eq!(calls(&group, &["drop", "1-3"]), "dropped 1 call\n");
    wait_for_waiting(&mut group, 1);
    calls(&group, &["release", "--all"]);
    bank.pay(&group, [7].into_iter());
    assert_eq!(bank.asked().iter().map(|asked| asked.id).collect::<Vec<_>>(), [3, 4, 5]);
    assert_eq!(bank.statuses(&group)[..3], [r#""Declined""#, r#""Pending""#, r#""Paid""#]);

    let directory = format!("--set=node.data_dir={backup}");
    let dump = PAYOUTS.command().args(["replay", &directory, "--dump=payments"]).output().unwrap();
    assert!(dump.status.success(), "a backup needs no configuration: {dump:?}");
}

/// Also follows the guide.
#[test]
fn failing_call_is_given_up_and_holds_back_only_its_own_account() {
    let page = include_str!("../../../docs/how-to/call-another-system.md");
    let example = include_str!("../../../tools/examples/payouts.rs");
    for block in page.split("```rust,ignore\n").skip(1) {
        let block = block.split("```").next().unwrap();
        assert!(example.contains(block), "the example lacks:\n{block}");
    }
    let mut bank = Bank::open(Duration::ZERO);
    let mut group = bank.cluster(1, SMALL);
    leader(&mut group);
    bank.pay(&group, [BROKEN, BROKEN, 7].into_iter());
    wait("all are settled", || !bank.statuses(&group).contains(&r#""Pending""#.to_owned()));
    let unknown = r#"{"Unknown":"the bank answered \"\""}"#;
    assert_eq!(bank.statuses(&group), [unknown, unknown, r#""Paid""#]);
    let ids: Vec<_> = bank.asked().iter().map(|asked| asked.id).filter(|id| *id != 3).collect();
    assert_eq!(ids, [1, 1, 1, 1, 2, 2, 2, 2]);
    assert_ne!(bank.asked().last().unwrap().id, 3);
    bank.assert_keys_and_order();
    wait_for_waiting(&mut group, 0);
    assert_eq!((group.word(0, "event_failures"), group.word(0, "calls_given_up")), (8, 2));
    let forged = r#"{"Settle":{"id":1,"status":"Paid"}}"#;
    assert!(!PAYOUTS.run(&group, 0, &["send"], forged).status.success());
}

#[test]
fn step_down_prints_no_line_twice_for_a_slow_reader() {
    const EVENTS: usize = 100;
    let (mut group, numbers) = (LEDGER.found(3, SMALL), Arc::new(Mutex::new(Vec::new())));
    for node in 0..3 {
        let ((reader, writer), numbers) = (std::io::pipe().unwrap(), Arc::clone(&numbers));
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$0" "$@" >&0"#]).arg(LEDGER.path()).stdin(writer);
        group.start_node_as(node, command, &[]);
        thread::spawn(move || {
            for line in BufReader::with_capacity(1, reader).lines().map_while(Result::ok) {
                let number: usize = line.split(' ').next().unwrap().parse().unwrap();
                numbers.lock().unwrap().push(number);
                thread::sleep(Duration::from_millis(if number < 90 { 40 } else { 0 }));
            }
        });
    }
    let old = leader(&mut group);
    let hold = concat!(r#"{"Hold":{"account":7,"amount":0,"millis":0}}"#, "\n");
    let input = format!("{}\n{}", r#"{"Open":{"account":7,"balance":1}}"#, hold.repeat(EVENTS));
    LEDGER.ok(&group, old, &["send", "--timeout", "40"], &input);
    LEDGER.ok(&group, old, &["step-down", "--wait", "40"], "");
    group.wait_until("all are read", |all| all[0]["words"]["events_acknowledged"] == EVENTS);
    wait("the last is counted", || numbers.lock().unwrap().len() >= EVENTS);
    let mut numbers = numbers.lock().unwrap().clone();
    numbers.sort_unstable();
    assert_eq!(numbers, (1..=EVENTS).collect::<Vec<_>>());
}

#[test]
fn trace_follows_a_call_to_its_result() {
    let mut bank = Bank::open(Duration::ZERO);
    let group = bank.cluster(1, &[]);
    bank.pay(&group, [7, 8].into_iter());
    let story = ["call or event", "the result of call 2", r#"{"id":2,"status":"Paid"}"#];
    let text = shows(&story, || PAYOUTS.ok(&group, 0, &["trace", "--hurry", "account=8"], ""));
    assert!(!text.contains(r#""id":1"#), "{text}");
}
