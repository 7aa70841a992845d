//! Asking for the schema with only a credential.

use std::time::Duration;

use quorate::Client;
use quorate::client::ClientConfig;

use crate::group::{Group, PATIENCE, err};

#[test]
fn credential_alone_gets_an_answer_without_a_quorum() {
    let mut group = Group::found(2, "echo", &[]);
    let output = group.free_address();
    group.start_node_with(0, &[&format!("output.listen={output}")]);
    group.start_node(1);
    group.wait_until("there is a quorum", |all| all.iter().any(|it| it["quorum"] == true));
    let folder = group.path().to_owned();
    let issue = ["issue", "risk", "--dir", folder.to_str().unwrap(), "--wait", "40"];
    let issued = group.run(0, "identity", &issue);
    assert!(issued.status.success(), "{}", err(&issued));
    group.settle();
    group.kill(1);

    let text = ClientConfig::of(&group.nodes[0].settings).to_toml(Some("missing.key"));
    std::fs::write(folder.join("client.toml"), format!("{text}outputs = ['0={output}']\n"))
        .unwrap();
    let ask = |key_line: &str, credential: Option<&str>, timeout| {
        let text = std::fs::read_to_string(folder.join("client.toml")).unwrap();
        std::fs::write(folder.join("asker.toml"), text.replace("key_file", key_line)).unwrap();
        let mut config = ClientConfig::load(folder.join("asker.toml")).unwrap();
        (config.credential_file, config.timeout) = (credential.map(|it| folder.join(it)), timeout);
        let client: Client = Client::unconnected(config).unwrap();
        client.schema().wait()
    };
    assert!(ask("key_file", Some("risk.credential"), PATIENCE).unwrap().is_none());
    let stranger = ask("# key_file", None, Duration::from_secs(3)).unwrap_err().to_string();
    assert!(stranger.contains("wrong user or password"), "{stranger}");
}
