//! `quorate restart`: restarts one node, or every member in turn.
//!
//! The command keeps no state. It reads the table of `quorate status --cluster` from one node, which
//! also passes its requests on to the others. After an interruption, it is simply run again.

mod first_leader;
mod releases;
mod roll_back;
mod rows;

use std::cell::Cell;
use std::io::{self, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use quorate_admin::group::{GroupStatus, MemberRow};
use quorate_admin::protocol::response::RestartCheck;
use quorate_admin::protocol::views::Accepted;
use quorate_admin::protocol::{Hex, Refusal, Request, Route};
use quorate_admin::status::Role;
use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_DONE;
use quorate_base::frame::capacity::without_alias;
use quorate_base::text::escape;
use quorate_base::types::NodeId;
use quorate_data::node::admin::{NodeFlags, Target};
use quorate_io::random::random_u64;
use quorate_sdk::config::{KEYS, units};
use serde_json::json;

use self::rows::{
    build, instance, list, may_lead, next, obstacle, obstacle_to_going_back, row, unsynced,
    without_install,
};
use super::{group_status, last_failure};
use crate::builds::offline;
use crate::failure::{Failure, Outcome, print_line};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
/// How long a member may take to become synced, if this command has not restarted it.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
/// A node runs its program twice for a check, for at most 20 s each. Its replay may take until --wait.
const CHECK_TIMEOUT: Duration = Duration::from_secs(50);
const SILENCES_MAX: u32 = 3;
/// How long a leadership transfer or the raise of a limit may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Restart a node, or the whole cluster a node at a time
///
/// A node first checks that its next program accepts its configuration, and replays the recent log
/// with the recorded results. That program is the installed one, or else the one at the path from which
/// the node was started. The node then transfers its leadership, stops, and executes it with the same
/// process id. The command waits until the node is synced again. With --cluster, it restarts the
/// followers first, and finally raises the limits to the members' `[capacity]`. A new build must lead on
/// the first node before a second one takes it.
///
/// Exits with 1 if a check fails, if a restart would cost the quorum, or if a node does not come back.
/// It also refuses a cluster below feature level 9, and members of a release before 0.1.8.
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
    ///
    /// This needs no quorum. On a node's host, it also works while that node is down.
    #[arg(long, conflicts_with = "with")]
    roll_back: bool,
    /// Take a snapshot first, so that the previous build keeps the results of a changed rule
    #[arg(long, requires = "roll_back")]
    keep_results: bool,
    /// Only change the build that the local node starts, as the node's user
    #[arg(long, hide = true, requires = "roll_back")]
    as_owner: bool,
    /// Then restart the installed FIX gateway beside each node; its counterparties must reconnect
    #[arg(long, conflicts_with = "roll_back")]
    gateways: bool,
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
    if args.as_owner {
        return Ok(offline::as_owner(&args.node.config, args.keep_results));
    }
    let target = args.node.target()?;
    let restart = Restart { args, target: &target, revived: Cell::new(None) };
    if args.roll_back {
        return roll_back::run(&restart);
    }
    let mut left = restart.involved(&releases::first_table(&restart)?)?;
    let mut done = Vec::new();
    if let Err(failure) = restart.all(&mut left, &mut done) {
        return Err(failure.hint(format_args!(
            "restarted: {}; not restarted: {}",
            list(&done),
            list(&left)
        )));
    }
    let raised =
        if args.cluster && !args.keep_limits { restart.raise_limits()? } else { json!({}) };
    let mut result = json!({"restarted": done, "raised": raised});
    if args.gateways {
        result["gateways"] = json!(restart.gateways(&done)?);
    }
    Ok(if args.json { print_line(result) } else { EXIT_DONE })
}

/// Why a node has not done what it was asked.
enum Setback {
    Refused(Failure),
    /// It does not answer. A roll-back continues with the other nodes.
    Silent(Failure),
}

impl From<Setback> for Failure {
    fn from(setback: Setback) -> Self {
        let (Setback::Refused(failure) | Setback::Silent(failure)) = setback;
        failure
    }
}

fn not_restarted(node: u16, why: &str) -> Failure {
    Failure::refused(format!("node {node} did not restart: {}", escape::text(why)))
}

struct Restart<'a> {
    args: &'a Args,
    target: &'a Target,
    /// The local node, if a roll-back has changed its build while it was down.
    revived: Cell<Option<u16>>,
}

