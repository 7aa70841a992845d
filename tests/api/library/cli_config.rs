//! `quorate init` and `quorate config` as processes: files written, text printed, exit codes.

use std::collections::BTreeSet;
use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;

/// A temporary directory, with its path.
struct Folder(PathBuf, #[expect(dead_code, reason = "removes the directory")] TempDir);

impl Folder {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        Self(directory.path().to_owned(), directory)
    }
    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.join(name);
        fs::write(&path, text).unwrap();
        path
    }
}

fn quorate(folder: &Folder, args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(args)
        .current_dir(&folder.0)
        .env_remove("QUORATE_CONFIG")
        .output()
        .unwrap()
}

fn out(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn err(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

fn code(output: &Output) -> i32 {
    output.status.code().unwrap()
}

#[test]
fn init_writes_one_good_configuration_for_each_node() {
    let folder = Folder::new();
    let output = quorate(&folder, &["init", "--nodes", "3", "--dir", "g", "--service", "book"]);
    assert_eq!(code(&output), 0, "{}", err(&output));
    let lines = out(&output);
    let written: Vec<_> = lines.lines().map(Path::new).collect();
    assert_eq!(written.len(), 9);
    for secret in ["group.key", "authority.pem", "node-0.pem", "node-1.pem", "node-2.pem"] {
        let mode = fs::metadata(folder.0.join("g").join(secret)).unwrap().mode();
        assert_eq!(mode & 0o777, 0o600, "nobody else reads {secret}");
    }
    let mut groups = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    for node in 0..3 {
        let file = format!("g/node-{node}.toml");
        assert_eq!(written[node], folder.0.join(&file));
        let check = quorate(&folder, &["config", "check", &file]);
        assert_eq!(code(&check), 0, "{}", out(&check));
        assert!(
            out(&check).starts_with(&format!("good: node {node} (node-{node}) of 3 in cluster "))
        );
        let show = out(&quorate(&folder, &["config", "show", "--json", &file]));
        let show: serde_json::Value = serde_json::from_str(&show).unwrap();
        groups.insert(show["group.id"]["value"].to_string());
        assert_eq!(show["group.service"]["value"], "book");
        assert_eq!(
            show["node.data_dir"]["value"].as_str(),
            folder.0.join(format!("g/node-{node}")).to_str()
        );
        for kind in ["data", "control"] {
            let address =
                show[format!("members.{node}.{kind}")]["value"].as_str().unwrap().to_owned();
            let _free = UdpSocket::bind(&address).unwrap();
            addresses.insert(address);
        }
    }
    assert_eq!((groups.len(), addresses.len()), (1, 6));
    let list = fs::read_to_string(folder.0.join("g/failover.csv")).unwrap();
    assert_eq!(list.lines().filter(|line| line.starts_with("127.0.0.1,")).count(), 3);

    let other = Folder::new();
    quorate(&other, &["init", "--nodes", "1", "--dir", "g"]);
    let text = fs::read_to_string(other.0.join("g/node-0.toml")).unwrap();
    assert!(!groups.iter().any(|group| text.contains(group.as_str())), "each group its own id");
}

#[test]
fn config_check_says_whether_datagrams_are_encrypted() {
    let folder = Folder::new();
    let check = |file| out(&quorate(&folder, &["config", "check", file]));
    quorate(&folder, &["init", "--nodes", "1", "--dir", "g", "--encrypt=off"]);
    quorate(&folder, &["init", "--nodes", "1", "--dir", "h"]);
    let (plain, encrypted) = (check("g/node-0.toml"), check("h/node-0.toml"));
    assert!(plain.contains("datagrams are authenticated with"), "{plain}");
    assert!(encrypted.contains("datagrams are encrypted and authenticated with"), "{encrypted}");
}

#[test]
fn a_key_file_that_others_may_read_or_that_is_wrong_is_refused() {
    let folder = Folder::new();
    let check = || quorate(&folder, &["config", "check", "g/node-0.toml"]);
    quorate(&folder, &["init", "--nodes", "1", "--dir", "g"]);
    assert!(out(&check()).contains("authenticated with the keys in "), "{}", out(&check()));
    let path = folder.0.join("g/group.key");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    let open = check();
    assert_eq!(code(&open), 1);
    assert!(err(&open).contains("group.key: mode 0644 gives every user"), "{}", err(&open));
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(&path, "client 1 00\n").unwrap();
    assert!(
        err(&check()).contains("group.key, line 1: the secret must be 64"),
        "{}",
        err(&check())
    );
    fs::write(&path, "").unwrap();
    assert!(err(&check()).contains("no key of the kind `group`"), "{}", err(&check()));
    fs::remove_file(&path).unwrap();
    assert_eq!(code(&check()), 1, "it is not there");

    quorate(&folder, &["init", "--nodes", "1", "--dir", "h", "--no-keys"]);
    assert_eq!(
        fs::read_dir(folder.0.join("h")).unwrap().count(),
        3,
        "a configuration, a list and a permit"
    );
    let open = quorate(&folder, &["config", "check", "h/node-0.toml"]);
    assert!(out(&open).contains("datagrams are not authenticated"), "{}", out(&open));
    assert!(out(&open).contains("connections are not encrypted"), "{}", out(&open));
}

#[test]
fn init_overwrites_nothing_and_writes_all_or_none() {
    let folder = Folder::new();
    let kept = folder.write("node-1.toml", "mine");
    let output = quorate(&folder, &["init", "--nodes", "3", "--dir", "."]);
    assert_eq!(code(&output), 2);
    assert!(err(&output).contains("node-1.toml already exists; nothing was written"));
    assert_eq!(fs::read_to_string(kept).unwrap(), "mine");
    assert_eq!(fs::read_dir(&folder.0).unwrap().count(), 1);
}

#[test]
fn init_reads_a_member_list_and_refuses_a_bad_line_with_its_number() {
    let folder = Folder::new();
    folder.write("failover.csv", "# ours\n10.0.0.1,7000\n10.0.0.2,7000\n10.0.0.3,7000\n");
    let args = ["init", "--members", "failover.csv", "--dir", ".", "--transport", "multicast"];
    let output = quorate(&folder, &args);
    assert_eq!(code(&output), 0, "{}", err(&output));
    assert_eq!(out(&output).lines().count(), 8, "the list itself is left alone");
    let text = fs::read_to_string(folder.0.join("node-2.toml")).unwrap();
    assert!(text.contains("data = \"10.0.0.3:7000\"\ncontrol = \"10.0.0.3:7001\""), "{text}");
    assert!(text.contains("kind = \"multicast\"\ngroup = \"239.255."), "{text}");

    folder.write("bad.csv", "10.0.0.1,7000\n10.0.0.2\n");
    let output = quorate(&folder, &["init", "--members", "bad.csv", "--dir", "h"]);
    assert_eq!(code(&output), 2);
    let expected = "quorate: bad.csv:2: `10.0.0.2`: expected `host,port` or `host,port,observer`; found 1 field\n";
    assert_eq!(err(&output), expected);
    assert!(!folder.0.join("h").exists());
}

#[test]
fn setting_members_observer_is_written_by_init_from_a_number_or_a_list() {
    let folder = Folder::new();
    let made = quorate(&folder, &["init", "--nodes", "4", "--observers", "2", "--dir", "g"]);
    assert_eq!(code(&made), 0, "{}", err(&made));
    let shown = |file: &str| {
        let shown = out(&quorate(&folder, &["config", "show", file]));
        let lines = shown.lines().filter(|line| line.starts_with("observer = "));
        lines.map(|line| line.split(' ').nth(2).unwrap().to_owned()).collect::<Vec<_>>()
    };
    for node in 0..4 {
        let lines = shown(&format!("g/node-{node}.toml"));
        assert_eq!(lines, ["false", "false", "true", "true"]);
    }
    // The list that it wrote founds the same group.
    let list = fs::read_to_string(folder.0.join("g/failover.csv")).unwrap();
    assert_eq!(list.lines().filter(|line| line.ends_with(",observer")).count(), 2, "{list}");
    let made = quorate(&folder, &["init", "--members", "g/failover.csv", "--dir", "h"]);
    assert_eq!(code(&made), 0, "{}", err(&made));
    assert_eq!(shown("h/node-0.toml"), ["false", "false", "true", "true"]);
    let refused = quorate(&folder, &["init", "--nodes", "2", "--observers", "2", "--dir", "i"]);
    assert_eq!(code(&refused), 2);
    assert!(err(&refused).contains("no voter"), "{}", err(&refused));
}

#[test]
fn init_takes_ports_from_a_base_and_settings_by_key() {
    let folder = Folder::new();
    let base = ["init", "--nodes", "2", "--dir", "g", "--base-port", "40000"];
    let output = quorate(&folder, &[&base[..], &["--set", "timing.heartbeat_ms=5"]].concat());
    assert_eq!(code(&output), 0, "{}", err(&output));
    let text = fs::read_to_string(folder.0.join("g/node-1.toml")).unwrap();
    for line in [
        "data = \"127.0.0.1:40000\"",
        "control = \"127.0.0.1:40003\"",
        ":40004\"",
        "heartbeat_ms = 5",
    ] {
        assert!(text.contains(line), "{line} is not in {text}");
    }
    let output = quorate(&folder, &["init", "--nodes", "9", "--dir", "h", "--base-port", "65530"]);
    assert_eq!(code(&output), 2);
    assert!(err(&output).contains("9 nodes need 19 ports"), "{}", err(&output));
    let output =
        quorate(&folder, &["init", "--nodes", "2", "--dir", "h", "--set", "timing.beat=1"]);
    assert_eq!(code(&output), 2);
    assert!(err(&output).contains("timing.beat: no such key"), "{}", err(&output));
    for wrong in [&["init", "--dir", "h"][..], &["init", "--nodes", "17", "--dir", "h"]] {
        assert_eq!(code(&quorate(&folder, wrong)), 2);
    }
    assert!(!folder.0.join("h").exists());
}

#[test]
fn check_answers_no_with_every_mistake_and_a_missing_file_is_wrong_use() {
    let folder = Folder::new();
    folder.write("bad.toml", "[group]\nid = \"1\"\nwindw_bytes = 1\n[node]\nid = 0\n");
    let output = quorate(&folder, &["config", "check", "bad.toml"]);
    assert_eq!(code(&output), 1);
    let text = out(&output);
    assert!(text.contains("bad.toml:3: group.windw_bytes: no such key; did you mean"), "{text}");
    assert!(text.contains("bad.toml: node.data_dir: must be set: a path"), "{text}");
    let json = out(&quorate(&folder, &["config", "check", "--json", "bad.toml"]));
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["good"], false);
    assert_eq!(json["errors"].as_array().unwrap().len(), text.lines().count());

    let output = quorate(&folder, &["config", "check", "none.toml"]);
    assert_eq!((code(&output), out(&output).lines().count()), (2, 1));
    let output = quorate(&folder, &["config", "show", "bad.toml"]);
    assert_eq!((code(&output), out(&output)), (2, String::new()));
    assert!(err(&output).lines().all(|line| line.starts_with("quorate: bad.toml")));
}

#[test]
fn without_a_file_the_one_in_quorate_config_is_read() {
    let folder = Folder::new();
    let run = |configured: &Path, id: &str| {
        Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(["config", "check"])
            .env("QUORATE_CONFIG", configured)
            .env("QUORATE_NODE_ID", id)
            .output()
            .unwrap()
    };
    assert_eq!(code(&quorate(&folder, &["config", "check"])), 2);
    let empty = run(&folder.0, "");
    assert!(out(&empty).contains("contains no node.toml or node-<id>.toml"), "{}", out(&empty));
    let init = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["init", "--nodes", "2"])
        .env("QUORATE_CONFIG", &folder.0)
        .output()
        .unwrap();
    assert_eq!(code(&init), 0, "{}", err(&init));
    assert_eq!(code(&run(&folder.0.join("node-1.toml"), "")), 0);
    let several = run(&folder.0, "");
    assert_eq!(code(&several), 2);
    assert!(
        out(&several).contains("contains node-0.toml, node-1.toml; choose"),
        "{}",
        out(&several)
    );
    assert!(out(&run(&folder.0, "1")).starts_with("good: node 1 "));
}

