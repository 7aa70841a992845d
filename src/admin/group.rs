//! The answer to the admin command `group`: one row for each member, computed from the members' statuses.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::members::Member;
use super::sites::Site;
use super::status::{Restart, Role, Status, VoterStatus};
use quorate_sdk::security::certificates::EXPIRY_WARNING;

/// The whole group, as one node sees it.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupStatus {
    pub group: String,
    pub group_name: String,
    /// The node that collected the table.
    pub node: u16,
    pub leader: Option<u16>,
    pub term: u64,
    pub quorum: bool,
    /// False if the node cannot ask the others, because it has no certificate.
    pub members_asked: bool,
    pub members: Vec<MemberRow>,
    pub sites: Vec<Site>,
}

/// One member. `None` stands for a value that is unknown.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberRow {
    pub node: u16,
    pub name: String,
    pub voter: bool,
    pub priority: u8,
    pub role: Option<Role>,
    pub standing: Option<VoterStatus>,
    pub reachable: bool,
    /// Time since the collecting node last heard an unreachable member.
    pub silent_ms: Option<u64>,
    pub lag_entries: Option<u64>,
    pub lag_bytes: Option<u64>,
    pub transport: Option<String>,
    pub version: Option<String>,
    pub subscribers: Option<u64>,
    /// The highest feature level that the member's release supports.
    pub feature_level: Option<u64>,
    pub problems: Vec<String>,
    /// The same without the texts of errors, which may name files. `None` if there is no such text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problems_without_causes: Option<Vec<String>>,
    /// Whether `quorate health --synced` would pass, apart from its trial write.
    pub synced: Option<bool>,
    pub restart: Option<Restart>,
    /// The member's room for each limit that it could raise.
    pub room: BTreeMap<String, u64>,
}

/// What the collecting node knows of a member.
#[derive(Debug)]
pub struct Observation<'a> {
    pub member: Member,
    pub status: Option<&'a Status>,
    pub reachable: bool,
    pub silent_ms: Option<u64>,
    pub feature_level: Option<u64>,
}

impl GroupStatus {
    /// `own` is the status of the collecting node. `listed` includes the removed members.
    #[must_use]
    pub fn new(
        own: &Status,
        members_asked: bool,
        listed: &[Observation<'_>],
        now: Timestamp,
    ) -> Self {
        let members: Vec<_> = listed.iter().filter(|seen| !seen.member.is_removed()).collect();
        let voters = members.iter().filter(|seen| seen.member.role.as_deref() == Some("voter"));
        let statuses = || {
            let all = members.iter().filter_map(|seen| seen.status);
            all.filter(|status| !own.histories.other_generation.contains(&status.identity.node))
        };
        let leaders = statuses().filter(|status| status.role == Role::Leader);
        let leader = leaders.max_by_key(|status| (status.quorum, status.term));
        let all_answered = statuses().count() == members.len();
        let newest = leader.filter(|status| status.quorum).or_else(|| {
            statuses().max_by_key(|status| status.positions.applied).filter(|_| all_answered)
        });
        let view = leader.unwrap_or(own);
        let context = Context {
            own,
            view,
            newest,
            members_asked,
            one_voter_left: listed.len() > 1 && voters.count() == 1,
            feature_level: members.iter().filter_map(|seen| seen.feature_level).max(),
            now,
        };
        Self {
            group: own.identity.group.clone(),
            group_name: own.identity.group_name.clone(),
            node: own.identity.node,
            leader: view.leader,
            term: view.term,
            sites: view.sites.clone(),
            quorum: view.quorum,
            members_asked,
            members: members.iter().map(|seen| context.row(seen)).collect(),
        }
    }
}

/// What each member is compared with.
struct Context<'a> {
    own: &'a Status,
    /// The leader's status if it answered, otherwise `own`.
    view: &'a Status,
    /// The status of a leader with a quorum, or else that of the member that has applied the most.
    /// `None` if a member that did not answer may be further ahead, so that no lag is known.
    newest: Option<&'a Status>,
    members_asked: bool,
    /// The group has one voter, and has or had other members.
    one_voter_left: bool,
    /// The highest of any member.
    feature_level: Option<u64>,
    now: Timestamp,
}

