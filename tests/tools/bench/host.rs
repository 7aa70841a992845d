//! The verbs of `quorate-bench` that look at the machine alone: `doctor`, `jitter` and `clock`.

use std::process::Command;

use quorate::io::process::cpu::allowed_cpus;
use serde_json::Value;

/// Runs to the end; exit code, text, and the object on the last line.
fn bench(arguments: &str) -> (Option<i32>, String, Value) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    let output = command.args(arguments.split(' ')).output().expect("the program starts");
    let text = String::from_utf8(output.stdout).expect("text");
    let talk = String::from_utf8_lossy(&output.stderr);
    let last = text.lines().last().unwrap_or_else(|| panic!("nothing was printed: {talk}"));
    let report = serde_json::from_str(last).unwrap_or_else(|why| panic!("{why}: {text}{talk}"));
    (output.status.code(), text, report)
}

#[test]
fn doctor_gives_a_verdict_and_a_fix_for_each_check() {
    let (code, text, report) = bench("doctor --json");
    let checks = report["checks"].as_array().expect("a list");
    assert!(checks.len() > 10, "{report}");
    for check in checks {
        for key in ["name", "verdict", "value", "wanted", "effect", "fix"] {
            assert!(check[key].as_str().is_some_and(|text| !text.is_empty()), "{key}: {check}");
        }
        let (name, fix) = (check["name"].as_str(), check["fix"].as_str());
        assert!(text.contains(name.expect("text")), "{text}");
        let shown = ["note", "finding"].iter().any(|verdict| check["verdict"] == *verdict);
        assert!(!shown || text.contains(fix.expect("text")), "{text}");
    }
    let findings = checks.iter().filter(|check| check["verdict"] == "finding").count();
    assert_eq!(report["findings"], findings);
    assert_eq!(code, Some(i32::from(findings > 0)));
    // Every Linux tells these.
    for name in ["open files", "swap", "other processes"] {
        let check = checks.iter().find(|check| check["name"] == name).expect("a check");
        assert_ne!(check["verdict"], "unknown", "{check}");
    }
}

#[test]
fn jitter_watches_each_cpu() {
    let (code, _, report) = bench("jitter --seconds 0.2 --json");
    assert_eq!(code, Some(0));
    let cpus: Vec<_> = report["cpus"].as_array().expect("a list").iter().collect();
    let numbers: Vec<_> = cpus.iter().filter_map(|cpu| cpu["cpu"].as_u64()).collect();
    assert_eq!(numbers, allowed_cpus().iter().map(|cpu| *cpu as u64).collect::<Vec<_>>());
    for cpu in cpus {
        let gaps = cpu["gaps_us"]["count"].as_u64().expect("a count");
        assert_eq!(cpu["at_least_us"][0], serde_json::json!([1, gaps]), "{cpu}");
        let told = cpu["longest"].as_array().expect("a list").len() as u64;
        assert_eq!(told, gaps.min(5), "{cpu}");
    }
    let last = allowed_cpus().pop().expect("a process that runs has a CPU");
    let (_, _, report) = bench(&format!("jitter --seconds 0.05 --core {last} --json"));
    assert_eq!(report["cpus"].as_array().map(Vec::len), Some(1), "{report}");
}

#[test]
fn reading_the_clock_takes_time_and_cpus_agree_on_it() {
    let (code, text, report) = bench("clock --seconds 0.05 --json");
    assert!(report["monotonic_ns"]["p50"].as_f64() > Some(0.0), "{report}");
    assert!(report["smallest_step_ns"].as_u64() > Some(0), "{report}");
    let others = report["cpus"].as_array().expect("a list");
    assert_eq!(others.len(), allowed_cpus().len() - 1);
    let agrees = |cpu: &Value| cpu["back_ns"] == 0 && cpu["ahead_ns"].is_i64();
    assert_eq!(report["valid"], others.iter().all(agrees), "{text}");
    assert_eq!(code, Some(i32::from(report["valid"] == false)), "{text}");
}
