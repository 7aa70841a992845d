//! Where the threads of a node run, as `/proc` shows it.

use std::fs;
use std::time::{Duration, Instant};

use quorate::config::ConfigBuilder;
use quorate::io::process::cpu::allowed_cpus;

use crate::group::Group;

/// A running group of one that has applied a command.
fn start(set: &[&str]) -> Group {
    let group = Group::start(1, "echo", set);
    group.client("one").call(b"a command");
    group
}

/// The name and the value of `key` in `/proc/PID/task/TID/status`, for each thread but the main one.
fn threads(group: &Group, key: &str) -> Vec<(String, String)> {
    let tasks = fs::read_dir(format!("/proc/{}/task", group.process(0))).unwrap();
    let read = |task: fs::DirEntry| {
        let status = fs::read_to_string(task.path().join("status")).ok()?;
        let value =
            |key| status.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(":\t"));
        Some((value("Name")?.to_owned(), value(key)?.to_owned()))
    };
    let others = tasks.flatten().filter(|task| task.file_name() != *group.process(0).to_string());
    others.filter_map(read).collect()
}

fn of_core(group: &Group, key: &str) -> String {
    threads(group, key).into_iter().find(|(name, _)| name == "quorate-core").unwrap().1
}

/// Whether the idle core thread sleeps within `patience`.
fn core_sleeps(group: &Group, patience: Duration) -> bool {
    let sleeps = || of_core(group, "voluntary_ctxt_switches").parse::<u64>().unwrap();
    let (before, deadline) = (sleeps(), Instant::now() + patience);
    while sleeps() < before + 5 && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    sleeps() >= before + 5
}

fn two_cpus() -> Option<[String; 2]> {
    let cpus = allowed_cpus().first_chunk().map(|cpus| cpus.map(|cpu| cpu.to_string()));
    if cpus.is_none() {
        eprintln!("SKIPPED: this host has one CPU");
    }
    cpus
}

/// A thread that yields gets hardly any cycles on a busy host, so this counts its sleeps instead.
#[test]
fn setting_threads_idle() {
    for idle in ["spin", "yield"] {
        let group = start(&[&format!("threads.idle={idle}")]);
        assert!(!core_sleeps(&group, Duration::from_millis(500)), "{idle}");
    }
    for idle in ["backoff", "park", "adaptive"] {
        let group = start(&[&format!("threads.idle={idle}")]);
        assert!(core_sleeps(&group, crate::group::PATIENCE), "{idle}");
    }
}

#[test]
fn setting_threads_placement() {
    assert!(core_sleeps(&start(&[]), crate::group::PATIENCE));
    let Some([_, core]) = two_cpus() else { return };
    let group = start(&["threads.placement=dedicated", &format!("threads.core.cpu={core}")]);
    assert!(!core_sleeps(&group, Duration::from_secs(1)));
    let core_bit = core.parse::<usize>().unwrap();
    for (name, mask) in threads(&group, "Cpus_allowed") {
        let digit = mask.chars().rev().filter_map(|digit| digit.to_digit(16)).nth(core_bit / 4);
        let may_use_it = digit.unwrap() >> (core_bit % 4) & 1 == 1;
        assert_eq!(may_use_it, name == "quorate-core", "{name}: {mask}");
    }
}

#[test]
fn setting_threads_background_cpus() {
    let Some([background, _]) = two_cpus() else { return };
    let group = start(&[&format!("threads.background.cpus={background}")]);
    let found = threads(&group, "Cpus_allowed_list");
    assert!(found.len() >= 6, "{found:?}");
    for (name, cpus) in found {
        assert_eq!(cpus == background, name != "quorate-core", "{name}: {cpus}");
    }
    let refusal = |cpus| {
        let layers = ConfigBuilder::new().file(&group.nodes[0].file).set("threads.core.cpu", "2");
        layers.set("threads.background.cpus", cpus).check().unwrap_err().to_string()
    };
    assert!(refusal("3-1").contains("expected CPUs from 0 to 1023"));
    assert!(refusal("0-3").contains("must not include threads.core.cpu = 2"));
}
