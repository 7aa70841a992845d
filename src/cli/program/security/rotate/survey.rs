//! Asks every member for the state of its keys, and repeats a command's steps until it is done.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_admin::client::AdminError;
use quorate_admin::members::{LocatedMember, Members};
use quorate_admin::protocol::{Refusal, Request, Route};
use quorate_admin::rotation::{EdgeWithoutAuthority, MemberKeys, Named};
use quorate_admin::terminal::complain;
use quorate_base::limits::NODES_MAX;
use quorate_base::text::escape;
use quorate_base::types::NodeId;
use quorate_data::node::admin::{NodeFlags, Target};
use quorate_transport::auth::rotation::Phase;
use serde::de::DeserializeOwned;

use crate::failure::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A command says what it waits for once it has taken this long.
const QUIET: Duration = Duration::from_secs(3);
/// The steps that a command takes without looking at the time. It needs two for each member.
const STEPS_MAX: usize = 4 * NODES_MAX;

/// Why a command has not reached its goal yet.
pub(super) enum Pending {
    /// It has taken a step, and looks at the members again.
    Stepped,
    /// It waits for what this text describes.
    Waits(String),
    Failed(Failure),
}

impl From<Failure> for Pending {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<AdminError> for Pending {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::Unreachable { .. } => Self::Waits(error.to_string()),
            _ => Self::Failed(error.into()),
        }
    }
}

/// Each member with its answer, or with the reason why there is none.
pub(super) struct Survey {
    pub(super) target: Target,
    pub(super) members: Vec<(NodeId, Result<MemberKeys, String>)>,
    /// The member list of the node that was asked.
    list: Vec<LocatedMember>,
}

impl Survey {
    /// With several remote addresses, each survey may use another node. A member that is down costs a
    /// timeout, so a `hurried` survey leaves out those whose datagrams do not arrive.
    fn take(flags: &NodeFlags, hurried: bool) -> Result<Self, Pending> {
        let mut survey = Self { target: flags.target()?, members: Vec::new(), list: Vec::new() };
        let list: Members = survey.ask(None, &Request::Members)?;
        survey.list.clone_from(&list.members);
        for located in list.members.iter().filter(|located| !located.member.is_removed()) {
            let node = NodeId(located.member.node);
            if hurried && located.reachable == Some(false) {
                survey.members.push((node, Err(survey.silent(node))));
                continue;
            }
            let answer = match survey.ask(Some(node), &Request::ShowRotation(node)) {
                Ok(keys) => Ok(keys),
                Err(Pending::Waits(why)) => Err(why),
                Err(other) => return Err(other),
            };
            survey.members.push((node, answer));
        }
        Ok(survey)
    }

    /// Sends a request that concerns `node`. Every step may be repeated, so a lost answer only delays it.
    pub(super) fn ask<T: DeserializeOwned>(
        &self,
        node: Option<NodeId>,
        request: &Request,
    ) -> Result<T, Pending> {
        let admin = self.target.admin();
        let at = node.map_or_else(String::new, |node| format!("node {node}: "));
        match admin.reply(request, Route::Direct)? {
            Err(Refusal::Declined(why)) => Err(refused(&format!("{at}{why}"))),
            Err(Refusal::NoAnswer(node)) => Err(Pending::Waits(self.silent(node))),
            Err(refusal) => Err(Pending::Waits(format!("{at}{refusal}"))),
            reply => Ok(admin.accept(reply)?),
        }
    }

