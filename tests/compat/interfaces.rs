//! The names that scripts, dashboards and configuration files use still exist. The last release lists them, one item a line.
//!
//! With `QUORATE_WRITE_LISTS=DIR`, the tests write the lists of this build to `DIR`, for a new release. Write `routes.txt` and
//! `exit-codes.txt` by hand, and remove the status keys that depend on timing.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate::events::EventCode;
use quorate::limits::{FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use quorate::runtime::config::KEYS;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;

use crate::group::{Folder, Group, PATIENCE, SMALL, err, out, quorate_at};

const PROGRAMS: &[(&str, &str)] = &[
    ("quorate", env!("CARGO_BIN_EXE_quorate")),
    ("quorate-log", env!("CARGO_BIN_EXE_quorate-log")),
    ("quorate-bench", env!("CARGO_BIN_EXE_quorate-bench")),
];
/// Metric labels whose values are not a fixed set. The lists have only their names.
const OPEN_LABELS: &[&str] = &[
    "code",
    "counterparty",
    "group",
    "group_name",
    "identity",
    "le",
    "member",
    "mode",
    "name",
    "node",
    "service",
    "stream",
    "version",
];
/// Subcommands of `quorate` and of `quorate-log` whose JSON keys are listed.
const NODE_REPORTS: &[&str] = &[
    "status",
    "status --cluster",
    "members",
    "site list",
    "operator list",
    "upgrade status",
    "replay",
    "tail --no-follow",
];
const LOG_REPORTS: &[&str] =
    &["info", "ls", "dump", "verify", "stats", "sessions", "terms", "snapshots", "hash", "export"];

type Lines = BTreeSet<String>;

#[test]
fn released_event_codes_keep_their_names() {
    let codes = EventCode::CATALOGUE.iter().map(|info| format!("{} {}", info.code, info.name));
    assert_none(&missing("events.txt", &codes.collect()));
}

#[test]
fn released_configuration_keys_and_their_variables_exist() {
    let keys = KEYS.iter().map(|key| format!("{} {}", key.name, key.variable()));
    assert_none(&missing("configuration.txt", &keys.collect()));
}

#[test]
fn help_shows_the_released_subcommands_and_flags() {
    let mut documented = Lines::new();
    for (program, _) in PROGRAMS {
        add_help(program, &mut documented);
    }
    let mut lost = missing("commands.txt", &documented);
    // `simulate` exists only with the feature `sim`, which `cargo test -p quorate` leaves out.
    lost.retain(|line| cfg!(feature = "sim") || !line.starts_with("quorate simulate"));
    assert_none(&lost);
}

#[test]
fn node_serves_released_routes_metrics_and_json_keys() {
    // Some metrics and keys need a follower, a command or a snapshot.
    let mut group = Group::found(2, "echo", &[]);
    let secret = issue_operator(&group);
    let addresses = [group.free_address(), group.free_address()];
    for (node, address) in addresses.iter().enumerate() {
        let output = format!("output.listen={}", group.free_address());
        group.start_node_with(node, &[&format!("http.listen={address}"), &output]);
    }
    group.client("compat").call(b"command");
    let leader = group.settle()[0]["leader"].as_u64().unwrap() as usize;
    succeeded(&group.run(leader, "snapshot", &[]));
    let server = Server { group: &group, node: leader, address: &addresses[leader], secret };

    // A node samples its state periodically, so a value can appear late.
    let deadline = Instant::now() + PATIENCE;
    loop {
        let mut lost = released("routes.txt");
        lost.retain(|route| server.request(route).split(' ').nth(1) != Some("200"));
        lost.extend(missing("metrics.txt", &metrics(&server.request("http GET /metrics"))));
        lost.extend(missing("json.txt", &json_keys(&group, leader)));
        if lost.is_empty() || Instant::now() > deadline {
            return assert_none(&lost);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn released_exit_codes_keep_their_meaning() {
    let mut group = Group::start(1, "book", SMALL);
    let folder = group.nodes[0].file.parent().unwrap().to_owned();
    for (name, text) in [
        ("accepted", "new buy 1 @ 1 id 1"),
        ("rejected", "cancel 1 id 99"),
        ("invalid", "no such order"),
        ("query", "depth 1"),
    ] {
        fs::write(folder.join(name), text).unwrap();
    }
    group.client("compat").call(b"command");
    let (cases, mut changed) = (released("exit-codes.txt"), Lines::new());
    for state in ["running", "stopped"] {
        if state == "stopped" {
            group.stop_all();
            damage_first_entry(&group);
        }
        for case in cases.iter().filter_map(|case| case.strip_prefix(state)) {
            let (code, line) = case.trim_start().split_once(' ').unwrap();
            let mut command = program(line);
            let output = command.current_dir(&folder).output().unwrap();
            if output.status.code() != code.parse().ok() {
                changed.insert(format!("{state}{case}: {}: {}", output.status, err(&output)));
            }
        }
    }
    assert_none(&changed);
}

/// Leaves a copy of the stopped node's first segment in `damaged`, with one wrong bit.
fn damage_first_entry(group: &Group) {
    const SEGMENT: &str = "0000000000000000.qlog";
    let mut bytes = fs::read(group.data(0).join(SEGMENT)).unwrap();
    bytes[SEGMENT_HEADER_BYTES + FRAME_HEADER_BYTES] ^= 1;
    let folder = group.nodes[0].file.with_file_name("damaged");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join(SEGMENT), bytes).unwrap();
}

/// The lines of the last release's list `name`.
fn released(name: &str) -> Lines {
    let list = crate::releases::list(name);
    list.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
}

/// The released lines that this build lacks.
pub(crate) fn missing(name: &str, current: &Lines) -> Lines {
    if let Some(folder) = std::env::var_os("QUORATE_WRITE_LISTS") {
        let lines = current.iter().cloned().collect::<Vec<_>>().join("\n");
        let text = format!("# Checked by interfaces.rs. Never edit this file.\n{lines}\n");
        fs::write(Path::new(&folder).join(name), text).unwrap();
    }
    &released(name) - current
}

#[track_caller]
pub(crate) fn assert_none(lost: &Lines) {
    assert!(lost.is_empty(), "released, but missing from this build: {lost:#?}");
}

#[track_caller]
fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{}", err(output));
    out(output)
}

fn run(line: &str) -> Output {
    program(line).output().unwrap()
}

/// A command line whose first word is one of `PROGRAMS`.
fn program(line: &str) -> Command {
    let mut words = line.split(' ');
    let name = words.next().unwrap();
    let (_, program) = PROGRAMS.iter().find(|(known, _)| *known == name).unwrap();
    let mut command = quorate_at(Path::new(program));
    command.args(words);
    command
}

/// Adds `command`, and the flags and subcommands that its help lists, recursively.
fn add_help(command: &str, lines: &mut Lines) {
    lines.insert(command.to_owned());
    let help = succeeded(&run(&format!("{command} -h")));
    let has_subcommands = help.contains("<COMMAND>\n") || help.contains("[COMMAND]\n");
    let mut is_example = false;
    for line in help.lines() {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        if indent == 0 && !text.is_empty() {
            is_example = text.starts_with("Example");
        }
        let term = text.split("  ").next().unwrap();
        if is_example || !matches!(indent, 2 | 6) {
            continue;
        }
        if term.starts_with('-') {
            let flags = term.split([' ', ',', '[', '=']).filter(|word| word.starts_with('-'));
            let flags = flags.filter(|flag| !matches!(*flag, "-h" | "--help"));
            lines.extend(flags.map(|flag| format!("{command} {}", flag.trim_end_matches('.'))));
        } else if has_subcommands
            && indent == 2
            && term != "help"
            && term.chars().all(|c| c.is_ascii_lowercase() || c == '-')
        {
            add_help(&format!("{command} {term}"), lines);
        }
    }
}

/// Each metric with its type, and each series with its labels in alphabetical order.
pub(crate) fn metrics(response: &str) -> Lines {
    let mut lines = Lines::new();
    for line in response.lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            lines.insert(name_and_type.to_owned());
        } else if line.starts_with("quorate_") {
            let (series, _) = line.rsplit_once(' ').unwrap();
            let mut parts = series.split(['{', ',', '}']).filter(|part| !part.is_empty());
            let name = parts.next().unwrap();
            let labels = parts.map(|label| match label.split_once('=') {
                Some((key, _)) if OPEN_LABELS.contains(&key) => key,
                _ => label,
            });
            let mut labels: Vec<_> = labels.collect();
            labels.sort_unstable();
            lines.insert(format!("{name}{{{}}}", labels.join(",")));
        }
    }
    lines
}

