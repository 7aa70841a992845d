//! Advice on who may create the cluster, who votes in it, and which history it has.

use super::report::Check;
use quorate_admin::client::AdminClient;
use quorate_admin::members::Members;
use quorate_admin::protocol::Request;
use quorate_admin::status::{Histories, Status};
use quorate_sdk::config::Settings;

/// The checks that need the running local node.
pub(super) fn checks(settings: &Settings) -> impl Iterator<Item = Check> {
    let node = AdminClient(&settings.node.admin_socket);
    let status: Option<Status> = node.ask(&Request::Status).ok();
    let members: Option<Members> = node.ask(&Request::Members).ok();
    let history = status.as_ref().and_then(|it| history(&it.histories));
    let bootstrap = status.map(|_| bootstrap(settings.node.bootstrap));
    let always_slave = members.and_then(|it| {
        let voters = it.members.iter().filter(|it| it.member.role.as_deref() == Some("voter"));
        always_slave(voters.count(), &it.fixed_slave_voters)
    });
    history.into_iter().chain(bootstrap).chain(always_slave)
}

/// Only a note, because scripts rely on the exit code to describe the host and its network.
fn history(histories: &Histories) -> Option<Check> {
    let fork = histories.forks.first().map(|it| format!("since the fork, {it}"));
    let diverged = histories.can_rejoin.then_some("this node's log has diverged from the leader's");
    let causes = [&histories.incomplete, &fork, &histories.superseded];
    let detail = causes.into_iter().find_map(Option::as_deref).or(diverged)?;
    Some(Check::note("history", detail, histories.next.as_deref()?))
}

fn bootstrap(may_bootstrap: bool) -> Check {
    const NAME: &str = "bootstrap";
    if !may_bootstrap {
        return Check::good(NAME, "with an empty disk, this node creates no cluster");
    }
    let detail = "if all voters start with empty disks, they create a second, empty cluster";
    let fix = "remove node.bootstrap = true from every node's configuration";
    Check::note(NAME, detail, fix)
}

fn always_slave(voters: usize, fixed: &[u16]) -> Option<Check> {
    let first = fixed.first()?;
    let detail = format!(
        "the always-slave nodes {fixed:?} keep their votes when they are lost, so a power loss on \
         one more node can then stop the cluster"
    );
    let demote = "run `quorate member demote N` until no always-slave node votes";
    let fix = if voters.saturating_sub(fixed.len()).is_multiple_of(2) {
        format!(
            "{demote}, and then `quorate member promote {first}`, which makes \
             it a tie-breaker that votes only while it answers"
        )
    } else {
        format!("{demote}; the cluster then needs a majority of its main nodes")
    };
    Some(Check::note("always-slave voters", detail, fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tie_breaker_is_advised_only_beside_an_even_number_of_main_voters() {
        let promotes =
            |voters, fixed| Some(always_slave(voters, fixed)?.fix?.contains("promote 3"));
        assert_eq!(promotes(5, &[3, 4]), Some(false));
        assert_eq!(promotes(3, &[3]), Some(true));
        assert_eq!(promotes(3, &[]), None);
    }
}
