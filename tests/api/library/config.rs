//! The configuration as a user meets it: what is accepted, what each mistake is answered with, and which layer wins.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use proptest::prelude::*;

use quorate::io::net::faults::FaultSettings;
use quorate::limits::{COMMAND_BYTES_MAX, FRAME_BYTES_MAX, NODES_MAX};
use quorate::link::DurabilityLevel;
use quorate::runtime::config::{
    Bootstrap, BootstrapMember, ConfigBuilder, Default, Idle, KEYS, Origin, Settings,
    TransportKind, ValueKind, reference_json, reference_markdown, settings_json, settings_toml,
};
use quorate::service::ServiceKind;
use quorate::types::{GroupId, NodeId};

const GOOD: &str = r#"
[group]
id = "00000000000000a7"
[[members]]
data = "127.0.0.1:7000"
control = "127.0.0.1:7001"
[[members]]
data = "127.0.0.1:7002"
control = "127.0.0.1:7003"
[[members]]
data = "127.0.0.1:7004"
control = "127.0.0.1:7005"
[node]
id = 1
data_dir = "data"
"#;

fn read(text: &str) -> Result<Settings, String> {
    let layers = ConfigBuilder::new().text(Path::new("/etc/quorate/node.toml"), text);
    layers.check().map_err(|errors| errors.to_string())
}

fn good() -> ConfigBuilder {
    ConfigBuilder::new().text(Path::new("/etc/quorate/node.toml"), GOOD)
}

/// The one error that a value gives in an otherwise good configuration.
fn error(key: &str, value: &str) -> String {
    let errors = good().set(key, value).check().expect_err(&format!("{key} = {value}"));
    assert_eq!(errors.0.len(), 1, "{errors}");
    errors.0[0].to_string()
}

#[test]
fn a_small_file_and_the_defaults_make_settings() {
    let settings = read(GOOD).unwrap();
    assert_eq!(settings.group.id, GroupId(0xa7));
    assert_eq!(settings.node.id, NodeId(1));
    assert_eq!(settings.own().data, "127.0.0.1:7002".parse().unwrap());
    assert_eq!(settings.members[2].name, "node-2");
    assert_eq!(settings.group.durability.leader, DurabilityLevel::Disk);
    assert_eq!(settings.group.durability.follower, DurabilityLevel::Disk);
    assert_eq!(settings.threads.idle, Idle::Adaptive);
    assert_eq!(settings.group.service, ServiceKind::Echo);
    assert_eq!(settings.transport.kind, TransportKind::Auto);
    assert_eq!(settings.transport.interface, settings.own().data.ip());
    assert_eq!(settings.timing.heartbeat_ns, 10_000_000);
    assert_eq!(settings.faults, None);
    let faults = good().set("faults.seed", "9").set("faults.loss", "0.5").check().unwrap().faults;
    assert_eq!(faults, Some(FaultSettings { loss: 0.5, seed: 9, ..FaultSettings::default() }));
    // Relative to the file, whatever folder the process is in.
    assert_eq!(settings.node.data_dir, Path::new("/etc/quorate/data"));
    assert_eq!(settings.node.admin_socket, Path::new("/etc/quorate/data/admin.sock"));
    assert_eq!(settings.node.hot_dir, None);
}

#[test]
fn listing_oneself_among_the_members_is_fine_and_being_absent_is_not() {
    for id in 0..3 {
        let settings = good().set("node.id", &id.to_string()).check().unwrap();
        assert_eq!(settings.own().id, NodeId(id));
    }
    assert_eq!(
        error("node.id", "3"),
        "set by the program: node.id = 3: none of the 3 members has this id"
    );
}

