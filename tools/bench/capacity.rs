//! `capacity`: closed-loop throughput and the cost of each command, by number of nodes, sessions
//! and bytes. Each round also measures the batched baseline.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Instant, SystemTime};

use quorate::cli::failure::Failure;
use quorate::io::process::cpu::pin_thread;
use quorate::limits::{
    COMMAND_BYTES_MAX, PIPELINE_MAX, SEGMENT_BYTES_DEFAULT, SESSION_IN_FLIGHT_MAX,
    SESSIONS_DEFAULT, SESSIONS_MAX,
};
use quorate::runtime::config::{RungName, Settings};
use serde_json::{Map, Value, json};

use crate::batched::{self, Shape};
use crate::costs::{Costs, Spent};
use crate::crowd::{Crowd, SATURATING, Workload, deep};
use crate::distribution::{Distribution, PERCENTILES, Unit, median};
use crate::environment::Environment;
use crate::faults::settings_of;
use crate::fleet::{Fleet, FleetArgs};
use crate::group::{Group, GroupSettings};
use crate::namespaces;
use crate::output::{Recorded, Round, When};
use crate::rounds::Plan;
use crate::scratch::Scratch;
use crate::settings::{GroupArgs, TurnArgs, distinct, within};

/// The reported figures of a case: JSON key, column heading and decimal places.
const COLUMNS: [(&str, &str, usize); 19] = [
    ("per_second", "commands/s", 0),
    ("megabytes_per_second", "MB/s", 1),
    ("p50_us", "p50 us", 0),
    ("p99_us", "p99 us", 0),
    ("p99_9_us", "p99.9 us", 0),
    ("leader_ns", "leader ns", 0),
    ("leader_cycles", "cycles", 0),
    ("follower_ns", "follower ns", 0),
    ("follower_cycles", "cycles", 0),
    ("leader_datagrams", "datagrams", 2),
    ("client_datagrams", "client datagrams", 2),
    ("memory_mib", "MiB", 0),
    ("leader_write_ratio", "leader writes x", 2),
    ("follower_write_ratio", "follower writes x", 2),
    ("bare_disk_ratio", "bare disk x", 2),
    ("floor_per_second", "floor/s", 0),
    ("floor_ratio", "of floor", 2),
    ("packed_floor_per_second", "packed/s", 0),
    ("packed_floor_ratio", "of packed", 2),
];
/// The disk baseline zero-fills its file in writes of this size, as a node does.
const PAGE_BYTES: usize = 4096;
/// How often the warm-up of `--retain` may be repeated.
const WARM_UPS_MAX: usize = 5;

type Figures = [Option<f64>; COLUMNS.len()];

#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("wait", |arg| arg.hide(true)))]
#[command(after_help = "\
Examples:
  quorate-bench capacity --dir /dev/shm --payloads 32,65536
  quorate-bench capacity --payloads 288 --credential --retain 256 --warm-up-ms 8000 --seconds 3
  quorate-bench capacity --sessions 1000 --active 1000 --in-flight 1 --gateway
  quorate-bench capacity --dir /dev/shm --encryption --no-floor
  quorate-bench capacity --durability disk --sessions 1 --in-flight 1,256")]
#[allow(clippy::struct_excessive_bools)] // independent flags
pub(crate) struct CapacityArgs {
    /// Command sizes in bytes
    #[arg(long, value_delimiter = ',', default_values_t = [32])]
    payloads: Vec<usize>,
    /// Numbers of client sessions
    #[arg(long, value_delimiter = ',', default_values_t = [SATURATING])]
    sessions: Vec<usize>,
    /// Maximum number of sessions that send at the same time
    #[arg(long, default_value_t = SATURATING)]
    active: usize,
    /// Numbers of commands that each active session keeps in flight [default: 4096, down to 256
    /// for large commands or many sessions]
    #[arg(long, value_delimiter = ',')]
    in_flight: Vec<usize>,
    /// Carry all sessions on one gateway channel instead of a socket each
    #[arg(long)]
    gateway: bool,
    /// Give the sessions a credential, whose own key protects their datagrams
    #[arg(long)]
    credential: bool,
    /// Retain this many MiB of log, and take a snapshot after as many; each round must then include both
    ///
    /// The warm-up then goes on until the segment files are reused, up to five times its length.
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(32..=1 << 20))]
    retain: Option<u64>,
    /// Size of all datagrams, in bytes [default: 1408, which also allows larger ones where they arrive]
    #[arg(long, value_name = "BYTES")]
    datagram_bytes: Option<usize>,
    /// Skip the unpacked and the packed baseline
    #[arg(long)]
    no_floor: bool,
    /// Measure each round without encryption and with it, and print the ratio
    #[arg(long)]
    encryption: bool,
    /// Give each node and the client a network namespace with a 1,500-byte link; needs root
    #[arg(long, conflicts_with = "host")]
    namespaces: bool,
    /// Let the receivers in the namespaces join packets, as network cards do (GRO); needs ethtool
    #[arg(long, requires = "namespaces")]
    gro: bool,
    /// Name prefix of the network namespaces that the parent process created
    #[arg(long, hide = true, conflicts_with = "host")]
    hosts: Option<String>,
    #[command(flatten)]
    turns: TurnArgs,
    #[command(flatten)]
    group: GroupArgs,
    #[command(flatten)]
    fleet: FleetArgs,
}

