//! The guarantees of Reveno's failover cluster, over each of its two transports.

use serde_json::Value;

use crate::group::{Group, SMALL};

fn has_one_leader(statuses: &[Value]) -> bool {
    let leaders = statuses.iter().filter(|status| status["role"] == "leader");
    leaders.count() == 1
        && statuses
            .iter()
            .all(|status| status["quorum"] == true && status["leader"] == statuses[0]["leader"])
}

/// Lost datagrams are repaired by NAK. The leader leaves and returns, and afterwards there is one
/// leader and one state.
fn fail_over(transport: &str) {
    let settings = [SMALL, &["faults.loss=0.05"]].concat();
    let group = Group::found_with(3, "echo", &settings, |init, _| {
        init.args(["--nodes", "3", "--transport", transport]);
        Vec::new()
    });
    let mut group = group.start_all();
    let statuses = group.wait_until("one leader uses the transport", |statuses| {
        has_one_leader(statuses) && statuses.iter().all(|status| status["transport"] == transport)
    });
    let leader = statuses.iter().position(|status| status["role"] == "leader").unwrap();
    let mut caller = group.client("reveno");
    group.load(&mut caller, 300, 1000);
    assert!(group.word(leader, "repairs_sent") > 0, "losses were repaired");

    group.kill(leader);
    group.wait_until("the others have elected one leader", has_one_leader);
    group.load(&mut caller, 50, 1000);
    group.start_node(leader);
    group.wait_until("the old leader follows", has_one_leader);
    caller.assert_all_applied();
    caller.close();
    group.settle();
    group.stop_all();
    let replayed = group.replay_all();
    replayed.assert_holds(&caller);
    assert_eq!(replayed.commands.len(), 350);
}

#[test]
fn multicast_cluster_repairs_losses_and_fails_over() {
    fail_over("multicast");
}

#[test]
fn unicast_cluster_repairs_losses_and_fails_over() {
    fail_over("unicast");
}