#[test]
fn flags_beat_variables_beat_the_file_beats_the_default() {
    let file = format!("{GOOD}\n[timing]\nheartbeat_ms = 11\nleader_timeout_ms = 300\n");
    let file = || ConfigBuilder::new().text(Path::new("/etc/quorate/node.toml"), &file);
    let variable = |name: &str, value: &str| [(OsString::from(name), OsString::from(value))];
    let heartbeat = |layers: ConfigBuilder| layers.check().unwrap().timing.heartbeat_ns / 1_000_000;
    assert_eq!(heartbeat(good()), 10);
    assert_eq!(heartbeat(file()), 11);
    let set = variable("QUORATE_TIMING_HEARTBEAT_MS", "12");
    assert_eq!(heartbeat(file().environment(set.clone())), 12);
    let all = file().environment(set).flag("--set", "timing.heartbeat_ms", "13");
    let settings = all.check().unwrap();
    assert_eq!(settings.timing.heartbeat_ns, 13_000_000);
    let origin = |name: &str| {
        let found = settings.effective().iter().find(|(key, _)| key == name);
        found.and_then(|(_, assigned)| assigned.clone()).map(|assigned| assigned.origin)
    };
    assert_eq!(origin("timing.heartbeat_ms"), Some(Origin::Flag("--set".into())));
    let path = PathBuf::from("/etc/quorate/node.toml");
    assert_eq!(origin("timing.leader_timeout_ms"), Some(Origin::File { path, line: 19 }));
    assert_eq!(origin("timing.session_timeout_min_ms"), Some(Origin::Default));
    assert_eq!(origin("transport.group"), None);
}

#[test]
fn every_key_can_be_set_by_its_variable() {
    for key in KEYS {
        let name = key.variable().replace('*', "0");
        let layers = good().environment([(name.clone().into(), "\u{1}".into())]);
        // No key takes a control character, but for paths, which the host judges.
        match layers.check() {
            // The path is accepted, and the other keys then break the rules of a drill.
            Err(errors) if key.name == "group.drill" => {
                assert!(errors.to_string().contains("the drill's directory"), "{errors}");
            }
            Err(errors) => {
                assert!(errors.to_string().starts_with(&format!("${name}: ")), "{errors}");
            }
            Ok(_) => assert_eq!(key.takes, ValueKind::Path, "{name}"),
        }
    }
}

#[test]
fn variables_that_name_no_key() {
    let run = |name: &str, value: &str| good().environment([(name.into(), value.into())]).check();
    assert_eq!(
        run("QUORATE_NODE_DATADIR", "x").unwrap_err().to_string(),
        "$QUORATE_NODE_DATADIR: no such key; did you mean QUORATE_NODE_DATA_DIR?"
    );
    assert!(run("QUORATE_MEMBERS_0_DATE", "x").is_err());
    assert!(run("QUORATE_CONFIG", "/somewhere").is_ok(), "not a section");
    assert!(run("QUORATE_NODE_ID", "").is_ok(), "empty counts as absent");
    let settings = run("QUORATE_MEMBERS_2_NAME", "third").unwrap();
    assert_eq!(settings.members[2].name, "third");
}

