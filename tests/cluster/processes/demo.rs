//! `quorate demo` as a process: every variant ends with logs that agree, and nothing of it is left behind.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Output, Stdio};
use std::time::{Duration, Instant};

use crate::group::{Folder, PATIENCE, err, market_data, out, quorate, quorate_at, send_signal};
use quorate::io::memory::hot_tier::MEMORY_DIRECTORY;
use serde_json::Value;

/// A demo whose temporary folder is one of its own.
struct Demo {
    folder: Folder,
    process: Child,
}

impl Demo {
    fn start(args: &[&str]) -> Self {
        let folder = Folder::new();
        let mut command = quorate();
        command.arg("demo").args(args).env("TMPDIR", folder.path());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let process = command.spawn().unwrap();
        Self { folder, process }
    }
    fn wait(self) -> (Output, u32, Folder) {
        let process = self.process.id();
        (self.process.wait_with_output().unwrap(), process, self.folder)
    }
}

/// Runs a demo to its end, and looks for what it leaves behind.
fn demo(args: &[&str]) -> Output {
    let (output, process, folder) = Demo::start(args).wait();
    assert_nothing_left(process, folder.path());
    output
}

fn assert_nothing_left(process: u32, folder: &Path) {
    let left: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(left.is_empty(), "{left:?}");
    assert_eq!(memory_of(process), None);
    assert_eq!(nodes_of(process), [0; 0]);
}

/// Its folder in memory, if there is one.
fn memory_of(process: u32) -> Option<PathBuf> {
    let name = format!("quorate-demo-{process}-");
    let entries = fs::read_dir(MEMORY_DIRECTORY).into_iter().flatten();
    entries
        .map(|entry| entry.unwrap())
        .find(|entry| entry.file_name().to_string_lossy().starts_with(&name))
        .map(|entry| entry.path())
}

/// Processes of its nodes.
fn nodes_of(process: u32) -> Vec<u32> {
    let mark = format!("\0--with-parent\0{process}\0");
    let processes = fs::read_dir("/proc").unwrap().filter_map(Result::ok);
    processes
        .filter_map(|entry| entry.file_name().to_string_lossy().parse().ok())
        .filter(|id| {
            let line = fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
            String::from_utf8_lossy(&line).contains(&mark)
        })
        .collect()
}

fn report(output: &Output) -> Value {
    assert_eq!(output.status.code(), Some(0), "{}\n{}", out(output), err(output));
    serde_json::from_str(out(output).lines().last().unwrap()).unwrap()
}

/// Runs a demo that must end well; returns its report.
fn good(args: &[&str]) -> Value {
    let report = report(&demo(&[args, &["--json"]].concat()));
    assert_eq!(report["agree"], true, "{report}");
    for none in ["lost", "duplicated", "unknown"] {
        assert_eq!(report[none], 0, "{report}");
    }
    assert_eq!(report["acknowledged"], report["commands"], "{report}");
    report
}

#[test]
fn demo_of_the_book_agrees() {
    let report = good(&["--commands", "2000"]);
    assert_eq!((&report["commands"], &report["nodes"]), (&2000.into(), &3.into()));
    assert_eq!((&report["service"], &report["durability"]), (&"book".into(), &"disk".into()));
    assert_eq!(report["latency_us"]["count"], 2000);
    assert!(report["latency_us"]["p99"].as_f64() >= report["latency_us"]["p50"].as_f64());
    let singles = report["one_at_a_time_us"]["count"].as_u64().unwrap();
    assert!((1..=1000).contains(&singles), "{report}");
    assert_eq!(report["in_flight"], 8192);
}

#[test]
fn demo_agrees_although_the_last_nodes_to_stop_elect_a_leader() {
    if !crate::programs::installed("strace") {
        return;
    }
    let folder = Folder::new();
    // This delays each of the demo's admin requests, as a busy host does.
    let output = quorate_at(Path::new("strace"))
        .args(["-qq", "-o/dev/null", "-etrace=connect", "-einject=connect:delay_enter=700000"])
        .arg(quorate().get_program())
        .args(["demo", "--commands", "50", "--json"])
        .env("TMPDIR", folder.path())
        .output()
        .unwrap();
    if err(&output).contains("ptrace(") {
        return println!("SKIPPED: this user may not trace a process");
    }
    let report = report(&output);
    assert!(report["agree"] == true && report["sequence"].as_u64() > Some(50), "{report}");
}

