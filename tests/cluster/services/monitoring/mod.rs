//! The HTTP server, the health probes, and the files in `tools/deploy`.

mod certificates;
mod configuration;
mod limits;
mod outages;
mod probes;
mod prometheus;
mod systemd;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use crate::group::polling::every_ms;
use crate::group::{Group, PATIENCE};

/// Starts a group with an HTTP server on every node, and returns their addresses once all are ready.
fn start(nodes: u16, set: &[&str]) -> (Group, Vec<String>) {
    let mut group = Group::found(nodes, "echo", set);
    let addresses: Vec<_> = (0..nodes).map(|_| group.free_address()).collect();
    for (node, address) in addresses.iter().enumerate() {
        group.start_node_with(node, &[&format!("http.listen={address}")]);
    }
    for address in &addresses {
        wait_for(address, "/readyz", 200);
    }
    (group, addresses)
}

fn project_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn connect(address: &str) -> Option<TcpStream> {
    let stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    Some(stream)
}

/// Reads until the server closes the connection, and returns the status and the body.
fn response(mut stream: TcpStream) -> Option<(u16, String)> {
    let mut bytes = Vec::new();
    // A server that closes with unread input resets the connection after its response.
    let _ = stream.read_to_end(&mut bytes);
    let text = String::from_utf8(bytes).unwrap();
    let (head, body) = text.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

fn exchange(address: &str, request: &str) -> Option<(u16, String)> {
    let mut stream = connect(address)?;
    let _ = stream.write_all(request.as_bytes()); // the server may refuse before it has read all
    response(stream)
}

fn get(address: &str, path: &str) -> Option<(u16, String)> {
    exchange(address, &format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n"))
}

/// Polls until `attempt` succeeds.
fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    every_ms(50).within(2 * PATIENCE).get(|| attempt().map_err(|last| format!("{what}: {last}")))
}

/// Polls until `path` answers with `status`, and returns the body.
fn wait_for(address: &str, path: &str, status: u16) -> String {
    eventually(path, || match get(address, path) {
        Some((found, body)) if found == status => Ok(body),
        other => Err(format!("{other:?}")),
    })
}

/// Polls until a series, written as on the page, has a wanted value.
fn wait_for_metric(address: &str, series: &str, wanted: impl Fn(f64) -> bool) {
    eventually(series, || {
        let page = wait_for(address, "/metrics", 200);
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        if value.is_some_and(|value| wanted(value.parse().unwrap())) { Ok(()) } else { Err(page) }
    });
}

fn equals(expected: u32) -> impl Fn(f64) -> bool {
    move |value| (value - f64::from(expected)).abs() < 0.5
}

fn leader(group: &mut Group) -> usize {
    let leads = |status: &serde_json::Value| status["role"] == "leader";
    let statuses = group.wait_until("a node leads", |all| all.iter().any(leads));
    statuses.into_iter().find(leads).unwrap()["node"].as_u64().unwrap() as usize
}
