//! `quorate-bench soak` as a program: a real group that is troubled for some seconds.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::program::{err, out, shell};

/// A temporary folder with an empty `data` directory.
fn new_folder() -> TempDir {
    let folder = TempDir::new().unwrap();
    fs::create_dir(folder.path().join("data")).unwrap();
    folder
}

fn soak(folder: &TempDir, arguments: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    command.args(["soak", "--rate", "300", "--interval", "1", "--json"]).args(arguments);
    command
        .arg("--dir")
        .arg(folder.path().join("data"))
        .arg("--out")
        .arg(folder.path().join("run"));
    command.arg("--program").arg(env!("CARGO_BIN_EXE_quorate"));
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts")
}

fn saved_report(folder: &TempDir) -> Value {
    let text = fs::read_to_string(folder.path().join("run/run.json")).expect("a report");
    serde_json::from_str(&text).expect("an object")
}

/// Why the run must not be believed, but for what this machine does to it.
fn found(report: &Value) -> Vec<&str> {
    let why = report["why"].as_array().expect("a list").iter().filter_map(Value::as_str);
    let host = ["debug build", "the hypervisor", "other processes", "missed "];
    why.filter(|why| !host.iter().any(|begin| why.starts_with(begin))).collect()
}

fn ended(child: Child) -> Output {
    child.wait_with_output().expect("it is ours")
}

#[test]
fn faults_rotate_and_each_command_is_applied_once() {
    let folder = new_folder();
    let kinds = ["--kinds", "transfer,snapshot,kill", "--every", "0.5", "--minutes", "0.15"];
    let output = ended(soak(&folder, &kinds));
    let text = out(&output);
    let report = saved_report(&folder);
    assert_eq!(found(&report), [""; 0], "{text}{}", err(&output));
    let printed: Value = serde_json::from_str(text.lines().last().expect("text")).expect("JSON");
    assert_eq!((&printed["verb"], &printed["counts"]), (&"soak".into(), &report["counts"]));
    let counts = &report["counts"];
    assert!(counts["sent"].as_u64() > Some(300), "{report}");
    assert_eq!((&counts["answered"], &counts["failed"]), (&counts["sent"], &0.into()), "{report}");
    let troubles = report["troubles"].as_array().expect("a list");
    let of: Vec<_> = troubles.iter().filter_map(|trouble| trouble["kind"].as_str()).collect();
    assert!(of.starts_with(&["transfer", "snapshot", "kill"]), "{of:?}");
    let rounds = &report["rounds"]["commit"];
    let intervals = rounds["begin_s"].as_array().map(Vec::len);
    assert!(intervals >= Some(3), "{report}");
    assert_eq!(report["uses"].as_array().map(Vec::len), Some(3), "{report}");
    assert!(report["uses"][0][0]["memory_bytes"].as_u64() > Some(1 << 20), "{report}");
    let log = fs::read_to_string(folder.path().join("run/rounds.hlog")).expect("rounds");
    let written = log.lines().filter(|line| line.starts_with("Tag=commit,")).count();
    assert_eq!(Some(written), intervals);
    assert_eq!(
        fs::read_dir(folder.path().join("data")).expect("our own").count(),
        0,
        "nothing is left"
    );

    let line = "quorate-bench report run --html run.html";
    let shown = out(&shell(folder.path(), line));
    assert!(shown.contains("commit over time") && shown.contains("kill, median of"), "{shown}");
    let page = fs::read_to_string(folder.path().join("run.html")).expect("a page");
    // Percentiles, intervals, the heat map, and a timeline for each kind.
    assert_eq!(page.matches("<svg").count(), 6, "{page}");
    opens_in_a_browser(folder.path(), &page);
}

/// What a real browser makes of the page has all that was drawn, and nothing to complain of.
fn opens_in_a_browser(folder: &Path, page: &str) {
    if !crate::programs::installed("chromium") {
        return;
    }
    // The page is a local file: the browser must not use the network.
    let line = "chromium --headless --no-sandbox --disable-gpu --disable-quic --no-first-run \
        --disable-background-networking --disable-component-update --disable-sync --no-proxy-server \
        --host-resolver-rules='MAP * ~NOTFOUND' --user-data-dir=browser --enable-logging=stderr --dump-dom";
    let output = shell(folder, &format!("{line} \"file://$PWD/run.html\""));
    let (shown, talk) = (out(&output), err(&output));
    assert!(output.status.success() && !talk.contains("CONSOLE"), "{talk}");
    for element in ["<svg", "<rect", "<polyline", "<circle", "class=\"mark\"", "<table"] {
        let drawn = page.matches(element).count();
        assert!(drawn > 0 && shown.matches(element).count() == drawn, "{element}: {shown}");
    }
}

#[test]
fn a_command_that_nobody_sent_fails_the_run() {
    let folder = new_folder();
    // The first check after the stray command ends the run, however late that command arrives.
    let mut run = soak(&folder, &["--kinds", "calm", "--minutes", "2"]);
    let mut rows = BufReader::new(run.stdout.take().expect("a pipe")).lines();
    // The first interval is over: there is a group, somewhere in the folder.
    let row = |line: &String| {
        let minute = line.split(' ').next().filter(|word| word.contains('.'));
        minute.is_some_and(|word| word.parse::<f64>().is_ok())
    };
    assert!(rows.by_ref().map_while(Result::ok).any(|line| row(&line)));
    let config = config_in(&folder.path().join("data"));
    let line = format!("echo stray | quorate send --config {}", config.display());
    let sent = shell(folder.path(), &line);
    assert!(sent.status.success(), "{}", err(&sent));
    let rest: Vec<_> = rows.map_while(Result::ok).collect();
    let output = ended(run);
    assert_eq!(output.status.code(), Some(1), "{rest:?}{}", err(&output));
    let report = saved_report(&folder);
    assert!(found(&report).iter().any(|why| why.starts_with("LOST OR DOUBLED")), "{report}");
}

#[test]
fn an_interrupted_soak_keeps_what_it_has_seen() {
    let folder = new_folder();
    let run = soak(&folder, &["--kinds", "calm", "--minutes", "100"]);
    let file = folder.path().join("run/run.json");
    let end = Instant::now() + Duration::from_secs(60);
    while !file.exists() && Instant::now() < end {
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(
        found(&saved_report(&folder)),
        ["the run was still in progress when this file was written"]
    );
    assert!(shell(folder.path(), &format!("kill -INT {}", run.id())).status.success());
    let output = ended(run);
    assert_eq!(output.status.code(), Some(1), "{}", err(&output));
    let report = saved_report(&folder);
    assert!(found(&report)[0].starts_with("interrupted"), "{report}");
    assert!(report["rounds"]["commit"]["begin_s"].as_array().map(Vec::len) >= Some(1), "{report}");
}

#[test]
fn invalid_flags_are_rejected_by_name() {
    let folder = new_folder();
    for wrong in [["--minutes", "0"], ["--kinds", "mute"], ["--retain", "1"], ["--every", "0"]] {
        let output = ended(soak(&folder, &wrong));
        assert_eq!(output.status.code(), Some(2), "{wrong:?}");
        assert!(err(&output).contains(wrong[0]), "{wrong:?}: {}", err(&output));
    }
}

fn config_in(data: &Path) -> PathBuf {
    let inside = fs::read_dir(data).expect("our own folder").flatten().map(|entry| entry.path());
    let configs = inside.map(|folder| folder.join("node-0.toml"));
    configs.into_iter().find(|file| file.exists()).expect("a group was founded")
}