    pub(super) fn answers(&self) -> impl Iterator<Item = (NodeId, &MemberKeys)> {
        self.members.iter().filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?)))
    }

    fn silent(&self, node: NodeId) -> String {
        let mut listed = self.list.iter();
        if listed.any(|it| it.member.node == node.0 && it.reachable == Some(true)) {
            return format!(
                "node {node} runs, but does not answer on its catch-up port; run `quorate doctor`"
            );
        }
        format!("node {node} does not answer; start it, or remove it with `quorate member remove`")
    }

    /// Waits for a member that has not answered, or has an old key file.
    pub(super) fn require_all(&self) -> Result<(), Pending> {
        let silent = self.members.iter().find_map(|(_, answer)| answer.as_ref().err());
        silent
            .cloned()
            .or_else(|| self.key_mismatch())
            .map_or(Ok(()), |why| Err(Pending::Waits(why)))
    }

    /// Names two members that cannot authenticate each other's datagrams.
    pub(super) fn key_mismatch(&self) -> Option<String> {
        self.answers().find_map(|(node, keys)| {
            let signer = keys.group.first()?;
            let (other, theirs) = self.answers().find(|(_, it)| !it.group.contains(signer))?;
            let problem = theirs.problem.as_ref().or(keys.problem.as_ref());
            let remedy = problem
                .map_or("if that lasts, copy the newer key file to the other node", String::as_str);
            Some(format!(
                "the key file of node {other} lacks the group key of node {node}; {remedy}"
            ))
        })
    }

    pub(super) fn is_in(&self, phase: Phase) -> bool {
        self.answers().any(|(_, keys)| keys.phase == Some(phase))
    }

    pub(super) fn is_rotating(&self) -> bool {
        self.answers().any(|(_, keys)| keys.phase.is_some())
    }

    pub(super) fn is_aborting(&self) -> bool {
        self.answers().any(|(_, keys)| keys.aborting)
    }

    /// The id of the group key with which the members sign.
    pub(super) fn group_key(&self) -> u8 {
        self.answers().find_map(|(_, keys)| keys.group.first().copied()).unwrap_or(0)
    }

    /// Says which removed members may hold the group and client keys that stay in use, if any may.
    pub(super) fn exposure(&self) -> Option<String> {
        let holders = self.removed(|keys| &keys.held_by_removed)?;
        Some(format!("{holders} may hold the group and client keys"))
    }

    /// The same for the identity key, with the command that replaces it.
    pub(super) fn identity_exposure(&self) -> Option<String> {
        let holders = self.removed(|keys| &keys.identity_held_by_removed)?;
        Some(format!(
            "{holders} may hold the identity key, from which all credentials are derived; `quorate \
             rotate start --identity` replaces it"
        ))
    }

    fn removed(&self, ids: fn(&MemberKeys) -> &Vec<u16>) -> Option<String> {
        let nodes: BTreeSet<_> = self.answers().flat_map(|(_, keys)| ids(keys)).collect();
        let noun = if nodes.len() == 1 { "node" } else { "nodes" };
        let ids: Vec<_> = nodes.iter().map(ToString::to_string).collect();
        (!ids.is_empty()).then(|| format!("the removed {noun} {}", ids.join(", ")))
    }

    /// Whether a member has been removed, and the feature level is too low to say which keys it holds.
    pub(super) fn has_untracked_removal(&self) -> bool {
        self.list.iter().any(|it| it.member.is_removed())
            && self.answers().any(|(_, keys)| keys.removed.is_none())
    }

    /// Waits until all members know of each removal, so that none offers new keys to a removed node.
    pub(super) fn require_same_removals(&self) -> Result<(), Pending> {
        let lists: BTreeSet<_> = self.answers().filter_map(|(_, it)| it.removed.as_ref()).collect();
        if lists.len() > 1 {
            return Err(Pending::Waits("a member has yet to learn the newest member list".into()));
        }
        Ok(())
    }

    /// One line for each edge that certificates from the newest authority may lock out.
    pub(super) fn edges_without_authority(&self) -> Vec<String> {
        let edges = self.answers().flat_map(|(_, keys)| &keys.edges_without_authority);
        let describe = |edge: &EdgeWithoutAuthority| {
            let state = if edge.connected { "" } else { ", which is not connected" };
            format!("edge of {}{state}", edge.location)
        };
        edges.map(describe).collect()
    }

    /// Waits until every member answers and is `ready`. `goal` completes "node N has yet to".
    pub(super) fn require(
        &self,
        goal: &str,
        ready: fn(&MemberKeys) -> bool,
    ) -> Result<(), Pending> {
        self.require_all()?;
        let Some((node, _)) = self.answers().find(|(_, keys)| !ready(keys)) else { return Ok(()) };
        let problem = self.answers().find_map(|(node, keys)| Some((node, keys.problem.as_ref()?)));
        Err(Pending::Waits(match problem {
            Some((node, why)) => format!("node {node}: {why}"),
            None => format!("node {node} has yet to {goal}"),
        }))
    }

    /// Refuses to go on if a member has a `problem` with one of its files.
    pub(super) fn refuse_if(
        &self,
        problem: fn(&MemberKeys) -> Option<&String>,
    ) -> Result<(), Pending> {
        let found = self.answers().find_map(|(node, keys)| Some((node, problem(keys)?)));
        found.map_or(Ok(()), |(node, why)| Err(refused(&format!("node {node}: {why}"))))
    }

    /// A reminder if a member may still trust an authority that is being replaced.
    pub(super) fn authority_reminder(&self) -> Option<&'static str> {
        let mut holdings = self.answers().filter_map(|(_, keys)| keys.certificates.as_ref());
        holdings.any(|own| own.authorities.len() > 1).then_some(
            "Members trust several authorities. To retire the old ones, run `quorate rotate finish \
             --authority FILE` with the newest.",
        )
    }

    /// One line for each user of a key that `rotate finish` retires. `None` if no leader has said.
    pub(super) fn old_key_users(&self) -> Option<Vec<String>> {
        let mut lines = Vec::new();
        let mut leaders = self.answers().filter_map(|it| it.1.old_key_users.as_ref()).peekable();
        leaders.peek()?;
        for users in leaders {
            list(&mut lines, &users.sessions, "sessions", |it| match it.forwarded_by {
                Some(node) => format!(
                    "session {}, whose key is unknown while node {node} forwards it, so repair its \
                     path to the leader",
                    it.session
                ),
                None => format!("session {} at {}", it.session, it.address),
            });
            if let count @ 1.. = users.unconnected_sessions {
                lines.push(format!("sessions without a connection, whose key is unknown: {count}"));
            }
            list(&mut lines, &users.credentials, "credentials", |it| format!("credential of {it}"));
        }
        for (node, keys) in self.answers() {
            let describe = |address: &_| format!("subscriber at {address}, on node {node}");
            list(&mut lines, &keys.old_key_subscribers, "subscribers", describe);
        }
        let hosts: BTreeSet<_> = self.answers().flat_map(|(_, keys)| &keys.old_key_hosts).collect();
        lines.extend(hosts.iter().map(|host| format!("client, reader or gateway on {host}")));
        Some(lines)
    }
}

