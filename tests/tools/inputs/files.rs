//! Regular files: their forms, validation before sending, and limits.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use super::{ended, run, utf16};
use crate::group::{Folder, Group, SMALL, out, quorate, quorate_at};

fn log_tool() -> Command {
    quorate_at(Path::new(env!("CARGO_BIN_EXE_quorate-log")))
}

#[test]
fn order_files_are_read_as_editors_save_them() {
    let group = Group::start(1, "book", SMALL);
    let marked = "\u{FEFF}new buy 5 @ 10 id 1\r\n";
    assert_eq!(run(&group, &["send"], marked), (0, "rests 5\n".into(), String::new()));
    assert_eq!(run(&group, &["send"], "# today\rnew buy 6 @ 10 id 2\r").1, "rests 6\n");
    let (code, replies, error) = run(&group, &["send"], b"new buy 7 @ 10 id 3\n# caf\xE9\n");
    assert_eq!((code, &*replies), (2, ""));
    assert!(error.contains("input.txt: line 2: invalid UTF-8"), "{error}");
    let (code, replies, error) = run(&group, &["send"], &utf16("new buy 7 @ 10 id 3\n")[2..]);
    assert_eq!((code, &*replies), (2, ""));
    assert!(error.contains("input.txt: line 1: found a NUL byte"), "{error}");
    assert_eq!(run(&group, &["send"], "# café\nnew buy 7 @ 10 id 3").1, "rests 7\n");
    let table = "Order flow\r\nTime\tType\tID\tSize\tPrice\tSide\r\n36000\t1\t4\t8\t110000\t-1\r\n";
    let (code, replies, notes) = run(&group, &["send"], utf16(table));
    assert_eq!((code, &*replies), (0, "rests 8\n"));
    assert!(notes.ends_with("input.txt: line 1: skipping the title \"Order flow\"\n"), "{notes}");
    assert_eq!(notes.lines().count(), 1, "a note appears once, although the file is read twice");
    let best = run(&group, &["query"], utf16("# top of book\r\n\r\nBEST\r\n")).1;
    assert_eq!(best, "trading; bids: 18 x 10.00; asks: 8 x 11.00\n");
}

#[test]
fn an_invalid_file_sends_nothing_and_names_each_bad_line() {
    let group = Group::start(1, "book", SMALL);
    let orders = "new buy 5 @ 10 id 1\n#N/A,1,2,5,100000,1\nnew buy x @ 10 id 3\n";
    let (code, replies, errors) = run(&group, &["send"], orders);
    assert_eq!((code, &*replies), (2, ""));
    for named in ["input.txt: line 2, column 1", "input.txt: line 3, column 9", "nothing was sent"]
    {
        assert!(errors.contains(named), "{errors}");
    }
    assert_eq!(run(&group, &["query"], "best").1, "trading; bids: none; asks: none\n");
}

#[test]
fn a_dry_run_needs_no_running_node() {
    let group = Group::found(1, "book", SMALL);
    let orders = "new buy 5 @ 10 id 1\n# note\ndelete id 1\n";
    let (code, summary, _) = run(&group, &["send", "--dry-run"], orders);
    assert!(code == 0 && summary.ends_with("input.txt: valid; commands: 2\n"), "{summary}");
    assert_eq!(run(&group, &["query", "--dry-run", "--json"], "best").1, "{\"queries\":1}\n");
    assert_eq!(run(&group, &["send", "--dry-run"], "hello").0, 2);
    let (code, _, errors) = run(&group, &["send", "--dry-run"], "delete it\n".repeat(1000));
    assert_eq!((code, errors.lines().count()), (2, 11), "{errors}");
}

#[test]
fn opaque_payloads_stay_exact_and_get_a_warning() {
    let group = Group::start(1, "echo", SMALL);
    let plain = " # a;\"b\" \n\n#N/A\n";
    assert_eq!(run(&group, &["send"], plain), (0, plain.into(), String::new()));
    let (code, reply, warning) = run(&group, &["send", "--json"], "\u{FEFF}hi\n");
    assert!(code == 0 && reply.contains("\"bytes\":5"), "{reply}");
    assert!(warning.contains("byte order mark;"), "{warning}");
    let (_, reply, warning) = run(&group, &["send"], utf16("hi"));
    assert_eq!(reply, "fffe68006900\n");
    assert!(warning.contains("UTF-16"), "{warning}");
    let (code, replies, error) = run(&group, &["send"], format!("a\n{}\n", "b".repeat(4097)));
    assert_eq!((code, &*replies), (3, ""));
    assert!(error.contains("line 2: longer than the limit of 4096 bytes"), "{error}");
}