#[test]
fn show_and_reference_print_what_they_say() {
    let folder = Folder::new();
    quorate(&folder, &["init", "--nodes", "3", "--dir", "."]);
    let show = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["config", "show", "node-0.toml", "--set", "faults.loss=0.05"])
        .env("QUORATE_SYNC_GROUP_DELAY_US", "50")
        .current_dir(&folder.0)
        .output()
        .unwrap();
    let text = out(&show);
    let line = |key: &str| text.lines().find(|line| line.starts_with(key)).unwrap();
    assert!(line("loss =").ends_with("# --set"), "{text}");
    assert!(line("group_delay_us = 50").ends_with("# $QUORATE_SYNC_GROUP_DELAY_US"), "{text}");
    assert!(line("id =").ends_with("# node-0.toml:4"), "{text}");
    assert!(line("window_bytes =").ends_with("# default"), "{text}");
    folder.write("again.toml", &text);
    assert_eq!(code(&quorate(&folder, &["config", "check", "again.toml"])), 0);

    let reference = out(&quorate(&folder, &["config", "reference", "--json"]));
    for line in reference.lines() {
        let key: serde_json::Value = serde_json::from_str(line).unwrap();
        assert!(key["meaning"].as_str().unwrap().len() > 10, "{line}");
    }
}