impl Context<'_> {
    fn row(&self, seen: &Observation<'_>) -> MemberRow {
        let mut row = MemberRow {
            node: seen.member.node,
            name: seen.member.name.clone(),
            voter: seen.member.role.as_deref() == Some("voter"),
            priority: seen.member.priority,
            reachable: seen.reachable,
            silent_ms: seen.silent_ms.filter(|_| !seen.reachable),
            feature_level: seen.feature_level,
            ..MemberRow::default()
        };
        let histories = &self.own.histories;
        match seen.status {
            // Its positions cannot be compared with this history's.
            _ if histories.other_generation.contains(&row.node) => {
                (row.reachable, row.silent_ms) = (true, None);
                row.problems.push("runs in another generation".to_owned());
            }
            Some(status) => self.fill_from_status(&mut row, status),
            None => self.fill_from_others(&mut row),
        }
        if histories.diverged.contains(&row.node) && row.standing != Some(VoterStatus::Diverged) {
            (row.role, row.standing) = (Some(Role::None), Some(VoterStatus::Diverged));
            row.problems.push("diverged".to_owned());
        }
        if self.one_voter_left && row.voter {
            row.problems.push("the only voter: commits have one copy".to_owned());
        }
        if seen.feature_level.is_some() && seen.feature_level < self.feature_level {
            row.problems.push("runs an older release".to_owned());
        }
        row.problems_without_causes = seen.status.and_then(|it| without_causes(&row.problems, it));
        row
    }

    fn fill_from_status(&self, row: &mut MemberRow, status: &Status) {
        (row.role, row.standing) = (Some(status.role), Some(status.standing));
        row.lag_entries = self.newest.map(|newest| newest.sequence.saturating_sub(status.sequence));
        row.lag_bytes = self
            .newest
            .map(|newest| newest.positions.applied.saturating_sub(status.positions.applied));
        row.transport =
            self.transport(row.node).or_else(|| Some(status.identity.transport.clone()));
        row.subscribers = status.subscribers.as_ref().map(|all| all.connected);
        row.version = Some(status.identity.version.clone());
        row.problems = problems(status, self.now);
        row.problems.extend(status.restart.as_ref().and_then(|it| it.failure.clone()));
        let is_ready = status.health.as_ref().is_some_and(|health| health.ready);
        row.synced = Some(is_ready && status.sync_problems().is_empty());
        row.restart.clone_from(&status.restart);
        let raisable = status.capacities.iter().filter(|limit| limit.room > limit.limit);
        row.room = raisable.map(|limit| (limit.name.clone(), limit.room)).collect();
    }

    /// For a member that has not reported its status.
    fn fill_from_others(&self, row: &mut MemberRow) {
        let (node, own) = (row.node, self.own.identity.node);
        let durable = [self.view, self.own].into_iter().find_map(|status| {
            status.retention.members.iter().find(|member| member.node == node)?.durable
        });
        row.lag_bytes = self
            .newest
            .zip(durable)
            .map(|(newest, at)| newest.positions.durable.saturating_sub(at));
        if row.reachable {
            row.transport = self.transport(node);
            if self.view.leader == Some(node) {
                row.role = Some(Role::Leader);
            } else if row.transport.is_some() {
                row.role = Some(Role::Follower);
            }
            if self.members_asked {
                row.problems.push("does not answer on its catch-up port".to_owned());
            }
        } else if self.view.identity.node != own && self.view.present.contains(&node) {
            row.problems
                .push(format!("unreachable from node {own}; the leader lists it as present"));
        } else {
            row.problems.push(match row.silent_ms {
                Some(ms) => format!("unreachable for {} s", ms / 1000),
                None => "unreachable".to_owned(),
            });
        }
    }

    /// How the leader sends the log to `node`.
    fn transport(&self, node: u16) -> Option<String> {
        let member = self.view.member_transports.iter().find(|member| member.node == node)?;
        Some(member.transport.clone())
    }
}

fn snapshot_problem(status: &Status) -> Option<String> {
    status.snapshot.failure.as_ref().map(|why| format!("snapshot failed: {why}"))
}

fn without_causes(problems: &[String], status: &Status) -> Option<Vec<String>> {
    let snapshot = snapshot_problem(status);
    let restart = status.restart.as_ref().and_then(|it| it.failure.as_ref());
    let shown = problems.iter().map(|problem| match Some(problem) {
        it if it == snapshot.as_ref() => "snapshot failed".to_owned(),
        it if it == restart => "the last start or new build failed".to_owned(),
        _ => problem.clone(),
    });
    Some(shown.collect()).filter(|shown: &Vec<_>| shown != problems)
}

