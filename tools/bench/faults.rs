//! Injects faults into the leader of a cluster under load, and waits for recovery.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use quorate::cli::failure::Failure;
use quorate::io::clock::SystemClock;
use quorate::runtime::config::Settings;
use quorate::types::Nanos;
use serde_json::{Value, json};

use crate::group::Group;
use crate::hosts::Hosts;
use crate::output::{When, since_epoch};
use crate::watched::Watch;

/// Timeout of each wait for the cluster.
const PATIENCE: Duration = Duration::from_secs(30);
/// Pause between rounds of status requests.
const ASK_EVERY: Duration = Duration::from_millis(10);
/// Pause between two nodes' status requests. Back to back, they would keep the core threads off a
/// shared CPU for longer than a leadership transfer takes.
const ASK_APART: Duration = Duration::from_millis(2);
/// No status is requested this long after a transfer starts. A status costs the threads involved more
/// than the transfer itself.
const UNASKED: Duration = Duration::from_millis(10);
/// Pause before each fault, so that the previous one does not affect it.
const REST: Duration = Duration::from_millis(200);
/// Duration of `calm`. The next constant is the duration of a pause or partition, in leader timeouts.
const CALM: Duration = Duration::from_millis(300);
const SLEEP_TIMEOUTS: u32 = 3;

/// A fault to inject into the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Kill the leader, and restart it once another node leads
    Kill,
    /// Stop the leader with SIGTERM, and restart it once it has exited
    Stop,
    /// Stop the leader's process for three leader timeouts
    Pause,
    /// Transfer leadership to another node, as `quorate transfer` does
    Transfer,
    /// Isolate the leader until another node leads and three leader timeouts have passed
    Partition,
    /// Like `partition`, but drop only traffic to the leader
    Deaf,
    /// Like `partition`, but drop only traffic from the leader
    Mute,
    /// Take a snapshot on the leader, as `quorate snapshot` does
    Snapshot,
    /// Inject nothing, as a baseline
    Calm,
}

impl Kind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::Transfer => "transfer",
            Self::Partition => "partition",
            Self::Deaf => "deaf",
            Self::Mute => "mute",
            Self::Snapshot => "snapshot",
            Self::Calm => "calm",
        }
    }

    /// Whether this is a network fault, which needs a network namespace for each node.
    pub(crate) const fn cuts(self) -> bool {
        matches!(self, Self::Partition | Self::Deaf | Self::Mute)
    }
}

/// The settings of each node of a group.
pub(crate) fn settings_of(group: &Group, nodes: usize) -> Result<Vec<Settings>, Failure> {
    let settings = |number| group.layers_of(number).check();
    let failed = |errors: &dyn ToString| Failure::during("quorate init", errors.to_string());
    (0..nodes).map(|number| settings(number).map_err(|errors| failed(&errors))).collect()
}

/// The result of one injected fault.
pub(crate) struct InjectedFault {
    pub(crate) kind: Kind,
    pub(crate) when: When,
    /// The client's longest time without a reply, in nanoseconds.
    pub(crate) outage_ns: u64,
    /// Start and end of that outage, in nanoseconds after the injection.
    silence_ns: [u64; 2],
    /// Observed events, with their times after the injection.
    marks: Vec<(&'static str, u64)>,
}

impl InjectedFault {
    /// The JSON form that [`crate::run_file::FaultRecord`] reads.
    pub(crate) fn to_json(&self) -> Value {
        let ms = |ns: u64| (ns as f64 / 1e4).round() / 1e2;
        let marks: Vec<_> = self.marks.iter().map(|(what, ns)| json!([what, ms(*ns)])).collect();
        json!({
            "kind": self.kind.name(),
            "begin_s": since_epoch(self.when.begin).as_secs_f64(),
            "silence_ms": self.silence_ns.map(ms),
            "marks_ms": marks,
        })
    }
}

/// The fault injector.
pub(crate) struct FaultInjector<'a> {
    pub(crate) group: Group,
    /// How far the preferred successor lags at a kill or a stop.
    pub(crate) lag: Duration,
    nodes: &'a [Settings],
    watch: &'a Watch,
    stop: &'a AtomicBool,
    client_ended: &'a dyn Fn() -> bool,
    /// Events observed during the current fault.
    marks: Vec<(&'static str, Nanos)>,
}

impl<'a> FaultInjector<'a> {
    /// `watch` is shared with the client's thread, and `client_ended` reports whether that has exited.
    pub(crate) fn new(
        group: Group,
        nodes: &'a [Settings],
        watch: &'a Watch,
        stop: &'a AtomicBool,
        client_ended: &'a dyn Fn() -> bool,
    ) -> Self {
        Self { group, lag: Duration::ZERO, nodes, watch, stop, client_ended, marks: Vec::new() }
    }

