//! Every verb of `quorate-log`: on any directory, and as its own help shows it.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::SystemTime;

use serde_json::Value;

use crate::log_files::program::{err, log, out, shell, verbs};
use crate::log_files::{Folder, Log, live, offset, write_state};

const FIRST: &str = "0000000000000000.qlog";

/// What follows the path in a call of each verb, and the exit codes of it on a directory without a log, with one entry, with
/// a torn tail, with rot in the middle, and of a node that runs.
const CALLS: &[(&str, &[&str], [u8; 5])] = &[
    ("info", &[], [2, 0, 0, 0, 0]),
    ("ls", &[], [2, 0, 0, 0, 0]),
    ("dump", &[], [2, 0, 0, 3, 0]),
    ("tail", &[], [2, 0, 0, 3, 0]),
    ("get", &["1"], [2, 0, 0, 0, 0]),
    ("find", &["--sequence", "1"], [2, 0, 0, 0, 0]),
    ("grep", &["."], [2, 0, 0, 3, 0]),
    ("verify", &[], [2, 0, 1, 3, 0]),
    ("diff", &["OTHER"], [2, 0, 0, 3, 0]),
    ("hash", &[], [2, 0, 0, 3, 0]),
    ("stats", &[], [2, 0, 0, 3, 0]),
    ("gaps", &[], [2, 0, 1, 3, 0]),
    ("terms", &[], [2, 0, 0, 3, 0]),
    ("sessions", &[], [2, 0, 0, 3, 0]),
    ("snapshots", &[], [2, 0, 0, 0, 0]),
    ("schema", &[], [2, 1, 1, 3, 1]),
    ("streams", &[], [2, 0, 0, 0, 0]),
    ("messages", &["commands"], [2, 1, 1, 1, 1]),
    ("members", &[], [2, 1, 1, 3, 1]),
    ("locations", &[], [2, 1, 1, 3, 1]),
    ("loss", &[], [0, 0, 0, 0, 0]),
    ("trace", &["4"], [2, 1, 0, 0, 0]),
    ("latency", &[], [2, 0, 0, 3, 0]),
    ("retention", &["--size", "1"], [2, 0, 0, 0, 0]),
    ("export", &[], [2, 0, 0, 3, 0]),
    // Of a node that ran since the machine was started.
    ("counters", &[], [1, 1, 1, 1, 0]),
    // Where a node has written some.
    ("events", &[], [1, 1, 1, 1, 1]),
    ("slow", &[], [1, 1, 1, 1, 1]),
    // A directory is no file of lines.
    ("import", &["NEW"], [3, 3, 3, 3, 3]),
    ("slice", &["NEW"], [2, 0, 0, 3, 0]),
    ("replay", &["--service", "echo"], [2, 0, 0, 3, 0]),
    ("tui", &["--keys", "g<enter>"], [2, 0, 0, 0, 0]),
    // Without --apply they write nothing.
    ("repair", &[], [2, 0, 1, 3, 0]),
    ("index", &[], [2, 0, 1, 3, 0]),
    ("truncate", &["--after", "1", "--below-commit"], [2, 0, 0, 0, 0]),
];
/// Verbs that write a log, and say so on stderr.
const WRITE: &[&str] = &["import", "index", "repair", "truncate"];
/// Verbs that read no log.
const WITHOUT_A_LOG: &[&str] = &["completions", "man", "plugin"];

/// What stands before the path in a call of it.
pub(crate) fn words(verb: &str) -> Vec<&str> {
    if verb == "index" { vec![verb, "rebuild"] } else { vec![verb] }
}

/// Names, lengths, times and bytes of all files below a folder.
fn files(folder: &Path) -> BTreeMap<String, (SystemTime, Vec<u8>)> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            found.extend(files(&entry.path()));
        } else {
            let changed = entry.metadata().unwrap().modified().unwrap();
            let name = entry.path().to_str().unwrap().to_owned();
            found.insert(name, (changed, fs::read(entry.path()).unwrap()));
        }
    }
    found
}

