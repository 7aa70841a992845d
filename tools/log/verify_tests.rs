//! `verify` on a log that changes while it is read.
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

use quorate::error::EXIT_DONE;
use quorate::journal::segment_name;
use quorate::log::{LogReader, ReadOptions};
use serde_json::{Value, json};

use crate::log_files::{Folder, Log};
use crate::walk::{End, Why};
use quorate_inspect::log::verify::{Args, bad_headers, verify};

#[test]
fn what_leaves_while_the_log_is_read_is_named_once_and_is_no_damage() {
    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }
    let made = Log::with_commands(8000);
    let first = made.starts[3];
    assert!(made.starts.len() > 5);
    for jobs in ["1", "2"] {
        let folder = Folder::new();
        made.write(&folder.0, made.tail.position);
        let line = ["verify", &folder.file(""), "--json", "--jobs", jobs];
        let Line { args } = clap::Parser::parse_from(line);
        let (options, mut out) = (ReadOptions::default(), Vec::new());
        let mut reader = LogReader::open(&folder.0, options).unwrap();
        for start in &made.starts[..3] {
            std::fs::remove_file(folder.0.join(segment_name(start.position))).unwrap();
        }
        let code = verify(&mut out, &args, "files", &mut reader, options).unwrap();
        let lines = serde_json::Deserializer::from_slice(&out).into_iter::<Value>();
        let lines: Vec<_> = lines.map(Result::unwrap).collect();
        let [left, summary] = &lines[..] else { panic!("{lines:?}") };
        assert_eq!((&left["problem"], &left["to"]), (&json!("left"), &json!(first.position.0)));
        assert_eq!(summary["entries"], made.tail.sequence.0 - first.sequence.0);
        assert_eq!((code, &summary["verdict"]), (EXIT_DONE, &json!("good")));
    }
}

#[test]
fn a_file_that_was_entered_while_the_log_was_read_is_no_damage() {
    let (folder, made) = (Folder::new(), Log::with_commands(3000));
    made.write(&folder.0, made.tail.position);
    let name = segment_name(made.starts[1].position);
    let whole = std::fs::read(folder.0.join(&name)).unwrap();
    folder.change(&name, |bytes| bytes[..4096].fill(0));
    let mut reader = LogReader::open(&folder.0, ReadOptions::default()).unwrap();
    let end = End { at: made.tail, why: Why::Limit };
    assert_eq!(bad_headers(&mut reader, end).len(), 1, "it is below the end, and blank");
    std::fs::write(folder.0.join(&name), whole).unwrap();
    assert!(bad_headers(&mut reader, end).is_empty(), "as the files are by now");
}
