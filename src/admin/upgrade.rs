//! The state of an upgrade, and the admin operations that show and finalize it.

use core::fmt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::counted::counted;
use serde::{Deserialize, Serialize};

use super::client::{AdminClient, AdminError};
use super::group::GroupStatus;
use super::protocol::views::{Accepted, CounterStatus};
use super::protocol::{Refusal, Request, Route};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A leader may fail before it has stored a request, so the request is repeated. Each is audited.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How far an upgrade has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum UpgradeState {
    /// The nodes can still go back to the previous release.
    NotFinalized,
    /// An operator has asked to finalize the upgrade, which goes on by itself.
    Finalizing,
    /// The cluster uses the newest feature level, as a new cluster does.
    Finalized,
    /// The node has not applied an entry yet.
    #[default]
    #[serde(other)]
    Unknown,
}

impl fmt::Display for UpgradeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::NotFinalized => "not finalized",
            Self::Finalizing => "finalizing",
            Self::Finalized => "finalized",
            Self::Unknown => "unknown",
        })
    }
}

counted! {
    /// The releases in a cluster, and whether its upgrade is finalized.
    #[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct UpgradeStatus {
        /// The node whose view this is: the leader, if it could be asked.
        pub node: u16,
        /// Whether the nodes can still go back to the previous release.
        pub state: UpgradeState,
        /// The feature level that the log uses.
        pub feature_level: u64,
        /// The feature level of a finalized upgrade.
        pub newest_level: u64,
        /// Whether that node packs commands into runs while it leads.
        pub packs_runs: bool,
        /// The voters and the observers.
        pub members: Vec<MemberRelease>,
        /// One for each location. `None` if the leader could not be asked.
        pub edges: Option<Vec<EdgeRelease>>,
        /// Always 0, or `None` if the leader could not be asked.
        pub old_client_count: Option<u64>,
        /// Always empty.
        pub old_clients: Vec<OldClient>,
        /// What finalizing will enable, as text for people.
        pub enables: Vec<String>,
        /// What keeps the upgrade from being finalized, as text for people.
        pub blockers: Vec<String>,
    }
}

counted! {
    /// The release of a member, as it last reported it.
    #[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct MemberRelease {
        /// The member's id.
        pub node: u16,
        /// Its name in the member list.
        pub name: String,
        /// Text for people, such as `0.1.8`. `None` if the member has not been heard.
        pub release: Option<String>,
        /// The highest feature level that its release supports.
        pub feature_level: Option<u64>,
        /// A member that does not respond may return with another release.
        pub reachable: bool,
    }
}

counted! {
    /// The release of a location's edge.
    #[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct EdgeRelease {
        /// The location's id.
        pub location: String,
        /// Text for people, such as `0.1.7 or later`. `None` if the edge is not connected.
        pub release: Option<String>,
        /// Always false, because an edge that is too old cannot connect.
        pub older: bool,
    }
}

counted! {
    /// A row of [`UpgradeStatus::old_clients`].
    #[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct OldClient {
        /// The session's id, which is the number of the entry that opened it.
        pub session: u64,
        /// The address from which the leader hears it: the client's, or that of a gateway or follower.
        pub address: String,
    }
}

