//! Edges of locations as processes: real links, which are cut, and who is in charge meanwhile.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::group::{Group, PATIENCE, SMALL, err, out, quorate};
use quorate::frame::FrameHeader;
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::types::Position;
use serde_json::{Value, json};

/// A wire between edges and a node, which can be cut: then nothing passes, and nobody is told.
struct Wire {
    address: SocketAddr,
    cut: Arc<AtomicBool>,
}

impl Wire {
    fn to(node: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let cut = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&cut);
        thread::spawn(move || {
            for edge in listener.incoming().flatten() {
                let flag = Arc::clone(&flag);
                thread::spawn(move || {
                    while flag.load(Ordering::Relaxed) {
                        thread::sleep(Duration::from_millis(5));
                    }
                    let Ok(node) = TcpStream::connect(node) else { return };
                    let ends = [(&edge, &node), (&node, &edge)];
                    for (from, to) in ends.map(|(from, to)| (from.try_clone(), to.try_clone())) {
                        let (Ok(from), Ok(to), flag) = (from, to, Arc::clone(&flag)) else {
                            return;
                        };
                        thread::spawn(move || carry(from, to, &flag));
                    }
                });
            }
        });
        Self { address, cut }
    }
}

fn carry(mut from: TcpStream, mut to: TcpStream, cut: &AtomicBool) {
    let mut bytes = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut bytes) {
        while cut.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(5));
        }
        if to.write_all(&bytes[..count]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
    let _ = from.shutdown(Shutdown::Both);
}

/// A group that lets edges in, one location, and the files for its edge.
pub(crate) struct Site {
    pub(crate) group: Group,
    wires: Vec<Wire>,
    doors: Vec<String>,
    pub(crate) secret: PathBuf,
    pub(crate) trust: PathBuf,
    edge: Option<Child>,
    /// More settings of the nodes, and more arguments of the edge.
    more: (Vec<String>, Vec<String>),
}

impl Site {
    fn new(timeout: &str) -> Self {
        Self::with(timeout, |_, _| (vec![], vec![]))
    }

    /// `more` is told where there is room for files and which address is free, and says more settings of the nodes and more
    /// arguments of the edge.
    pub(crate) fn with(
        timeout: &str,
        more: impl FnOnce(&Path, String) -> (Vec<String>, Vec<String>),
    ) -> Self {
        // An edge that hears of no leader for three seconds goes on alone.
        let calm = ["timing.leader_timeout_ms=1000", "timing.session_timeout_min_ms=2000"];
        let mut group = Group::found(3, "echo", &[SMALL, &calm].concat());
        let doors = (0..3).map(|_| format!("edge.listen={}", group.free_address()));
        let doors: Vec<String> = doors.collect();
        let more = more(group.path(), group.free_address());
        for (node, door) in doors.iter().enumerate() {
            group.start_node_with(node, &settings(door, &more.0));
        }
        let wires = doors.iter().map(|door| Wire::to(address(door))).collect();
        let [secret, trust] = ["london.secret", "trust.pem"].map(|name| group.path().join(name));
        let mut site = Self { group, wires, doors, secret, trust, edge: None, more };
        let lead = site.leader();
        let secret = site.secret.to_str().unwrap().to_owned();
        site.done(lead, &["create", "london", "--timeout", timeout, "--secret-file", &secret]);
        let mut cert = quorate();
        cert.args(["cert", "trust", "--config"]).arg(&site.group.nodes[0].file);
        let made = cert.arg("--to").arg(&site.trust).output().unwrap();
        assert!(made.status.success(), "{}", err(&made));
        site
    }

    /// Starts a node again that was killed.
    pub(crate) fn start_node(&mut self, node: usize) {
        self.group.start_node_with(node, &settings(&self.doors[node], &self.more.0));
    }