fn list<T>(lines: &mut Vec<String>, all: &Named<T>, noun: &str, describe: impl Fn(&T) -> String) {
    lines.extend(all.first.iter().map(describe));
    if let more @ 1.. = all.count.saturating_sub(all.first.len()) {
        lines.push(format!("further {noun}: {more}"));
    }
}

pub(super) fn refused(why: &str) -> Pending {
    Pending::Failed(Failure::refused(escape::text(why)))
}

/// The time that one subcommand has for all its parts.
pub(super) struct Driver<'a> {
    pub(super) flags: &'a NodeFlags,
    begin: Instant,
    wait: Duration,
}

impl<'a> Driver<'a> {
    /// Fails at once if the chosen node is not running.
    pub(super) fn new(flags: &'a NodeFlags, wait_s: u64) -> Result<Self, Failure> {
        flags.target()?.admin().ask::<Members>(&Request::Members)?;
        Ok(Self { flags, begin: Instant::now(), wait: Duration::from_secs(wait_s) })
    }

    /// Surveys the members and calls `step`, until it has a result or the time is up.
    pub(super) fn repeat<T>(
        &self,
        mut step: impl FnMut(&Survey) -> Result<T, Pending>,
    ) -> Result<T, Failure> {
        let (mut reported, mut steps, mut hurried) = (String::new(), 0, false);
        loop {
            let why = match Survey::take(self.flags, hurried).and_then(|survey| step(&survey)) {
                Ok(result) => return Ok(result),
                Err(Pending::Failed(failure)) => return Err(failure),
                Err(Pending::Stepped) if steps < STEPS_MAX => {
                    (steps, hurried) = (steps + 1, true);
                    continue;
                }
                Err(Pending::Stepped) => {
                    "the steps have no effect; another operator may undo them".into()
                }
                Err(Pending::Waits(why)) => escape::text(&why).into_owned(),
            };
            hurried = false;
            if self.begin.elapsed() >= self.wait {
                let failure = format!("not done after {} s: {why}", self.wait.as_secs());
                return Err(
                    Failure::refused(failure).hint("Run the same command again to continue.")
                );
            }
            if why != reported && self.begin.elapsed() >= QUIET {
                complain(&format!("waiting: {why}"));
                reported = why;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