    /// Waits until the cluster is healthy, injects a fault, and waits for recovery.
    pub(crate) fn make(&mut self, kind: Kind) -> Result<InjectedFault, Failure> {
        let leader = self.wait_for("all nodes to follow one leader", &[], is_whole)?;
        self.wait_for_client()?; // the client may still be connecting
        self.let_pass(REST)?;
        self.marks.clear();
        let (begin, clock) = (SystemTime::now(), SystemClock.now());
        self.watch.set_fault_active(true);
        self.inject(kind, leader)?;
        self.wait_for("the cluster to recover", &[], is_whole)?;
        self.mark("whole");
        self.wait_for_client()?;
        self.watch.set_fault_active(false);
        let after = |at: Nanos| at.since(clock);
        let silence = self.watch.silence();
        Ok(InjectedFault {
            kind,
            when: When { begin, lasted: Duration::from_nanos(after(SystemClock.now())) },
            outage_ns: silence[1].since(silence[0]),
            silence_ns: silence.map(after),
            marks: self.marks.iter().map(|(what, at)| (*what, after(*at))).collect(),
        })
    }

    fn inject(&mut self, kind: Kind, leader: usize) -> Result<(), Failure> {
        let another = |statuses: &[Value]| self::leader(statuses).filter(|other| *other != leader);
        match kind {
            Kind::Kill | Kind::Stop => {
                let lagging = self.hold_follower(leader)?;
                if kind == Kind::Kill {
                    self.group.kill(leader);
                } else {
                    self.group.signal(leader, "TERM")?;
                    self.wait_for_handover(leader)?;
                }
                // Without the old leader, the quorum may need this follower.
                lagging.map_or(Ok(()), |node| self.group.signal(node, "CONT"))?;
                if kind == Kind::Stop {
                    self.group.wait_for_exit(leader, PATIENCE)?;
                }
                self.wait_for("another leader", &[leader], another)?;
                self.mark("another leads");
                self.group.start_node(leader)
            }
            Kind::Pause => {
                self.group.signal(leader, "STOP")?;
                let timeout = Duration::from_nanos(self.nodes[leader].timing.leader_timeout_ns);
                let wake = Instant::now() + SLEEP_TIMEOUTS * timeout;
                let other = self.wait_for("another leader", &[leader], another);
                self.mark("another leads");
                let left = wake.saturating_duration_since(Instant::now());
                let slept = self.let_pass(left);
                self.group.signal(leader, "CONT")?;
                other.and(slept)
            }
            Kind::Transfer => self.hand_over(leader),
            Kind::Partition | Kind::Deaf | Kind::Mute => {
                let timeout = Duration::from_nanos(self.nodes[leader].timing.leader_timeout_ns);
                let heal = Instant::now() + SLEEP_TIMEOUTS * timeout;
                self.cut_off(kind, leader)?;
                let other = self.wait_for("another leader", &[leader], another);
                self.mark("another leads");
                let cut = self.let_pass(heal.saturating_duration_since(Instant::now()));
                self.hosts()?.heal().map_err(network)?;
                other.and(cut)
            }
            Kind::Snapshot => self.take_snapshot(leader),
            Kind::Calm => self.let_pass(CALM),
        }
    }

