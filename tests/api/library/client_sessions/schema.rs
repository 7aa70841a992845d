//! The schema without a session, and rejections in words.

use quorate::client::ClientConfig;
use quorate::{Client, Engine};

use super::PATIENCE;
use crate::ports::Ports;
use crate::shared_client::first::Ledger;

#[test]
fn schema_comes_from_the_data_port_or_else_from_the_output_port() {
    let directory = tempfile::tempdir().unwrap();
    let ports = Ports::reserve();
    let output = ports.address();
    let builder = Engine::builder(directory.path()).set("output.listen", &output.to_string());
    let engine = builder.open(Ledger::default()).unwrap();
    let (settings, file) = (engine.settings(), directory.path().join("client.toml"));
    let usual = ClientConfig::of(settings);
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let text = usual.to_toml(settings.keys.file.as_ref().and_then(|path| path.to_str()));
    let (data, silent) = (settings.own().data, silent.local_addr().unwrap());
    std::fs::write(&file, text.replace(&data.to_string(), &silent.to_string())).unwrap();
    for mut config in [usual, ClientConfig::load(file).unwrap()] {
        config.timeout = PATIENCE;
        let client: Client = Client::unconnected(config).unwrap();
        let schema = client.schema().wait().unwrap().unwrap();
        assert!(schema.to_json().contains("Transfer"));
        assert_eq!(engine.status().sessions, 0);
    }
}

#[test]
fn undecodable_command_is_explained_in_words() {
    let directory = tempfile::tempdir().unwrap();
    let engine = Engine::builder(directory.path()).open(Ledger::default()).unwrap();
    let client: Client = Client::unconnected(ClientConfig::of(engine.settings())).unwrap();
    let shared = client.execute(&[0xFF; 3]).wait().unwrap_err().to_string();
    for text in [shared, engine.execute(&[0xFF; 3], PATIENCE).unwrap_err().to_string()] {
        assert!(text.contains("code 2") && text.contains("cannot decode the request"), "{text}");
    }
}
