//! `quorate restart`: restarts one node, or every member in turn.
//!
//! The command keeps no state. It reads the table of `quorate status --cluster` from one node, which
//! also passes its requests on to the others. After an interruption, it is simply run again.

use std::io::{self, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use quorate_base::error::EXIT_DONE;
use quorate_base::frame::capacity::without_alias;
use quorate_base::frame::levels::LEVEL_7;
use quorate_base::text::escape;
use quorate_base::types::NodeId;
use quorate_host::config::{KEYS, units};
use quorate_io::random::random_u64;
use quorate_runtime::admin::group::{GroupStatus, MemberRow};
use quorate_runtime::admin::protocol::response::RestartCheck;
use quorate_runtime::admin::protocol::views::Accepted;
use quorate_runtime::admin::protocol::{Hex, Refusal, Request, Route};
use quorate_runtime::status::{Role, VoterStatus};
use quorate_runtime::terminal::complain;
use serde_json::json;

use super::{group_status, last_failure};
use crate::admin::{NodeFlags, Target};
use crate::failure::{Failure, Outcome, print_line};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
/// How long a member may take to become synced, if this command has not restarted it.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
/// A node runs its program twice for a check, for at most 20 s each. Its replay may take until --wait.
const CHECK_TIMEOUT: Duration = Duration::from_secs(50);
/// How long a leadership transfer or the raise of a limit may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Restart a node, or the whole cluster a node at a time
///
/// A node first checks that its next program accepts its configuration, and replays the recent log
/// with the recorded results. That program is the installed one, or else the one at the path from which
/// the node was started. The node then transfers its leadership, stops, and executes it with the same
/// process id. The command waits until the node is synced again. With --cluster, it restarts the
/// followers first, and finally raises the limits to the members' `[capacity]`.
///
/// Exits with 1 if a check fails, if a restart would cost the quorum, or if a node does not come back.
#[derive(clap::Args)]
#[allow(clippy::struct_excessive_bools)] // independent flags
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Restart every member
    #[arg(long)]
    cluster: bool,
    /// Restart each node with this shell command instead; it gets `NODE_ID` and `NODE_NAME` in its environment
    #[arg(long, value_name = "COMMAND")]
    with: Option<String>,
    /// Go back from the installed build to the one that served before it, and raise no limit
    #[arg(long, conflicts_with = "with")]
    roll_back: bool,
    /// Restart a voter even if the others are not a quorum without it
    #[arg(long)]
    allow_outage: bool,
    /// Raise no limit
    #[arg(long, requires = "cluster")]
    keep_limits: bool,
    /// Wait this long for each node to check its program, and to come back
    #[arg(long, value_name = "TIME", default_value_t = 600, value_parser = units::seconds)]
    wait: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let advice = "to take back a node that is down, run `install` with the old build on its host, and restart its unit";
    restart(args).map_err(|failure| if args.roll_back { failure.hint(advice) } else { failure })
}

fn restart(args: &Args) -> Outcome {
    let target = args.node.target()?;
    let restart = Restart { args, target: &target };
    let table = restart.table()?;
    if !table.members_asked && table.members.len() > 1 && (args.cluster || !args.allow_outage) {
        return Err(Failure::refused(
            "this node cannot ask the other members whether they are synced, because it has no \
             keys.certificate; on each host in turn, run `quorate restart --allow-outage`",
        ));
    }
    if !args.cluster && args.node.has_several_remotes() {
        return Err(Failure::usage(
            "this command acts on one node; give --remote only its address",
        ));
    }
    let is_involved = |row: &&MemberRow| args.cluster || row.node == table.node;
    let is_earlier = |row: &&MemberRow| row.feature_level.is_some_and(|level| level < LEVEL_7);
    if args.roll_back
        && let Some(row) = table.members.iter().filter(is_involved).find(is_earlier)
    {
        return Err(Failure::refused(format!(
            "node {} runs a release before 0.1.5, which keeps no builds; on each host, put the old \
             program back, and restart without --roll-back",
            row.node
        )));
    }
    let mut left: Vec<_> = table.members.iter().filter(is_involved).map(|row| row.node).collect();
    let mut done = Vec::new();
    if let Err(failure) = restart.all(&mut left, &mut done) {
        return Err(failure.hint(format_args!(
            "restarted: {}; not restarted: {}",
            list(&done),
            list(&left)
        )));
    }
    let raised = if args.cluster && !args.keep_limits && !args.roll_back {
        restart.raise_limits()?
    } else {
        json!({})
    };
    Ok(if args.json { print_line(json!({"restarted": done, "raised": raised})) } else { EXIT_DONE })
}