#[test]
fn a_reader_that_goes_away_ends_it_quietly() {
    let folder = Folder::new();
    let script = format!("{} config reference | head -n 1", env!("CARGO_BIN_EXE_quorate"));
    let output = Command::new("sh")
        .args(["-c", &format!("set -e; {script}")])
        .current_dir(&folder.0)
        .output()
        .unwrap();
    assert_eq!(out(&output), "# Configuration\n");
    assert_eq!(err(&output), "");
}

#[test]
fn home_and_variables_in_paths_are_expanded() {
    let folder = Folder::new();
    quorate(&folder, &["init", "--nodes", "1", "--dir", ".", "--no-keys"]);
    let text = fs::read_to_string(folder.0.join("node-0.toml")).unwrap();
    let show = |in_file: &str, flags: &[&str]| {
        folder.write("n.toml", &text.replace("\"node-0\"", &format!("\"{in_file}\"")));
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["config", "show", "--json", "n.toml"]).args(flags).current_dir(&folder.0);
        command.env_clear().envs([("HOME", "/home/q"), ("ROOT", "/srv")]).output().unwrap()
    };
    let data_dir = |output: Output| {
        let shown: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        shown["node.data_dir"]["value"].clone()
    };
    assert_eq!(data_dir(show("~/data", &[])), "/home/q/data");
    assert_eq!(data_dir(show("${ROOT}/data", &[])), "/srv/data");
    assert_eq!(data_dir(show("x", &["--set", "node.data_dir=~/flag"])), "/home/q/flag");
    let unset = show("${OTHER}/data", &[]);
    assert_eq!(code(&unset), 2);
    let expected = "node.data_dir = \"${OTHER}/data\": environment variable OTHER is unset";
    assert!(err(&unset).contains(expected), "{}", err(&unset));

    let made = quorate(&folder, &["init", "--nodes", "1", "--dir", "a$b"]);
    assert_eq!(code(&made), 0, "{}", err(&made));
    assert_eq!(code(&quorate(&folder, &["config", "check", "a$b/node-0.toml"])), 0);
}