impl AdminClient<'_> {
    /// The leader's view of the upgrade, or this node's if the leader cannot give one.
    pub fn upgrade_status(self) -> Result<UpgradeStatus, AdminError> {
        let own: UpgradeStatus = self.ask(&Request::Upgrade)?;
        let leaders: Option<UpgradeStatus> = self.try_leader(&Request::Upgrade)?;
        // A leader of an older release knows nothing of this upgrade.
        let mut status = leaders.filter(|it| it.newest_level >= own.newest_level).unwrap_or(own);
        let newest = status.members.iter().filter_map(|member| member.feature_level).max();
        if let Some(newest) = newest.filter(|newest| *newest > status.newest_level) {
            (status.state, status.newest_level) = (UpgradeState::NotFinalized, newest);
            status.blockers.push(format!("node {} runs an older release", status.node));
        }
        // A feature level does not tell the newest releases apart, but their own statuses do.
        for row in self.ask::<GroupStatus>(&Request::Group).unwrap_or_default().members {
            let member = status.members.iter_mut().find(|member| member.node == row.node);
            if let Some(member) = member {
                member.release = row.version.or_else(|| member.release.take());
            }
        }
        Ok(status)
    }

    /// Finalizes the upgrade, and waits until this node and the leader have applied the switch. It also
    /// waits for a leader and for members that do not respond.
    pub fn finalize_upgrade(self, timeout: Duration) -> Result<UpgradeStatus, AdminError> {
        let begin = Instant::now();
        let (mut send_at, mut refusal, mut may_be_stored) = (begin, None, false);
        let mut own: UpgradeStatus = self.ask(&Request::Upgrade)?;
        self.check_releases(&own)?;
        while own.state != UpgradeState::Finalized {
            if own.state == UpgradeState::Finalizing {
                refusal = None;
            } else if Instant::now() >= send_at {
                send_at = Instant::now() + RETRY_INTERVAL;
                refusal = self.request_finalizing().map_err(|why| in_doubt(why, may_be_stored))?;
                may_be_stored |= !matches!(refusal, Some(AdminError::Refused(_)));
            }
            sleep(POLL_INTERVAL);
            own = self.ask(&Request::Upgrade)?;
            if own.state != UpgradeState::Finalized && begin.elapsed() >= timeout {
                let why = refusal.unwrap_or_else(|| unfinished(&own, timeout));
                return Err(in_doubt(why, may_be_stored));
            }
        }
        // Clients learn the level from the leader, which may apply the switch after this node.
        while self.leaders_level().is_some_and(|level| level < own.feature_level) {
            if begin.elapsed() >= timeout {
                return Err(AdminError::TimedOut(format!(
                    "the upgrade is finalized, but after {} s the leader has not applied that \
                     entry, so clients cannot use the new features yet; run the command again",
                    timeout.as_secs()
                )));
            }
            sleep(POLL_INTERVAL);
        }
        // Only the answer matters here, so a leader that has just failed is no error.
        Ok(self.upgrade_status().ok().filter(|all| all.state == own.state).unwrap_or(own))
    }

    /// The level that the leader has applied, if it can be asked. A later leader applies the switch
    /// before it serves any client.
    fn leaders_level(self) -> Option<u64> {
        self.try_leader::<CounterStatus>(&Request::Status).ok()??.counters.feature_level
    }

    /// A node of an older release takes the request for that of its own, earlier upgrade.
    fn check_releases(self, own: &UpgradeStatus) -> Result<(), AdminError> {
        let leaders: Option<UpgradeStatus> = self.try_leader(&Request::Upgrade).unwrap_or_default();
        let levels = own.members.iter().filter_map(|member| member.feature_level);
        let newest = levels.fold(own.newest_level, u64::max);
        match leaders.iter().chain([own]).find(|view| view.newest_level < newest) {
            Some(UpgradeStatus { node, .. }) => Err(AdminError::Refused(format!(
                "cannot finalize the upgrade: node {node} runs an older release"
            ))),
            None => Ok(()),
        }
    }

    /// Asks the leader once. Returns the refusal if a later request may succeed.
    fn request_finalizing(self) -> Result<Option<AdminError>, AdminError> {
        let Err(refusal) = self.reply::<Accepted>(&Request::FinalizeUpgrade, Route::Leader)? else {
            return Ok(None);
        };
        let is_temporary = match refusal {
            Refusal::NoAnswer(_) => {
                let text = format!("{refusal}; check `quorate upgrade status`");
                return Ok(Some(AdminError::TimedOut(text)));
            }
            Refusal::NotLeader => {
                // Without a certificate, a follower never forwards the request.
                let status = self.status()?;
                status.leader.is_none_or(|leader| leader == status.identity.node)
                    || status.keys.certificate_until.is_some()
            }
            Refusal::NoQuorum => true,
            Refusal::CannotFinalize { is_temporary, .. } => is_temporary,
            _ => false,
        };
        let refusal = AdminError::Refused(self.0.explain(&refusal));
        if is_temporary { Ok(Some(refusal)) } else { Err(refusal) }
    }
}

/// A refusal is not final if an earlier leader has accepted the request, or has not answered it.
fn in_doubt(error: AdminError, may_be_stored: bool) -> AdminError {
    match error {
        AdminError::Refused(why) if may_be_stored => AdminError::TimedOut(format!(
            "{why}. A leader that failed may have stored the request, and the cluster then \
             finalizes the upgrade when that node returns; check `quorate upgrade status`"
        )),
        other => other,
    }
}

