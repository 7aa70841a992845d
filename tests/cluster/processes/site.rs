//! A group, one location and its edge as processes, with a link between them that can be cut: on hosts of their own (network
//! namespaces), or by wires on loopback.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::group::polling::every_ms;
use crate::group::{Group, PATIENCE, SMALL, err, out, quorate, quorate_on};
use crate::hosts::{self, Hosts, Visit};
use serde_json::Value;

/// The host of all nodes, that of the edge, and that of the test, which reaches both whatever is cut between them.
pub(crate) const GROUP: u16 = 0;
pub(crate) const EDGE: u16 = 1;
const BESIDE: u16 = 2;

/// Addresses that nobody has: on the edge's host, and on the test's.
pub(crate) struct Free {
    pub(crate) at_edge: String,
    pub(crate) beside: String,
}

/// More settings of the nodes, and more arguments of the edge.
type More = (Vec<String>, Vec<String>);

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
    more: More,
    visit: Option<Visit>,
}

impl Site {
    pub(crate) fn new(timeout: &str) -> Self {
        Self::with(timeout, |_, _| More::default())
    }

    /// On hosts of their own, where there can be any. `more` is told where there is room for files.
    pub(crate) fn with(timeout: &str, more: impl FnOnce(&Path, Free) -> More) -> Self {
        let skipped = |why: &String| println!("SKIPPED: no network namespaces, so by wires: {why}");
        Self::among(Hosts::visit(BESIDE).inspect_err(skipped).ok(), timeout, more)
    }

    /// On loopback: for tests that are a client of the group, or a node of it.
    pub(crate) fn by_wires(timeout: &str) -> Self {
        Self::among(None, timeout, |_, _| More::default())
    }

    fn among(visit: Option<Visit>, timeout: &str, more: impl FnOnce(&Path, Free) -> More) -> Self {
        // An edge that hears of no leader for three seconds goes on alone.
        let calm = ["timing.leader_timeout_ms=1000", "timing.session_timeout_min_ms=2000"];
        let mut group = Group::found_with(3, "echo", &[SMALL, &calm].concat(), |init, _| {
            init.args(["--nodes", "3"]);
            visit.iter().flat_map(|visit| vec![visit.hosts.host(GROUP); 3]).collect()
        });
        let free = |host| match visit {
            Some(_) => group.free_address().replace("127.0.0.1", &hosts::address(host)),
            None => group.free_address(),
        };
        let doors: Vec<_> = (0..3).map(|_| format!("edge.listen={}", free(GROUP))).collect();
        let more = more(group.path(), Free { at_edge: free(EDGE), beside: free(BESIDE) });
        for (node, door) in doors.iter().enumerate() {
            group.start_node_with(node, &settings(door, &more.0));
        }
        let far = doors.iter().filter(|_| visit.is_none());
        let wires = far.map(|door| Wire::to(address(door))).collect();
        let keys = group.path().join("london");
        let [secret, trust] = ["secret", "trust.pem"].map(|name| keys.join(name));
        let mut site = Self { group, wires, doors, secret, trust, edge: None, more, visit };
        let lead = site.leader();
        let mut cert = quorate();
        cert.args(["cert", "location", "london", "--config"]).arg(&site.group.nodes[lead].file);
        let made = cert.arg("--to").arg(&keys).output().unwrap();
        assert!(made.status.success(), "{}", err(&made));
        site.done(lead, &["edit", "london", "--timeout", timeout, "--profile", "seed"]);
        site
    }

    pub(crate) fn hosts(&self) -> Option<&Hosts> {
        self.visit.as_ref().map(|visit| &visit.hosts)
    }

    /// The program on the edge's host.
    pub(crate) fn at_edge(&self) -> Command {
        self.hosts().map_or_else(quorate, |hosts| quorate_on(&hosts.host(EDGE)))
    }

    /// Where a node lets edges in.
    pub(crate) fn door(&self, node: usize) -> SocketAddr {
        address(&self.doors[node])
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

    pub(crate) fn edge_command(&self, secret: &Path, location: &str) -> Command {
        // The cluster can take over from any edge that is slow to answer.
        crate::group::allow_errors!(LOCATION_CONFLICT);
        let mut command = self.at_edge();
        let own = self.group.path().join(format!("edge-{location}"));
        command.args(["edge", location, "--with-parent", &std::process::id().to_string()]);
        command.arg("--data-dir").arg(own).arg("--secret-file").arg(secret);
        command.arg("--trust").arg(&self.trust);
        command.args(["--nodes", &self.nodes(true)]).stderr(Stdio::null());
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
        let at: Vec<SocketAddr> = if wired && self.visit.is_none() {
            self.wires.iter().map(|wire| wire.address).collect()
        } else {
            doors.collect()
        };
        let nodes = at.iter().enumerate().map(|(node, at)| format!("{node}={at}"));
        nodes.collect::<Vec<_>>().join(",")
    }

    /// Nothing passes between the edge and the group, and nobody is told; or all does again.
    pub(crate) fn cut(&self, cut: bool) {
        if let Some(hosts) = self.hosts() {
            let how = ["type", "bridge_slave", "isolated", if cut { "on" } else { "off" }];
            hosts.set_link(GROUP, &how);
            hosts.set_link(EDGE, &how);
        }
        self.wires.iter().for_each(|wire| wire.cut.store(cut, Ordering::Relaxed));
    }

    /// What the edge told last about itself.
    pub(crate) fn edge_says(&self) -> String {
        let told = fs::read_to_string(self.log()).unwrap_or_default();
        let last = told.lines().rfind(|line| line.contains("in charge"));
        last.unwrap_or_default().to_owned()
    }

    /// Waits until the edge has told that so often.
    pub(crate) fn until_told(&self, what: &str, times: usize) {
        let told = || fs::read_to_string(self.log()).unwrap_or_default();
        let deadline = Instant::now() + PATIENCE;
        while told().matches(what).count() < times {
            assert!(Instant::now() < deadline, "waiting for {what:?}: {}", told());
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits until the leader says so; returns what it says.
    pub(crate) fn until(&mut self, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        every_ms(20).get(|| {
            let lead = self.leader();
            let output = self.group.run(lead, "location", &["show", "london", "--json"]);
            let shown: Value = serde_json::from_str(out(&output).trim()).unwrap_or_default();
            if is_so(&shown) {
                return Ok(shown);
            }
            let told = fs::read_to_string(self.log()).unwrap_or_default();
            Err(format!("waiting until {what}: {shown:#}\n{told}"))
        })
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
