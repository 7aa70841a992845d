//! The tests' own helpers notice error events, and keep the files of a failed test.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::start;
use crate::group::{Folder, Group, allow_errors};

/// A cluster whose only node has found that its log is missing.
fn with_an_error_event() -> Group {
    let mut group = start(1, "echo", &[]);
    group.stop_all();
    for directory in [group.data(0), &group.hot(0)] {
        let files = fs::read_dir(directory).into_iter().flatten().map(|it| it.unwrap().path());
        let segments = files.filter(|path| path.extension().is_some_and(|it| it == "qlog"));
        segments.for_each(|path| fs::remove_file(path).unwrap());
    }
    group.start_node(0);
    group.wait_for_text(0, "Q-1170");
    group
}

#[test]
fn error_event_fails_a_test_that_does_not_allow_it_and_the_files_are_kept() {
    let group = with_an_error_event();
    let path = group.path().to_owned();
    let failure = catch_unwind(AssertUnwindSafe(|| drop(group))).unwrap_err();
    fs::remove_dir_all(path).expect("the files are kept");
    let text = failure.downcast::<String>().unwrap();
    assert!(text.contains("CORRUPTION_FOUND"), "{text}");
}

#[test]
fn allowed_error_event_passes_and_the_files_are_removed() {
    allow_errors!(CORRUPTION_FOUND, REPAIR_FAILED);
    let path = with_an_error_event().path().to_owned();
    assert!(!path.exists());
}

#[test]
fn severity_in_an_event_file_decides() {
    for (severity, fails) in [("info", false), ("error", true)] {
        let folder = Folder::new();
        let path = folder.path().to_owned();
        folder.write("events.jsonl", format!(r#"{{"code":"Q-1190","severity":"{severity}"}}"#));
        assert_eq!(catch_unwind(AssertUnwindSafe(|| drop(folder))).is_err(), fails);
        assert_eq!(fs::remove_dir_all(path).is_ok(), fails);
    }
}