    /// Pauses the follower that priority and list order prefer, until it lags. Returns its number.
    fn hold_follower(&self, leader: usize) -> Result<Option<usize>, Failure> {
        if self.lag.is_zero() {
            return Ok(None);
        }
        let follower = usize::from(leader == 0);
        self.group.signal(follower, "STOP")?;
        self.let_pass(self.lag)?;
        Ok(Some(follower))
    }

    /// Waits until a node that is stopping no longer leads.
    fn wait_for_handover(&self, leader: usize) -> Result<(), Failure> {
        let deadline = Instant::now() + PATIENCE;
        let leads =
            || self.group.ask(leader, "status").is_some_and(|status| status["role"] == "leader");
        while Instant::now() < deadline && leads() {
            self.let_pass(2 * ASK_EVERY)?;
        }
        Ok(())
    }

    /// Transfers leadership, and retries as an operator would. A leader abandons a transfer if a node
    /// stalls for a leader timeout. Outages during failed attempts count too.
    fn hand_over(&mut self, mut leader: usize) -> Result<(), Failure> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let to = (leader + 1) % self.nodes.len();
            let answer = self.group.ask(leader, &format!("transfer {to}")).unwrap_or_default();
            let ended = if answer["handing_to"] == to {
                self.let_pass(UNASKED)?;
                self.wait_for("the leadership transfer", &[], |statuses| {
                    handed_over(statuses, leader, to)
                })?
            } else {
                Err(answer["error"].as_str().unwrap_or("no response").to_owned())
            };
            let Err(why) = ended else {
                self.mark("another leads");
                return Ok(());
            };
            let what = format!("node {leader} did not transfer leadership: {why}");
            if Instant::now() > deadline {
                return Err(Failure::during("quorate transfer", what));
            }
            eprintln!("{what}; retrying");
            self.mark("given up");
            self.let_pass(REST)?;
            leader = self.wait_for("all nodes to follow one leader", &[], is_whole)?;
        }
    }

    fn take_snapshot(&mut self, leader: usize) -> Result<(), Failure> {
        let refused = |why: String| Failure::during("quorate snapshot", why);
        let answer = self.group.ask(leader, "snapshot");
        let number = answer.as_ref().and_then(|answer| answer["request"].as_u64());
        let number = number.ok_or_else(|| {
            refused(format!("unexpected response from node {leader}: {answer:?}"))
        })?;
        let failure = self.wait_for("the snapshot", &[], |statuses| {
            let snapshot = &statuses.iter().find(|status| status["node"] == leader)?["snapshot"];
            let answered = snapshot["answered"].as_u64() >= Some(number);
            answered.then(|| snapshot["failure"].as_str().map(str::to_owned))
        })?;
        self.mark("taken");
        failure.map_or(Ok(()), |why| Err(refused(why)))
    }

    /// Records an event at the current time.
    fn mark(&mut self, what: &'static str) {
        self.marks.push((what, SystemClock.now()));
    }

    fn hosts(&self) -> Result<&Hosts, Failure> {
        self.group
            .hosts()
            .ok_or_else(|| network("the nodes are not in network namespaces".to_owned()))
    }

    /// Cuts the paths between the leader and the other nodes, in one or both directions.
    fn cut_off(&self, kind: Kind, leader: usize) -> Result<(), Failure> {
        let hosts = self.hosts()?;
        for other in (0..self.nodes.len()).filter(|other| *other != leader) {
            if kind != Kind::Mute {
                hosts.cut(other, leader).map_err(network)?;
            }
            if kind != Kind::Deaf {
                hosts.cut(leader, other).map_err(network)?;
            }
        }
        Ok(())
    }

    /// Waits for the reply to a command whose intended send time is now or later.
    fn wait_for_client(&self) -> Result<(), Failure> {
        let (now_ns, deadline) = (SystemClock.now().0, Instant::now() + PATIENCE);
        while self.watch.answered_ns() < now_ns {
            self.let_pass(ASK_EVERY)?;
            if Instant::now() > deadline {
                let what = "no reply although the cluster has recovered".to_owned();
                return Err(Failure::during("client", what));
            }
        }
        Ok(())
    }

    /// Sleeps for `time`. Fails early if the run is stopped or the client has exited.
    pub(crate) fn let_pass(&self, time: Duration) -> Result<(), Failure> {
        let until = Instant::now() + time;
        loop {
            if self.stop.load(Ordering::Relaxed) {
                return Err(Failure::interrupted());
            }
            if (self.client_ended)() {
                let what = "stopped before the end of the run".to_owned();
                return Err(Failure::during("client", what));
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            thread::sleep(left.min(Duration::from_millis(50)));
        }
    }

    /// Polls the status of all nodes except `without`, until `wanted` returns a value.
    fn wait_for<T>(
        &self,
        what: &str,
        without: &[usize],
        wanted: impl Fn(&[Value]) -> Option<T>,
    ) -> Result<T, Failure> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let asked = (0..self.nodes.len()).filter(|number| !without.contains(number));
            let status = |number| {
                thread::sleep(ASK_APART);
                self.group.ask(number, "status")
            };
            let statuses: Vec<_> = asked.filter_map(status).collect();
            if statuses.len() + without.len() == self.nodes.len()
                && let Some(found) = wanted(&statuses)
            {
                return Ok(found);
            }
            self.group.check()?;
            if Instant::now() > deadline {
                let short = |status: &Value| {
                    let of = ["node", "role", "leader", "term", "standing"];
                    of.map(|key| format!("{key} {}", status[key])).join(" ")
                };
                let found: Vec<_> = statuses.iter().map(short).collect();
                let what = format!("timed out waiting for {what}: {}", found.join(", "));
                return Err(Failure::during("quorate node", what));
            }
            self.let_pass(ASK_EVERY)?;
        }
    }
}

