//! `quorate-bench service` as a program.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

use crate::example::Example;
use crate::program::{err, out, shell};

const PAYMENTS: &str = "--program ./payments --input transfers.jsonl";

/// Puts the `payments` example and the files of the documented workloads into `folder`.
pub(crate) fn prepare(folder: &Path) {
    symlink(Example("payments").path(), folder.join("payments")).unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tools/bench/workload");
    for file in ["accounts.jsonl", "transfers.jsonl", "orders.txt"] {
        let (name, _) = file.split_once('.').unwrap();
        let printed = Command::new(&script).arg(name).output().unwrap();
        fs::write(folder.join(file), printed.stdout).unwrap();
    }
}

fn service(arguments: &str) -> Output {
    let folder = TempDir::new().unwrap();
    prepare(folder.path());
    let quick = "--nodes 1 --seconds 0.3 --warm-up-ms 10 --json";
    shell(folder.path(), &format!("quorate-bench service {quick} {arguments}"))
}

fn report(arguments: &str) -> Value {
    let output = service(arguments);
    let text = out(&output);
    let last = text.lines().last().unwrap_or_else(|| panic!("{}", err(&output)));
    serde_json::from_str(last).unwrap()
}

#[test]
fn typed_service_is_compared_with_echo() {
    let report = report(&format!("{PAYMENTS} --setup accounts.jsonl --rates 500 --against-echo"));
    assert_eq!(report["settings"]["payload_bytes"], 20, "the JSON is encoded: {report}");
    let [full, fixed] = [0, 1].map(|index| &report["loads"][index]);
    let [own, echo, ratio] =
        ["service", "baseline", "ratio"].map(|row| full[row]["per_second"].as_f64().unwrap());
    assert!(own > 0.0 && (own / echo - ratio).abs() < 1e-6, "{report}");
    assert_eq!(fixed["offered_per_second"], 500, "{report}");
    assert!(fixed["service"]["p50_us"].is_number(), "{report}");
    assert_eq!(fixed["service"]["rejected"], 0.0, "{report}");
}

#[test]
fn longest_duty_cycle_is_reported_with_its_commands() {
    let report = report(&format!("{PAYMENTS} --setup accounts.jsonl"));
    let cycle = &report["loads"][0]["service"]["longest_cycle"];
    assert!(cycle["cpu_us"].as_f64() > Some(0.0), "{report}");
    // Which cycle is the longest differs from run to run, but its entries are always named.
    let cause = cycle["cause"].as_str().unwrap();
    assert!(!cause.contains("no longer in the log"), "{cause}");
    let named = ["command Open", "command Transfer"].map(|name| cause.matches(name).count());
    assert_eq!(cause.matches("command").count(), named.iter().sum::<usize>(), "{cause}");
}

#[test]
fn rejected_commands_end_the_run_unless_they_are_allowed() {
    let refused = service(PAYMENTS);
    assert!(err(&refused).contains("a command was rejected"), "{}", err(&refused));
    let report = report(&format!("{PAYMENTS} --allow-rejections --subscribe paid"));
    assert!(report["loads"][0]["service"]["rejected"].as_f64() > Some(0.0), "{report}");
    assert!(report["why"].to_string().contains("the subscriber received no message"), "{report}");
}

#[test]
fn line_that_is_no_command_of_the_service_is_named() {
    let output = service("--program ./payments --input orders.txt");
    assert_eq!(output.status.code(), Some(2), "{}", err(&output));
    assert!(err(&output).contains("orders.txt: line 1: "), "{}", err(&output));
}

#[test]
fn counter_gives_each_command_a_new_id() {
    let folder = TempDir::new().unwrap();
    symlink(Example("ledger").path(), folder.path().join("ledger")).unwrap();
    fs::write(folder.path().join("load"), r#"{"Open":{"account":{n},"balance":1}}"#).unwrap();
    let line = "quorate-bench service --program ./ledger --nodes 1 --seconds 0.3 --warm-up-ms 0 --setup load --input load";
    let fixed = shell(folder.path(), &format!("{line} --rates 100 --no-full-rate --json"));
    assert!(out(&fixed).contains(r#""rejected":0.0"#), "{}{}", out(&fixed), err(&fixed));
    let full = shell(folder.path(), &format!("{line} --distinct 2 --json"));
    let text = out(&full) + &err(&full);
    assert!(text.contains(r#""rejected":0.0"#) && !text.contains("ids repeated"), "{text}");
}
