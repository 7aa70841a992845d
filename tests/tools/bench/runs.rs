//! What `quorate-bench` leaves behind when it is told to: the files of a run, their comparison, and what its help promises.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::program::{err, out, shell};

#[test]
fn a_run_leaves_its_report_percentiles_and_rounds() {
    let folder = TempDir::new().unwrap();
    let line = "quorate-bench floor --rounds 3 --seconds 0.1 --warm-up-ms 0 --rate 1000 --out run/1 --json";
    let output = shell(folder.path(), line);
    assert!(output.status.code() < Some(2), "{}", err(&output));
    let run = folder.path().join("run/1");
    let text = fs::read_to_string(run.join("run.json")).expect("a report");
    let report: Value = serde_json::from_str(&text).expect("an object");
    let printed = out(&output);
    let printed: Value =
        serde_json::from_str(printed.lines().last().expect("text")).expect("an object");
    for key in ["verb", "valid", "why", "raw_udp_us", "hiccups_us", "settings", "environment"] {
        assert_eq!(report[key], printed[key], "{key}");
        assert!(!report[key].is_null(), "{key}");
    }
    assert_eq!(report["command"][0], "floor");
    assert_eq!(
        report["rounds"]["raw_udp"]["ns"]["p50"].as_array().map(Vec::len),
        Some(3),
        "{report}"
    );

    let percentiles = fs::read_to_string(run.join("skeleton.hgrm")).expect("percentiles");
    assert!(percentiles.contains("Total count    =          300]"), "{percentiles}");
    let log = fs::read(run.join("rounds.hlog")).expect("rounds");
    let entries: Result<Vec<_>, _> = IntervalLogIterator::new(&log).collect();
    let entries = entries.expect("a log that is understood");
    let tags = entries.iter().filter_map(|entry| match entry {
        LogEntry::Interval(interval) => interval.tag().map(|tag| tag.as_str().to_owned()),
        _ => None,
    });
    let tags: Vec<_> = tags.collect();
    assert_eq!(tags, ["skeleton", "raw_udp"].repeat(3), "in the order they ran");

    let again = shell(folder.path(), line);
    assert_eq!(again.status.code(), Some(2), "nothing is written over");
    assert!(err(&again).contains("already contains a run"), "{}", err(&again));
}

#[test]
fn an_interrupted_run_keeps_what_it_has_measured() {
    let folder = TempDir::new().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    command.args(["floor", "--rounds", "1000", "--seconds", "0.05", "--warm-up-ms", "0", "--out"]);
    command.arg(folder.path().join("run")).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut run = command.spawn().expect("the program starts");
    let mut talk = BufReader::new(run.stderr.take().expect("a pipe")).lines();
    // It ends when the program does, whatever that says.
    let third = talk.by_ref().map_while(Result::ok).find(|line| line.starts_with("round   3"));
    let kill = format!("kill -INT {}", run.id());
    assert!(third.is_some() && shell(folder.path(), &kill).status.success());
    let rest: Vec<_> = talk.map_while(Result::ok).collect();
    let output = run.wait_with_output().expect("it is ours");
    let text = out(&output);
    assert_eq!(output.status.code(), Some(1), "{text}{rest:?}");
    assert!(text.contains("INVALID: interrupted"), "{text}");
    let report = fs::read_to_string(folder.path().join("run/run.json")).expect("a report");
    let report: Value = serde_json::from_str(&report).expect("an object");
    let rounds = report["rounds"]["raw_udp"]["begin_s"].as_array().map(Vec::len);
    assert!(rounds >= Some(2) && rounds < Some(1_000), "{report}");
}

/// The file of a run whose ten rounds took about this long, ten seconds apart from `begin_s` on.
fn write_run(dir: &Path, begin_s: f64, ns: u64, why: &[&str]) {
    fs::create_dir_all(dir).expect("our own folder");
    let each = |of: &dyn Fn(u64) -> Value| (0..10).map(of).collect::<Vec<_>>();
    let rounds = json!({
        "is_floor": false,
        "unit": ["us", 1000.0],
        "begin_s": each(&|n| json!(begin_s + 10.0 * n as f64)),
        "ns": { "p50": each(&|n| json!(ns + n * 37 % 10 * ns / 1000)), "p99": each(&|_| json!(null)) },
    });
    let report = json!({ "why": why, "rounds": { "commit": rounds } });
    fs::write(dir.join("run.json"), report.to_string()).expect("our own folder");
}

#[test]
fn compare_exit_code_shows_a_regression() {
    let folder = TempDir::new().unwrap();
    write_run(&folder.path().join("before"), 0.0, 26_000, &[]);
    write_run(&folder.path().join("same"), 5.0, 26_010, &[]);
    write_run(&folder.path().join("slower"), 5.0, 32_500, &[]);
    write_run(&folder.path().join("later/1"), 500.0, 26_000, &[]);
    write_run(&folder.path().join("later/2"), 900.0, 26_000, &[]);
    write_run(&folder.path().join("wrong"), 5.0, 26_000, &["debug build"]);
    for (line, code, says) in [
        ("before same", 0, "no difference"),
        ("before slower", 1, "slower"),
        ("slower before", 0, "faster"),
        ("before later", 0, "not interleaved"),
        ("before wrong", 1, "INVALID: wrong/run.json: debug build"),
    ] {
        let output = shell(folder.path(), &format!("quorate-bench compare {line}"));
        let text = out(&output);
        assert_eq!(output.status.code(), Some(code), "{line}: {text}{}", err(&output));
        assert!(text.contains(says), "{line}: {text}");
        assert_eq!(text.contains("not interleaved"), line.contains("later"), "{line}: {text}");
    }
}

