//! `trace`, `slow`, `log`, `drive` and `report` in a user's program.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::group::{Group, PATIENCE, err, out};
use crate::services::example::{Example, LEDGER};

const DEALS: Example = Example("test_deals");
const TICKETS: Example = Example("test_tickets");

/// Runs a program in the cluster's folder, and returns all that it prints.
pub(super) fn printed(mut program: Command, group: &Group, line: &str) -> String {
    let output = program.args(line.split(' ')).current_dir(group.path()).output().unwrap();
    out(&output) + &err(&output)
}

pub(super) fn log_tool() -> Command {
    let mut tool = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    tool.arg("--hurry");
    tool
}

/// Waits until `print` returns these parts in this order.
#[track_caller]
pub(super) fn shows(parts: &[&str], print: impl Fn() -> String) -> String {
    let began = Instant::now();
    loop {
        let text = print();
        if parts.iter().try_fold(&*text, |rest, part| Some(rest.split_once(part)?.1)).is_some() {
            return text;
        }
        assert!(began.elapsed() < PATIENCE, "{parts:?} is not in:\n{text}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Runs `drive`, requires these numbers of applied and rejected commands, and returns its report.
#[track_caller]
pub(super) fn drive(program: Command, group: &Group, flags: &str, counts: [u64; 2]) -> Value {
    let text =
        printed(program, group, &format!("drive --json --warm-up-ms 0 --timeout 40 {flags}"));
    let report: Value = text.lines().find_map(|line| serde_json::from_str(line).ok()).expect(&text);
    let rate = &report["rates"][0];
    assert_eq!(json!([rate["applied"], rate["rejected"]]), json!(counts), "{}", report["why"]);
    report
}

#[test]
fn rejection_is_traced_and_printed_wherever_the_log_is() {
    let group = LEDGER.start(1, &[]);
    let ledger = |line: &str| printed(LEDGER.command(), &group, line);
    LEDGER.ok(&group, 0, &["send"], r#"{"Open":{"account":1,"balance":9000}}"#);
    LEDGER.ok(&group, 0, &["snapshot"], "");
    LEDGER.ok(&group, 0, &["backup", "--to", group.path().join("early").to_str().unwrap()], "");
    let commands = r#"{"Transfer":{"from":1,"to":77,"amount":4242}} {"Hold":{"account":1,"amount":555,"millis":1}}"#;
    LEDGER.run(&group, 0, &["send"], commands);
    let rejected = ["sender=quorate send", r#""amount":4242"#, "rejected", r#"{"NoAccount":77}"#];
    let live = shows(&rejected, || ledger("trace --hurry amount=4242 --config group/node-0.toml"));
    assert!(
        live.contains("replayed") && !live.contains("from=1\n"),
        "it uses the snapshot: {live}"
    );
    let hold = shows(&["reply=8445", "timer 1 fires", "call or event"], || {
        ledger("trace --hurry group/node-0 Hold")
    });
    let timer = first_entry(hold.split_once("later entry").unwrap().1);
    shows(&["timer 1 fires", "call or event"], || {
        ledger(&format!("trace --hurry group/node-0 {timer}"))
    });
    shows(&["no command from entry 1 on"], || ledger("trace --hurry group/node-0 to=4242"));

    let data = group.data(0);
    let archive = group.path().join("archive");
    let segment = "0000000000000000.qlog";
    LEDGER.ok(&group, 0, &["backup", "--to", group.path().join("backup").to_str().unwrap()], "");
    fs::create_dir(&archive).unwrap();
    fs::hard_link(data.join(segment), archive.join(segment)).unwrap();
    for place in ["backup", "archive"] {
        shows(&rejected, || ledger(&format!("trace {place} 4242")));
    }

    let continued = shows(&rejected, || ledger("trace archive =4242 --backup early"));
    assert!(
        !continued.contains("default limits") && !continued.contains("from=1\n"),
        "{continued}"
    );

    // The slice begins after the entries that hold the schema.
    let entry = first_entry(&live);
    let tool = |line: &str| printed(log_tool(), &group, line);
    tool(&format!("slice group/node-0 piece.qlog --sequence {entry}"));
    shows(&["Transfer"], || tool("dump piece.qlog"));
    fs::remove_file(group.path().join("piece.qlog.schema")).unwrap();
    assert!(!tool("dump piece.qlog").contains("Transfer"));
    shows(&["Transfer"], || ledger("log dump piece.qlog"));
    fs::create_dir_all(data.join("quarantine")).unwrap();
    fs::copy(group.path().join("piece.qlog"), data.join("quarantine/cut.qlog")).unwrap();
    shows(&["Transfer"], || tool("dump group/node-0/quarantine/cut.qlog"));
}

#[test]
fn archive_without_its_first_segment_is_decoded_with_the_schema_beside_it() {
    let small =
        ["group.segment_bytes=65536", "group.window_bytes=32768", "group.command_bytes_max=8192"];
    let mut group = LEDGER.start(1, &small);
    fs::write(group.path().join("load"), r#"{"Open":{"account":{n},"balance":999999999999}}"#)
        .unwrap();
    let load = "--config group/node-0.toml --input load --rates 20000 --seconds 0.5";
    drive(LEDGER.command(), &group, load, [10_000, 0]);
    group.stop(0);
    let archive = group.path().join("archive");
    let segment = "0000000000010000.qlog";
    fs::create_dir(&archive).unwrap();
    fs::copy(group.data(0).join(segment), archive.join(segment)).unwrap();
    let tool = |line: &str| printed(log_tool(), &group, line);
    let dump = || tool("dump archive/ --uncommitted --kind command -n 1");
    assert!(dump().contains("/archive.schema`"), "{}", dump());
    fs::write(group.path().join("archive.schema"), tool("schema group/node-0")).unwrap();
    assert!(dump().contains("balance") && !dump().contains("archive.schema"), "{}", dump());
}

#[test]
fn driven_commands_are_replayed_only_to_another_cluster() {
    let [group, other] = [(); 2].map(|()| LEDGER.start(1, &[]));
    fs::write(group.path().join("load"), "{\"Open\": {\n\"account\": {n}, \"balance\": 5}}")
        .unwrap();
    let own = "--config group/node-0.toml";
    let load = format!("{own} --input load --rates 100 --seconds 0.5 --first-id");
    drive(Command::new(env!("CARGO_BIN_EXE_quorate-bench")), &group, &format!("{load} 1"), [50, 0]);
    let report = drive(LEDGER.command(), &group, &format!("{load} 41"), [40, 10]);
    assert!(report["why"].to_string().contains(r#"{\"Exists\":41}"#), "{report}");

    shows(&["a second time"], || {
        printed(LEDGER.command(), &group, &format!("drive {own} --replay group/node-0"))
    });
    let replay =
        format!("--config {} --replay group/node-0 --speed 4x", other.nodes[0].file.display());
    drive(LEDGER.command(), &group, &replay, [90, 10]);
    assert_eq!(LEDGER.ok(&other, 0, &["query"], "90"), "5\n");

    // The first line is a whole `Transfer` in postcard.
    let bench = || Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    let load = format!("{own} --input load --rates 10 --seconds 0.1 --allow-rejections");
    for (line, counts) in [("01010203", [1, 0]), ("726177", [0, 1])] {
        fs::write(group.path().join("load"), line).unwrap();
        drive(bench(), &group, &format!("{load} --format hex"), counts);
    }
    fs::write(group.path().join("load"), r#"{"Opne":{}}"#).unwrap();
    let text = printed(bench(), &group, &format!("drive {load}"));
    assert!(text.contains("line 1") && !text.contains("replies/s"), "{text}");
}

#[test]
fn paused_followers_explain_the_tail_and_the_trace_after_a_restart() {
    let mut group = Group::start(3, "echo", &[]);
    let quorate = crate::group::quorate;
    group.settle();
    let report = std::thread::scope(|scope| {
        let flags = "--config group/node-0.toml --rates 50 --seconds 3 --out run";
        let driver = scope.spawn(|| drive(quorate(), &group, flags, [150, 0]));
        shows(&["true"], || (group.word(0, "commands_applied") > 0).to_string());
        for signal in ["STOP", "CONT"] {
            (1..3).for_each(|node| group.signal(node, signal));
            std::thread::sleep(Duration::from_secs(1));
        }
        driver.join().unwrap()
    });
    let samples = report["tail"].as_array().unwrap().iter();
    let slowest = samples.max_by_key(|it| it["latency_ns"].as_u64()).unwrap();
    assert_eq!(slowest["waited_for"], "followers 1 and 2", "{slowest}");
    printed(quorate(), &group, "report run --html run.html");
    shows(&["by cause", ">followers<", "<circle"], || {
        fs::read_to_string(group.path().join("run.html")).unwrap()
    });

    group.kill(0);
    let http = group.free_address();
    printed(quorate(), &group, "operator issue ann --role view --dir . --config group/node-0.toml");
    group.start_node_with(0, &[&format!("http.listen={http}")]);
    for line in [
        format!("slow --remote {http} --operator ann.operator"),
        format!("trace --hurry group/node-1 --entry {}", slowest["entry"]),
    ] {
        shows(&["waited", "for followers 1 and 2"], || printed(quorate(), &group, &line));
    }
}

pub(super) fn first_entry(trace: &str) -> &str {
    trace.split_once(" sequence=").unwrap().1.split(' ').next().unwrap()
}

#[test]
fn service_with_its_own_printer_is_traced_by_any_number_although_it_prints_and_panics() {
    crate::group::allow_errors!(NODE_STOPPED, SERVICE_PANICKED);
    let group = TICKETS.start(1, &[]);
    let trace = |what: &str| {
        printed(TICKETS.command(), &group, &format!("trace --hurry group/node-0 {what}"))
    };
    TICKETS.run(&group, 0, &["send"], "500\n600\n9001\n13\n0\n");
    let rejected = shows(&["rejected", "[31mseats"], || trace("seats=0"));
    assert!(!rejected.contains('\x1b'), "{rejected}");
    let story = ["buy seats=500", r#""ticket":9001"#, "noted 500", "return ticket=9001"];
    let text = shows(&story, || trace("500"));
    assert!(text.contains("guess="), "{text}");
    assert!(!shows(&story, || trace("9001")).contains("guess="));
    for id in ["ticket", "none"] {
        let mut declaring = TICKETS.command();
        declaring.env("ID", id);
        let text = printed(declaring, &group, "trace --hurry group/node-0 seats=500");
        assert_eq!(text.contains("return ticket"), id == "ticket", "{text}");
        assert!(text.contains("noted 500") && !text.contains("guess="), "{text}");
    }
    shows(&["buy seats=600"], || trace("ticket=9002"));
    shows(&["buy seats=500"], || printed(TICKETS.command(), &group, "log dump group/node-0"));

    let entry = first_entry(&text);
    TICKETS.ok(&group, 0, &["send"], entry);
    let by_value = format!("buy seats={entry}\n");
    shows(&["read as", "seats=500", "read as", &by_value], || trace(entry));
    assert!(!trace(&format!("--entry {entry}")).contains(&by_value));
    shows(&["no such command"], || printed(log_tool(), &group, "trace group/node-0 500"));

    for (what, code) in [("seats=500", 0), ("seats=13", 3)] {
        let mut fragile = TICKETS.command();
        fragile.env("FRAGILE", "1").args(["trace", "--hurry", "--json"]).arg(group.data(0));
        let output = fragile.arg(what).output().unwrap();
        let lines: Vec<Value> = out(&output).lines().map(|line| line.parse().unwrap()).collect();
        assert!(lines.last().unwrap()["text"].as_str().unwrap().contains("unlucky"), "{lines:?}");
        assert!(err(&output).contains("chatter"));
        assert_eq!(output.status.code(), Some(code));
    }
}

#[test]
fn typed_ids_are_followed_within_an_anonymous_session_and_any_value_is_found() {
    let mut group = DEALS.start(1, &[]);
    let own = r#"{"Offer":{"token":700,"price":800}} {"Amend":{"previous":700,"price":1.25}}"#;
    let others = r#"{"Offer":{"token":700,"price":2.25}} {"Take":{"maker":9001,"host":"10.1.2.3"}}
        {"Offer":{"token":800,"price":3.25}}"#;
    for commands in [own, others] {
        DEALS.ok(&group, 0, &["send"], commands);
    }
    group.stop(0);
    let trace =
        |what: &str| printed(DEALS.command(), &group, &format!("trace group/node-0 {what}"));
    let text = shows(&["Offer", "Amend", "skipped", "Take"], || trace("price=800"));
    assert!(!text.contains(":2.25") && !text.contains("guess="), "{text}");
    shows(&["Take"], || trace("10.1.2.3"));
    // A reply assigns this id, and the next entry publishes it.
    shows(&[":2.25", "Take"], || trace("deal=9003"));
    shows(&["Take"], || printed(log_tool(), &group, "trace group/node-0 deal=9003"));
    let by_id = shows(&[":3.25"], || trace("=800"));
    assert!(!by_id.contains(":700"), "an id outranks an earlier price: {by_id}");

    // Without the declaration, `token` is a usual name of a sender's id.
    let guessed = [":800", "guess=700", ":2.25"];
    shows(&guessed, || printed(log_tool(), &group, "trace group/node-0 price=800"));
    shows(&guessed, || {
        let mut undeclared = DEALS.command();
        undeclared.env("UNDECLARED", "1");
        printed(undeclared, &group, "trace group/node-0 price=800")
    });
}

#[test]
fn event_or_public_message_does_not_lead_to_another_senders_order() {
    let mut group = DEALS.start(1, &[]);
    printed(DEALS.command(), &group, "identity issue alice bob --dir . --config group/node-0.toml");
    for (name, commands) in [
        ("alice", r#"{"Book":{"token":700,"lots":11}}"#),
        ("bob", r#"{"Book":{"token":700,"lots":22}} {"Expire":{"which":700}}"#),
        ("alice", r#"{"Expire":{"which":700}}"#),
    ] {
        let credential = group.path().join(format!("{name}.credential"));
        DEALS.ok(&group, 0, &["send", "--credential", credential.to_str().unwrap()], commands);
    }
    group.stop(0);
    for program in [DEALS.command(), log_tool()] {
        let text = printed(program, &group, "trace group/node-0 token=700 --sender alice");
        let later: Vec<_> = text.split("later entry").skip(1).collect();
        assert!(later.len() == 2 && !text.contains(r#""lots":22"#), "{text}");
        assert!(later[0].contains("guess=700") && later[0].contains("sender=bob"), "{text}");
        assert!(!later[1].contains("guess") && later[1].contains("sender=alice"), "{text}");
    }
}

#[test]
fn assigned_id_leads_to_its_own_order_across_a_snapshot_and_a_restore() {
    crate::group::allow_forked_histories();
    let mut group = DEALS.start(1, &[]);
    let run = |group: &Group, line: &str| {
        printed(DEALS.command(), group, &format!("{line} --config group/node-0.toml"))
    };
    let send = |group: &Group, name: &str, commands: &str| {
        let credential = group.path().join(format!("{name}.credential"));
        DEALS.ok(group, 0, &["send", "--credential", credential.to_str().unwrap()], commands);
    };
    run(&group, "identity issue alice bob --dir .");
    fs::create_dir(group.path().join("backups")).unwrap();
    send(&group, "alice", r#"{"Offer":{"token":700,"price":1.25}}"#);
    run(&group, "backup --to backups/kept");
    send(&group, "bob", &r#"{"Counter":{"maker":9001,"token":1}} "#.repeat(30));
    run(&group, "backup --to backups/undone");
    group.stop(0);
    run(&group, "recover --from backups/kept --yes");
    DEALS.start_node(&mut group, 0);
    send(&group, "bob", r#"{"Offer":{"token":2,"price":3}}"#);
    DEALS.ok(&group, 0, &["snapshot"], "");
    let counter = r#"{"Counter":{"maker":9001,"token":800}} {"Amend":{"previous":800,"price":2}}"#;
    send(&group, "bob", counter);
    group.stop(0);
    for line in ["trace =9001", "trace =9001 --backup backups"] {
        let text = run(&group, line);
        assert!(text.contains("Offer") && text.contains(r#""token":800"#), "{text}");
        assert!(!text.contains("Amend") && !text.contains(r#""token":1}"#), "{text}");
    }
    assert!(run(&group, "trace =9001 --backup backups/undone").contains("ends in another history"));
}

#[test]
fn restore_hides_undone_waits_and_its_copy_is_not_replayed_to_the_origin() {
    crate::group::allow_forked_histories();
    let mut group = TICKETS.start(1, &[]);
    let run = |group: &Group, line: &str| printed(TICKETS.command(), group, line);
    let slow =
        |group: &Group, path: &str| run(group, &format!("slow {path} --over 30 -n 99 --json"));
    TICKETS.ok(&group, 0, &["send"], "77");
    let backup = group.path().join("backup");
    let backup = backup.to_str().unwrap();
    TICKETS.ok(&group, 0, &["backup", "--to", backup], "");
    TICKETS.ok(&group, 0, &["send"], "77");
    let text = shows(&["later entry"], || run(&group, "trace --hurry group/node-0 seats=77"));
    let entries = [&text, text.split_once("later entry").unwrap().1].map(first_entry);
    let [kept, undone] = entries.map(|entry| format!(r#""last":{entry},"#));
    shows(&[&undone], || slow(&group, "group"));

    let copy = TICKETS.found(1, &[]);
    TICKETS.ok(&copy, 0, &["recover", "--from", backup, "--as-new-cluster", "--yes"], "");
    let replay = format!("drive --config group/node-0.toml --replay {}", copy.data(0).display());
    shows(&["a second time", "--sequence"], || run(&group, &replay));

    let ledger = LEDGER.start(1, &[]);
    let replay = format!("drive --config {} --replay backup", ledger.nodes[0].file.display());
    shows(&["tickets", "but the cluster runs"], || printed(LEDGER.command(), &group, &replay));

    group.stop(0);
    TICKETS.ok(&group, 0, &["recover", "--from", backup, "--to-entry", entries[0], "--yes"], "");
    let listed = slow(&group, "group");
    assert!(listed.contains(&kept) && !listed.contains(&undone), "{listed}");
    assert!(slow(&group, "group/node-0/.set-aside-1").contains(&undone));
}