/// One load configuration and its results per round.
#[allow(clippy::struct_excessive_bools)] // independent facts
struct Case {
    load: Workload,
    rounds: Vec<(When, Distribution, Figures)>,
    /// No node led throughout one of the rounds.
    lost_leader: bool,
    /// The leader deleted no log during one of the rounds.
    kept_whole_log: bool,
    has_credential: bool,
    /// Retention runs, and so supplies old segment files.
    retains: bool,
    /// Why the batched baseline is not measured.
    floor_skipped: Option<String>,
    /// With `--encryption`, per round: commands per second, and their ratio to the unencrypted rate.
    encrypted: Option<Vec<[f64; 2]>>,
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &CapacityArgs) -> Result<bool, Failure> {
    args.fleet
        .run(args.turns.nodes, args.turns.output.dir(), |fleet, stop| run_on(args, fleet, stop))
}

fn run_on(args: &CapacityArgs, fleet: &Fleet, stop: &AtomicBool) -> Result<bool, Failure> {
    let CapacityArgs { turns, group, .. } = args;
    let (mut cases, plan, cpus) = (args.cases()?, turns.plan(0)?, turns.cpus()?);
    let fleet = fleet.or_namespaces(args.hosts.as_deref(), turns.nodes)?;
    let also = args.node_settings();
    let settings =
        GroupSettings { fleet: fleet.clone(), also, ..group.settings(turns.nodes, &cpus)? };
    turns.output.prepare()?;
    if args.namespaces && args.hosts.is_none() {
        let failed = |what| Failure::during("creating network namespaces", what);
        let hosts = namespaces::create(turns.nodes).map_err(failed)?;
        hosts.enforce_mtu(args.gro).map_err(failed)?;
        return namespaces::rerun(&hosts, stop);
    }
    let environment = Environment::read();
    if let Some(first) = cpus.first() {
        pin_thread(*first).map_err(Failure::failed)?;
    }
    for round in 1..=plan.rounds {
        for case in cases.iter_mut().take_while(|_| !stop.load(Ordering::Relaxed)) {
            eprintln!("round {round:>3}  {}", case.name());
            match case.turn(&settings, &plan, stop) {
                Err(_) if stop.load(Ordering::Relaxed) => {} // Ctrl-C reaches the nodes, too
                done => done?,
            }
        }
    }
    let mut report = Map::from_iter([("verb".to_owned(), json!("capacity"))]);
    let mut validity = fleet.finish(&environment, stop, &mut report)?;
    let TurnArgs { nodes, rounds, seconds, .. } = turns;
    println!("quorate-bench capacity: {nodes} nodes, closed loop, {rounds} rounds of {seconds} s");
    println!("{}\n{}", group.to_text(), environment.to_text());
    println!("medians over rounds; core-thread CPU time and datagrams are per command");
    println!(
        "{}",
        line(["bytes", "sessions", "in flight"].map(String::from), |at| COLUMNS[at].1.into())
    );
    for case in &cases {
        println!("{}", case.to_text());
        if let [Some(rate), Some(ratio)] = case.encrypted_medians() {
            println!(
                "{:>7}encrypted: {rate:.0} commands/s, {ratio:.2} of the unencrypted rate",
                ""
            );
        }
        if let Some(why) = &case.floor_skipped {
            println!("{:>7}floor skipped: {why}", "");
        }
        if case.lost_leader {
            validity.add(format!("{}: the leader changed during a round", case.name()));
        }
        // Retention follows a snapshot, so it shows that the round paid for both.
        if args.retain.is_some() && case.kept_whole_log {
            let why = "retention deleted nothing during a round; raise --seconds";
            validity.add(format!("{}: {why}", case.name()));
        }
        if case.rounds.iter().any(|(_, times, _)| times.count() == 0) {
            validity.add(format!("{}: a round had no replies", case.name()));
        }
    }
    print!("{}", validity.to_text());
    validity.insert(&mut report);
    report.insert("cases".to_owned(), cases.iter().map(Case::to_json).collect());
    let mut settings = turns.to_json(&cpus);
    group.insert(&mut settings);
    settings.insert("gateway".to_owned(), json!(args.gateway));
    settings.insert("namespaces".to_owned(), json!(args.namespaces));
    settings.insert("gro".to_owned(), json!(args.gro));
    settings.insert("credential".to_owned(), json!(args.credential));
    settings.insert("retain_mib".to_owned(), json!(args.retain));
    report.insert("settings".to_owned(), settings.into());
    report.insert("environment".to_owned(), environment.to_json());
    turns.output.give(report, &cases.iter().map(Case::recorded).collect::<Vec<_>>())?;
    Ok(validity.is_valid())
}