#[test]
fn subcommands_handle_any_directory_without_writing() {
    let folder = Folder::new();
    for name in ["empty", "one", "torn", "rotten", "live", "foreign"] {
        fs::create_dir(folder.0.join(name)).unwrap();
    }
    let mut one = Log::new();
    one.start_term(1);
    one.write(&folder.0.join("one"), one.tail.position);
    let mut torn = Log::with_commands(10);
    let end = torn.tail;
    torn.command(2, 11, b"never promised");
    torn.write_sealed(&folder.0.join("torn"), end, end, end.position);
    folder.change(&format!("torn/{FIRST}"), |file| file[offset(end.position) + 32..].fill(0));
    let rotten = Log::with_commands(20);
    rotten.write(&folder.0.join("rotten"), rotten.tail.position);
    let at = offset(rotten.position_of(9)) + 40;
    folder.change(&format!("rotten/{FIRST}"), |file| file[at] ^= 1);
    let running = Log::with_commands(20);
    let _words = live(&folder.0.join("live"), &running, running.position_of(8));
    fs::write(folder.0.join("foreign/notes.txt"), "hello").unwrap();
    fs::write(folder.0.join("foreign").join(FIRST), "this is no segment").unwrap();
    let before = files(&folder.0);
    let elsewhere = Folder::new();
    let new = elsewhere.file("new.qlog");
    for verb in verbs().into_iter().filter(|verb| !WITHOUT_A_LOG.contains(&&**verb)) {
        let found = CALLS.iter().find(|(name, ..)| *name == verb);
        let (_, more, codes) = found.unwrap_or_else(|| panic!("no call for {verb}"));
        let places = ["empty", "one", "torn", "rotten", "live", "foreign"];
        let codes = codes.iter().chain([&codes[0]]);
        let selects = out(&log(&[&verb, "--help"])).contains("--uncommitted");
        for (place, expected) in places.into_iter().zip(codes) {
            let path = folder.file(place);
            let more: Vec<_> = more
                .iter()
                .map(|word| match *word {
                    "OTHER" => path.as_str(),
                    "NEW" => new.as_str(),
                    word => word,
                })
                .collect();
            // What is torn stands above the commit position.
            let torn = if place == "torn" && selects { &["--uncommitted"][..] } else { &[] };
            // Otherwise each call would wait until the other tests leave a core idle.
            let hurry = if place == "live" { &["--hurry"][..] } else { &[] };
            for form in [&[][..], &["--json"]] {
                let args = [&words(&verb)[..], &[&*path], &more[..], torn, hurry, form].concat();
                let output = log(&args);
                let _ = fs::remove_file(&new);
                let said = format!("{args:?}: {}{}", out(&output), err(&output));
                assert_eq!(output.status.code(), Some((*expected).into()), "{said}");
                assert!(!said.contains("panicked"), "{said}");
                if !form.is_empty() {
                    let lines = out(&output);
                    for line in lines.lines() {
                        let value: Value = serde_json::from_str(line).expect(&said);
                        assert!(value.is_object(), "{said}");
                    }
                }
                // Data on stdout, talk on stderr: nobody is left without a word.
                let silent = output.stdout.is_empty() && output.stderr.is_empty();
                assert!(!silent || *expected == 0, "{said}");
            }
        }
    }
    assert!(before == files(&folder.0), "nothing was written");
}

#[test]
fn help_examples_run() {
    let folder = Folder::new();
    for name in ["cluster/node-0", "cluster/node-1"] {
        fs::create_dir_all(folder.0.join(name)).unwrap();
        let made = Log::with_commands(200);
        made.write(&folder.0.join(name), made.tail.position);
        write_state(&folder.0.join(name));
    }
    // For the one that has another node asked.
    crate::logs::peer::serve(&folder.0.join("cluster/node-0"), Log::with_commands(200), 0);
    let mut tried = 0;
    for verb in verbs() {
        let help = out(&log(&[&verb, "--help"]));
        let examples = help.lines().skip_while(|line| *line != "Examples:").skip(1);
        let examples: Vec<_> = examples.map(str::trim).filter(|line| !line.is_empty()).collect();
        assert!(examples.len() >= 2, "{verb}: {help}");
        for example in examples {
            assert!(example.contains(&format!("quorate-log {verb} ")), "{example}");
            let output = shell(&folder.0, example);
            let status = output.status.code().unwrap();
            // A full screen is nothing for a pipe.
            let works = status <= 1 || err(&output).contains("needs a terminal");
            assert!(works, "{example}: {status}: {}", err(&output));
            tried += 1;
        }
    }
    assert!(tried >= 2 * CALLS.len(), "{tried}");
}

#[test]
fn help_lists_every_subcommand_under_a_task() {
    let help = out(&log(&["--help"]));
    assert!(help.contains("\nRead entries:\n  dump ") && !help.contains("\nOther:"), "{help}");
    assert_eq!(verbs().len(), CALLS.len() + WITHOUT_A_LOG.len());
}

#[test]
fn completions_and_man_pages_cover_every_subcommand() {
    let bash = out(&log(&["completions", "bash"]));
    let page = out(&log(&["man"]));
    assert!(page.starts_with(".ie") && page.contains(".TH quorate-log 1"), "{page}");
    for verb in verbs() {
        assert!(bash.contains(&format!("cmd=\"quorate__log__subcmd__{verb}\"")), "{verb}: {bash}");
        assert!(bash.contains(&format!(" quorate__log__subcmd__{verb})")), "{verb}: {bash}");
        assert!(page.contains(&format!("quorate\\-log\\-{verb}(1)")), "{verb}: {page}");
        let own = out(&log(&["man", &verb]));
        assert!(own.contains(&format!(".TH quorate-log-{verb} 1")), "{own}");
    }
    assert_eq!(log(&["man", "nothing"]).status.code(), Some(2));
}

#[test]
fn no_subcommand_reports_a_closed_pipe() {
    let folder = Folder::new();
    let made = Log::with_commands(3000);
    made.write(&folder.0, made.tail.position);
    // There is no node for these, or nothing to show.
    let nothing = ["counters", "events", "locations", "messages", "schema", "slow"];
    let quiet = |verb: &&str| !WRITE.contains(verb) && !nothing.contains(verb);
    for (verb, more, _) in CALLS.iter().filter(|(verb, ..)| quiet(verb)) {
        let more = more.iter().map(|word| format!("'{word}'")).collect::<Vec<_>>().join(" ");
        let more = more.replace("OTHER", ".").replace("NEW", "new.qlog");
        let output = shell(&folder.0, &format!("quorate-log {verb} . {more} | true"));
        let _ = fs::remove_file(folder.0.join("new.qlog"));
        assert_eq!(err(&output), "", "{verb}");
    }
}