fn unfinished(status: &UpgradeStatus, timeout: Duration) -> AdminError {
    let why = if status.blockers.is_empty() {
        "this node lags, or the leader has no quorum or no log space".to_owned()
    } else {
        status.blockers.join("; ")
    };
    AdminError::TimedOut(format!(
        "the upgrade is not finalized after {} s: {why}. The request stays in effect; check \
         `quorate upgrade status`",
        timeout.as_secs()
    ))
}

#[cfg(test)]
mod tests {
    use quorate_base::frame::levels::NEWEST_LEVEL;
    use std::io;
    use std::path::Path;
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

    use serde_json::{Value, json};

    use super::*;
    use crate::channel::AdminChannel;
    use crate::protocol::codec::encode_refusal;

    /// A follower whose leader may accept one request and then fails. The next leader refuses.
    #[derive(Debug)]
    struct Follower {
        leader_accepts: AtomicBool,
    }

    impl AdminChannel for Follower {
        fn send_within(&self, request: &Request, _: Route, _: Duration) -> io::Result<Value> {
            Ok(if *request == Request::Upgrade {
                json!({"state": "not_finalized"})
            } else if self.leader_accepts.swap(false, Ordering::Relaxed) {
                json!({"feature_level": NEWEST_LEVEL})
            } else {
                encode_refusal(&Refusal::declined("node 0 is too old"))
            })
        }

        fn address(&self) -> &Path {
            Path::new("admin.sock")
        }
    }

    /// Node 0 leads and has the previous release. The connection is to the node with this id.
    #[derive(Debug)]
    struct HalfUpgraded(u16);

    impl AdminChannel for HalfUpgraded {
        fn send_within(&self, _: &Request, route: Route, _: Duration) -> io::Result<Value> {
            let members = json!([{"node": 0, "feature_level": 5}, {"node": 1, "feature_level": 6}]);
            Ok(if self.0 == 0 || matches!(route, Route::Leader) {
                json!({"node": 0, "state": "finalized", "newest_level": 5, "members": members})
            } else {
                json!({"node": 1, "state": "not_finalized", "newest_level": 6, "members": members})
            })
        }

        fn address(&self) -> &Path {
            Path::new("admin.sock")
        }
    }

    /// A follower that has applied level 8. Its leader has too, after this many more requests for its status.
    #[derive(Debug)]
    struct AheadOfLeader(AtomicU64);

    impl AdminChannel for AheadOfLeader {
        fn send_within(&self, request: &Request, route: Route, _: Duration) -> io::Result<Value> {
            let lags = *request == Request::Status
                && matches!(route, Route::Leader)
                && self.0.fetch_sub(1, Ordering::Relaxed) > 1;
            let words = json!({"feature_level": if lags { 7 } else { 8 }});
            Ok(json!({"state": "finalized", "feature_level": 8, "words": words}))
        }

        fn address(&self) -> &Path {
            Path::new("admin.sock")
        }
    }

    #[test]
    fn finalizing_waits_until_the_leader_has_applied_the_switch() {
        let node = AheadOfLeader(AtomicU64::new(4));
        let early = AdminClient(&node).finalize_upgrade(Duration::ZERO);
        assert!(matches!(early, Err(AdminError::TimedOut(_))), "{early:?}");
        AdminClient(&node).finalize_upgrade(30 * RETRY_INTERVAL).unwrap();
        assert_eq!(node.0.into_inner(), 0);
    }

    #[test]
    fn leader_of_the_previous_release_does_not_make_the_upgrade_look_finalized() {
        for node in [HalfUpgraded(0), HalfUpgraded(1)] {
            let status = AdminClient(&node).upgrade_status().unwrap();
            assert_eq!((status.state, status.newest_level), (UpgradeState::NotFinalized, 6));
            let error = AdminClient(&node).finalize_upgrade(RETRY_INTERVAL).unwrap_err();
            assert!(matches!(error, AdminError::Refused(why) if why.contains("node 0 runs")));
        }
    }

    #[test]
    fn refusal_after_an_accepted_request_leaves_the_outcome_open() {
        let finalize = |leader_accepts: bool| {
            let node = Follower { leader_accepts: AtomicBool::new(leader_accepts) };
            AdminClient(&node).finalize_upgrade(30 * RETRY_INTERVAL).unwrap_err()
        };
        assert!(matches!(finalize(false), AdminError::Refused(_)));
        assert!(matches!(finalize(true), AdminError::TimedOut(why) if why.contains("too old")));
    }
}