fn line([bytes, sessions, under_way]: [String; 3], cell: impl Fn(usize) -> String) -> String {
    let cell = |at: usize| format!("{:>1$}", cell(at), COLUMNS[at].1.len().max(7) + 2);
    format!(
        "{bytes:>7}{sessions:>10}{under_way:>11}{}",
        (0..COLUMNS.len()).map(cell).collect::<String>()
    )
}

impl CapacityArgs {
    fn node_settings(&self) -> Vec<(&'static str, String)> {
        let mut settings = Vec::new();
        if let Some(bytes) = self.datagram_bytes {
            settings.push(("transport.datagram_bytes", bytes.to_string()));
        }
        if let Some(mib) = self.retain {
            settings.push(("retention.size_bytes", (mib << 20).to_string()));
            settings.push(("snapshot.interval_bytes", (mib << 20).to_string()));
        }
        settings
    }

    fn cases(&self) -> Result<Vec<Case>, Failure> {
        within("--active", self.active as u64, 1, SESSIONS_MAX as u64)?;
        for (flag, list, most) in [
            ("--payloads", &self.payloads, COMMAND_BYTES_MAX),
            ("--sessions", &self.sessions, SESSIONS_MAX - usize::from(self.gateway)),
            ("--in-flight", &self.in_flight, PIPELINE_MAX),
        ] {
            distinct(flag, list)?;
            list.iter().try_for_each(|value| within(flag, *value as u64, 1, most as u64))?;
        }
        let floor_skipped = self
            .no_floor
            .then_some("--no-floor")
            .or((self.namespaces || !self.fleet.host.is_empty())
                .then_some("it runs only on loopback"));
        let mut cases = Vec::new();
        for &payload in &self.payloads {
            for &sessions in &self.sessions {
                let active = self.active.min(sessions);
                let case = |&in_flight| Case {
                    load: Workload { payload, sessions, active, in_flight, gateway: self.gateway },
                    rounds: Vec::new(),
                    lost_leader: false,
                    kept_whole_log: false,
                    has_credential: self.credential,
                    retains: self.retain.is_some(),
                    floor_skipped: floor_skipped.map(str::to_owned),
                    encrypted: self.encryption.then(Vec::new),
                };
                let default = self.in_flight.is_empty().then(|| deep(payload, active));
                cases.extend(self.in_flight.iter().chain(&default).map(case));
            }
        }
        Ok(cases)
    }
}

impl Case {
    fn name(&self) -> String {
        format!("commit_{}_{}_{}", self.load.payload, self.load.sessions, self.load.in_flight)
    }

    const fn under_way(&self) -> usize {
        self.load.active * self.load.in_flight
    }