/// The key paths that the reporting subcommands print with `--json`.
fn json_keys(group: &Group, node: usize) -> Lines {
    fn add(path: &str, value: &Value, lines: &mut Lines) {
        for item in value.as_array().into_iter().flatten() {
            add(&format!("{path}[]"), item, lines);
        }
        for (key, value) in value.as_object().into_iter().flatten() {
            let path = format!("{path}.{key}");
            add(&path, value, lines);
            lines.insert(path);
        }
    }
    let mut lines = Lines::new();
    let mut add_output = |command: &str, output: Output| {
        for value in serde_json::Deserializer::from_slice(&output.stdout).into_iter().flatten() {
            add(&format!("{command} "), &value, &mut lines);
        }
    };
    for command in NODE_REPORTS {
        add_output(command, group.run(node, command, &["--json"]));
    }
    for command in LOG_REPORTS {
        let line = format!("quorate-log {command}");
        add_output(&line, program(&line).arg(group.data(node)).arg("--json").output().unwrap());
    }
    lines
}

/// Returns the secret of a new operator who may view.
fn issue_operator(group: &Group) -> String {
    let home = Folder::new();
    let args = ["issue", "viewer", "--role", "view", "--dir", home.path().to_str().unwrap()];
    succeeded(&group.run(0, "operator", &args));
    let file = fs::read_to_string(home.path().join("viewer.operator")).unwrap();
    file.parse::<toml::Table>().unwrap()["secret"].as_str().unwrap().to_owned()
}