/// The nodes whose hosts lack the build that was installed last on the others.
fn without_install(checks: &[(u16, RestartCheck)], rolls_back: bool) -> Vec<u16> {
    let is_missed = |own: &RestartCheck| {
        let mut others = checks
            .iter()
            .map(|(_, check)| check)
            .filter(|it| it.next.is_some() && it.next != own.next);
        if rolls_back {
            // It would leave the build to which the others return.
            others.any(|other| other.next == own.running)
        } else {
            own.same_build && others.any(|other| !other.same_build)
        }
    };
    checks.iter().filter(|(_, check)| is_missed(check)).map(|(node, _)| *node).collect()
}

struct Restart<'a> {
    args: &'a Args,
    target: &'a Target,
}

impl Restart<'_> {
    fn table(&self) -> Result<GroupStatus, Failure> {
        Ok(group_status::fetch(self.target)?.0)
    }

    /// A closed pipe must not interrupt the restart.
    fn say(&self, line: &str) {
        if !self.args.json {
            let _ = writeln!(io::stdout(), "{}", escape::text(line));
        }
    }

    /// Moves each node from `left` to `done`. A node that does not come back is in neither.
    fn all(&self, left: &mut Vec<u16>, done: &mut Vec<u16>) -> Result<(), Failure> {
        // Every file is checked before the first node stops.
        let table = self.settled(left)?;
        let mut last = None;
        let mut checks = Vec::new();
        for row in table.members.iter().filter(|row| left.contains(&row.node)) {
            let check = self.check(row)?;
            checks.push((row.node, check));
            if self.args.roll_back && check.same_build {
                complain(&format_args!(
                    "warning: node {} keeps its build, because it has not taken the installed one or has gone back already",
                    row.node
                ));
            }
            // After a rollback to 0.1.3, the node that is asked could not pass on a request.
            if !check.forwards && row.node == table.node {
                last = Some(row.node);
            }
        }
        for node in without_install(&checks, self.args.roll_back) {
            complain(&format_args!(
                "warning: node {node} keeps its build, because the last `install` has missed its host"
            ));
            if self.args.roll_back {
                left.retain(|other| *other != node);
            }
        }
        loop {
            let table = self.settled(left)?;
            let Some(node) = next(&table, left, last) else { return Ok(()) };
            if !done.is_empty() {
                self.check(row(&table, node)?)?;
            }
            let table = self.turn(node)?;
            let before = row(&table, node)?;
            let since = SystemTime::now();
            self.begin(before)?;
            left.retain(|other| *other != node);
            self.await_return(before, since)?;
            done.push(node);
        }
    }

    /// The table, once any one of `nodes` may restart.
    fn settled(&self, nodes: &[u16]) -> Result<GroupStatus, Failure> {
        let begin = Instant::now();
        loop {
            let table = self.table()?;
            let Some(why) = obstacle(&table, nodes, self.args) else { return Ok(table) };
            if begin.elapsed() >= SETTLE_TIMEOUT.min(Duration::from_secs(self.args.wait)) {
                return Err(Failure::refused(why));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// The table, once `node` may restart and no other command is restarting another node.
    ///
    /// Each command claims its node before it reads the table, so of two commands at least one sees
    /// the other's claim. It then withdraws for a random time.
    fn turn(&self, node: u16) -> Result<GroupStatus, Failure> {
        let (admin, begin) = (self.target.admin(), Instant::now());
        loop {
            let table = self.settled(&[node])?;
            if instance(row(&table, node)?).is_none() {
                return Ok(table);
            }
            let claim =
                admin.reply::<Accepted>(&Request::ClaimRestart(NodeId(node)), Route::Direct);
            // Callers share a survey, so the first table may be from before the claim.
            let table = self.table().and_then(|_| self.table())?;
            let is_next = |row: &&MemberRow| {
                row.restart.as_ref().is_some_and(|it| it.claimed || it.under_way)
            };
            let rival = table.members.iter().filter(is_next).find(|row| row.node != node);
            let why = match (rival, claim?) {
                (Some(rival), _) => format!("another command is restarting node {}", rival.node),
                (None, Err(refusal)) => format!("cannot restart node {node}: {refusal}"),
                (None, Ok(_)) => match obstacle(&table, &[node], self.args) {
                    Some(why) => why,
                    None => return Ok(table),
                },
            };
            // If this is lost, the claim ends by itself.
            let _ = admin.reply::<Accepted>(&Request::ReleaseRestart(NodeId(node)), Route::Direct);
            if begin.elapsed() >= Duration::from_secs(self.args.wait) {
                return Err(Failure::refused(why));
            }
            std::thread::sleep(POLL_INTERVAL * (1 + random_u64() % 20) as u32);
        }
    }

    /// Has a node check its program and its configuration.
    fn check(&self, row: &MemberRow) -> Result<RestartCheck, Failure> {
        let node = row.node;
        if self.args.with.is_some() {
            return Ok(RestartCheck { passed: true, forwards: true, ..RestartCheck::default() });
        }
        if instance(row).is_none() {
            return Err(Failure::refused(format!(
                "node {node} cannot restart itself, because it is embedded in a program, or because \
                 it or the node that you asked runs a release before 0.1.4; give the command that \
                 restarts a node with --with"
            )));
        }
        let check =
            if self.args.roll_back { Request::CheckRollBack } else { Request::CheckRestart };
        let request = check(NodeId(node), Hex(random_u64()));
        let begin = Instant::now();
        let mut reports = 1;
        while begin.elapsed() < CHECK_TIMEOUT.max(Duration::from_secs(self.args.wait)) {
            if begin.elapsed() >= REPORT_INTERVAL * reports {
                reports += 1;
                self.say(&format!("waiting for node {node}: it is checking its next program"));
            }
            match self.target.admin().reply(&request, Route::Direct)? {
                Ok(check @ RestartCheck { passed: true, .. }) => return Ok(check),
                Ok(_) | Err(Refusal::NoAnswer(_)) => std::thread::sleep(POLL_INTERVAL),
                Err(why) => {
                    return Err(Failure::refused(format!("cannot restart node {node}: {why}")));
                }
            }
        }
        Err(Failure::refused(format!(
            "node {node} has not finished its check in time; for a long replay, raise --wait"
        )))
    }

    fn begin(&self, row: &MemberRow) -> Result<(), Failure> {
        let node = row.node;
        self.say(&format!("restarting node {node} ({})", row.name));
        let Some(command) = &self.args.with else { return self.request(row) };
        if row.role == Some(Role::Leader) && instance(row).is_none() {
            // Such a node does not transfer its leadership when it stops. If this fails, the others elect a leader.
            let _ = self.step_down(node);
        }
        let status = Command::new("sh")
            .args(["-c", command])
            .env("NODE_ID", node.to_string())
            .env("NODE_NAME", &row.name)
            .stdout(Stdio::from(io::stderr()))
            .status()
            .map_err(Failure::host("running the command of --with"))?;
        if !status.success() {
            return Err(Failure::refused(format!("the command for node {node} failed ({status})")));
        }
        Ok(())
    }

    fn step_down(&self, node: u16) -> Result<(), Failure> {
        let (admin, begin) = (self.target.admin(), Instant::now());
        admin.ask_leader::<Accepted>(&Request::StepDown)?;
        while begin.elapsed() < CHANGE_TIMEOUT && admin.status()?.leader.is_none_or(|it| it == node)
        {
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Sends the request. If its answer is lost, the table shows whether it has arrived.
    fn request(&self, row: &MemberRow) -> Result<(), Failure> {
        let Some(instance) = instance(row) else { return Ok(()) };
        let request = Request::Restart(NodeId(row.node), instance);
        match self.target.admin().reply::<Accepted>(&request, Route::Direct) {
            Ok(Ok(_) | Err(Refusal::NoAnswer(_) | Refusal::Unavailable { .. })) | Err(_) => Ok(()),
            Ok(Err(why)) => {
                Err(Failure::refused(format!("cannot restart node {}: {why}", row.node)))
            }
        }
    }

    /// Waits until a new process of the node is synced.
    fn await_return(&self, before: &MemberRow, since: SystemTime) -> Result<(), Failure> {
        let failed = |why: &str| {
            Failure::refused(format!("node {} did not restart: {}", before.node, escape::text(why)))
        };
        let (node, begin, mut reports) = (before.node, Instant::now(), 1);
        loop {
            // The node that provides the table may be the one that restarts.
            let why = match self.table() {
                Err(failure) => {
                    let own = self.target.settings().filter(|it| it.node.id.0 == node);
                    if let Some(why) = own.and_then(|it| last_failure::read(it, since)) {
                        return Err(failed(&why));
                    }
                    failure.into_message()
                }
                Ok(table) => {
                    let now = row(&table, node)?;
                    if instance(before).is_some() && instance(now) == instance(before) {
                        if self.args.with.is_none()
                            && !now.restart.as_ref().is_some_and(|it| it.under_way)
                        {
                            self.request(before)?;
                        }
                        "it has not stopped".to_owned()
                    } else if let Some(why) =
                        now.restart.as_ref().and_then(|it| it.failure.as_ref())
                    {
                        return Err(failed(why));
                    } else if let Some(why) = unsynced(&table, now) {
                        why
                    } else if now.restart.as_ref().is_some_and(|it| it.on_trial) {
                        "its build has not served for long enough".to_owned()
                    } else {
                        let release = now.version.as_deref().unwrap_or("unknown");
                        self.say(&format!("node {node} is synced, with release {release}"));
                        return Ok(());
                    }
                }
            };
            if begin.elapsed() >= Duration::from_secs(self.args.wait) {
                return Err(Failure::refused(format!(
                    "node {node} has not come back within {} s: {why}\nsee its events; when it is \
                     synced, run this command again",
                    self.args.wait
                )));
            }
            if begin.elapsed() >= REPORT_INTERVAL * reports {
                reports += 1;
                self.say(&format!("waiting for node {node}: {why}"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Raises each limit of `[capacity]` to the least room that a member has. Returns the new values.
    fn raise_limits(&self) -> Result<serde_json::Value, Failure> {
        let (table, mut raised) = (self.table()?, json!({}));
        // In the order of the status, because one limit may bound a later one.
        let limits = self.target.admin().status()?.capacities;
        for limit in &limits {
            let name = &limit.name;
            let setting = without_alias(name);
            let shadows =
                limits.iter().any(|it| it.name != *name && without_alias(&it.name) == name);
            // A service's own room is part of its build, and is no operator's wish.
            if shadows
                || !KEYS.iter().any(|key| key.name.strip_prefix("capacity.") == Some(setting))
            {
                continue;
            }
            let room = |row: &MemberRow| row.room.get(name).copied().unwrap_or(limit.limit);
            let rooms = || table.members.iter().map(|row| (room(row), row.node));
            let (Some((least, node)), Some((most, _))) = (rooms().min(), rooms().max()) else {
                continue;
            };
            if least > limit.limit {
                self.target.admin().raise_limit(name, least, CHANGE_TIMEOUT)?;
                self.say(&format!("raised {name} from {} to {least}", limit.limit));
                raised[name] = least.into();
            }
            if least < most {
                complain(&format_args!(
                    "warning: {name} is {least} and not {most}, because node {node} has no more room"
                ));
            }
        }
        Ok(raised)
    }
}

fn row(table: &GroupStatus, node: u16) -> Result<&MemberRow, Failure> {
    let found = table.members.iter().find(|row| row.node == node);
    found.ok_or_else(|| Failure::refused(format!("node {node} is no longer a member")))
}

/// `None` if the node cannot restart itself.
fn instance(row: &MemberRow) -> Option<Hex> {
    u64::from_str_radix(row.restart.as_ref()?.instance.as_deref()?, 16).ok().map(Hex)
}

/// Observers come first, then the followers, then the leader, and finally `last`.
fn next(table: &GroupStatus, left: &[u16], last: Option<u16>) -> Option<u16> {
    let rows = table.members.iter().filter(|row| left.contains(&row.node));
    let first = rows.min_by_key(|row| {
        (last == Some(row.node), table.leader == Some(row.node), row.voter, row.node == table.node)
    });
    first.map(|row| row.node)
}

/// Why a member is not synced.
fn unsynced(table: &GroupStatus, row: &MemberRow) -> Option<String> {
    // In the table of release 0.1.3, a member must have no problem other than its release.
    let is_older = table.members.iter().any(|other| row.feature_level < other.feature_level);
    let seems_synced = matches!(row.standing, Some(VoterStatus::Voter | VoterStatus::Observer))
        && matches!(row.role, Some(Role::Leader | Role::Follower))
        && row.problems.len() <= usize::from(is_older && row.feature_level.is_some());
    if row.synced.unwrap_or(seems_synced) {
        None
    } else if row.problems.is_empty() {
        Some("it is starting or stopping".to_owned())
    } else {
        Some(row.problems.join("; "))
    }
}

/// Why one of `nodes` may not restart now.
fn obstacle(table: &GroupStatus, nodes: &[u16], args: &Args) -> Option<String> {
    let problem = |row: &MemberRow| {
        Some(format!("node {} is not synced: {}", row.node, unsynced(table, row)?))
    };
    if let Some(why) =
        table.members.iter().filter(|_| args.cluster && !nodes.is_empty()).find_map(problem)
    {
        return Some(why);
    }
    // The only member of a cluster has no other way to restart.
    if args.allow_outage || table.members.len() == 1 {
        return None;
    }
    let voters = || table.members.iter().filter(|row| row.voter);
    let quorum = voters().count() / 2 + 1;
    voters().filter(|row| nodes.contains(&row.node)).find_map(|leaving| {
        let others = || voters().filter(|row| row.node != leaving.node);
        let problems: Vec<_> = others().filter_map(problem).collect();
        (others().count() - problems.len() < quorum).then(|| {
            let causes: String = problems.iter().flat_map(|why| [why.as_str(), "\n"]).collect();
            format!(
                "{causes}the cluster would have no quorum while node {} restarts; to accept that, \
                 add --allow-outage",
                leaving.node
            )
        })
    })
}

fn list(nodes: &[u16]) -> String {
    let names: Vec<_> = nodes.iter().map(|node| format!("node {node}")).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_that_an_install_has_missed_is_found() {
        let missed = |builds: [(u32, u32); 3], rolls_back| {
            let checks = builds.map(|(running, next)| RestartCheck {
                same_build: running == next,
                running: Some(running),
                next: Some(next),
                ..RestartCheck::default()
            });
            without_install(&(0..).zip(checks).collect::<Vec<_>>(), rolls_back)
        };
        assert_eq!(missed([(2, 3), (2, 3), (2, 2)], false), [2]);
        assert_eq!(missed([(3, 2), (2, 2), (2, 1)], true), [2]);
        // Interrupted commands are repeated, and each host may compile its own builds.
        assert!(missed([(3, 3), (2, 3), (2, 3)], false).is_empty());
        assert!(missed([(2, 2), (3, 2), (3, 2)], true).is_empty());
        assert!(missed([(3, 2), (13, 12), (23, 22)], true).is_empty());
    }
}
