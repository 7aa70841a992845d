//! A stock application adds up every fill that its engine passes on, whatever the flags.

use std::fmt::Write as _;
use std::io::Write;
use std::sync::mpsc::Receiver;

use super::super::EXCHANGE;
use super::engines::{Engine, engines};
use super::venue::{PATIENT, Process, Venue, wait_until};
use super::{LOGON, TIME, order, value};

/// One run of an application, whose engine logs on with a reset.
struct Run {
    process: Process,
    lines: Receiver<String>,
    seen: Vec<String>,
}

impl Run {
    fn start(engine: &Engine, venue: &Venue, settings: &str) -> Self {
        let (process, lines) = engine.start(venue.group.path(), settings);
        Self { process, lines, seen: Vec::new() }
    }

    fn wait_for(&mut self, part: &str) {
        wait_until(part, || {
            self.seen.extend(self.lines.try_iter());
            self.seen.iter().any(|line| line.contains(part))
        });
    }

    fn send(&mut self, fields: &str) {
        self.wait_for("logon");
        writeln!(self.process.0.stdin.as_mut().unwrap(), "{fields}").unwrap();
    }

    /// Logs out, and returns the shares that this run has booked.
    fn stop(mut self) -> u64 {
        drop(self.process.0.stdin.take());
        wait_until("the engine's exit", || self.process.0.try_wait().unwrap().is_some());
        let lines = self.seen.into_iter().chain(self.lines.iter()).inspect(|it| println!("{it}"));
        let fills = lines.filter(|line| line.starts_with("in ") && value(line, "150") == Some("F"));
        fills.map(|fill| value(&fill, "32").unwrap().parse::<u64>().unwrap()).sum()
    }
}

#[test]
fn stock_applications_keep_their_position_across_resets() {
    let (engines, venue) = (engines(), Venue::open(1, &[]));
    let engines: Vec<_> = engines.iter().filter(|it| it.name != "java-next").collect();
    let mut parties = String::new();
    for Engine { name, .. } in &engines {
        let issue = ["identity", "issue", "--dir", venue.group.path().to_str().unwrap(), name];
        EXCHANGE.ok(&venue.group, 0, &issue, "");
        let keys = format!("comp_id = '{name}'\ncredential = '{name}.credential'");
        writeln!(parties, "[[counterparty]]\n{keys}\nno_password = true").unwrap();
    }
    let gateway = venue.gateway(PATIENT, &parties);
    let (host, port) = gateway.address.split_once(':').unwrap();
    let settings = format!(
        "[DEFAULT]\nConnectionType=initiator\nBeginString=FIX.4.4\nTargetCompID=VENUE\n\
         StartTime=00:00:00\nEndTime=00:00:00\nHeartBtInt=30\nReconnectInterval=1\nLogonTimeout=60\n\
         FileLogPath=.\nResetOnLogon=Y\nSocketConnectHost={host}\nSocketConnectPort={port}\n"
    );
    let mut bob = gateway.log_on("BOB", 1, LOGON);
    let mut sell = |id: &str, shares: u32| {
        bob.send("D", &order(id, 2, shares * engines.len() as u32, "10"));
        while value(&bob.receive().unwrap(), "39") != Some("2") {}
    };
    let start = || engines.iter().map(|it| Run::start(it, &venue, &settings)).collect::<Vec<_>>();
    let mut positions = vec![0; engines.len()];
    let mut stop = |runs: Vec<Run>| {
        std::thread::scope(|scope| {
            for (run, position) in runs.into_iter().zip(&mut positions) {
                scope.spawn(move || *position += run.stop());
            }
        });
    };
    if engines.is_empty() {
        return;
    }

    // Each buys 300 and logs out at once. Its other order trades while it is away.
    let mut runs = start();
    for (id, shares) in [("day", 300), ("night", 40)] {
        for run in &mut runs {
            run.send(&format!("35=D|11={id}|55=ACME|54=1|38={shares}|40=2|44=10|60={TIME}"));
            run.wait_for(&format!("|11={id}|"));
        }
    }
    sell("first", 300);
    for run in &mut runs {
        run.wait_for("|150=F|");
    }
    stop(runs);
    wait_until("the Logouts", || {
        !EXCHANGE.ok(&venue.group, 0, &["fix", "list"], "").lines().any(|line| {
            line.contains("logged-on") && engines.iter().any(|it| line.starts_with(it.name))
        })
    });
    sell("second", 40);

    for _ in 0..2 {
        let mut runs = start();
        for run in &mut runs {
            // The answer follows all that the reset brings.
            run.send("35=H|11=night|55=ACME|54=1");
            run.wait_for("|150=I|");
        }
        stop(runs);
    }
    assert_eq!(positions, vec![340; engines.len()]);
}