/// The HTTP server of one node.
struct Server<'a> {
    group: &'a Group,
    node: usize,
    address: &'a str,
    secret: String,
}

impl Server<'_> {
    /// Requests a route, written as `SCHEME METHOD PATH [BODY]`, and returns the response. Only a POST logs in.
    fn request(&self, route: &str) -> String {
        let words: Vec<_> = route.splitn(4, ' ').collect();
        let (scheme, method, path) = (words[0], words[1], words[2]);
        let body = words.get(3).copied().unwrap_or_default();
        let login = match method {
            "POST" => format!("Authorization: Bearer {}\r\n", self.secret),
            _ => String::new(),
        };
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n{login}\
             Content-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        match scheme {
            "https" => exchange(rustls::StreamOwned::new(self.tls(), stream), &request),
            _ => exchange(stream, &request),
        }
    }

    fn tls(&self) -> rustls::ClientConnection {
        let node = &self.group.nodes[self.node];
        let authority = fs::read(node.file.with_file_name("authority.pem")).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(&authority).unwrap()).unwrap();
        #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = format!("node-{}.{:016x}.quorate", self.node, node.settings.group.id.0);
        rustls::ClientConnection::new(Arc::new(config), name.try_into().unwrap()).unwrap()
    }
}

fn exchange(mut stream: impl Read + Write, request: &str) -> String {
    let mut response = Vec::new();
    // After an error the response is incomplete, and the caller tries again.
    let _ = stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_end(&mut response));
    String::from_utf8_lossy(&response).into_owned()
}
