//! Subscribers of a group that runs the `sequencer`, which publishes each command on `commands`.

mod access;
mod all_streams;
mod capacity;
mod following;
mod history;
mod kept;
mod positions;
mod protocols;
mod starting;

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Output;

use quorate::client::ClientConfig;
use quorate::runtime::config::ConfigBuilder;
use quorate::service::Sequencer;
use quorate::subscribe::{Start, Subscriber};
use quorate::subscription::soup::Packet;
use quorate::types::NodeId;

use crate::group::{Caller, Group, PATIENCE, err, numbered, out};

/// A running group, and the output address of each node.
struct Feed {
    group: Group,
    addresses: Vec<SocketAddr>,
}

impl Feed {
    fn start(nodes: u16, set: &[&str]) -> Self {
        Self::found(nodes, set).start_all()
    }

    fn found(nodes: u16, set: &[&str]) -> Self {
        Self::found_with(nodes, "sequencer", set)
    }

    fn found_with(nodes: u16, service: &str, set: &[&str]) -> Self {
        let mut group = Group::found(nodes, service, set);
        let addresses: Vec<SocketAddr> =
            (0..nodes).map(|_| group.free_address().parse().unwrap()).collect();
        for node in &mut group.nodes {
            let text = fs::read_to_string(&node.file).unwrap();
            let mut parts: Vec<_> = text.split("[[members]]\n").map(str::to_owned).collect();
            for (part, address) in parts[1..].iter_mut().zip(&addresses) {
                part.insert_str(0, &format!("output = \"{address}\"\n"));
            }
            fs::write(&node.file, parts.join("[[members]]\n")).unwrap();
            node.settings = ConfigBuilder::new().file(&node.file).check().unwrap();
        }
        Self { group, addresses }
    }

    fn start_all(self) -> Self {
        Self { group: self.group.start_all(), ..self }
    }

    fn subscriber(&self, node: usize, from: u64) -> Subscriber {
        let mut config = ClientConfig::of(&self.group.nodes[0].settings);
        config.timeout = PATIENCE;
        let subscriber = Subscriber::new(&config, Sequencer::STREAM, Start::At(from));
        subscriber.unwrap().prefer(NodeId(node as u16))
    }

    /// Runs a subcommand whose arguments contain no spaces.
    fn run(&self, node: usize, line: &str) -> Output {
        let words: Vec<_> = line.split(' ').collect();
        self.group.run(node, words[0], &words[1..])
    }

    fn stdout(&self, node: usize, line: &str) -> String {
        let output = self.run(node, line);
        assert!(output.status.success(), "{line}: {}", err(&output));
        out(&output)
    }

    /// The error message of a subcommand that exits with 1.
    fn refusal(&self, node: usize, line: &str) -> String {
        let output = self.run(node, line);
        assert_eq!(output.status.code(), Some(1), "{line}: {}{}", out(&output), err(&output));
        err(&output)
    }

    /// Issues a credential. Returns its file, and its SoupBinTCP user and password.
    fn issue(&mut self, name: &str) -> [String; 3] {
        let directory = self.group.path().display().to_string();
        self.stdout(0, &format!("identity issue {name} --dir {directory}"));
        self.group.settle();
        let path = format!("{directory}/{name}.credential");
        let credential = quorate::client::Credential::load(&path).unwrap();
        [path, credential.soup_user().into(), credential.soup_password().into()]
    }

    fn connect(&self, node: usize, bytes: &[u8]) -> TcpStream {
        let mut socket = TcpStream::connect(self.addresses[node]).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.write_all(bytes).unwrap();
        socket
    }
}

fn login(user: &str, password: &str, session: &str, next: u64) -> Vec<u8> {
    let [user, password, session] = [user, password, session].map(str::as_bytes);
    let mut bytes = Vec::new();
    Packet::Login { user, password, session, next }.append(&mut bytes);
    bytes
}

/// What the node sends until it closes the connection.
fn rest(mut socket: TcpStream) -> String {
    let mut bytes = Vec::new();
    socket.read_to_end(&mut bytes).unwrap();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Sends the commands that become these messages.
fn publish(caller: &mut Caller, numbers: impl IntoIterator<Item = u64>, bytes: usize) {
    for number in numbers {
        caller.send(&numbered(number, bytes));
    }
    caller.drain();
    caller.assert_all_applied();
}

fn expect(subscriber: &mut Subscriber, numbers: impl IntoIterator<Item = u64>, bytes: usize) {
    for number in numbers {
        let message = subscriber.recv(PATIENCE).unwrap().expect("a message arrives");
        assert_eq!(message.number, number);
        assert!(message.bytes == numbered(number, bytes), "message {number} differs");
    }
}