#[test]
fn invalid_run_files_are_rejected_by_name() {
    let folder = TempDir::new().unwrap();
    write_run(&folder.path().join("good"), 0.0, 26_000, &[]);
    for (name, text) in [
        ("torn", "{\"why\": [], \"rou"),
        ("foreign", "{\"a\": 1}"),
        (
            "uneven",
            r#"{"why":[],"rounds":{"a":{"is_floor":false,"unit":["us",1000],"begin_s":[1.0],"ns":{"p50":[]}}}}"#,
        ),
        (
            "few",
            r#"{"why":[],"rounds":{"commit":{"is_floor":false,"unit":["us",1000],"begin_s":[1.0],"ns":{"p50":[3]}}}}"#,
        ),
    ] {
        fs::create_dir(folder.path().join(name)).expect("our own folder");
        fs::write(folder.path().join(name).join("run.json"), text).expect("our own folder");
    }
    for (name, says) in [
        ("torn", "torn/run.json: EOF while parsing"),
        ("foreign", "foreign/run.json: missing field `why`"),
        ("uneven", "uneven/run.json: rounds.a: lists of different lengths"),
        ("few", "at least 10 rounds on each side"),
        ("nowhere", "nowhere: no run.json"),
    ] {
        let output = shell(folder.path(), &format!("quorate-bench compare good {name}"));
        assert_eq!(output.status.code(), Some(2), "{name}: {}", err(&output));
        assert!(err(&output).contains(says), "{name}: {}", err(&output));
    }
}

/// What makes a verb quick; the last one of two equal flags counts.
const QUICK: &[(&str, &str)] = &[
    // Its builds take an hour, so only the flags are checked here.
    ("optimize", "--help"),
    ("capacity", "--rounds 1 --seconds 0.05 --warm-up-ms 10 --nodes 1"),
    ("clock", "--seconds 0.05"),
    ("drive", "--seconds 0.05 --warm-up-ms 10 --timeout 40"),
    ("failover", "--rounds 1 --rate 300"),
    ("flood", "--rounds 1 --seconds 0.05 --warm-up-ms 10"),
    ("floor", "--rounds 1 --seconds 0.1 --warm-up-ms 20"),
    ("jitter", "--seconds 0.05"),
    ("journal", "--rounds 1"),
    ("overload", "--seconds 0.05 --warm-up-ms 10 --nodes 1 --timeout 60"),
    ("publish", "--rounds 1 --seconds 0.05 --warm-up-ms 10 --nodes 1"),
    ("rtt", "--rounds 1 --seconds 0.1 --warm-up-ms 20"),
    ("service", "--rounds 1 --seconds 0.05 --warm-up-ms 10 --nodes 1"),
    ("soak", "--minutes 0.04 --interval 1 --kinds calm"),
    ("stream", "--rounds 1 --seconds 0.05 --warm-up-ms 10"),
    ("suite", "--parts memory --rounds 1 --seconds 0.05"),
    ("sustain", "--rounds 1 --seconds 0.05 --warm-up-ms 10 --nodes 1 --long-seconds 1"),
    ("sweep", "--rounds 1 --warm-up-ms 20 --rates 1000"),
    ("tag", "--batches 200"),
];

#[test]
fn every_subcommand_has_two_working_examples() {
    let folder = TempDir::new().unwrap();
    write_run(&folder.path().join("before"), 0.0, 26_000, &[]);
    write_run(&folder.path().join("after"), 5.0, 26_000, &[]);
    let group = crate::group::Group::start(1, "echo", &[]);
    fs::write(folder.path().join("client.toml"), crate::drive::client_file(&group)).unwrap();
    fs::write(folder.path().join("commands.hex"), "6869\n").unwrap();
    fs::write(folder.path().join("commands.jsonl"), "{n}\n").unwrap();
    crate::service::prepare(folder.path());
    let help = out(&shell(folder.path(), "quorate-bench --help"));
    let verbs = help.lines().skip_while(|line| !line.starts_with("Usage:"));
    let verbs = verbs.take_while(|line| *line != "Options:");
    let verbs = verbs.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let verbs: Vec<_> = verbs.filter(|verb| !verb.is_empty() && *verb != "help").collect();
    assert!(verbs.len() > QUICK.len(), "{help}");
    // Most of them wait more than they work.
    for some in verbs.chunks(4) {
        thread::scope(|scope| {
            for verb in some {
                scope.spawn(|| examples_of(verb, folder.path()));
            }
        });
    }
}

fn examples_of(verb: &str, folder: &Path) {
    let help = out(&shell(folder, &format!("quorate-bench {verb} --help")));
    let examples = help.lines().skip_while(|line| *line != "Examples:").skip(1);
    let examples: Vec<_> = examples.map(str::trim).filter(|line| !line.is_empty()).collect();
    assert!(examples.len() >= 2, "{verb}: {help}");
    let quick = QUICK.iter().find(|(name, _)| *name == verb).map_or("", |(_, flags)| flags);
    for example in examples {
        assert!(example.contains(&format!("quorate-bench {verb}")), "{example}");
        let (line, pipe) = example.split_once(" | ").unwrap_or((example, "cat"));
        let output = shell(folder, &format!("{line} {quick} | {pipe}"));
        // The code is that of the pipe: what went wrong is told, and then nothing else.
        let done = output.status.success() && !output.stdout.is_empty();
        assert!(done, "{example}: {}", err(&output));
    }
}