    /// Runs one round on a fresh cluster.
    fn turn(
        &mut self,
        settings: &GroupSettings,
        plan: &Plan,
        stop: &AtomicBool,
    ) -> Result<(), Failure> {
        // A gateway's channel takes a session too.
        let sessions = self.load.sessions + usize::from(self.load.gateway);
        let sessions_max = ("group.sessions_max", sessions.max(SESSIONS_DEFAULT).to_string());
        let also = settings.also.iter().cloned().chain([sessions_max]).collect();
        let encrypt = self.encrypted.as_ref().map(|_| false);
        let settings = &GroupSettings { encrypt, also, ..settings.clone() };
        // The two modes take turns at going first.
        let encrypts_first = self.rounds.len() % 2 == 1;
        let early = if encrypts_first { self.encrypted_rate(settings, plan, stop)? } else { None };
        let group = Group::start(settings)?;
        let measured = self.measure(&group, &settings_of(&group, settings.nodes)?, plan, stop);
        group.check()?; // a node's exit explains more than the client's timeout
        let (when, times, Costs { leader, follower, client_datagrams }) = measured?;
        self.lost_leader |= leader.is_none();
        self.kept_whole_log |= leader.is_some_and(|spent| spent.deleted_bytes == 0);
        let memory = group.uses().into_iter().flatten().map(|uses| uses.memory_bytes).max();
        drop(group);
        let rate = times.count() as f64 / when.lasted.as_secs_f64();
        let late = if encrypts_first { None } else { self.encrypted_rate(settings, plan, stop)? };
        if let Some((rounds, encrypted)) = self.encrypted.as_mut().zip(early.or(late)) {
            rounds.push([encrypted, encrypted / rate.max(1.0)]);
        }
        let waits_for_disk = settings.durability[0] == RungName::Disk.name();
        let has_bare = waits_for_disk && !settings.fleet.is_remote();
        let bare = has_bare.then(|| self.bare_disk(&settings.dir, plan, stop)).transpose()?;
        let [floor, packed] = self.floors(settings, plan, stop);
        let each = |all: u64| all as f64 / times.count().max(1) as f64;
        let [leader_ns, follower_ns] = [leader, follower].map(|spent| Some(each(spent?.core_ns?)));
        let cycles = |spent: Option<Spent>| Some(each(spent?.core_ns?) * spent?.gigahertz?);
        let us = |at: usize| Some(times.at_ns(&PERCENTILES[at])? as f64 / 1e3);
        let figures = [
            Some(rate),
            Some(rate * self.load.payload as f64 / 1e6),
            us(0),
            us(2),
            us(3),
            leader_ns,
            cycles(leader),
            follower_ns,
            cycles(follower),
            leader.map(|spent| each(spent.datagrams)),
            Some(each(client_datagrams)),
            memory.map(|bytes| bytes as f64 / f64::from(1 << 20)),
            leader.and_then(Spent::write_ratio),
            follower.and_then(Spent::write_ratio),
            bare.map(|bare| bare / rate.max(1.0)),
            floor,
            floor.map(|floor| rate / floor.max(1.0)),
            packed,
            packed.map(|packed| rate / packed.max(1.0)),
        ];
        self.rounds.push((when, times, figures));
        Ok(())
    }

    /// Commands per second of a cluster that encrypts; `None` without `--encryption`.
    fn encrypted_rate(
        &self,
        settings: &GroupSettings,
        plan: &Plan,
        stop: &AtomicBool,
    ) -> Result<Option<f64>, Failure> {
        if self.encrypted.is_none() {
            return Ok(None);
        }
        let group = Group::start(&GroupSettings { encrypt: Some(true), ..settings.clone() })?;
        let nodes = settings_of(&group, settings.nodes)?;
        let measured = self.measure(&group, &nodes, plan, stop);
        group.check()?;
        let (when, times, _) = measured?;
        let status =
            group.ask(0, "status").ok_or_else(|| Failure::failed("node 0 gives no status"))?;
        if status["keys"]["encryption"] != "on" {
            let what = "the cluster does not encrypt".to_owned();
            return Err(Failure::during("the encrypted round", what));
        }
        Ok(Some(times.count() as f64 / when.lasted.as_secs_f64()))
    }

    fn encrypted_medians(&self) -> [Option<f64>; 2] {
        [0, 1].map(|at| median(self.encrypted.iter().flatten().map(|round| round[at]).collect()))
    }

    /// Returns the time span, the latencies, and the costs.
    fn measure(
        &self,
        group: &Group,
        nodes: &[Settings],
        plan: &Plan,
        stop: &AtomicBool,
    ) -> Result<(When, Distribution, Costs), Failure> {
        group.wait_until_ready(stop)?;
        let credential =
            self.has_credential.then(|| group.issue_credential("bench")).transpose()?;
        let mut crowd = Crowd::open(&nodes[0], self.load, credential.as_ref(), stop)?;
        self.warm_up(group, &mut crowd, plan, stop)?;
        let before = group.spent();
        let datagrams = crowd.datagrams();
        let (begin, clock) = (SystemTime::now(), Instant::now());
        let times = crowd.send_for(plan.measure_ns, stop)?;
        let when = When { begin, lasted: clock.elapsed() };
        let spent =
            group.spent().into_iter().zip(before).filter_map(|(now, before)| now?.since(before?));
        let spent: Vec<_> = spent.collect();
        let of = |leads| spent.iter().find(|spent| spent.leads == leads).copied();
        let client_datagrams = crowd.datagrams() - datagrams;
        Ok((when, times, Costs { leader: of(true), follower: of(false), client_datagrams }))
    }

