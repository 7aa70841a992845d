//! Refuses a restart if this release could not join the running cluster.

use quorate_admin::group::GroupStatus;
use quorate_admin::protocol::Request;
use quorate_admin::status::Status;
use quorate_base::frame::levels::LOWEST_LED_LEVEL;
use quorate_base::text::escape;

use super::Restart;
use crate::failure::Failure;

/// The oldest release that serves in one cluster with this one.
const OLDEST_PEER: [u64; 3] = [0, 1, 8];

/// The table of members, once it has passed [`check`].
pub(super) fn first_table(restart: &Restart<'_>) -> Result<GroupStatus, Failure> {
    let table = restart.table().map_err(|failure| {
        // The first releases have no such table.
        let own = restart.target.admin().status().ok().map(|status| status.identity);
        own.and_then(|it| too_old(it.node, &it.version)).map_or(failure, Failure::refused)
    })?;
    check(restart, &table)?;
    Ok(table)
}

/// Fails if a member's release is too old, or if the cluster serves at too low a feature level.
pub(super) fn check(restart: &Restart<'_>, table: &GroupStatus) -> Result<(), Failure> {
    let admin = restart.target.admin();
    // The node that is asked may not have applied the leader's level yet.
    let statuses = [Some(admin.status()?), admin.try_leader::<Status>(&Request::Status)?];
    let levels = statuses.into_iter().filter_map(|status| Some(status?.upgrade?.feature_level));
    obstacle(table, levels.max().unwrap_or(0)).map_or(Ok(()), |why| Err(Failure::refused(why)))
}

/// `level` is the cluster's feature level.
fn obstacle(table: &GroupStatus, level: u64) -> Option<String> {
    let old = table.members.iter().find_map(|row| too_old(row.node, row.version.as_deref()?));
    // Without a leader nobody can finalize, and a restart may be the repair. Level 0 is an unknown one.
    let must_finalize = table.quorum && (1..LOWEST_LED_LEVEL).contains(&level);
    old.or_else(|| {
        must_finalize.then(|| {
            format!(
                "the cluster is at feature level {level}, and this release needs level \
                 {LOWEST_LED_LEVEL}; run `quorate upgrade finalize` first, and then repeat this command"
            )
        })
    })
}

/// The refusal for a node of this version, if that is older than [`OLDEST_PEER`].
fn too_old(node: u16, version: &str) -> Option<String> {
    let numbers: Vec<u64> = version.split('.').map(|it| it.parse().ok()).collect::<Option<_>>()?;
    let [major, minor, patch] = OLDEST_PEER;
    (numbers[..] < OLDEST_PEER[..]).then(|| {
        format!(
            "node {node} runs release {}, and only {major}.{minor}.{patch} or later upgrades a node \
             at a time; stop all nodes, install this release on each host, and start all nodes",
            escape::text(version)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::rows::tests::table;
    use super::*;

    fn running(versions: [&str; 3]) -> GroupStatus {
        let mut table = table([1; 3]);
        for (row, version) in table.members.iter_mut().zip(versions) {
            row.version = Some(version.to_owned());
        }
        table
    }

    #[test]
    fn serving_cluster_below_level_9_must_finalize_first() {
        let mut table = running(["0.1.8"; 3]);
        for level in [3, 8] {
            let why = obstacle(&table, level).unwrap();
            assert!(why.contains(&format!("at feature level {level},")), "{why}");
            assert!(why.contains("run `quorate upgrade finalize` first"), "{why}");
        }
        assert_eq!([0, 9, 10].map(|level| obstacle(&table, level)), [None, None, None]);
        table.quorum = false;
        assert_eq!(obstacle(&table, 8), None);
    }

    #[test]
    fn member_of_an_unserved_release_needs_a_stop_of_all_nodes() {
        for level in [8, 9] {
            let why = obstacle(&running(["0.1.8", "0.1.7", "0.1.8"]), level).unwrap();
            assert!(why.starts_with("node 1 runs release 0.1.7,"), "{why}");
            assert!(why.contains("stop all nodes") && !why.contains("finalize"), "{why}");
        }
        assert_eq!(obstacle(&running(["0.1.8", "0.1.10", "0.2.0-rc.1"]), 9), None);
    }
}