impl Restart<'_> {
    fn table(&self) -> Result<GroupStatus, Failure> {
        Ok(group_status::fetch(self.target)?.0)
    }

    /// The nodes on which the command acts.
    fn involved(&self, table: &GroupStatus) -> Result<Vec<u16>, Failure> {
        let args = self.args;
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
        Ok(table.members.iter().filter(is_involved).map(|row| row.node).collect())
    }

    /// How long to wait for a member that this command has not restarted.
    fn patience(&self) -> Duration {
        SETTLE_TIMEOUT.min(Duration::from_secs(self.args.wait))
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
        let table = self.settled(left, false)?;
        releases::check(self, &table)?;
        let checked_at = Instant::now();
        let mut checks = Vec::new();
        for row in table.members.iter().filter(|row| left.contains(&row.node)) {
            checks.push((row.node, self.check(row)?));
        }
        for node in without_install(&checks, false) {
            let restart = row(&table, node)?.restart.as_ref();
            let why = if restart.is_some_and(|it| it.build.declined.is_some()) {
                "it has gone back from the installed one; to stage that again, repeat `install`"
            } else {
                "the last `install` has missed its host"
            };
            complain(&format_args!("warning: node {node} keeps its build, because {why}"));
        }
        // Empty once the new build has led.
        let mut may_prove = if self.args.cluster { left.clone() } else { Vec::new() };
        // The leader restarts early only if its build is known to change.
        may_prove.retain(|node| self.args.with.is_none() || table.leader != Some(*node));
        loop {
            let table = self.settled(left, false)?;
            let first = first_leader::choose(&table, &checks, &may_prove);
            let Some(node) = first.or_else(|| next(&table, left)) else { return Ok(()) };
            may_prove.retain(|other| *other != node);
            if first.is_some() && checks.iter().any(|(it, check)| *it == node && check.same_build) {
                if self.prove(row(&table, node)?)? {
                    may_prove.clear();
                }
                continue;
            }
            // A check is valid only for a short time.
            if !done.is_empty() || checked_at.elapsed() >= SETTLE_TIMEOUT {
                self.check(row(&table, node)?)?;
            }
            let table = self.turn(node, false)?;
            let before = row(&table, node)?;
            let since = SystemTime::now();
            self.begin(before)?;
            left.retain(|other| *other != node);
            let must_lead = |now: &MemberRow| {
                // With --with, no check has said whether the build changes.
                let is_new = self.args.with.is_none()
                    || build(now).zip(build(before)).is_some_and(|(new, old)| new != old)
                    || now.version != before.version;
                first.is_some() && is_new && may_lead(now) && instance(now).is_some()
            };
            let after = self.await_return(before, since, &must_lead)?;
            if must_lead(&after) && self.prove(&after)? {
                may_prove.clear();
            }
            done.push(node);
        }
    }

    /// Restarts the gateways beside `nodes` in turn. Returns the nodes that have a running one.
    fn gateways(&self, nodes: &[u16]) -> Result<Vec<u16>, Failure> {
        let mut done = Vec::new();
        for node in nodes {
            let result = self.ask(*node, Request::RestartGateway).map_err(|setback| {
                let done = list(&done);
                Failure::from(setback)
                    .hint(format_args!("every node has restarted; restarted gateways: {done}"))
            })?;
            if result.gateway_restarted {
                self.say(&format!("restarted the gateway of node {node}"));
                done.push(*node);
            } else {
                self.say(&format!("node {node} has no installed gateway that runs"));
            }
        }
        Ok(done)
    }

    fn obstacle(&self, table: &GroupStatus, nodes: &[u16], goes_back: bool) -> Option<String> {
        if goes_back {
            return obstacle_to_going_back(table, nodes, self.args.allow_outage);
        }
        obstacle(table, nodes, self.args.cluster, self.args.allow_outage)
    }

    /// The table, once any one of `nodes` may restart.
    fn settled(&self, nodes: &[u16], goes_back: bool) -> Result<GroupStatus, Setback> {
        let begin = Instant::now();
        loop {
            let table = self.table().map_err(Setback::Silent)?;
            let Some(why) = self.obstacle(&table, nodes, goes_back) else { return Ok(table) };
            if begin.elapsed() >= self.patience() {
                return Err(Setback::Refused(Failure::refused(why)));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// The table, once `node` may restart and no other command is restarting another node.
    ///
    /// Each command claims its node before it reads the table, so of two commands at least one sees
    /// the other's claim. It then withdraws for a random time.
    fn turn(&self, node: u16, goes_back: bool) -> Result<GroupStatus, Setback> {
        let (admin, begin) = (self.target.admin(), Instant::now());
        loop {
            let table = self.settled(&[node], goes_back)?;
            if row(&table, node).ok().and_then(instance).is_none() {
                return Ok(table);
            }
            let claim =
                admin.reply::<Accepted>(&Request::ClaimRestart(NodeId(node)), Route::Direct);
            // Callers share a survey, so the first table may be from before the claim.
            let table = self.table().and_then(|_| self.table()).map_err(Setback::Silent)?;
            let claim = claim.map_err(|error| Setback::Silent(error.into()))?;
            let is_next = |row: &&MemberRow| {
                row.restart.as_ref().is_some_and(|it| it.claimed || it.under_way)
            };
            let rival = table.members.iter().filter(is_next).find(|row| row.node != node);
            let why = match (rival, claim) {
                (Some(rival), _) => format!("another command is restarting node {}", rival.node),
                (None, Err(refusal)) => format!("cannot restart node {node}: {refusal}"),
                (None, Ok(_)) => match self.obstacle(&table, &[node], goes_back) {
                    Some(why) => why,
                    None => return Ok(table),
                },
            };
            // If this is lost, the claim ends by itself.
            let _ = admin.reply::<Accepted>(&Request::ReleaseRestart(NodeId(node)), Route::Direct);
            if begin.elapsed() >= Duration::from_secs(self.args.wait) {
                return Err(Setback::Refused(Failure::refused(why)));
            }
            std::thread::sleep(POLL_INTERVAL * (1 + random_u64() % 20) as u32);
        }
    }

    /// Has a node check its program and its configuration.
    fn check(&self, row: &MemberRow) -> Result<RestartCheck, Failure> {
        let node = row.node;
        if self.args.with.is_some() {
            return Ok(RestartCheck { passed: true, ..RestartCheck::default() });
        }
        if instance(row).is_none() {
            return Err(Failure::refused(format!(
                "node {node} cannot restart itself, because it is embedded in a program; give the \
                 command that restarts a node with --with"
            )));
        }
        Ok(self.ask(node, Request::CheckRestart)?)
    }

    /// Gives a node a task that takes time, and waits for the result.
    fn ask(&self, node: u16, task: fn(NodeId, Hex) -> Request) -> Result<RestartCheck, Setback> {
        let request = task(NodeId(node), Hex(random_u64()));
        let part =
            if matches!(request, Request::RestartGateway(..)) { "the gateway of " } else { "" };
        let failed = |why| Failure::refused(format!("cannot restart {part}node {node}: {why}"));
        let begin = Instant::now();
        let mut reports = 1;
        let mut silences = 0;
        while begin.elapsed() < CHECK_TIMEOUT.max(Duration::from_secs(self.args.wait)) {
            if begin.elapsed() >= REPORT_INTERVAL * reports {
                reports += 1;
                self.say(&format!("waiting for node {node}: it is checking its next program"));
            }
            let reply = self.target.admin().reply(&request, Route::Direct);
            match reply.map_err(|error| Setback::Silent(error.into()))? {
                Ok(check @ RestartCheck { passed: true, .. }) => return Ok(check),
                Ok(_) => {}
                Err(why @ Refusal::NoAnswer(_)) => {
                    silences += 1;
                    // A node that crashes again and again would never finish.
                    if silences >= SILENCES_MAX && !matches!(request, Request::CheckRestart(..)) {
                        return Err(Setback::Silent(failed(why)));
                    }
                }
                Err(why) => return Err(Setback::Refused(failed(why))),
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(Setback::Refused(Failure::refused(format!(
            "node {node} has not finished its check in time; for a long replay, raise --wait"
        ))))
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

    /// Waits until a new process of the node is synced. If it `must_lead`, its trial is left open for that.
    fn await_return(
        &self,
        before: &MemberRow,
        since: SystemTime,
        must_lead: &dyn Fn(&MemberRow) -> bool,
    ) -> Result<MemberRow, Failure> {
        let failed = |why: &str| not_restarted(before.node, why);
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
                    } else if let Some(why) = unsynced(now) {
                        why
                    } else if now.restart.as_ref().is_some_and(|it| it.on_trial) && !must_lead(now)
                    {
                        "its build has not served for long enough".to_owned()
                    } else {
                        let release = now.version.as_deref().unwrap_or("unknown");
                        self.say(&format!("node {node} is synced, with release {release}"));
                        return Ok(now.clone());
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
        let begin = Instant::now();
        let mut table = self.table()?;
        // A node that has just restarted may not have reached the others yet.
        while let Some(silent) = table.members.iter().find(|row| !rows::answers(row)) {
            if begin.elapsed() >= SETTLE_TIMEOUT {
                let node = silent.node;
                complain(&format_args!("warning: no limit is raised: node {node} does not answer"));
                return Ok(json!({}));
            }
            std::thread::sleep(POLL_INTERVAL);
            table = self.table()?;
        }
        let mut raised = json!({});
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