    pub(crate) fn leader(&mut self) -> usize {
        let statuses = self.group.wait_until("somebody leads", |statuses| {
            statuses.iter().any(|status| status["role"] == "leader" && status["quorum"] == true)
        });
        let at = statuses.iter().position(|status| status["role"] == "leader").unwrap();
        self.group.runs().nth(at).unwrap()
    }

    pub(crate) fn done(&self, node: usize, args: &[&str]) -> Value {
        let output = self.group.run(node, "location", &[args, &["--json"]].concat());
        assert!(output.status.success(), "{args:?}: {}", err(&output));
        serde_json::from_str(out(&output).trim()).unwrap()
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.group.path().join("edge.out")
    }

    pub(crate) fn start_edge(&mut self) {
        let log = File::options().create(true).append(true).open(self.log()).unwrap();
        let child = self.edge_command(&self.secret, "london").stdout(log).spawn().unwrap();
        assert!(self.edge.replace(child).is_none(), "it runs already");
    }

    fn edge_command(&self, secret: &Path, location: &str) -> std::process::Command {
        let mut command = quorate();
        let nodes: Vec<_> = self.wires.iter().enumerate().collect();
        let nodes = nodes.iter().map(|(node, wire)| format!("{node}={}", wire.address));
        let own = self.group.path().join(format!("edge-{location}"));
        command.args(["edge", location, "--with-parent", &std::process::id().to_string()]);
        command.arg("--data-dir").arg(own).arg("--secret-file").arg(secret);
        command.arg("--trust").arg(&self.trust);
        command.args(["--nodes", &nodes.collect::<Vec<_>>().join(",")]).stderr(Stdio::null());
        command.args(&self.more.1);
        command
    }

    pub(crate) fn kill_edge(&mut self) {
        let mut edge = self.edge.take().expect("it runs");
        edge.kill().unwrap();
        edge.wait().unwrap();
    }

    /// Where its nodes let edges and clients in: by the wires, or beside them.
    pub(crate) fn nodes(&self, wired: bool) -> String {
        let doors = self.doors.iter().map(|door| address(door));
        let at: Vec<SocketAddr> = if wired {
            self.wires.iter().map(|wire| wire.address).collect()
        } else {
            doors.collect()
        };
        let nodes = at.iter().enumerate().map(|(node, at)| format!("{node}={at}"));
        nodes.collect::<Vec<_>>().join(",")
    }

    pub(crate) fn cut(&self, cut: bool) {
        self.wires.iter().for_each(|wire| wire.cut.store(cut, Ordering::Relaxed));
    }

    /// What the edge told last about itself.
    fn edge_says(&self) -> String {
        let told = fs::read_to_string(self.log()).unwrap_or_default();
        let last = told.lines().rfind(|line| line.contains("in charge"));
        last.unwrap_or_default().to_owned()
    }

    /// Waits until the leader says so; returns what it says.
    pub(crate) fn until(&mut self, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let lead = self.leader();
            let output = self.group.run(lead, "location", &["show", "london", "--json"]);
            let shown: Value = serde_json::from_str(out(&output).trim()).unwrap_or_default();
            if is_so(&shown) {
                return shown;
            }
            let told = fs::read_to_string(self.log()).unwrap_or_default();
            assert!(Instant::now() < deadline, "waiting until {what}: {shown:#}\n{told}");
            thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if self.edge.is_some() {
            self.kill_edge();
        }
    }
}

/// Where a node lets edges in.
fn address(door: &str) -> SocketAddr {
    door.strip_prefix("edge.listen=").unwrap().parse().unwrap()
}

fn settings<'a>(door: &'a str, more: &'a [String]) -> Vec<&'a str> {
    [door].into_iter().chain(more.iter().map(String::as_str)).collect()
}

pub(crate) fn edge_has(shown: &Value) -> bool {
    shown["in_charge"]["who"] == "edge" && shown["edge"]["connected"] == true
}

/// Both sides have agreed to that, and know it.
pub(crate) fn is_strict(shown: &Value) -> bool {
    shown["in_charge"]["profile"] == "strict" && shown["in_charge"]["offer"].is_null()
}