#[test]
fn configuration_key_and_certificate_files_are_read_as_editors_save_them() {
    let folder = Folder::new();
    quorate(&folder, &["init", "--nodes", "1", "--dir", "."]);
    let run = || {
        [["config", "check"], ["config", "show"], ["key", "clients"]].map(|[noun, verb]| {
            let output = quorate(&folder, &[noun, verb, "--config", "node-0.toml"]);
            assert_eq!(code(&output), 0, "{}{}", out(&output), err(&output));
            out(&output)
        })
    };
    let clean = run();
    let encodings: [fn(&str) -> Vec<u8>; 5] = [
        |text| format!("\u{feff}{text}").into(),
        |text| text.replace('\n', "\r\n").into(),
        |text| text.replace('\n', "\r").into(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    let files = ["node-0.toml", "group.key", "node-0.pem"].map(|name| folder.0.join(name));
    let files = files.map(|path| (fs::read_to_string(&path).unwrap(), path));
    for encode in encodings {
        for (text, path) in &files {
            fs::write(path, encode(text)).unwrap();
        }
        assert_eq!(run(), clean);
    }
}

#[test]
fn oversized_files_are_refused_without_being_read() {
    for (name, limit) in
        [("node-0.toml", "1048576"), ("group.key", "65536"), ("node-0.pem", "65536")]
    {
        let folder = Folder::new();
        quorate(&folder, &["init", "--nodes", "1", "--dir", "."]);
        let file = fs::File::options().write(true).open(folder.0.join(name)).unwrap();
        file.set_len(64 << 30).unwrap();
        let output = quorate(&folder, &["config", "check", "node-0.toml"]);
        let text = out(&output) + &err(&output);
        assert_ne!(code(&output), 0);
        assert!(text.contains(name) && text.contains(limit) && text.len() < 300, "{text}");
    }
}

#[test]
fn config_flag_takes_a_directory_and_recognises_a_client_file() {
    let folder = Folder::new();
    quorate(&folder, &["init", "--nodes", "1", "--dir", "g"]);
    let client = quorate(&folder, &["config", "client", "--config", "g"]);
    assert_eq!(code(&client), 0, "{}", err(&client));

    folder.write("client.toml", &out(&client));
    let refused = quorate(&folder, &["status", "--config", "client.toml"]);
    let error = err(&refused);
    assert_eq!((code(&refused), error.lines().count()), (2, 1), "{error}");
    assert!(
        error.contains("client.toml: is a client file") && error.contains("--client"),
        "{error}"
    );
}
