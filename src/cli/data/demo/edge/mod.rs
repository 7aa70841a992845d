//! `quorate demo --edge`: cuts the link of a location with two modules, kills its edge, and checks
//! the ownership guarantees.

mod devices;
mod wire;

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_admin::protocol::Request;
use quorate_edge::api::views::{Lookup, Ownership, Stored, view};
use serde_json::{Value, json};

use quorate_admin::terminal::with_stdout;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};

use self::devices::{Devices, drivers};
use self::wire::wire;
use super::group::{ASK_INTERVAL, Group, PATIENCE};
use super::kill::leader;
use super::{Args, check};
use crate::failure::{Failure, Outcome};
use crate::host::launcher::{self, Process, this_program};
use crate::node::unanswered::request;

/// The silence after which the cluster takes a location over. This is the shortest that is allowed.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The edge's last heartbeat may precede the cut of its link by this much.
const BEAT: Duration = Duration::from_secs(1);
/// The extra time that a takeover may need on a busy machine.
const SLACK: Duration = Duration::from_secs(5);
const LOCATION: &str = "london";
/// The location's modules, each with its start stage.
const MODULES: [(&str, &str); 2] = [("lamp", "device"), ("rules", "logic")];

/// Why the demo ends early.
enum End {
    /// A guarantee was broken, and is recorded in [`Demo::promises`].
    Broken,
    Failed(Failure),
}

impl From<Failure> for End {
    fn from(error: Failure) -> Self {
        Self::Failed(error)
    }
}

struct Demo<'a> {
    /// Declared first, so that it is killed before the cluster removes their directory.
    edge: Process,
    group: Group,
    stop: &'a AtomicBool,
    cut: Arc<AtomicBool>,
    wires: Vec<String>,
    devices: Devices,
    /// The location's owner, as last read from the log.
    charge: String,
    /// How many lines of the edge's output have been shown.
    told: usize,
    begin: Instant,
    quiet: bool,
    timeline: Vec<Value>,
    promises: Vec<(&'static str, bool)>,
}

/// Runs the demo, and returns the exit code.
pub(super) fn run(args: &Args, seed: u64, stop: &AtomicBool) -> Outcome {
    let group = Group::start_with_edges(args, seed, |folder| drivers(folder, "group"))?;
    let cut = Arc::new(AtomicBool::new(false));
    let doors = group.doors().iter().enumerate();
    let wires = doors.map(|(node, door)| Ok(format!("{node}={}", wire(*door, &cut)?)));
    let wires = wires.collect::<std::io::Result<_>>().map_err(Failure::host("starting a proxy"))?;
    let mut demo = Demo {
        edge: Process::default(),
        group,
        stop,
        cut,
        wires,
        devices: Devices::default(),
        charge: String::new(),
        told: 0,
        begin: Instant::now(),
        quiet: args.json,
        timeline: Vec::new(),
        promises: Vec::new(),
    };
    match demo.play() {
        Ok(()) | Err(End::Broken) => {}
        Err(End::Failed(error)) => return Err(error),
    }
    demo.edge.kill();
    demo.group.stop()?;
    Ok(demo.report())
}

