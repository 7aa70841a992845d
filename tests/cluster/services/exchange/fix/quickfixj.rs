//! A real QuickFIX/J initiator through kills, and Wireshark's view of its messages.

use std::fmt::Write;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use super::super::EXCHANGE;
use super::venue::{Gateway, PATIENT, Process, Venue};
use crate::group::{STEADY, err, out};
use crate::programs::installed;

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", err(&output));
    out(&output)
}

fn class_path() -> Option<String> {
    let build = concat!(env!("CARGO_MANIFEST_DIR"), "/tools/examples/quickfixj/build");
    (installed("javac") && installed("mvn"))
        .then(|| run(&mut Command::new(build)).trim().to_owned())
}

fn trade_through_kills(setting: &str) {
    let Some(class_path) = class_path().filter(|_| installed("tshark")) else { return };
    let mut venue = Venue::open(3, STEADY);
    let mut gateways = Vec::from([(); 3].map(|()| venue.gateway(PATIENT, "")));
    let mut settings = format!(
        "[SESSION]\nConnectionType=initiator\nBeginString=FIX.4.4\nSenderCompID=ALICE\nTargetCompID=VENUE\n\
         NonStopSession=Y\nHeartBtInt=30\nReconnectInterval=1\nLogonTimeout=60\nFileLogPath=.\nLogonTag=554=secret\n{setting}\n"
    );
    for (suffix, Gateway { address, .. }) in ["", "1", "2"].into_iter().zip(&gateways) {
        let (host, port) = address.split_once(':').unwrap();
        writeln!(settings, "SocketConnectHost{suffix}={host}\nSocketConnectPort{suffix}={port}")
            .unwrap();
    }
    let folder = venue.group.path().to_owned();
    fs::write(folder.join("trader.cfg"), settings).unwrap();
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-cp", &class_path, "Trader", "trader.cfg"])
        .current_dir(&folder);
    let mut trader = Process(java.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(trader.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    // Returns the gateway that delivers further reports.
    let mut progress = |gateways: &[Gateway]| {
        let sent = |at: usize| gateways[at].metric("sent_total");
        let before: Vec<_> = (0..gateways.len()).map(sent).collect();
        let current =
            lines.find_map(|_| (0..gateways.len()).find(|&at| sent(at) > before[at] + 200));
        current.expect("the trader has failed")
    };
    for (kills_gateway, kills_leader) in [(true, false), (false, true), (true, true)] {
        let statuses = venue.group.wait_until("all nodes can vote", |all| {
            all.iter().all(|it| it["standing"] == "voter")
                && all.iter().any(|it| it["role"] == "leader")
        });
        let leader = statuses.iter().position(|it| it["role"] == "leader").unwrap();
        let current = progress(&gateways);
        if kills_leader {
            venue.group.kill(leader);
        }
        if kills_gateway {
            gateways.remove(current);
        }
        progress(&gateways);
        if !kills_gateway {
            venue.start_node(leader);
        }
    }
    drop(trader.0.stdin.take());
    assert_eq!(lines.last().unwrap(), "every order was filled once");
    let node = venue.group.runs().next().unwrap();
    assert_eq!(EXCHANGE.ok(&venue.group, node, &["query"], "\"ACME\"\n").trim(), "[]");

    // QuickFIX/J logs the bytes of each message in both directions.
    let log = fs::read_to_string(folder.join("FIX.4.4-ALICE-VENUE.messages.log")).unwrap();
    assert!(log.contains("\x0143=Y\x01") && !log.contains("\x01141=Y\x01"));
    let mut dump = String::new();
    for message in log.lines() {
        dump += "\n000000";
        message.bytes().for_each(|byte| write!(dump, " {byte:02x}").unwrap());
    }
    fs::write(folder.join("dump"), dump + "\n").unwrap();
    run(Command::new("text2pcap")
        .args(["-T", "40000,9878", "dump", "fix.pcap"])
        .current_dir(&folder));
    let arguments =
        "-n -r fix.pcap -d tcp.port==9878,fix -Y fix.checksum_good==1 -T fields -e fix.MsgType";
    let decoded = run(Command::new("tshark").args(arguments.split(' ')).current_dir(&folder));
    assert_eq!(decoded.lines().count(), log.lines().count());
    assert!(decoded.lines().filter(|kind| *kind == "A").count() >= 6);
}

#[test]
fn initiator_gets_each_fill_once_through_kills() {
    trade_through_kills("");
}

#[test]
fn initiator_with_next_expected_numbers_gets_each_fill_once_through_kills() {
    trade_through_kills("EnableNextExpectedMsgSeqNum=Y");
}

#[test]
fn bench_compares_fix_with_ouch_and_quickfixj() {
    let Some(class_path) = class_path() else { return };
    let printed =
        run(EXCHANGE.command().args(["bench", "--orders", "100", "--quickfixj", &class_path]));
    for name in ["OUCH order", "FIX order", "QuickFIX/J"] {
        let row = printed.lines().find(|line| line.starts_with(name)).expect(&printed);
        assert!(row.rsplit(' ').next().unwrap().parse::<u64>().unwrap() > 0, "{printed}");
    }
}