#[test]
fn demo_explains_its_figures_and_ends_with_the_next_command() {
    let output = demo(&["--commands", "100", "--nodes", "1", "--durability", "disk/disk"]);
    let text = out(&output);
    assert_eq!(output.status.code(), Some(0), "{text}\n{}", err(&output));
    assert!(text.contains("durability   disk/disk\n"), "{text}");
    assert!(text.contains(" sent one at a time.\n"), "{text}");
    assert!(!text.contains("p99"), "100 commands are too few for that percentile: {text}");
    let is_optimised = env!("QUORATE_OPT_LEVEL") != "0";
    assert_eq!(text.contains("timings mean nothing"), !is_optimised, "{text}");
    let next = if is_optimised { " demo --kill-leader\n" } else { " --release -- demo\n" };
    assert!(text.ends_with(next), "{text}");
}

#[test]
fn demo_by_unicast_agrees() {
    let report = good(&["--commands", "2000", "--transport", "unicast"]);
    assert_eq!(report["transport"], "unicast");
}

#[test]
fn demo_by_multicast_agrees_where_the_host_has_it() {
    let report = good(&["--commands", "2000", "--transport", "auto"]);
    if report["transport"] == "unicast" {
        println!("SKIPPED: this host delivers no multicast on loopback");
        return;
    }
    let report = good(&["--commands", "2000", "--transport", "multicast"]);
    assert_eq!(report["transport"], "multicast");
}

#[test]
fn demo_with_loss_duplicates_and_reordering_agrees() {
    let faults = ["--loss", "0.05", "--duplicate", "0.02", "--reorder-ms", "20"];
    let report = good(&[&["--commands", "600", "--seed", "7"][..], &faults].concat());
    assert!(report["repairs"].as_u64() > Some(0), "{report}");
    assert_eq!(report["seed"], 7);
}

#[test]
fn demo_of_the_other_services_agrees() {
    good(&["--commands", "2000", "--service", "echo", "--payload", "1000"]);
    good(&["--commands", "2000", "--service", "sequencer", "--durability", "memory"]);
}

#[test]
fn demo_of_one_and_of_five_nodes_agrees() {
    assert_eq!(good(&["--commands", "2000", "--nodes", "1"])["nodes"], 1);
    assert_eq!(good(&["--commands", "1000", "--nodes", "5"])["nodes"], 5);
}

#[test]
fn demo_at_a_rate_does_not_exceed_it() {
    let report = good(&["--commands", "400", "--rate", "400"]);
    let rate = report["per_second"].as_u64().unwrap();
    assert!((1..=480).contains(&rate), "{report}");
    assert_eq!(report["one_at_a_time_us"]["count"], 0, "{report}");
}

#[test]
fn demo_of_the_exchanges_messages_agrees() {
    let Some(messages) = market_data("AAPL_2012-06-21_message_10.csv") else {
        println!("SKIPPED: no market data (set QUORATE_DATA)");
        return;
    };
    let report = good(&["--input", messages.to_str().unwrap()]);
    let lines = fs::read_to_string(messages).unwrap().lines().count();
    assert_eq!(report["commands"], lines);
}

/// Runs a demo that kills leaders; every kill must have been an outage that the client got over.
fn killing(kills: usize, args: &[&str]) {
    let number = kills.to_string();
    let report = good(&[&["--kill-leader", "--kills", &number][..], args].concat());
    let outages = report["outages_ms"].as_array().unwrap();
    assert_eq!(outages.len(), kills, "{report}");
    assert!(outages.iter().all(|ms| ms.as_f64() > Some(0.0)), "{report}");
    // Term start, first setting and session, and one more term for each kill.
    let commands = report["commands"].as_u64().unwrap();
    assert!(report["sequence"].as_u64().unwrap() >= commands + 2 + kills as u64, "{report}");
}

#[test]
fn demo_that_kills_its_leaders_loses_and_doubles_nothing() {
    killing(3, &["--commands", "1500"]);
    killing(2, &["--durability", "memory", "--service", "sequencer", "--rate", "400"]);
}

#[test]
fn demo_that_kills_its_leaders_at_full_speed_and_on_a_bad_network_agrees() {
    killing(2, &["--rate", "0", "--service", "echo"]);
    let faults = ["--loss", "0.02", "--duplicate", "0.02", "--reorder-ms", "5"];
    killing(2, &[&["--rate", "200"][..], &faults].concat());
}

#[test]
fn the_exchanges_messages_outlive_killed_leaders() {
    let Some(messages) = market_data("AAPL_2012-06-21_message_10.csv") else {
        println!("SKIPPED: no market data (set QUORATE_DATA)");
        return;
    };
    let input = messages.to_str().unwrap();
    let report = good(&["--input", input, "--rate", "50", "--kill-leader", "--kills", "2"]);
    assert_eq!(report["commands"], fs::read_to_string(&messages).unwrap().lines().count());
    assert!(!report["outages_ms"].as_array().unwrap().is_empty(), "{report}");
}