/// The problems that a node reports about itself.
fn problems(status: &Status, now: Timestamp) -> Vec<String> {
    let when = |holds: bool, text: &str| holds.then(|| text.to_owned());
    let disk = &status.disk.state;
    let flawed = status.scrub.flawed_files;
    let expiry = status.keys.certificate_until.as_ref().and_then(|until| {
        let time: Timestamp = until.parse().ok()?;
        let verb = if time <= now { "expired" } else { "expires" };
        (time <= now + EXPIRY_WARNING).then(|| format!("certificate {verb} at {until}"))
    });
    let (missing, lost) = status.output_history.as_ref().map_or((0, 0), |it| (it.missing, it.lost));
    let all = [
        status.histories.problem(),
        when(status.histories.superseded.is_some(), "its history is superseded"),
        status.diverged.as_ref().map(|event| format!("diverged ({})", event.code)),
        when(status.health.as_ref().is_some_and(|health| !health.alive), "core thread is stuck"),
        when(!status.quorum, "no quorum"),
        when(status.standing == VoterStatus::Provisional, "cannot vote until it has caught up"),
        when(status.standing == VoterStatus::Stateless, "has no stored state"),
        when(status.catch_up.behind || status.catch_up.taking.is_some(), "catching up"),
        status.paused_before.as_ref().map(|entry| format!("paused before entry {entry}")),
        (disk != "good").then(|| format!("disk {disk}")),
        when(status.disk.segments_blocked, "cannot allocate a log segment"),
        (flawed > 0).then(|| format!("corrupt files: {flawed}")),
        (missing > 0).then(|| format!("missing output messages: {missing}")),
        (lost > 0).then(|| format!("lost output messages: {lost}")),
        snapshot_problem(status),
        status.clock.skew_ms.map(|ms| format!("clock is off by {ms:+} ms")),
        when(status.keys.encryption == "between_nodes", "client traffic is not encrypted yet"),
        expiry,
        when(status.counter("unchecked_overflow") != 0, "built without overflow checks"),
    ];
    let found: Vec<_> = all.into_iter().flatten().collect();
    // A node that is not ready never looks healthy.
    match &status.health {
        Some(health) if found.is_empty() => health.problems.clone(),
        _ => found,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn status(node: u16, role: &str, sequence: u64, more: &Value) -> Status {
        let mut status = json!({
            "node": node, "role": role, "sequence": sequence, "quorum": true, "leader": 1, "term": 4,
            "standing": "voter", "disk": {"state": "good"}, "version": "0.1.0", "transport": "unicast",
            "positions": {"applied": sequence * 64, "durable": sequence * 64},
        });
        status.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        serde_json::from_value(status).unwrap()
    }

    fn observe(node: u16, status: Option<&Status>, level: u64) -> Observation<'_> {
        let member = json!({
            "node": node, "name": "n", "role": "voter", "priority": 1, "solo": false,
            "data": "", "control": "", "catch_up": "",
        });
        Observation {
            member: serde_json::from_value(member).unwrap(),
            status,
            reachable: status.is_some(),
            silent_ms: Some(7000),
            feature_level: Some(level),
        }
    }

    fn table(own: &Status, members: &[Observation<'_>]) -> GroupStatus {
        GroupStatus::new(own, true, members, "2030-01-01T00:00:00Z".parse().unwrap())
    }

    #[test]
    fn errors_are_left_out_whatever_their_words() {
        let mut status = Status::default();
        let other = "corrupt files: 2".to_owned();
        assert_eq!(without_causes(std::slice::from_ref(&other), &status), None);
        let restart = "cannot open /data/y".to_owned();
        status.snapshot.failure = Some("/data/x: full".to_owned());
        status.restart = Some(Restart { failure: Some(restart.clone()), ..Restart::default() });
        let problems = [snapshot_problem(&status).unwrap(), other, restart];
        let expected =
            ["snapshot failed", "corrupt files: 2", "the last start or new build failed"];
        assert_eq!(without_causes(&problems, &status).unwrap(), expected);
    }

    #[test]
    fn lag_is_measured_from_the_leader_and_problems_are_named() {
        let troubled = json!({
            "disk": {"state": "low"},
            "keys": {"certificate_until": "2030-01-09T00:00:00Z", "encryption": "between_nodes"},
        });
        let own = status(0, "follower", 90, &troubled);
        let progress = json!({"retention": {"members": [{"node": 2, "durable": 640}]}});
        let leader = status(1, "leader", 100, &progress);
        let members =
            [observe(0, Some(&own), 3), observe(1, Some(&leader), 0), observe(2, None, 3)];
        let table = table(&own, &members);
        assert_eq!((table.leader, table.quorum), (Some(1), true));
        let lags: Vec<_> =
            table.members.iter().map(|row| (row.lag_entries, row.lag_bytes)).collect();
        assert_eq!(lags, [(Some(10), Some(640)), (Some(0), Some(0)), (None, Some(5760))]);
        let problems: Vec<_> = table.members.iter().map(|row| row.problems.join("; ")).collect();
        let own = "disk low; client traffic is not encrypted yet; \
                   certificate expires at 2030-01-09T00:00:00Z";
        assert_eq!(problems, [own, "runs an older release", "unreachable for 7 s"]);
    }

    #[test]
    fn without_a_leader_lag_is_measured_from_the_newest_member() {
        let alone = json!({"quorum": false, "leader": null});
        let (own, other) = (status(0, "none", 5, &alone), status(2, "none", 8, &alone));
        let table = table(&own, &[observe(0, Some(&own), 3), observe(2, Some(&other), 3)]);
        assert_eq!((table.leader, table.quorum), (None, false));
        assert_eq!(table.members[0].lag_entries, Some(3));
        assert_eq!(table.members[1].problems, ["no quorum"]);
    }

    #[test]
    fn lag_is_unknown_if_a_silent_member_may_be_ahead() {
        // A cut-off follower, a cut-off leader, and a follower that cannot ask its leader.
        for (role, quorum) in [("none", false), ("leader", false), ("follower", true)] {
            let last_heard = json!({"members": [{"node": 1, "durable": 64}]});
            let own = status(0, role, 16, &json!({"quorum": quorum, "retention": last_heard}));
            let table = table(&own, &[observe(0, Some(&own), 3), observe(1, None, 3)]);
            let lags: Vec<_> =
                table.members.iter().map(|row| (row.lag_entries, row.lag_bytes)).collect();
            assert_eq!(lags, [(None, None); 2], "{role}");
        }
    }
}
