//! A node whose log has diverged from the group's.

use crate::group::{Group, err, out};

#[test]
fn a_diverged_node_shows_it_in_its_status_and_refuses_queries() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", &[]);
    let statuses = group.settle();
    let survivor = statuses.iter().position(|status| status["role"] == "follower").unwrap();
    let late = statuses.iter().position(|status| status["role"] == "leader").unwrap();
    group.stop(survivor);
    group.client("abandoned").call(b"only two nodes have this");
    group.stop_all();
    let recovered = group.run(survivor, "recover", &["--yes"]);
    assert!(recovered.status.success(), "{}", err(&recovered));
    group.start_node(survivor);
    group.start_node(late);
    group.wait_for_event(late, "Q-1182");

    let status = group.status(late).unwrap();
    assert_eq!(status["diverged"]["code"], "Q-1182");
    assert!(status["role"] == "none" && status["standing"] == "diverged", "{status}");
    assert!(out(&group.run(late, "status", &[])).starts_with("DIVERGED     Q-1182 "));
    assert!(group.status(survivor).unwrap()["diverged"].is_null());

    let input = group.path().join("query");
    std::fs::write(&input, "\n").unwrap();
    let query = |node| group.run(node, "query", &["--input", input.to_str().unwrap()]);
    let refused = query(late);
    assert_eq!(refused.status.code(), Some(1));
    assert!(out(&refused).contains("has diverged"), "{}", out(&refused));
    assert!(query(survivor).status.success());

    // The third node has seen no newer generation, so only the record can make it refuse.
    group.stop(survivor);
    group.stop(late);
    let third = 3 - survivor - late;
    std::fs::copy(group.data(late).join("parting"), group.data(third).join("parting")).unwrap();
    for _ in 0..2 {
        group.start_node(third);
        group.wait_until("it answers", |_| true);
        let refused = group.run(third, "query", &["--input", input.to_str().unwrap()]);
        assert!(out(&refused).contains("has diverged"), "{}{}", out(&refused), err(&refused));
        group.stop(third);
    }
}