    /// Allocating new segment files takes a fifth of all CPU time, and a cluster does that only until
    /// retention supplies old ones.
    fn warm_up(
        &self,
        group: &Group,
        crowd: &mut Crowd,
        plan: &Plan,
        stop: &AtomicBool,
    ) -> Result<(), Failure> {
        let reuses_files = |node: usize| {
            let status = group.ask(node, "status").unwrap_or_default();
            status["disk"]["recycled_segments"].as_u64() > Some(0)
        };
        for _ in 0..WARM_UPS_MAX {
            crowd.send_for(plan.warm_up_ns, stop)?;
            if !self.retains || (0..group.nodes()).all(reuses_files) {
                return Ok(());
            }
        }
        eprintln!("warning: the warm-up ended before files were reused; raise --warm-up-ms");
        Ok(())
    }

    /// The loads of the unpacked and the packed baseline. The unpacked one keeps the depth limit of its format.
    fn shapes(&self) -> [Shape; 2] {
        let Workload { payload, active, in_flight, gateway, .. } = self.load;
        if gateway {
            return [Shape::unpacked, Shape::packed]
                .map(|shape| shape(payload, 1, self.under_way()));
        }
        [
            Shape::unpacked(payload, active, in_flight.min(SESSION_IN_FLIGHT_MAX)),
            Shape::packed(payload, active, in_flight),
        ]
    }

    /// Commands per second of both baselines. A host that cannot run them still measures the cluster.
    fn floors(
        &mut self,
        settings: &GroupSettings,
        plan: &Plan,
        stop: &AtomicBool,
    ) -> [Option<f64>; 2] {
        let [unpacked, packed] = self.shapes();
        let mut measure = |shape| {
            if self.floor_skipped.is_some() {
                return None;
            }
            let rate = batched::measure(shape, settings, plan, stop);
            rate.map_err(|failure| self.floor_skipped = Some(failure.to_string())).ok()
        };
        let floor = measure(unpacked);
        [floor, if packed == unpacked { floor } else { measure(packed) }]
    }

    /// Commands per second of a loop that only writes and syncs the frames of all commands in flight.
    fn bare_disk(&self, dir: &Path, plan: &Plan, stop: &AtomicBool) -> Result<f64, Failure> {
        let [_, packed] = self.shapes();
        let (frame, pack) = (packed.frame_span() as u64, packed.pack as u64);
        let frames = (self.under_way() as u64 / pack).min(SEGMENT_BYTES_DEFAULT / frame);
        let (folder, bytes) = (Scratch::new(dir)?, vec![7; (frames * frame) as usize]);
        let run = || -> io::Result<f64> {
            let file = File::create(folder.path().join("bare"))?;
            for at in (0..SEGMENT_BYTES_DEFAULT).step_by(PAGE_BYTES) {
                file.write_all_at(&[0; PAGE_BYTES], at)?;
            }
            file.sync_all()?;
            let (clock, places, mut syncs) =
                (Instant::now(), SEGMENT_BYTES_DEFAULT / (frames * frame), 0);
            while clock.elapsed().as_nanos() < plan.measure_ns.into()
                && !stop.load(Ordering::Relaxed)
            {
                file.write_all_at(&bytes, syncs % places * frames * frame)?;
                file.sync_data()?;
                syncs += 1;
            }
            Ok((syncs * frames * pack) as f64 / clock.elapsed().as_secs_f64())
        };
        run().map_err(Failure::host("writing and syncing a file"))
    }

    fn figure(&self, at: usize) -> Option<f64> {
        median(self.rounds.iter().filter_map(|(_, _, figures)| figures[at]).collect())
    }

    fn to_text(&self) -> String {
        let cell =
            |at| self.figure(at).map_or("-".into(), |value| format!("{value:.0$}", COLUMNS[at].2));
        line(
            [self.load.payload, self.load.sessions, self.under_way()]
                .map(|count| count.to_string()),
            cell,
        )
    }

    fn to_json(&self) -> Value {
        let Workload { payload, sessions, .. } = self.load;
        let mut object =
            json!({"payload_bytes": payload, "sessions": sessions, "under_way": self.under_way()});
        for (at, (key, ..)) in COLUMNS.iter().enumerate() {
            object[key] = self.figure(at).into();
        }
        object["floor_skipped"] = json!(self.floor_skipped);
        let [rate, ratio] = self.encrypted_medians();
        (object["encrypted_per_second"], object["encrypted_ratio"]) = (rate.into(), ratio.into());
        object
    }

    fn recorded(&self) -> Recorded<'_> {
        let rounds =
            self.rounds.iter().map(|(when, distribution, _)| Round { when: *when, distribution });
        let (name, unit) = (self.name(), Unit::Microseconds);
        Recorded { name, is_floor: false, unit, rounds: rounds.collect() }
    }
}