#[test]
fn mistakes_in_a_file_are_named_with_their_lines_all_at_once() {
    let text = "\
[group]
id = 12
windw_bytes = 12
durability = { leader = \"disc\" }

[[members]]
data = \"127.0.0.1:0\"
control = \"127.0.0.1:7001\"
[node]
id = \"zero\"
[timing]
heartbeat = 10
[timings]
x = 1
[sync]
group_delay_us = [1, 2]
[faults]
loss = 1.5
";
    let expected = [
        ": node.data_dir: must be set: a path",
        ":2: group.id = 12: expected text of 1 to 16 hexadecimal digits, not all 0",
        ":3: group.windw_bytes: no such key; did you mean group.window_bytes?",
        ":4: group.durability.leader = \"disc\": expected \"memory\" or \"disk\"",
        ":7: members.0.data = \"127.0.0.1:0\": expected a specific IP address and port, such as \"127.0.0.1:7000\"; for members also \"name:port\" (up to 136 bytes)",
        ":10: node.id = \"zero\": expected a whole number, 0 to 15",
        ":12: timing.heartbeat: no such key; did you mean timing.heartbeat_ms?",
        ":13: timings: no such key; did you mean timing?",
        ":16: sync.group_delay_us = […]: expected a whole number, 0 to 100000 us",
        ":18: faults.loss = 1.5: expected a fraction, 0 to 1",
    ];
    let expected = expected.map(|line| format!("/etc/quorate/node.toml{line}"));
    let found = read(text).unwrap_err();
    assert_eq!(found.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn text_that_is_not_toml_gives_one_error_with_its_line() {
    for (text, line) in [("a = [1", 1), ("[group]\nid = \"1\"\nid = \"2\"", 3), ("x\n=", 1)] {
        let error = read(text).unwrap_err();
        assert_eq!(error.lines().count(), 1, "{error}");
        let place = format!("/etc/quorate/node.toml:{line}: invalid TOML: ");
        assert!(error.starts_with(&place), "{text:?}: {error}");
    }
    let sections = read("group = 1\nmembers = 2\n[node]\nid = 1").unwrap_err();
    assert!(sections.contains(":1: group: is a section; expected keys"), "{sections}");
    assert!(sections.contains(":2: members: expected a [[members]] table"), "{sections}");
}

#[test]
fn shortest_session_timeout_follows_the_leader_timeout() {
    let shortest_ms = |leader_ms| {
        let settings = good().set("timing.leader_timeout_ms", leader_ms).check().unwrap();
        settings.timing.session_timeout_ns.0 / 1_000_000
    };
    assert_eq!(["150", "500", "3000"].map(shortest_ms), [1000, 1000, 6000]);
}

/// Also checks: sizes of segments and windows, too.
#[test]
fn values_that_do_not_fit_together_are_named_with_what_would_be_right() {
    let window = 2 * FRAME_BYTES_MAX;
    assert_eq!(
        error("group.window_bytes", "1 MiB"),
        format!(
            "set by the program: group.window_bytes = 1048576: must be at least {window}, \
             to hold two commands of group.command_bytes_max = {COMMAND_BYTES_MAX}"
        )
    );
    assert!(good().set("group.window_bytes", &window.to_string()).check().is_ok());
    assert!(error("group.segment_bytes", "4 MiB").contains("at least 8388608, twice group.wi"));
    assert!(
        error("group.segment_bytes", "12 MiB").contains("expected a power of two, 64 KiB to 1 GiB")
    );
    assert!(error("timing.leader_timeout_ms", "29").contains("at least 30, because of timing.hea"));
    assert!(error("timing.session_timeout_min_ms", "299").contains("at least 300"));
    assert!(error("timing.session_timeout_max_ms", "999").contains("at least 1000, because of"));
    assert!(error("group.reply_bytes_total", "1 MiB").contains("because of group.session_reply"));
    assert!(error("transport.kind", "multicast").contains("transport.group: must be set to"));
    assert!(error("transport.group", "127.0.0.1:7").contains("such as \"239.1.2.3:7000\""));
    assert!(error("transport.group", "[ff15::1]:7").contains("same IP version as members.0.data"));
    assert!(error("transport.interface", "::1").contains("same IP version as members.0.data"));
    let low = good().set("members.2.id", "0").set("members.2.name", "third").check().unwrap_err();
    assert!(
        low.to_string().contains("members.2.id = 0: must be greater than members.0.id"),
        "{low}"
    );
    assert!(error("members.1.name", "node-0").contains("members.0 has the same name"));
    assert!(
        error("members.1.data", "127.0.0.1:7001")
            .contains("members.0.control has the same address")
    );
    let long = format!("/{}", "x".repeat(120));
    assert!(error("node.admin_socket", &long).contains("at most 107 bytes"));
    let gap = good().set("members.4.data", "127.0.0.1:9").check().unwrap_err().to_string();
    assert!(gap.contains("members.3.data: must be set"), "{gap}");
}

#[test]
fn a_group_has_a_bounded_number_of_members() {
    assert!(read("").unwrap_err().contains("members: a cluster has 1 to 16 members"));
    let member = |n: usize| {
        let (data, control) = (7000 + 2 * n, 7001 + 2 * n);
        format!("[[members]]\ndata = \"127.0.0.1:{data}\"\ncontrol = \"127.0.0.1:{control}\"\n")
    };
    let file = |count: usize| {
        let members: Vec<_> = (0..count).map(member).collect();
        format!("group.id = \"1\"\nnode = {{ id = 0, data_dir = \"d\" }}\n{}", members.concat())
    };
    assert_eq!(read(&file(NODES_MAX)).unwrap().members.len(), NODES_MAX);
    let error = read(&file(NODES_MAX + 1)).unwrap_err();
    let line = 3 + 3 * NODES_MAX;
    assert!(error.contains(&format!(".toml:{line}: members: a cluster has")), "{error}");
}

#[test]
fn what_show_prints_is_a_configuration_with_the_same_effect() {
    let settings = good()
        .set("group.name", "a \"name\" with # and \\")
        .set("transport.group", "239.1.2.3:7000")
        .set("threads.core.cpu", "3")
        .set("faults.loss", "0.05")
        .set("node.hot_dir", "/dev/shm/x y")
        .check()
        .unwrap();
    let again = read(&settings_toml(&settings)).unwrap();
    assert_eq!(*again, *settings);
    assert_eq!(settings.group.name, "a \"name\" with # and \\");
}

#[test]
fn json_names_every_key_with_value_and_origin() {
    let settings = good().check().unwrap();
    let json = settings_json(&settings);
    assert_eq!(json["group.id"]["value"], "00000000000000a7");
    assert_eq!(json["group.window_bytes"]["value"], 4_194_304);
    assert_eq!(json["group.window_bytes"]["origin"], "default");
    assert_eq!(json["members.2.data"]["origin"], "/etc/quorate/node.toml:11");
    assert_eq!(json["transport.group"]["value"], serde_json::Value::Null);
    let members = KEYS.iter().filter(|key| key.name.starts_with("members.")).count();
    assert_eq!(json.as_object().unwrap().len(), KEYS.len() - members + 3 * members);
}

#[test]
fn the_reference_page_is_what_the_program_prints() {
    crate::help::assert_page_is_current("docs/reference/configuration.md", &reference_markdown());
    assert_eq!(reference_json().count(), KEYS.len());
}

#[test]
fn every_default_is_in_force_and_printed() {
    let json = settings_json(&good().check().unwrap());
    for key in KEYS {
        let value = &json[key.name.replace('*', "0")]["value"];
        match key.default {
            Default::Required => assert!(!value.is_null(), "{}", key.name),
            Default::Absent(_) => assert!(value.is_null(), "{}", key.name),
            Default::Number(number) => assert_eq!(value, number, "{}", key.name),
            Default::Flag(flag) => assert_eq!(value, flag, "{}", key.name),
            Default::Text("0") => assert_eq!(value, 0.0, "{}", key.name),
            Default::Text(text) => assert_eq!(value, text, "{}", key.name),
        }
    }
}

#[test]
fn founding_files_are_good_and_agree_about_the_group() {
    let member = |n: u16| BootstrapMember {
        data: ([10, 0, 0, n as u8], 7000).into(),
        control: ([10, 0, 0, n as u8], 7001).into(),
    };
    let founding = Bootstrap {
        group: GroupId(0x1234_5678_9abc_def0),
        transport: TransportKind::Multicast,
        multicast_port: 7100,
        members: (1..=5).map(member).collect(),
        settings: vec![("group.service".into(), "book".into())],
    };
    let folder = Path::new("/srv/q");
    for node in 0..5 {
        let text = founding.file(folder, node).unwrap();
        let file = folder.join(Bootstrap::file_name(node));
        let settings = ConfigBuilder::new().text(&file, &text).check().unwrap();
        assert_eq!(settings.node.id.0 as usize, node);
        assert_eq!(settings.node.data_dir, folder.join(format!("node-{node}")));
        assert_eq!(settings.group.id, founding.group);
        assert_eq!(settings.group.service, ServiceKind::Book);
        assert_eq!(settings.transport.group, Some("239.255.222.240:7100".parse().unwrap()));
        assert_eq!(settings.members.len(), 5);
    }
    let wrong = Bootstrap { settings: vec![("sync.batch".into(), "1".into())], ..founding };
    let error = wrong.file(folder, 0).unwrap_err().to_string();
    assert_eq!(
        error,
        "--set sync.batch: sync.batch: no such key; did you mean sync.batch_bytes_max?"
    );
}

#[test]
fn durations_take_a_unit_and_bare_numbers_keep_theirs() {
    let keys = "timing.heartbeat_ms = 5\ntiming.leader_timeout_ms = \"0.25s\"\n\
                retention.age_s = \"7d\"\nsync.group_delay_us = \"2ms\"\n";
    let settings = read(&format!("{keys}{GOOD}")).unwrap();
    assert_eq!(settings.timing.heartbeat_ns, 5_000_000);
    assert_eq!(settings.timing.leader_timeout_ns, 250_000_000);
    assert_eq!(settings.retention.limits.age_ns, 604_800_000_000_000);
    assert_eq!(settings.sync.group_delay_ns, 2_000_000);
    for bad in ["1500us", "-5ms", "11s"] {
        assert!(error("timing.heartbeat_ms", bad).contains("1 to 10000 ms"), "{bad}");
    }
    assert!(error("snapshot.kept", "5s").contains("expected a whole number"));
}

#[test]
fn hint_for_a_capacity_key_never_names_a_limit_of_the_group() {
    for key in ["capacity.orders_max", "capacity.book.order_max", "capacty.orders_max"] {
        assert!(error(key, "1000000").ends_with("did you mean capacity.book.orders_max?"), "{key}");
    }
    assert!(!error("capacity.window_bytes", "1000000").contains("group."));
}

#[test]
fn keywords_ignore_letter_case() {
    let with = |values: [&str; 4]| {
        let keys = ["group.service", "transport.gso", "node.bind", "threads.core.cpu"];
        keys.iter().zip(values).fold(good(), |all, (key, text)| all.set(key, text)).check().unwrap()
    };
    assert_eq!(with(["Book", "FALSE", "Auto", "ANY"]), with(["book", "false", "auto", "any"]));
}

#[test]
fn numbers_and_flags_may_be_quoted() {
    let quoted = read(&format!("transport = {{ ttl = '7', gso = 'false' }}\n{GOOD}")).unwrap();
    assert_eq!((quoted.transport.ttl, quoted.transport.gso), (7, false));
}

#[test]
fn ambiguous_addresses_are_refused_with_their_cause() {
    assert!(error("members.0.data", "010.006.000.001:7000").contains("leading zeros"));
    for short in ["1:5000", "127.1:5000", "0x7f000001:5000"] {
        assert!(error("members.0.data", short).contains("four decimal numbers"), "{short}");
    }
    assert!(error("node.bind", "127.0.0.010").contains("expected an IP address"));
}

#[test]
fn errors_are_few_short_and_escaped() {
    let long = "x".repeat(100_000);
    let errors =
        read(&format!("{long} = 1\n\"\\u001b[2J\" = 1\nsync.batch_bytes_max = '{long}'\n{GOOD}"));
    let errors = errors.unwrap_err();
    assert_eq!(errors.lines().count(), 3, "{errors}");
    assert!(errors.len() < 600 && !errors.contains('\x1b'), "{errors}");
    let many: Vec<_> = (0..50_000).map(|n| format!("k{n} = 1")).collect();
    let errors = read(&many.join("\n")).unwrap_err();
    assert_eq!(errors.lines().count(), 51);
    assert!(errors.ends_with("too many errors; the rest of the file was not checked"), "{errors}");
}

#[test]
fn a_path_set_by_the_program_is_literal() {
    let settings = good().set("node.data_dir", "/srv/$HOME/${x").check().unwrap();
    assert_eq!(settings.node.data_dir, Path::new("/srv/$HOME/${x"));
    assert_eq!(*read(&settings_toml(&settings)).unwrap(), *settings);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Whatever is typed, the answer is settings or errors that say where.
    #[test]
    fn no_text_panics(text in "(\\[{0,2}(group|members|node|timing|x)\\]{0,2}|[a-z_.]{1,9} = |[0-9\"{}\\[\\]., \\n=-]{1,9}){0,12}") {
        if let Err(errors) = ConfigBuilder::new().text(Path::new("/f"), &text).check() {
            prop_assert!(!errors.0.is_empty());
            for error in errors.0 {
                prop_assert!(error.to_string().starts_with("/f"), "{error}");
            }
        }
    }

    /// Any value of any key, as text: it is in force, or refused with the key's name.
    #[test]
    fn no_value_panics(index in 0..KEYS.len(), text in "(-?[0-9.e]{1,20}|[ -~]{0,20}|[0-9]{1,3}(\\.[0-9]{1,3}){3}:[0-9]{1,5})") {
        let name = KEYS[index].name.replace('*', "1");
        if let Err(errors) = good().set(&name, &text).check() {
            prop_assert!(errors.to_string().len() > name.len());
        }
    }
}

#[test]
fn edges_may_connect_on_every_interface() {
    let check = |at| {
        good().set("keys.file", "k").set("keys.certificate", "c").set("edge.listen", at).check()
    };
    assert_eq!(check("0.0.0.0:7500").unwrap().edge.listen, "0.0.0.0:7500".parse().ok());
    assert!(check("db:7500").unwrap_err().to_string().contains("expected an IP address"));
}
