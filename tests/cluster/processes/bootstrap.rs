//! Which nodes create a cluster.

use crate::group::{Group, SMALL, out};

#[test]
fn setting_node_bootstrap() {
    let off = &["node.bootstrap=false"];
    let mut group = Group::found(1, "echo", SMALL);
    group.start_node_with(0, off);
    group.wait_for_event(0, "Q-1112");
    assert_eq!(group.events_with(0, "Q-1113"), 0, "{}", group.told(0));
    group.stop(0);

    group.start_node(0);
    group.client("first").load(1, 64);
    assert_eq!(group.word(0, "founding_level"), group.word(0, "feature_level"));
    let report = out(&group.run(0, "doctor", &[]));
    assert!(report.contains("set node.bootstrap = false"), "{report}");
    group.stop(0);

    group.start_node_with(0, off);
    group.client("second").load(1, 64);
}