#[test]
fn e1_e4_e6_e8_e12_a_link_is_cut_and_an_edge_dies_p() {
    let mut site = Site::new("10s");
    site.start_edge();
    let first = site.until("the edge has it", edge_has);
    assert!(site.edge_says().contains("granted"), "{}", site.edge_says());

    // Another leader: the edge finds it, and nothing changes hands.
    let lead = site.leader();
    site.group.kill(lead);
    let next = site.until("the next leader has its word", edge_has);
    assert_eq!(next["in_charge"], first["in_charge"], "the same assignment");
    site.start_node(lead);
    site.group.settle();

    // Both go on alone.
    site.cut(true);
    let taken = site.until("the group has taken it", |shown| shown["in_charge"]["who"] == "group");
    assert_eq!(taken["in_charge"]["alone"], true);
    assert!(site.edge_says().contains("autonomous"), "before the time-out: {}", site.edge_says());
    site.cut(false);
    let healed = site.until("the edge has it again", edge_has);
    assert_eq!(healed["in_charge"]["incidents"], 1, "both were in charge");
    let lead = site.leader();
    assert_eq!(site.done(lead, &["ack", "london"])["in_charge"]["incidents"], 0);

    site.kill_edge();
    site.until("the group has taken it", |shown| shown["in_charge"]["who"] == "group");
    site.start_edge();
    let back = site.until("the edge is back", |shown| shown["edge"]["connected"] == true);
    assert_eq!(back["in_charge"]["who"], "group", "there is no window");
    let lead = site.leader();
    site.done(lead, &["restore", "london"]);
    site.until("the edge has it", edge_has);
    site.done(lead, &["take-over", "london"]);
    assert!(site.edge_says().contains("not in charge"), "it stopped first: {}", site.edge_says());
    // A window that is always open.
    let window = ["--window-start", "0 * * * *", "--window-length", "1h"];
    site.done(lead, &[&["edit", "london"], &window[..]].concat());
    let last = site.until("the window gives it back", edge_has);
    assert_eq!(last["in_charge"]["incidents"], 0, "nobody acted beside the other");
}

#[test]
fn e4_e6_a_strict_edge_stops_before_the_group_takes_over_p() {
    let mut site = Site::new("10s");
    site.start_edge();
    let first = site.until("the edge has it", edge_has);
    assert_eq!(first["in_charge"]["profile"], "seed");
    let lead = site.leader();
    site.done(lead, &["edit", "london", "--profile", "strict"]);
    let agreed = site.until("both have agreed", is_strict);
    assert_eq!(
        (&agreed["in_charge"]["who"], &agreed["in_charge"]["lease_s"]),
        (&json!("edge"), &json!(10))
    );
    assert!(site.group.events_with(lead, "Q-1143") >= 1, "{}", site.group.events(lead));
    let told = fs::read_to_string(site.log()).unwrap();
    assert!(told.contains("decided: the edge gets it: nobody has it"), "{told}");

    site.cut(true);
    let taken = site.until("the group has taken it", |shown| shown["in_charge"]["who"] == "group");
    assert_eq!(taken["in_charge"]["alone"], true);
    let told = fs::read_to_string(site.log()).unwrap();
    assert!(site.edge_says().contains("not in charge") && !told.contains("autonomous"), "{told}");
    site.cut(false);
    let back = site.until("the edge is back", |shown| shown["edge"]["connected"] == true);
    let lead = site.leader();
    assert_eq!(
        (&back["in_charge"]["who"], &back["in_charge"]["incidents"]),
        (&json!("group"), &json!(0)),
        "{}\n{}",
        site.group.events(lead),
        fs::read_to_string(site.log()).unwrap()
    );
}

/// The copy of the log that the edge of this site has.
fn copy(site: &Site) -> PathBuf {
    site.group.path().join("edge-london").join("log")
}

