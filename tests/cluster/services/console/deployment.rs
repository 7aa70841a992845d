//! The console behind a reverse proxy, and under the node's DNS name.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use quorate::client::ClientConfig;
use quorate::config::ConfigBuilder;
use quorate::service::Sequencer;
use quorate::subscribe::{Start, Subscriber};

use super::Served;
use crate::browser::{Browser, http};
use crate::group::Group;
use crate::group::polling::eventually;
use crate::hosts::among_hosts;

/// Passes on one request below `/node-0/` without that prefix, and drops any other.
fn forward(mut browser: TcpStream, node: &str) -> io::Result<()> {
    let (mut request, mut line) = (BufReader::new(browser.try_clone()?), String::new());
    request.read_line(&mut line)?;
    if let Some((method, rest)) = line.split_once(" /node-0/") {
        let mut node = TcpStream::connect(node)?;
        write!(node, "{method} /{}\r\nConnection: close\r\n", rest.trim_end())?;
        let mut upstream = node.try_clone()?;
        thread::spawn(move || io::copy(&mut request, &mut upstream));
        io::copy(&mut node, &mut browser)?;
    }
    browser.shutdown(Shutdown::Both)
}

fn proxy(node: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/node-0/", listener.local_addr().unwrap());
    thread::spawn(move || {
        for browser in listener.incoming().flatten() {
            let node = node.clone();
            thread::spawn(move || forward(browser, &node));
        }
    });
    url
}

#[test]
fn console_under_a_path_prefix_shows_streams_and_subscribers() {
    let mut group = Group::found(1, "sequencer", &[]);
    let Some(browser) = Browser::start(group.free_address()) else { return };
    let (address, output) = (group.free_address(), group.free_address());
    group.start_node_with(
        0,
        &[&format!("http.listen={address}"), &format!("output.listen={output}")],
    );
    let url = proxy(address.clone());
    let mut served = Served { group, addresses: vec![address] };
    let secret = served.operator("vera", "view");
    served.group.client("load").load(37, 32);
    let layers =
        ConfigBuilder::new().file(&served.group.nodes[0].file).set("output.listen", &output);
    let config = ClientConfig::of(&layers.check().unwrap());
    let mut subscriber = Subscriber::new(&config, Sequencer::STREAM, Start::Oldest).unwrap();
    let mut wait_for = |selector: &str, wanted: &str| {
        eventually(wanted, || {
            while let Ok(Some(_)) = subscriber.recv(Duration::from_millis(20)) {}
            let text = browser.text(selector);
            if text.contains(wanted) { Ok(()) } else { Err(text) }
        });
    };

    browser.open(&format!("{url}console/"));
    wait_for("#subscribers", "1 at node-0");
    assert!(!served.request(0, "GET /console/api/state", &[], "").body.contains("stream_count"));
    browser.open(&format!("{url}#login={secret}"));
    wait_for("#stream-commands td:nth-child(2)", "37");
    wait_for("#stream-commands td:nth-child(3)", "1");
    wait_for("#subscribers td:nth-child(2)", "commands");
    drop(subscriber);
    browser.wait_for("#stream-commands td:nth-child(3)", "0");
}

#[test]
fn console_is_served_under_the_members_name() {
    // In namespaces, so that the lookup of the name does not leave the host.
    among_hosts(1, |_| {
        let mut group = Group::found(1, "echo", &[]);
        let address = group.free_address();
        let set = [
            &format!("http.listen={address}"),
            "members.0.data=db-0.test:7000",
            "members.0.control=db-0.test:7001",
            "members.0.catch_up=db-0.test:7002",
        ];
        group.start_node_with(0, &set);
        let status = |host| {
            eventually(host, || http(&address, "GET /", &[host], "").map_err(|e| e.to_string()))
                .status
        };
        assert_eq!((status("Host: db-0.test:7200"), status("Host: db-1.test:7200")), (200, 403));
    });
}
