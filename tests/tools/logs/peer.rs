//! `quorate-log diff --node`: with a node that answers from a log made by hand. That real nodes answer so is tried in
//! `tests/cluster/processes/`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate::frame::FrameHeader;
use serde_json::{Value, json};
use zerocopy::FromBytes;

use crate::log_files::program::{code, err, json, log, out};
use crate::log_files::{Folder, Log};

/// What a node answers that has this log from `begins` on. It says each time first that it waits.
fn answer(made: &Log, begins: u64, position: u64) -> Value {
    if position < begins {
        return json!({ "begins": begins });
    }
    let bytes = made.bytes.get(position as usize..).unwrap_or_default();
    let frame = FrameHeader::read_from_prefix(bytes).ok().map(|(header, _)| {
        json!({
            "length": header.length(), "kind": header.kind().map(quorate::frame::Kind::name),
            "term": header.term().0, "sequence": header.sequence().0,
            "time_ns": header.timestamp().0, "chain": header.chain().0,
        })
    });
    json!({ "frame": frame, "end": made.tail.position.0 })
}

/// Answers at the admin socket of a data directory as long as the test runs; counts what is asked.
pub(crate) fn serve(data: &Path, made: Log, begins: u64) -> Arc<AtomicU32> {
    let listener = UnixListener::bind(data.join("admin.sock")).unwrap();
    let asked = Arc::new(AtomicU32::new(0));
    let count = Arc::clone(&asked);
    std::thread::spawn(move || {
        let (mut position, mut waits) = (0, true);
        for mut stream in listener.incoming().map_while(Result::ok) {
            let mut order = String::new();
            BufReader::new(&stream).read_line(&mut order).unwrap();
            let words: Vec<_> = order.split_whitespace().collect();
            let told = match words[..] {
                ["frame", "1", at] => {
                    count.fetch_add(1, Ordering::Relaxed);
                    (position, waits) = (at.parse().unwrap(), true);
                    json!({ "relayed": 7 })
                }
                ["relayed", "7"] if std::mem::take(&mut waits) => json!({ "waits": true }),
                ["relayed", "7"] => answer(&made, begins, position),
                _ => json!({ "error": "node 9 did not answer" }),
            };
            writeln!(stream, "{told}").unwrap();
        }
    });
    asked
}

/// The same 2,000 commands, then some of its own.
fn forked(own: &[u8], more: u64) -> Log {
    let mut made = Log::with_commands(2000);
    (1..=more).for_each(|number| made.command(2, 2000 + number, own));
    made
}

fn here(made: &Log) -> Folder {
    let folder = Folder::new();
    made.write(&folder.0, made.tail.position);
    folder
}

#[test]
fn two_running_nodes_are_compared_by_a_few_dozen_checksums() {
    let made = forked(b"AAAA", 2500);
    let folder = here(&made);
    let path = folder.file("");
    let asked = serve(&folder.0, forked(b"BBBB", 2600), 0);
    let part = log(&["diff", &path, "--node", "1"]);
    let lines: Vec<_> = out(&part).lines().map(str::to_owned).collect();
    let at = made.position_of(2003);
    assert_eq!(code(&part), 1, "{}", err(&part));
    assert_eq!(lines[0], format!("identical up to position {at}, entry 2002"));
    assert!(lines[1].starts_with("- ") && lines[1].ends_with("command=\"AAAA\""), "{lines:?}");
    assert!(lines[2].starts_with("+ ") && lines[2].contains(" 2003 "), "{lines:?}");
    // Bisection: over 5 segments, and over 1,000 frames of one.
    let questions = asked.load(Ordering::Relaxed);
    assert!(questions <= 16, "{questions} questions");
    let (lines, status) = json(&["diff", &path, "--node", "1"]);
    assert_eq!((&lines[0]["verdict"], lines.len(), status), (&"different".into(), 3, 1));
    assert!(lines[1]["sequence"] == 2003 && lines[2]["chain"] != lines[1]["chain"], "{lines:?}");
    let silent = log(&["diff", &path, "--node", "9"]);
    assert!(code(&silent) == 3 && err(&silent).contains("node 9 did not answer"));
}

#[test]
fn lagging_or_trimmed_peer_does_not_differ() {
    let made = forked(b"AAAA", 2500);
    let begins = made.starts[2].position.0;
    for (there, begins, last) in
        [(forked(b"AAAA", 1500), 0, 3502), (forked(b"AAAA", 2900), begins, 4502)]
    {
        let folder = here(&made);
        serve(&folder.0, there, begins);
        let (lines, status) = json(&["diff", &folder.file(""), "--node", "1"]);
        let expected = (&"same".into(), &last.into(), 0);
        assert_eq!((&lines[0]["verdict"], &lines[0]["sequence"], status), expected);
    }
    let folder = here(&made);
    serve(&folder.0, forked(b"BBBB", 2500), begins + 2 * crate::log_files::SEGMENT);
    let (lines, status) = json(&["diff", &folder.file(""), "--node", "1"]);
    assert_eq!((&lines[0]["verdict"], status), (&"different below".into(), 1));
    fs::remove_file(folder.0.join("admin.sock")).unwrap();
    let dead = log(&["diff", &folder.file(""), "--node", "1"]);
    assert!(
        code(&dead) == 3 && err(&dead).contains("the local node must be running"),
        "{}",
        err(&dead)
    );
}
