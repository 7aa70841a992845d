//! What the table of members allows: who is synced, who may restart, and who is next.

use quorate_admin::group::{GroupStatus, MemberRow};
use quorate_admin::protocol::Hex;
use quorate_admin::protocol::response::RestartCheck;

use crate::failure::Failure;

/// The nodes whose hosts lack the build that was installed last on the others.
pub(super) fn without_install(checks: &[(u16, RestartCheck)], rolls_back: bool) -> Vec<u16> {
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

pub(super) fn row(table: &GroupStatus, node: u16) -> Result<&MemberRow, Failure> {
    let found = table.members.iter().find(|row| row.node == node);
    found.ok_or_else(|| Failure::refused(format!("node {node} is no longer a member")))
}

/// `None` if the node cannot restart itself.
pub(super) fn instance(row: &MemberRow) -> Option<Hex> {
    u64::from_str_radix(row.restart.as_ref()?.instance.as_deref()?, 16).ok().map(Hex)
}

/// Whether the member has reported its status.
pub(super) fn answers(row: &MemberRow) -> bool {
    row.version.is_some()
}

/// The checksum of the running build.
pub(super) fn build(row: &MemberRow) -> Option<&str> {
    row.restart.as_ref()?.build.running.as_deref()
}

pub(super) fn may_lead(row: &MemberRow) -> bool {
    row.voter && row.priority > 0 && !row.restart.as_ref().is_some_and(|it| it.never_leads)
}

/// Whether a leader has a quorum of synced voters.
pub(super) fn serves(table: &GroupStatus) -> bool {
    let voters = || table.members.iter().filter(|row| row.voter);
    let synced = voters().filter(|row| unsynced(row).is_none());
    table.quorum && synced.count() > voters().count() / 2
}

/// Unsynced members come first, then the observers, the followers, and finally the leader.
pub(super) fn next(table: &GroupStatus, left: &[u16]) -> Option<u16> {
    let rows = table.members.iter().filter(|row| left.contains(&row.node));
    let first = rows.min_by_key(|row| {
        let is_synced = unsynced(row).is_none();
        // All requests pass through the node that is asked, so it is the first to need a sound build.
        let is_later = (row.node == table.node) == is_synced;
        let leads = is_synced && table.leader == Some(row.node);
        (is_synced, !answers(row), leads, row.voter, is_later)
    });
    first.map(|row| row.node)
}

/// Why a member is not synced.
pub(super) fn unsynced(row: &MemberRow) -> Option<String> {
    if row.synced == Some(true) {
        None
    } else if row.problems.is_empty() {
        Some("it is starting or stopping".to_owned())
    } else {
        Some(row.problems.join("; "))
    }
}

/// Why one of `nodes` may not restart now.
pub(super) fn obstacle(
    table: &GroupStatus,
    nodes: &[u16],
    needs_all: bool,
    allows_outage: bool,
) -> Option<String> {
    let problem =
        |row: &MemberRow| Some(format!("node {} is not synced: {}", row.node, unsynced(row)?));
    if let Some(why) =
        table.members.iter().filter(|_| needs_all && !nodes.is_empty()).find_map(problem)
    {
        return Some(why);
    }
    // The only member of a cluster has no other way to restart.
    if allows_outage || table.members.len() == 1 {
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

/// The same for a roll-back, which only keeps a cluster that serves from losing its quorum.
pub(super) fn obstacle_to_going_back(
    table: &GroupStatus,
    nodes: &[u16],
    allows_outage: bool,
) -> Option<String> {
    obstacle(table, nodes, false, allows_outage || !serves(table))
}

pub(super) fn list(nodes: &[u16]) -> String {
    let names: Vec<_> = nodes.iter().map(|node| format!("node {node}")).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Three synced voters. Node 0 leads, and is asked.
    pub(crate) fn table(priorities: [u8; 3]) -> GroupStatus {
        let member = |(node, priority): (u16, u8)| {
            let row = serde_json::json!({"node": node, "priority": priority, "voter": true, "synced": true});
            serde_json::from_value::<MemberRow>(row).unwrap()
        };
        let members = (0..).zip(priorities).map(member).collect();
        GroupStatus { leader: Some(0), quorum: true, members, ..GroupStatus::default() }
    }

    /// From each node's running and next build.
    pub(crate) fn checks(builds: [(u32, u32); 3]) -> Vec<(u16, RestartCheck)> {
        let checks = builds.map(|(running, next)| RestartCheck {
            same_build: running == next,
            running: Some(running),
            next: Some(next),
            ..RestartCheck::default()
        });
        (0..).zip(checks).collect()
    }

    #[test]
    fn roll_back_protects_only_a_quorum_that_exists() {
        let mut table = table([1; 3]);
        table.members[2].synced = Some(false);
        assert_eq!(next(&table, &[0, 1, 2]), Some(2));
        assert_eq!(obstacle_to_going_back(&table, &[2], false), None);
        assert!(obstacle_to_going_back(&table, &[1], false).is_some());
        table.members[0].synced = Some(false);
        assert_eq!(obstacle_to_going_back(&table, &[1], false), None);
    }

    #[test]
    fn host_that_an_install_has_missed_is_found() {
        let missed = |builds, rolls_back| without_install(&checks(builds), rolls_back);
        assert_eq!(missed([(2, 3), (2, 3), (2, 2)], false), [2]);
        assert_eq!(missed([(3, 2), (2, 2), (2, 1)], true), [2]);
        // Interrupted commands are repeated, and each host may compile its own builds.
        assert!(missed([(3, 3), (2, 3), (2, 3)], false).is_empty());
        assert!(missed([(2, 2), (3, 2), (3, 2)], true).is_empty());
        assert!(missed([(3, 2), (13, 12), (23, 22)], true).is_empty());
    }
}
