//! A cluster's files name its service.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate::config::ConfigBuilder;
use quorate::service::Echo;
use quorate::{Engine, EngineError};

use super::example::{Example, LEDGER};
use crate::group::{Folder, Group, PATIENCE, err, out, quorate};

fn init(mut program: Command, args: &[&str]) -> (Folder, PathBuf) {
    let folder = Folder::new();
    let output = program
        .args(["init", "--nodes", "1", "--dir"])
        .arg(folder.path())
        .args(args)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", err(&output));
    let file = folder.path().join("node-0.toml");
    (folder, file)
}

#[test]
fn other_programs_refuse_the_files_before_there_is_data() {
    let (ledger, book) = (init(LEDGER.command(), &[]), init(quorate(), &["--service", "book"]));
    for (mut program, (folder, file), service) in [
        (quorate(), &ledger, "ledger"),
        (Example("credit").command(), &ledger, "ledger"),
        (LEDGER.command(), &book, "book"),
    ] {
        let mut node =
            program.args(["node", "--config"]).arg(file).stderr(Stdio::piped()).spawn().unwrap();
        let (data, deadline) = (folder.path().join("node-0"), Instant::now() + PATIENCE);
        while node.try_wait().unwrap().is_none() && !data.exists() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        node.kill().unwrap();
        let output = node.wait_with_output().unwrap();
        assert!(
            output.status.code() == Some(2) && err(&output).contains(&format!("\"{service}\"")),
            "{}",
            err(&output)
        );
        assert!(!data.exists());
    }
    let checked = LEDGER.command().args(["config", "check"]).arg(&book.1).output().unwrap();
    assert_eq!(checked.status.code(), Some(1), "only the stock program checks other services");
    let engine = Engine::node_of(ConfigBuilder::new().file(&ledger.1)).open(Echo::new());
    assert!(matches!(engine, Err(EngineError::Config(_))));
}

#[test]
fn stock_config_check_warns_of_another_service_and_refuses_a_wrong_name() {
    let group = Group::found(1, "book", &[]);
    let file = group.nodes[0].file.clone();
    let check = |name: &str| {
        let set = format!("--set=group.service={name}");
        let output = quorate().args(["config", "check", &set]).arg(&file).output().unwrap();
        let warns = out(&output).contains("use the program of that service");
        (output.status.code().unwrap(), warns)
    };
    assert_eq!(check("book"), (0, false));
    for name in ["ledger", "bookie"] {
        assert_eq!(check(name), (0, true), "{name}");
    }
    for name in ["boook", "ehco", "sequence"] {
        assert_eq!(check(name), (1, false), "{name}");
    }
    let _running = group.start_all();
    assert_eq!(check("ledger"), (1, false), "the data is that of the book");
}

#[test]
fn files_of_an_earlier_release_run_and_no_output_calls_their_service_echo() {
    let mut group = LEDGER.start(1, &[]);
    let file = group.nodes[0].file.clone();
    let text = fs::read_to_string(&file).unwrap();
    let says_ledger = |mut program: Command, action| {
        let said = out(&program.args(["config", action]).arg(&file).output().unwrap());
        let first = said.lines().find(|line| line.contains("service")).unwrap_or_default();
        assert!(first.contains("ledger") && !first.contains("echo"), "{said}");
    };
    says_ledger(quorate(), "check");
    // `ledger init` named no service, and `quorate init` always named a built-in one.
    for line in ["", "service = \"echo\"", "service = \"book\""] {
        group.stop(0);
        fs::write(&file, text.replace("service = \"ledger\"", line)).unwrap();
        LEDGER.start_node(&mut group, 0);
        group.wait_until("the node leads", |statuses| statuses[0]["quorum"] == true);
        for action in ["check", "show"] {
            says_ledger(quorate(), action);
            says_ledger(LEDGER.command(), action);
        }
    }
}

#[test]
fn added_member_gets_the_name_only_from_a_file_that_has_it() {
    let group = LEDGER.start(1, &[]);
    let add = |node: u16| {
        let (at, dir) = (group.free_address(), group.path().to_str().unwrap());
        LEDGER.ok(&group, 0, &["member", "add", "--data", &at, "--dir", dir], "");
        fs::read_to_string(group.path().join(format!("node-{node}.toml"))).unwrap()
    };
    assert!(add(1).contains("service = \"ledger\""));
    // Release 0.1.3 refuses the name, and the cluster may still go back to it.
    let file = &group.nodes[0].file;
    fs::write(file, fs::read_to_string(file).unwrap().replace("service = \"ledger\"", "")).unwrap();
    assert!(!add(2).contains("service"));
}