/// All that can be read of a log.
fn entries(path: &Path) -> Vec<(Position, FrameHeader, Vec<u8>)> {
    let mut reader = LogReader::open(path, ReadOptions::default()).unwrap();
    let mut entries = Vec::new();
    while let Some(found) = reader.next_frame().unwrap() {
        entries.push((found.position, found.header, found.payload.to_vec()));
    }
    entries
}

#[test]
fn e33_the_groups_log_reaches_its_edge_and_goes_on_after_cuts_and_deaths_p() {
    let mut site = Site::new("24h");
    site.start_edge();
    site.until("the edge has it", edge_has);
    let mut caller = site.group.client("loader");
    for round in 0..3 {
        let far = |shown: &Value| shown["edge"]["log"]["to"].as_u64().unwrap_or(0);
        let before = site.until("it is copied", |shown| far(shown) > 0);
        site.group.load(&mut caller, 600, 4000);
        match round {
            0 => {}
            // In the middle of it.
            1 => {
                site.until("some of it has come", |shown| far(shown) > far(&before));
                site.kill_edge();
                site.start_edge();
            }
            _ => {
                site.cut(true);
                thread::sleep(Duration::from_secs(4));
                site.cut(false);
                let lead = site.leader();
                site.group.kill(lead);
                site.start_node(lead);
            }
        }
        let lead = site.leader();
        let end = site.group.word(lead, "commit");
        let is_whole = |shown: &Value| {
            let log = &shown["edge"]["log"];
            log["to"] == log["end"] && log["to"].as_u64() >= Some(end)
        };
        site.until("all of it is there", is_whole);
    }
    site.kill_edge();
    let (copied, lead) = (entries(&copy(&site)), site.leader());
    let known = entries(site.group.data(lead));
    assert!(copied.len() > 1800 && copied.len() <= known.len(), "{}", copied.len());
    assert!(
        copied.iter().zip(&known).all(|(here, there)| here == there),
        "every entry is the same"
    );
    let mut verify = std::process::Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    let verified = verify.arg("verify").arg(copy(&site)).output().unwrap();
    assert!(verified.status.success(), "{}{}", out(&verified), err(&verified));
}

#[test]
fn e29_who_proves_nothing_is_refused_p() {
    let mut site = Site::new("24h");
    let other = site.group.path().join("paris.secret");
    let lead = site.leader();
    site.done(lead, &["create", "paris", "--secret-file", other.to_str().unwrap()]);
    for (secret, location) in [(&other, "london"), (&site.secret, "rome")] {
        let mut edge = site.edge_command(secret, location).stdout(Stdio::piped()).spawn().unwrap();
        let mut told = String::new();
        let mut stdout = edge.stdout.take().unwrap();
        let mut bytes = [0; 256];
        while !told.contains("refuses this edge") {
            let count = stdout.read(&mut bytes).unwrap();
            assert!(count > 0, "{told}");
            told += std::str::from_utf8(&bytes[..count]).unwrap();
        }
        edge.kill().unwrap();
        edge.wait().unwrap();
    }
    assert!(site.group.events_with(lead, "Q-1149") >= 1, "{}", site.group.events(lead));
    // Bytes that are no TLS, and none at all.
    let mut garbage = TcpStream::connect(address(&site.doors[lead])).unwrap();
    garbage.write_all(&[0xFF; 4096]).unwrap();
    let silent = TcpStream::connect(address(&site.doors[lead])).unwrap();
    for mut stream in [garbage, silent] {
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut rest = Vec::new();
        // Reset or ended: both are an end.
        if let Err(error) = stream.read_to_end(&mut rest) {
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
        }
    }
    assert_eq!(site.done(lead, &["show", "london"])["edge"]["connected"], json!(false));
    site.start_edge();
    site.until("the right one is let in", edge_has);
    let secrets = [&site.secret, &other].map(|path| fs::read_to_string(path).unwrap());
    for node in 0..3 {
        let told = site.group.events(node) + &site.group.told(node);
        assert!(!secrets.iter().any(|secret| told.contains(secret.trim())), "a secret is told");
    }
}