fn network(what: String) -> Failure {
    Failure::during("ip", what)
}

/// The leader of the highest term among those that have a quorum.
fn leader(statuses: &[Value]) -> Option<usize> {
    let leads = statuses.iter().filter(|status| status["role"] == "leader");
    let leads = leads.filter(|status| status["quorum"] == true);
    let newest = leads.max_by_key(|status| status["term"].as_u64());
    newest.and_then(|status| usize::try_from(status["node"].as_u64()?).ok())
}

/// The result of a leadership transfer; `None` while it is in progress.
fn handed_over(statuses: &[Value], from: usize, to: usize) -> Option<Result<(), String>> {
    let old = statuses.iter().find(|status| status["node"] == from)?;
    if leader(statuses)? == to {
        return Some(Ok(()));
    }
    let why = old["last_transfer"].as_str().unwrap_or("no reason given");
    (old["handing_to"].is_null() && old["leader"] != to).then(|| Err(why.to_owned()))
}

/// The leader, if the cluster is healthy: every node is a full voter and agrees on that leader.
fn is_whole(statuses: &[Value]) -> Option<usize> {
    let leader = leader(statuses)?;
    let follows = |status: &Value| status["leader"] == leader && status["standing"] == "voter";
    statuses.iter().all(follows).then_some(leader)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_transfer_is_reported_as_failed() {
        let node = |node: u64, leader: u64, handing_to: Option<u64>| {
            json!({
                "node": node, "role": if node == leader { "leader" } else { "follower" }, "quorum": true, "term": 1 + leader,
                "leader": leader, "handing_to": handing_to, "last_transfer": "too slow",
            })
        };
        let ended = |old, target| handed_over(&[old, node(1, target, None)], 0, 1);
        assert_eq!(ended(node(0, 0, Some(1)), 0), None);
        assert_eq!(ended(node(0, 0, Some(1)), 1), Some(Ok(())));
        assert_eq!(ended(node(0, 1, None), 0), None, "the target was asked before it won");
        assert_eq!(ended(node(0, 0, None), 0), Some(Err("too slow".to_owned())));
    }
}