#[test]
fn demo_names_what_is_wrong_with_its_input() {
    let folder = Folder::new();
    let missing = demo(&["--input", "/no/such/orders.csv"]);
    assert_eq!(missing.status.code(), Some(2));
    assert!(err(&missing).contains("/no/such/orders.csv"), "{}", err(&missing));

    let text = "34200.004241176,1,16113575,18,5853300,1\n34200.1,1,16113576,many,5853300,1\n";
    let file = folder.write("orders.csv", text);
    let wrong = demo(&["--input", file.to_str().unwrap()]);
    assert_eq!(wrong.status.code(), Some(2), "{}", err(&wrong));
    let named = format!("{}: line 2, column 20: expected a size", file.display());
    assert!(err(&wrong).contains(&named), "{}", err(&wrong));

    for wrong in [
        &["--transport", "pigeon"][..],
        &["--nodes", "0"],
        &["--service", "boook"],
        &["--loss", "2"],
        &["--kills", "0", "--kill-leader"],
        &["--payload", "9999999", "--service", "echo"],
        &["--colour"],
    ] {
        let output = demo(wrong);
        assert_eq!(output.status.code(), Some(2), "{wrong:?}: {}", err(&output));
        assert!(err(&output).contains(wrong[1.min(wrong.len() - 1)]), "{}", err(&output));
    }
}

#[test]
fn demo_keeps_its_folder_when_asked() {
    let kept = Folder::new();
    let keep = kept.path().join("kept");
    good(&["--commands", "50", "--keep", keep.to_str().unwrap()]);
    let config = keep.join("node-0.toml");
    let tail = quorate().args(["tail", "--no-follow", "--config"]).arg(config).output().unwrap();
    assert!(out(&tail).lines().count() >= 50, "{}", err(&tail));
}

/// Waits until a demo that never ends by itself is at work.
fn at_work(demo: &mut Demo) {
    let deadline = Instant::now() + PATIENCE;
    let process = demo.process.id();
    loop {
        let clusters = fs::read_dir(demo.folder.path()).unwrap().flatten();
        let logs = clusters.map(|entry| entry.path().join("node-2/events.jsonl"));
        let events: String = logs.flat_map(fs::read_to_string).collect();
        if nodes_of(process).len() == 3 && events.contains("Q-1010") {
            break;
        }
        if demo.process.try_wait().unwrap().is_some() || Instant::now() > deadline {
            demo.process.kill().unwrap();
            let said = std::io::read_to_string(demo.process.stderr.take().unwrap()).unwrap();
            panic!("it does not start: {said:?}\n{events}");
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    std::thread::sleep(Duration::from_millis(200));
}

#[test]
fn demo_leaves_nothing_behind_when_interrupted() {
    for (signal, more) in [("INT", &[][..]), ("TERM", &[]), ("INT", &["--kill-leader"])] {
        let mut demo = Demo::start(&[&["--commands", "1000000000"], more].concat());
        at_work(&mut demo);
        send_signal(demo.process.id(), signal);
        let (output, process, folder) = demo.wait();
        assert_eq!(output.status.code(), Some(3), "{}", err(&output));
        assert!(err(&output).contains("stopped"), "{}", err(&output));
        assert_nothing_left(process, folder.path());
    }
}

#[test]
fn demo_that_is_killed_takes_its_nodes_along() {
    let mut demo = Demo::start(&["--commands", "1000000000"]);
    at_work(&mut demo);
    demo.process.kill().unwrap();
    let (_, process, _folder) = demo.wait();
    let deadline = Instant::now() + PATIENCE;
    while !nodes_of(process).is_empty() {
        assert!(Instant::now() < deadline, "{:?}", nodes_of(process));
        std::thread::sleep(Duration::from_millis(20));
    }
    // Nobody is left to remove the hot tier: that is for the next start, or for us.
    if let Some(memory) = memory_of(process) {
        fs::remove_dir_all(memory).unwrap();
    }
}

#[test]
fn the_link_of_an_edge_is_cut_and_the_edge_dies() {
    let report = report(&demo(&["--edge", "--json"]));
    assert_eq!(report["good"], true, "{report:#}");
    let promises = report["promises"].as_array().unwrap();
    assert!(promises.len() > 10 && promises.iter().all(|promise| promise["held"] == true));
    let wrong = demo(&["--edge", "--kill-leader"]);
    assert_eq!(wrong.status.code(), Some(2), "{}", err(&wrong));
}

#[test]
fn unusable_temporary_directory_is_named_with_the_remedy() {
    let folder = Folder::new();
    let file = folder.write("file", "");
    let output = quorate().arg("demo").env("TMPDIR", &file).output().unwrap();
    let error = err(&output);
    assert_eq!(output.status.code(), Some(2), "{error}");
    assert!(error.starts_with(&format!("quorate: cannot create {}", file.display())), "{error}");
    assert!(error.contains("--keep or TMPDIR"), "{error}");
}