#[test]
fn a_huge_line_is_refused_within_a_memory_limit() {
    let (echo, book) = (Group::found(1, "echo", SMALL), Group::found(1, "book", SMALL));
    let huge = echo.path().join("huge");
    File::create(&huge).unwrap().set_len(2 << 30).unwrap();
    let (send_echo, send_book) = (echo.nodes[0].file.display(), book.nodes[0].file.display());
    for (line, expected) in [
        (format!("$Q send --config {send_echo} --input huge --timeout 1"), 3),
        (format!("$Q send --config {send_book} < huge"), 2),
        (format!("cat huge | $Q query --config {send_echo}"), 2),
        ("$Q demo --input huge".to_owned(), 2),
        ("$Q init --members huge --dir new".to_owned(), 3),
        ("$L import huge new".to_owned(), 3),
    ] {
        let mut shell = quorate_at(Path::new("sh"));
        shell.env("Q", quorate().get_program()).env("L", log_tool().get_program());
        shell.current_dir(echo.path()).arg("-c").arg(format!("ulimit -v 500000; {line}"));
        let (code, _, error) = ended(&shell.output().unwrap());
        assert!(code == expected && error.contains("than the limit of"), "{line}: {code}: {error}");
        assert!(error.len() < 300, "{error}");
    }
}

#[test]
fn a_member_list_saved_by_a_spreadsheet_is_read() {
    let folder = Folder::new();
    let list = "Hostname\tPort\tRole\r\n127.0.0.2\t6000\t\r\n127.0.0.3\t6000\tObserver\r\n\t\t\r\n";
    folder.write("list.txt", utf16(list));
    let mut init = quorate();
    init.current_dir(folder.path()).args(["init", "--members", "list.txt", "--dir", "g"]);
    let (code, _, error) = ended(&init.arg("--no-keys").output().unwrap());
    assert_eq!(code, 0, "{error}");
    let written = fs::read_to_string(folder.path().join("g/failover.csv")).unwrap();
    assert!(written.ends_with("\n127.0.0.2,6000\n127.0.0.3,6000,observer\n"), "{written}");
}

#[test]
fn import_reads_resaved_exports_and_reports_truncated_ones() {
    let mut group = Group::start(1, "echo", SMALL);
    assert_eq!(run(&group, &["send"], "one\ntwo\n").0, 0);
    group.stop_all();
    let export = out(&log_tool().arg("export").arg(group.data(0)).output().unwrap());
    let import = |content: &[u8], target: &str| {
        fs::write(group.path().join("export"), content).unwrap();
        let mut import = log_tool();
        ended(
            &import.current_dir(group.path()).args(["import", "export", target]).output().unwrap(),
        )
    };
    let clean = import(export.as_bytes(), "clean");
    assert_eq!((clean.0, &*clean.2), (0, ""));
    assert_eq!(import(format!("\u{FEFF}# node 0\n{export}\n").as_bytes(), "marked"), clean);
    assert_eq!(import(&utf16(&export.replace('\n', "\r\n")), "wide/"), clean);
    fs::create_dir(group.path().join("empty")).unwrap();
    assert_eq!(import(export.as_bytes(), "empty/"), clean);

    let last_line = export.trim_end().rfind('\n').unwrap();
    let (code, _, warning) = import(&export.as_bytes()[..last_line], "short");
    assert!(code == 0 && warning.contains("truncated or partial"), "{warning}");
    let (code, _, error) = import(&export.as_bytes()[..last_line + 30], "torn");
    assert!(code == 3 && error.contains("export: line ") && error.contains("truncated"), "{error}");
    let (code, _, error) = import(export.replace("\"term\":1", "\"term\":null").as_bytes(), "torn");
    assert!(code == 3 && error.contains("line 2: column") && error.contains("\"term\""), "{error}");
    assert!(!group.path().join("torn").exists() && !group.path().join("torn.new").exists());
}
