//! The limits on the sessions of an identity, with real nodes.

use std::time::Duration;

use quorate::Client;
use quorate::client::{ClientConfig, ClientError, Obstacle, Pending, SharedGateway, Untyped};
use quorate::config::ConfigBuilder;

use crate::group::{Group, PATIENCE, STEADY, err};

fn start(nodes: u16, limits: &[&str]) -> Group {
    let group = Group::start(nodes, "echo", &[STEADY, limits].concat());
    let folder = group.path().to_str().unwrap();
    let issued =
        group.run(0, "identity", &["issue", "alice", "bob", "--dir", folder, "--wait", "40"]);
    assert!(issued.status.success(), "{}", err(&issued));
    group
}

fn config(group: &Group, identity: Option<&str>) -> ClientConfig {
    let mut config = ClientConfig::of(&group.nodes[0].settings);
    config.credential_file = identity.map(|name| group.path().join(format!("{name}.credential")));
    config.timeout = PATIENCE;
    config.session_timeout = Duration::from_secs(600);
    config
}

/// The client, or the reason why it was refused.
fn outcome<T>(mut pending: Pending<T>) -> Result<T, (Obstacle, String)> {
    pending.wait_for(Duration::MAX).unwrap().map_err(|error| {
        assert!(matches!(error, ClientError::NotSent(_)), "{error}");
        (pending.obstacle().unwrap_or_else(|| panic!("{error}")), error.to_string())
    })
}

/// Asks for eight sessions at once. Returns those that open, and checks the refusals of the others.
fn fill(gateway: &SharedGateway, config: &ClientConfig, refusal: Obstacle) -> Vec<Client> {
    let asked: Vec<_> = (0..8).map(|_| gateway.connect(config.clone())).collect();
    let outcomes = asked.into_iter().map(outcome);
    outcomes.filter_map(|it| it.map_err(|(why, _)| assert_eq!(why, refusal)).ok()).collect()
}

#[test]
fn setting_node_identity_sessions_max() {
    let mut group = start(3, &["node.identity_sessions_max=2"]);
    let leader = group.settle().iter().position(crate::group::leads).unwrap();
    let alice = config(&group, Some("alice"));
    let gateway = SharedGateway::new(&alice).unwrap();
    let full = Obstacle::IdentitySessionsFull { limit: 2 };
    let (_named, _) = outcome(gateway.open_session::<Untyped>(alice.clone(), "desk")).unwrap();
    let others = fill(&gateway, &alice, full);
    assert_eq!(others.len(), 1);
    assert_eq!(fill(&gateway, &config(&group, Some("bob")), full).len(), 2);
    assert_eq!(fill(&gateway, &config(&group, None), full).len(), 8);

    // The next leader has the same count, and the sessions move to it although they are at the limit.
    group.kill(leader);
    others[0].execute(b"resumed").wait().unwrap();
    let (_, text) = outcome(gateway.connect::<Untyped>(alice.clone())).unwrap_err();
    assert!(
        text.contains("2 open sessions") && text.contains("node.identity_sessions_max"),
        "{text}"
    );

    let ticket = others[0].ticket().wait().unwrap();
    let (_taken, _) = outcome(<Client>::take_over(alice.clone(), ticket)).unwrap();
    let (named, _) = outcome(<Client>::open_session(alice.clone(), "desk")).unwrap();

    // A client with its own channel waits for a place, and reports the refusal when its time is up.
    let mut hurried = alice.clone();
    hurried.timeout = Duration::from_millis(300);
    group.wait("the refusal arrives in time", || {
        let mut pending = <Client>::connect_with(hurried.clone());
        assert!(pending.wait_for(Duration::MAX).unwrap().is_err());
        pending.obstacle() == Some(full)
    });
    let waiting = <Client>::connect_with(alice);
    named.end_session().wait().unwrap();
    outcome(waiting).unwrap();
}

#[test]
fn setting_node_identity_sessions_max_of() {
    let group =
        start(1, &["node.identity_sessions_max=1", "node.identity_sessions_max_of=bob=5, x = 9"]);
    let gateway = SharedGateway::new(&config(&group, None)).unwrap();
    for (name, limit) in [("alice", 1), ("bob", 5)] {
        let full = Obstacle::IdentitySessionsFull { limit };
        assert_eq!(fill(&gateway, &config(&group, Some(name)), full).len(), usize::from(limit));
    }
    for (text, problem) in [
        ("bob", "expected an identity and its limit"),
        ("bob=0", "expected 1 to 16384 sessions"),
        ("bob=16385", "expected 1 to 16384 sessions"),
        ("b b=1", "\"b b=1\""),
        ("bob=1,bob=2", "bob is listed twice"),
    ] {
        let builder = ConfigBuilder::new().file(&group.nodes[0].file);
        let error = builder.set("node.identity_sessions_max_of", text).check().unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
    }
}

#[test]
fn setting_node_anonymous_sessions_max() {
    let group = start(1, &["node.anonymous_sessions_max=3"]);
    let gateway = SharedGateway::new(&config(&group, None)).unwrap();
    let full = Obstacle::AnonymousSessionsFull { limit: 3 };
    let _alice = fill(&gateway, &config(&group, Some("alice")), full);
    // The gateway's own session is the third.
    let anonymous = fill(&gateway, &config(&group, None), full);
    assert_eq!(anonymous.len(), 2);
    assert_eq!(fill(&gateway, &config(&group, Some("bob")), full).len(), 8);
}