impl Demo<'_> {
    fn play(&mut self) -> Result<(), End> {
        self.found()?;
        self.say("starting the edge, which connects to the leader");
        self.start_edge()?;
        self.until("a connecting edge becomes the owner", |demo| demo.has("edge"))?;
        self.cut_the_link()?;
        self.lose_the_edge()?;
        self.say("moving the restore window so that it is open now");
        self.order(&["edit", LOCATION, "--window-start", "0 * * * *", "--window-length", "1h"])?;
        let before = self.devices.acts.len();
        self.until("the edge gets the location back during the restore window", |demo| {
            demo.has("edge")
        })?;
        let acts = self.devices.acts[before..].iter();
        let sides: Vec<_> = acts.map(|act| (&*act.side, act.starts)).collect();
        let in_order =
            sides == [("group", false), ("group", false), ("edge", true), ("edge", true)];
        self.promise("the old owner stops before the new owner starts", in_order);
        Ok(())
    }

    /// The location, far away from its window.
    fn found(&mut self) -> Result<(), End> {
        self.say("starting three nodes and a location with two modules, lamp and rules");
        self.until("the cluster elects a leader", |demo| demo.leader().is_some())?;
        let secret = self.file("london.secret").display().to_string();
        let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let window = format!("0 {} * * *", (clock / 3600 + 12) % 24);
        self.order(
            &[
                &["create", LOCATION, "--timeout", "10s", "--secret-file", &secret][..],
                &["--profile", "seed", "--window-start", &window, "--window-length", "1h"],
            ]
            .concat(),
        )?;
        self.order(&["system", "create", "room-1", "--location", LOCATION])?;
        for (id, stage) in MODULES {
            let module = ["module", "create", id, "--system", "room-1", "--driver", "device"];
            self.order(&[&module[..], &["--stage", stage]].concat())?;
        }
        Ok(())
    }

    /// Both sides live, and cannot talk.
    fn cut_the_link(&mut self) -> Result<(), End> {
        let before = self.devices.acts.len();
        self.say("CUTTING THE LINK: both sides keep running but cannot communicate");
        self.cut.store(true, Ordering::Relaxed);
        let taken = self.until("the cluster takes over from an unreachable edge", |demo| {
            demo.devices.drivers().len() == 2 * MODULES.len()
        })?;
        let in_time = taken + BEAT >= TIMEOUT && taken <= TIMEOUT + SLACK;
        self.promise("the takeover waits for the location's timeout", in_time);
        self.say("these devices have no guard, so both sides drive them, with different tokens");
        let text = fs::read_to_string(self.file("modules/london.token")).unwrap_or_default();
        let drivers = self.devices.drivers();
        let group = drivers.iter().filter(|((_, side), _)| *side == "group");
        let edge = text.trim().parse().ok();
        let higher = group.map(|(_, token)| Some(*token)).all(|token| edge > token);
        self.promise("the edge has the higher token, so a guard would reject the cluster", higher);
        let undisturbed = self.devices.acts[before..].iter().all(|act| act.side == "group");
        self.promise("the edge's modules keep running during the partition", undisturbed);

        self.say("RESTORING THE LINK");
        self.cut.store(false, Ordering::Relaxed);
        self.until("the cluster stops its modules and the edge remains the owner", |demo| {
            demo.has("edge")
        })?;
        let undisturbed = self.devices.acts[before..].iter().all(|act| act.side == "group");
        self.promise("the edge's modules keep running when the link returns", undisturbed);
        let shown = self.order(&["show", LOCATION])?;
        let incidents = shown.is_some_and(|owner| owner.incidents == 1);
        self.promise("the overlap is recorded as an incident", incidents);
        self.say("acknowledging the incident");
        let shown = self.order(&["ack", LOCATION])?;
        self.promise(
            "acknowledging closes the incident",
            shown.is_some_and(|owner| owner.incidents == 0),
        );
        Ok(())
    }

    /// The edge dies, and is back outside of its window.
    fn lose_the_edge(&mut self) -> Result<(), End> {
        self.say("KILLING THE EDGE and its modules");
        self.edge.kill();
        self.devices.forget("edge");
        let lines = self.devices.acts.len();
        let taken = self.until("the cluster takes over from a dead edge", |demo| {
            demo.devices.acts.len() >= lines + MODULES.len()
        })?;
        let in_time = taken + BEAT >= TIMEOUT && taken <= TIMEOUT + SLACK;
        self.promise("the second takeover also waits for the timeout", in_time);
        self.say("restarting the edge outside the restore window");
        self.start_edge()?;
        self.until("the restarted edge reconnects", |demo| {
            demo.shown().edge.is_some_and(|edge| edge.connected)
        })?;
        let since = Instant::now();
        self.until("the edge stays on standby outside the restore window", |_| {
            since.elapsed() >= 2 * BEAT
        })?;
        let stands_by = self.devices.is_driven_by("group", MODULES.len());
        self.promise("the cluster remains the owner", stands_by);
        Ok(())
    }

    /// Whether that side has the location by agreement, and alone drives what is there.
    fn has(&self, side: &str) -> bool {
        let agreed = self.owner().is_some_and(|owner| owner.who == side && !owner.alone);
        agreed && self.devices.is_driven_by(side, MODULES.len())
    }

    fn leader(&self) -> Option<usize> {
        leader(&self.group.statuses())
    }

    /// What the leader knows of the location.
    fn shown(&self) -> Lookup<()> {
        let settings = self.leader().and_then(|leader| self.group.settings().nth(leader));
        let socket = settings.map(|settings| &settings.node.admin_socket);
        let lookup = Request::Locations(Some("location".into()), Some(LOCATION.into()));
        let asked = socket.map(|socket| request(socket, &lookup));
        view(&asked.and_then(Result::ok).unwrap_or_default())
    }

    fn owner(&self) -> Option<Ownership> {
        self.shown().record?.in_charge
    }

    /// Shows what happens until this is so, and returns how long it took.
    fn until(
        &mut self,
        what: &'static str,
        is_so: impl Fn(&Self) -> bool,
    ) -> Result<Duration, End> {
        let begin = Instant::now();
        loop {
            check(self.stop)?;
            self.group.check()?;
            self.look();
            if is_so(self) {
                self.promise(what, true);
                return Ok(begin.elapsed());
            }
            if begin.elapsed() > PATIENCE {
                self.promise(what, false);
                return Err(End::Broken);
            }
            std::thread::sleep(ASK_INTERVAL);
        }
    }

    /// Shows what is new.
    fn look(&mut self) {
        let text = fs::read_to_string(self.file("edge.out")).unwrap_or_default();
        let lines: Vec<_> = text.lines().skip(self.told).map(str::to_owned).collect();
        self.told += lines.len();
        for line in lines.iter().filter(|line| !line.starts_with("module ")) {
            self.tell("edge", line);
        }
        for act in self.devices.look(self.group.folder()) {
            let does = if act.starts { "starts" } else { "stops" };
            self.tell(&act.side, &format!("{} {does} with token {}", act.module, act.token));
        }
        if let Some(Ownership { who, alone, epoch, .. }) = self.owner() {
            let alone = if alone { ", acting alone" } else { "" };
            let text = format!("{who}{alone} (epoch {epoch})");
            if text != self.charge {
                self.tell("log", &format!("owner: {text}"));
                self.charge = text;
            }
        }
    }

    fn say(&mut self, text: &str) {
        self.tell("", text);
    }

    fn tell(&mut self, who: &str, text: &str) {
        let at = self.begin.elapsed().as_secs_f64();
        self.timeline.push(json!({"at_s": at, "who": who, "text": text}));
        if !self.quiet {
            let line = match who {
                "" => format!("{at:5.1} s  {text}"),
                _ => format!("{at:5.1} s      {who:<6} {text}"),
            };
            // What nobody reads is in the report all the same.
            let _ = writeln!(std::io::stdout(), "{line}");
        }
    }

    fn promise(&mut self, text: &'static str, held: bool) {
        self.promises.push((text, held));
    }

    fn file(&self, name: &str) -> PathBuf {
        self.group.folder().join(name)
    }

    /// Runs `quorate location` with `args`, and returns the ownership if it prints a location.
    fn order(&mut self, args: &[&str]) -> Result<Option<Ownership>, End> {
        let leader = self.leader().unwrap_or_default();
        let mut command = this_program()?;
        command.args(["location", "--json", "--config"]);
        command.arg(self.file(&format!("node-{leader}.toml"))).args(args);
        let output = launcher::run("quorate location", &mut command)?;
        Ok(serde_json::from_slice::<Stored<()>>(&output).unwrap_or_default().in_charge)
    }

    fn start_edge(&mut self) -> Result<(), End> {
        let error = Failure::host("starting an edge");
        let trust = self.file("trust.pem");
        if !trust.exists() {
            let mut cert = this_program()?;
            cert.args(["cert", "trust", "--config"]).arg(self.file("node-0.toml"));
            launcher::run("quorate cert trust", cert.arg("--to").arg(&trust))?;
        }
        let log = File::options().create(true).append(true).open(self.file("edge.out"));
        let drivers = drivers(self.group.folder(), "edge").map_err(error)?;
        let mut command = this_program()?;
        command.args(["edge", LOCATION, "--nodes", &self.wires.join(",")]);
        command.arg("--data-dir").arg(self.group.folder()).arg("--drivers").arg(drivers);
        command.arg("--secret-file").arg(self.file("london.secret")).arg("--trust").arg(trust);
        self.edge = Process::start(command.stdout(log.map_err(error)?))?;
        Ok(())
    }

    fn report(&self) -> u8 {
        let good = self.promises.iter().all(|(_, held)| *held);
        with_stdout(|out| {
            if self.quiet {
                let list = self.promises.iter();
                let promises: Vec<_> =
                    list.map(|(text, held)| json!({"promise": text, "held": held})).collect();
                let report = json!({"good": good, "promises": promises, "timeline": self.timeline});
                writeln!(out, "{report}")?;
            } else {
                writeln!(out)?;
                for (text, held) in &self.promises {
                    writeln!(out, "{}  {text}", if *held { "held  " } else { "BROKEN" })?;
                }
            }
            Ok(if good { EXIT_DONE } else { EXIT_FINDINGS })
        })
    }
}
