//! Runs acceptance scripts in QuickFIX's format against `fix_echo`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::{fs, thread};

use super::peer::{Peer, connect, time, with_checksum};
use crate::group::{Folder, market_data, send_signal};
use crate::services::example::Example;

pub(super) struct Echo(Child, String);

impl Echo {
    pub(super) fn start(dictionaries: &[PathBuf]) -> Self {
        let mut echo = Example("fix_echo").command();
        echo.args(["--listen", "127.0.0.1:0"]);
        for dictionary in dictionaries {
            echo.arg("--dictionary").arg(dictionary);
        }
        let mut echo = Self(echo.stdout(Stdio::piped()).spawn().unwrap(), String::new());
        echo.1 = BufReader::new(echo.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        echo
    }

    /// In the script, `|` is the separator, and `>` and `<` after one stand for the usual header.
    pub(super) fn run_abbreviated(&self, script: &str) {
        let script = script.replace("|>", "|49=TW|52=<TIME>|56=ISLD|");
        self.run("script", &script.replace("|<", "|49=ISLD|56=TW|").replace('|', "\x01"));
    }

    fn run(&self, name: &str, script: &str) {
        let mut peers = BTreeMap::new();
        for line in
            script.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'))
        {
            let (action, rest) = line.split_at(1);
            let (id, rest) =
                rest.split_once(',').filter(|(id, _)| id.len() == 1).unwrap_or(("1", rest));
            match (action, rest, peers.get_mut(id)) {
                ("i", "CONNECT", _) => drop(peers.insert(id, Peer::new(connect(&self.1), "", 0))),
                ("i", "DISCONNECT", _) => drop(peers.remove(id)),
                ("e", "DISCONNECT", Some(peer)) => assert_eq!(peer.receive(), None, "{name}"),
                ("I", _, Some(peer)) => peer.write(&complete(rest)),
                ("E", _, Some(peer)) => {
                    let mut versions = ["FIX.4.2", "FIX.4.4", "FIXT.1.1"].into_iter();
                    peer.version = versions.find(|it| rest[2..].starts_with(it)).unwrap();
                    let found = peer.receive().unwrap_or_default();
                    assert_eq!(
                        essence(&found),
                        essence(&rest.replace('\x01', "|")),
                        "{name}: {found}"
                    );
                }
                _ => panic!("{name}: cannot run {line:?}"),
            }
        }
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        send_signal(self.0.id(), "TERM");
        let _ = self.0.wait();
    }
}

/// Fills in times, and adds `BodyLength` and `CheckSum` where they are absent.
fn complete(message: &str) -> String {
    let mut text = message.to_owned();
    while let Some((before, rest)) = text.split_once("<TIME") {
        let (offset, after) = rest.split_once('>').unwrap();
        text = format!("{before}{}{after}", time(offset.parse().unwrap_or(0)));
    }
    let checksum = text.find("\x0110=").map(|at| at + 1);
    if !text.contains("\x019=") {
        let start = text.find('\x01').unwrap() + 1;
        text.insert_str(start, &format!("9={}\x01", checksum.unwrap_or(text.len()) - start));
    }
    if checksum.is_some() { text } else { with_checksum(&text) }
}

/// The fields in order, without framing, times and wording.
fn essence(message: &str) -> Vec<&str> {
    let fields = message.split('|').filter_map(|field| match field.split('=').next()? {
        "" | "8" | "9" | "10" | "52" | "60" => None,
        tag @ ("58" | "122") => Some(tag),
        _ => Some(field),
    });
    fields.collect()
}

/// Corrects two slips in the published scripts, and keeps a busy host from causing heartbeats.
fn prepare(script: &str) -> String {
    // One comment lacks its `#`, and one expected Logon lacks the required DefaultApplVerID.
    let mut script = script.replace("\nexpect the", "\n# expect the");
    if script.contains("8=FIXT.1.1") {
        script = script.replace("\x01108=5\x011137=7\x01", "\x01108=5\x01");
        script = script.replace("\x01108=5\x01", "\x01108=5\x011137=7\x01");
    }
    // Only the scripts with an interval of 6 seconds wait for heartbeats.
    script.replace("\x01108=2\x01", "\x01108=30\x01").replace("\x01108=5\x01", "\x01108=30\x01")
}

#[test]
fn quickfixj_acceptance_scripts_pass() {
    let Some(data) = market_data("fix") else {
        return println!("SKIPPED: no scripts and dictionaries in fix/ (set QUORATE_DATA)");
    };
    let versions: [(_, _, &[_]); 3] = [
        ("acceptance", 65, &["FIX44.xml"]),
        ("acceptance-fix42", 63, &["FIX42.xml"]),
        ("acceptance-fix50", 66, &["FIXT11.xml", "FIX50.xml", "FIX50SP2.xml"]),
    ];
    thread::scope(|scope| {
        for (folder, count, dictionaries) in versions {
            let files = fs::read_dir(data.join(folder)).unwrap().map(|it| it.unwrap().path());
            let mut files: Vec<_> = files.collect();
            files.sort();
            assert!(files.len() >= count, "{folder}");
            // One script waits for heartbeats longer than all others take together.
            let (slow, others): (Vec<_>, _) =
                files.into_iter().partition(|it| it.ends_with("6_SendTestRequest.def"));
            for files in [slow, others] {
                let dictionaries: Vec<_> = dictionaries.iter().map(|it| data.join(it)).collect();
                scope.spawn(move || {
                    let echo = Echo::start(&dictionaries);
                    for file in files {
                        let script = prepare(&fs::read_to_string(&file).unwrap());
                        echo.run(&file.to_string_lossy(), &script);
                    }
                });
            }
        }
    });
}

#[test]
fn echo_keeps_groups_and_data_and_checks_the_header() {
    let folder = Folder::new();
    let echo = Echo::start(&[folder.write("fix.xml", super::dictionary::extended())]);
    let script = "
        iCONNECT
        I^A|34=1|>98=0|108=0|
        E^A|34=1|<98=0|108=0|
        I^D|34=2|>ORDER
        E^D|34=2|<ORDER
        I^D|34=3|>97=Y|ORDER
        I^D|34=4|>ORDER10=999|
        I^2|34=4|>7=2|16=0|
        E^D|34=2|43=Y|<122=|ORDER
        I^0|34=5|49=TW|52=<TIME-500>|56=ISLD|
        E^3|34=3|<45=5|58=|371=52|372=0|373=10|
        E^5|34=4|<58=|
        eDISCONNECT
        iCONNECT
        I^A|34=1|>98=0|108=0|
        E^A|34=1|<98=0|108=0|
        I^0|34=2|49=OTHER|52=<TIME>|56=ISLD|
        E^3|34=2|<45=2|58=|372=0|373=9|
        E^5|34=3|<58=|
        eDISCONNECT
        iCONNECT
        I^A|34=3|>98=0|108=0|
        E^A|34=1|<98=0|108=0|
        E^2|34=2|<7=1|16=0|
        I^D|34=1|>43=Y|122=<TIME-5>|ORDER
        E^5|34=3|<58=|
        eDISCONNECT";
    let script = script
        .replace(
            "ORDER",
            "11=a|40=1|54=1|55=X|60=<TIME>|453=2|448=p|452=1|448=q|9002=6|9001=x|11=y|",
        )
        .replace('^', "8=FIX.4.4|35=");
    echo.run_abbreviated(&script);
}
