//! `install` below another root, and the commands that its units run. `tools/package/check` runs them under systemd.

use std::borrow::Cow;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use quorate::Engine;
use quorate::config::ConfigBuilder;
use quorate::service::Echo;

use super::example::{Example, LEDGER, LEDGER_V2};
use crate::group::{CALM, Folder, Group, SMALL, err, out, quorate, quorate_at};
use crate::programs::installed;
use crate::watched::{Watch, Watched};

const DROP_IN: &str = "etc/systemd/system/quorate@node-1.service.d/10-install.conf";
const TIMER: &str = "etc/systemd/system/quorate-backup@node-1.timer";
const BACKUP: &str = "etc/systemd/system/quorate-backup@node-1.service";
const GATEWAY: &str = "etc/systemd/system/quorate-fix@node-1.service";
const CONFIG: &str = "etc/quorate/node-1.toml";

/// The files of a cluster on three hosts, and the root of host 1.
struct Site {
    folder: Folder,
    program: PathBuf,
}

impl Site {
    fn new(program: &Path, set: &[&str]) -> Self {
        let site = Self { folder: Folder::new(), program: program.to_owned() };
        site.folder.write("hosts.csv", "10.0.0.1,7000\n10.0.0.2,7000\n10.0.0.3,7000\n");
        let mut init = site.command(program);
        init.args([
            "init",
            "--members",
            "hosts.csv",
            "--dir",
            "g",
            "--set=node.data_dir=/var/lib/quorate",
        ]);
        succeeds(&init.args(set.iter().map(|pair| format!("--set={pair}"))).output().unwrap());
        site
    }

    fn installed(set: &[&str]) -> Self {
        let site = Self::new(Path::new(env!("CARGO_BIN_EXE_quorate")), set);
        succeeds(&site.install(&["g/node-1.toml"]));
        site
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = quorate_at(program);
        command.current_dir(self.folder.path());
        command
    }

    fn install(&self, args: &[&str]) -> Output {
        self.install_with(&self.program, args)
    }

    fn install_with(&self, program: &Path, args: &[&str]) -> Output {
        self.command(program).args(["install", "--root", "root"]).args(args).output().unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join("root").join(name)
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    fn mode(&self, name: &str) -> u32 {
        self.path(name).metadata().expect(name).mode() & 0o7777
    }

    #[track_caller]
    fn assert_has(&self, name: &str, lines: &[&str]) {
        let text = self.text(name);
        for line in lines {
            assert!(text.lines().any(|found| found == *line), "no {line} in {text}");
        }
    }
}

#[track_caller]
fn succeeds(output: &Output) -> String {
    assert!(output.status.success(), "{}{}", out(output), err(output));
    out(output)
}

#[track_caller]
fn is_refused(output: &Output, text: &str) {
    assert!(
        output.status.code() == Some(2) && err(output).contains(text),
        "{}: {}",
        output.status,
        err(output)
    );
}

#[test]
fn own_program_installs_itself_and_a_new_build_takes_its_place() {
    let site = Site::new(&LEDGER.path(), &[]);
    is_refused(&site.install(&[]), "no node is installed");
    is_refused(
        &site.install_with(Path::new(env!("CARGO_BIN_EXE_quorate")), &["g/node-1.toml"]),
        "\"ledger\"",
    );
    assert!(!site.path("").exists());

    succeeds(&site.install(&["g/node-1.toml"]));
    site.assert_has(
        DROP_IN,
        &[r#"ExecStart="/usr/local/bin/ledger" node --config /etc/quorate/node-1.toml"#],
    );
    site.assert_has("usr/local/lib/systemd/system/quorate@.service", &["User=quorate"]);
    site.assert_has("etc/sysctl.d/60-quorate.conf", &["net.core.rmem_max = 4194304"]);
    let names = [
        "usr/local/bin/ledger",
        "etc/quorate",
        CONFIG,
        "etc/quorate/group.key",
        "etc/quorate/node-1.pem",
        "var/lib/quorate",
    ];
    assert_eq!(names.map(|name| site.mode(name)), [0o755, 0o1770, 0o640, 0o600, 0o600, 0o750]);
    assert_eq!(
        fs::read_dir(site.path("etc/quorate")).unwrap().count(),
        3,
        "no authority, and no other node's files"
    );
    // An earlier release must be able to read the file after a rollback.
    assert_eq!(
        site.text(CONFIG),
        fs::read_to_string(site.folder.path().join("g/node-1.toml")).unwrap()
    );
    for args in [&["g/node-1.toml"][..], &[]] {
        assert!(!succeeds(&site.install(args)).contains("wrote"), "{args:?}");
    }

    let path = site.path("usr/local/bin/ledger");
    assert_eq!(fs::read_link(site.path("usr/local/bin/quorate")).unwrap(), Path::new("ledger"));
    let running = fs::File::open(&path).unwrap();
    is_refused(&site.install_with(&Example("credit").path(), &[]), "\"ledger\"");
    assert_eq!(succeeds(&site.install_with(&LEDGER_V2.path(), &[])).matches("wrote").count(), 2);
    assert!(fs::read(path.with_extension("previous")).unwrap() == fs::read(LEDGER.path()).unwrap());
    assert!(fs::read(&path).unwrap() == fs::read(LEDGER_V2.path()).unwrap());
    assert_ne!(
        path.metadata().unwrap().ino(),
        running.metadata().unwrap().ino(),
        "the old file was overwritten"
    );
}

#[test]
fn stock_program_does_not_take_over_a_node_whose_earlier_files_name_no_service() {
    let site = Site::installed(&[]);
    fs::create_dir(site.path("var/lib/quorate/snapshots")).unwrap();
    fs::write(site.path("var/lib/quorate/snapshots/.service-name"), "ledger\n").unwrap();
    is_refused(&site.install(&[]), "runs service \"ledger\"");
}

#[test]
fn stock_program_does_not_replace_another_program() {
    let site = Site::installed(&[]);
    let text = site.text(DROP_IN).replace("/usr/local/bin/quorate", "/usr/local/bin/ledger");
    fs::write(site.path(DROP_IN), text).unwrap();
    is_refused(&site.install(&[]), "runs /usr/local/bin/ledger");
}

#[test]
fn own_program_drops_no_argument_of_a_unit_that_was_installed_by_hand() {
    let site = Site::new(&LEDGER.path(), &[]);
    fs::create_dir_all(site.path("etc/systemd/system")).unwrap();
    let install = |arguments: &str| {
        let unit = format!("[Service]\nExecStart=/opt/ledger node --config %i.toml{arguments}\n");
        fs::write(site.path("etc/systemd/system/quorate@.service"), unit).unwrap();
        site.install(&["g/node-1.toml"])
    };
    is_refused(&install(" --set capacity.sessions_max=8192"), "capacity.sessions_max=8192");
    assert!(err(&install("")).contains("instead of /opt/ledger"));
    site.assert_has(DROP_IN, &["ExecStart="]);
}

#[test]
fn operators_that_were_issued_before_the_deployment_are_installed() {
    let site = Site::new(Path::new(env!("CARGO_BIN_EXE_quorate")), &[]);
    let issue = ["operator", "issue", "ann", "--role", "view", "--config", "g/node-1.toml"];
    let mut command = site.command(&site.program);
    succeeds(&command.args(issue).arg("--set=node.data_dir=data").output().unwrap());
    succeeds(&site.install(&["g/node-1.toml"]));
    assert!(site.text("etc/quorate/operators").contains("ann view"));
}

#[test]
fn installed_keys_are_never_replaced_by_older_ones() {
    let site = Site::installed(&[]);
    let rotated = site.text("etc/quorate/group.key") + "# rotated\n";
    fs::write(site.path("etc/quorate/group.key"), &rotated).unwrap();
    is_refused(&site.install(&["g/node-2.toml"]), "nothing was changed");
    succeeds(&site.install(&["g/node-1.toml"]));
    for _ in 0..2 {
        succeeds(&site.install(&["--move", "g/node-1.toml"]));
    }
    succeeds(&site.install(&[]));
    assert_eq!(site.text("etc/quorate/group.key"), rotated);
}

#[test]
fn file_of_an_added_member_finds_its_key_file_beside_it() {
    let site =
        Site::new(Path::new(env!("CARGO_BIN_EXE_quorate")), &["keys.file=/etc/quorate/group.key"]);
    succeeds(&site.install(&["g/node-1.toml"]));
    assert_eq!(site.mode("etc/quorate/group.key"), 0o600);
}

#[test]
fn stock_program_keeps_the_command_of_a_unit_that_was_installed_by_hand() {
    let site =
        Site::new(Path::new(env!("CARGO_BIN_EXE_quorate")), &["systemd.backup.dir=/backups"]);
    fs::create_dir_all(site.path("etc/systemd/system")).unwrap();
    let unit = "[Service]\nExecStart=/opt/ledger node\nUser=ledger\nGroup=apps\n";
    fs::write(site.path("etc/systemd/system/quorate@.service"), unit).unwrap();
    succeeds(&site.install(&["g/node-1.toml"]));
    assert!(!site.text(DROP_IN).contains("ExecStart"));
    site.assert_has(BACKUP, &["User=ledger", "Group=apps"]);
}

#[test]
fn unit_reaches_each_directory_of_the_configuration() {
    let site = Site::installed(&[
        "node.data_dir=/srv/fast disk/quorate",
        "retention.archive_dir=/archive/node",
        "node.hot_dir=/run/hot",
    ]);
    let lines = [
        r#"RequiresMountsFor="/srv/fast disk/quorate""#,
        r#"ReadWritePaths="/srv/fast disk/quorate""#,
        r#"ReadWritePaths="-/archive/node""#,
        r#"ExecStartPre=+install -d -m 750 -o quorate -g quorate "/run/hot""#,
    ];
    site.assert_has(DROP_IN, &lines);
    assert!(
        !site.text(DROP_IN).contains("RequiresMountsFor=\"/archive"),
        "a node serves without its archive"
    );
    assert_eq!(
        ["srv/fast disk", "srv/fast disk/quorate", "archive/node"].map(|it| site.mode(it)),
        [0o755, 0o750, 0o750]
    );
}

#[test]
fn configuration_that_cannot_work_under_the_unit_changes_nothing() {
    let mut cases = vec![
        ("node.data_dir=g/node-1", "set it to an absolute path"),
        ("node.data_dir=/home/ann/data", "hides /home"),
        ("node.data_dir=/srv", "a directory of its own"),
        ("retention.archive_dir=/srv/100%", "a path in a unit"),
        ("systemd.backup.dir=/var/lib/quorate/backups", "outside the data directory"),
        ("systemd.fix.listen=0.0.0.0:7300", "no subcommand `fix-gateway`"),
        ("members.1.data=127.0.1.1:7000", "127.0.1.1, which 10.0.0.1 cannot reach"),
    ];
    if installed("systemd-analyze") {
        cases.push(("systemd.backup.schedule=nightly", "calendar event"));
    }
    for (pair, text) in cases {
        let site = Site::new(
            Path::new(env!("CARGO_BIN_EXE_quorate")),
            &["systemd.backup.dir=/backups", pair],
        );
        is_refused(&site.install(&["g/node-1.toml"]), text);
        assert!(!site.path("").exists(), "{pair}");
    }
}

#[test]
fn users_under_access_reach_the_configuration_and_the_socket_but_no_secret() {
    let site = Site::installed(&[]);
    fs::write(site.path("var/lib/quorate/events.jsonl"), "").unwrap();
    fs::write(site.path(CONFIG), site.text(CONFIG) + "\n[access]\nview = \"ann\"\n").unwrap();
    succeeds(&site.install(&[]));
    let names = [
        "etc/quorate",
        CONFIG,
        "var/lib/quorate",
        "etc/quorate/group.key",
        "var/lib/quorate/events.jsonl",
    ];
    assert_eq!(names.map(|name| site.mode(name)), [0o1775, 0o644, 0o751, 0o600, 0o640]);
    site.assert_has(DROP_IN, &["StateDirectoryMode=0751", "UMask=0027"]);
}

#[test]
fn two_nodes_cannot_share_a_data_directory() {
    let site = Site::installed(&[]);
    is_refused(&site.install(&["g/node-2.toml"]), "node-1 uses /var/lib/quorate");
    let text = fs::read_to_string(site.folder.path().join("g/node-2.toml")).unwrap();
    site.folder.write("g/node-2.toml", text.replace("/var/lib/quorate", "/var/lib/quorate/2"));
    is_refused(&site.install(&["g/node-2.toml"]), "node-1 uses /var/lib/quorate");
    site.folder.write("g/node-2.toml", text.replace("/var/lib/quorate", "/var/lib/quorate-2"));
    succeeds(&site.install(&["g/node-2.toml"]));
    fs::write(site.path("etc/quorate/node-2.toml"), text).unwrap();
    is_refused(&site.install(&[]), "node-2 uses /var/lib/quorate");
}

#[test]
fn setting_systemd_user() {
    let site = Site::installed(&["systemd.user=ledger", "systemd.backup.dir=/backups"]);
    site.assert_has(DROP_IN, &["User=ledger", "Group=ledger"]);
    site.assert_has(BACKUP, &["User=ledger"]);
}

#[test]
fn backup_timer_follows_the_configuration() {
    let site = Site::installed(&[
        "systemd.backup.dir=/backups",
        "systemd.backup.schedule=Mon..Fri 18:30",
        "systemd.backup.kept=3",
    ]);
    site.assert_has(TIMER, &["OnCalendar=Mon..Fri 18:30"]);
    let command = r#"ExecStart="/usr/local/bin/quorate" backup --config /etc/quorate/node-1.toml --to "/backups" --keep 3"#;
    site.assert_has(BACKUP, &[command, "ProtectSystem=strict"]);
    assert_eq!(site.mode("backups"), 0o750);

    let text = site.text(CONFIG);
    fs::write(site.path(CONFIG), &text[..text.find("[systemd]").unwrap()]).unwrap();
    succeeds(&site.install(&[]));
    assert!(!site.path(TIMER).exists() && !site.path(BACKUP).exists());
}

#[test]
#[cfg(feature = "fix")]
fn gateway_gets_a_unit_and_its_files() {
    let set = [
        "systemd.fix.listen=0.0.0.0:7300",
        "systemd.fix.metrics=[::]:7301",
        "output.listen=0.0.0.0:7100",
    ];
    let site = Site::new(&Example("exchange").path(), &set);
    let mut client = site.command(&site.program);
    succeeds(
        &client
            .args(["config", "client", "--config", "g/node-1.toml", "--dir", "fix"])
            .output()
            .unwrap(),
    );
    site.folder.write(
        "fix/fix.toml",
        "client = 'client.toml'\ncomp_id = 'VENUE'\ndictionary = 'fix.xml'\n",
    );
    let args = ["g/node-1.toml", "--fix-dir", "fix"];
    is_refused(&site.install(&args), "fix.xml");
    site.folder.write("fix/fix.xml", include_str!("../../../tools/examples/exchange/fix.xml"));
    let (inside, outside) = (site.folder.path().join("fix"), site.folder.path().join("g"));
    for (file, name) in [("fix.toml", "fix.xml"), ("client.toml", "client.key")] {
        let text = fs::read_to_string(inside.join(file)).unwrap();
        fs::copy(inside.join(name), outside.join(name)).unwrap();
        for path in [Path::new("../g").join(name), inside.join(name)] {
            fs::write(inside.join(file), text.replace(name, path.to_str().unwrap())).unwrap();
            is_refused(&site.install(&args), "is not in --fix-dir");
        }
        fs::write(inside.join(file), text).unwrap();
    }
    succeeds(&site.install(&args));
    let command = "ExecStart=\"/usr/local/bin/exchange\" fix-gateway --config /etc/quorate-fix/fix.toml \
                   --listen 0.0.0.0:7300 --metrics [::]:7301 --node 1";
    site.assert_has(GATEWAY, &[command, "User=quorate-fix", "ProtectSystem=strict"]);
    assert_eq!(
        ["etc/quorate-fix", "etc/quorate-fix/client.key"].map(|name| site.mode(name)),
        [0o750, 0o640]
    );
}

#[test]
fn backups_in_a_series_replace_only_their_own_oldest() {
    let mut group = Group::start(1, "echo", &[]);
    let mut other = Group::start(1, "echo", &[]);
    let parent = group.path().join("backups");
    for group in [&mut group, &mut other] {
        let mut caller = group.client("backup");
        group.load(&mut caller, 1, 8);
        caller.close();
        group.stop(0);
    }
    let back_up = |group: &Group, to: &Path, args: &[&str]| {
        succeeds(&group.run(0, "backup", &[&["--to", to.to_str().unwrap()], args].concat()))
    };
    let names = [
        "node-0-20190101T000000Z",
        "node-0-20200101T000000Z",
        "node-0-20210101T000000Z",
        "node-0-monday",
        "node-1-20200101T000000Z",
    ];
    back_up(&other, &parent.join(names[0]), &[]);
    for name in &names[1..] {
        back_up(&group, &parent.join(name), &[]);
    }
    fs::create_dir(parent.join("node-0-20220101T000000Z.partial")).unwrap();

    let said = back_up(&group, &parent, &["--keep", "2"]);
    let left = fs::read_dir(&parent)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let (new, mut old): (Vec<_>, Vec<_>) = left.partition(|name| said.contains(name));
    old.sort();
    assert_eq!((new.len(), old), (1, [0, 2, 3, 4].map(|at| names[at].to_owned()).to_vec()));
}

#[test]
fn backup_of_an_emptied_node_displaces_no_longer_one() {
    let mut group = Group::start(1, "echo", &["node.bootstrap=true"]);
    let parent = group.path().join("backups");
    for commands in [20, 1] {
        let mut caller = group.client("backup");
        group.load(&mut caller, commands, 8);
        caller.close();
        group.stop(0);
        let output = group.run(0, "backup", &["--to", parent.to_str().unwrap(), "--keep", "1"]);
        succeeds(&output);
        assert_eq!(err(&output).contains("more entries than the new backup"), commands == 1);
        fs::remove_dir_all(group.data(0)).unwrap();
        let _ = fs::remove_dir_all(group.hot(0));
        group.start_and_elect();
    }
    assert_eq!(fs::read_dir(parent).unwrap().count(), 2);
}

#[test]
fn one_command_writes_all_files_of_a_client_and_keeps_its_own_keys() {
    let group = Group::start(1, "sequencer", &[]);
    let listen = format!("--set=output.listen={}", group.free_address());
    let dir = group.path().join("client");
    let write = |args: &[&str]| {
        let mut command = quorate();
        command
            .args(["config", "client", "--dir"])
            .arg(&dir)
            .arg("--config")
            .arg(&group.nodes[0].file);
        command.args([&listen, "--set=output.tls=true"]);
        succeeds(&command.args(args).output().unwrap()).lines().count()
    };
    let file = dir.join("client.toml");
    let run = |args: &[&str]| {
        succeeds(&quorate().args(args).arg("--client").arg(&file).output().unwrap())
    };
    assert_eq!(write(&["--identity", "alice"]), 3);
    assert!(!dir.join("client.key").exists());
    assert_eq!(write(&["--anonymous"]), 3);
    assert_eq!(dir.join("client.key").metadata().unwrap().mode() & 0o777, 0o600);
    let input = group.path().join("input");
    fs::write(&input, "hello\n").unwrap();
    run(&["send", "--input", input.to_str().unwrap()]);

    fs::write(&file, fs::read_to_string(&file).unwrap().replace("1408", "900") + "name = 'till'\n")
        .unwrap();
    assert_eq!(write(&["--identity", "alice"]), 3);
    assert_eq!(write(&[]), 3);
    let text = fs::read_to_string(&file).unwrap();
    for part in ["# service: sequencer", "alice.credential", "till", "= 900", "trust.pem"] {
        assert_eq!(text.matches(part).count(), 1, "{part} in {text}");
    }
    // A credential that comes from none of the node's keys is issued again.
    let credential = dir.join("alice.credential");
    let text = fs::read_to_string(&credential).unwrap();
    let secret = text.lines().find(|line| line.starts_with("secret")).unwrap();
    fs::write(credential, text.replace(secret, &format!("secret = '{}'", "1".repeat(64)))).unwrap();
    assert_eq!(write(&["--identity", "alice"]), 4);
    run(&["send", "--input", input.to_str().unwrap()]);
}

#[test]
fn always_slave_mode_is_installed_and_kept_until_the_profile_drops_it() {
    let site = Site::installed(&[]);
    for (profile, has_mode) in [("DELTACONTROL_ALWAYS_SLAVE=YES\n", true), ("", false)] {
        site.folder.write("delta.profile", profile);
        let mut install = site.command(&site.program);
        install.env("DELTA_CONFIG", site.folder.path()).args(["install", "--root", "root"]);
        succeeds(&install.output().unwrap());
        succeeds(&site.install(&[]));
        assert_eq!(
            site.text(DROP_IN).contains("\nEnvironment=DELTACONTROL_ALWAYS_SLAVE=YES\n"),
            has_mode
        );
    }
}

/// Gives the service `echo` a rule that the stock program does not have.
#[derive(Clone, Default)]
struct Shout;

impl Watch<Echo> for Shout {
    fn rewrite(command: &[u8]) -> Cow<'_, [u8]> {
        command.to_ascii_uppercase().into()
    }
}

/// A host whose data directory has `command` as [`Shout`] applied it, and then a snapshot. Also
/// returns that node's file.
fn with_data(command: &[u8]) -> (Site, Group, String) {
    let site = Site::new(Path::new(env!("CARGO_BIN_EXE_quorate")), &[]);
    let group = Group::found(1, "echo", &["node.data_dir=/var/lib/quorate"]);
    let file = &group.nodes[0].file;
    let layers = ConfigBuilder::new()
        .file(file)
        .set("node.data_dir", site.path("var/lib/quorate").to_str().unwrap());
    let layers = layers.set("node.hot_dir", group.hot(0).to_str().unwrap());
    let engine = Engine::node_of(layers).open(Watched::<Echo, Shout>::default()).unwrap();
    group.client("one").call(command);
    engine.snapshot().unwrap();
    drop(engine);
    let file = file.to_str().unwrap().to_owned();
    (site, group, file)
}

#[test]
fn build_with_other_results_is_not_installed_even_just_after_a_snapshot() {
    let (site, _group, file) = with_data(b"quiet");
    let output = site.install(&[&file]);
    assert!(err(&output).contains("replaying entries"), "{}", err(&output));
    assert!(!err(&output).contains("start the previous build"), "{}", err(&output));
    assert_eq!(output.status.code(), Some(1));
    assert!(!site.path("usr").exists());
}

#[test]
fn build_is_not_checked_against_entries_before_the_snapshot_that_rejoin_has_copied() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(NODE_STOPPED, REPLAY_MISMATCH, STATE_DISPUTED, STATE_HASH_MISMATCH);
    let mut group = Group::found(3, "echo", &[SMALL, CALM].concat());
    let engines = [0, 1].map(|node| {
        let layers = ConfigBuilder::new().file(&group.nodes[node].file);
        Engine::node_of(layers).open(Watched::<Echo, Shout>::default()).unwrap()
    });
    group.start_node(2);
    let mut client = group.client("one");
    let entry = client.call(b"quiet").sequence;
    client.close();
    assert!(!group.wait_end(2).success());
    for engine in &engines {
        // A snapshot covers only what is on disk.
        assert!((0..1000).any(|_| engine.snapshot().unwrap().sequence >= entry));
    }
    succeeds(&group.run(2, "rejoin", &["--yes"]));
    group.start_node(2);
    succeeds(&group.run(2, "health", &["--synced", "--wait", "60"]));
    group.stop(2);
    succeeds(&group.run(2, "node", &["--verify"]));
}

#[test]
fn replay_runs_as_the_owner_of_the_data() {
    let (site, _group, file) = with_data(b"quiet");
    let data = site.path("var/lib/quorate");
    let run = |words: &[&str], path: &Path| {
        Command::new(words[0]).args(&words[1..]).arg(path).output().unwrap()
    };
    if !run(&["chown", "-R", "65534:65534"], &data).status.success() {
        return println!("SKIPPED: changing a file's owner needs root");
    }
    succeeds(&run(&["chmod", "-R", "o+X"], site.folder.path()));
    assert!(err(&site.install(&[&file])).contains("replaying entries"));
    // Root could still read it.
    succeeds(&run(&["chmod", "0"], &data));
    let warning = err(&site.install(&[&file]));
    assert!(warning.contains("unchecked") && warning.contains("Permission denied"), "{warning}");
}

#[test]
fn uninstall_frees_the_memory_of_a_node_unless_it_has_crashed_and_keeps_its_data() {
    for (crashes, flags) in [(false, &[][..]), (false, &["--delete-data"]), (true, &[])] {
        let site = Site::new(Path::new(env!("CARGO_BIN_EXE_quorate")), &[]);
        let group = Group::found(1, "echo", &[SMALL, &["node.data_dir=/var/lib/quorate"]].concat());
        let file = group.nodes[0].file.to_str().unwrap();
        // Only the default hot tier is freed.
        fs::write(file, fs::read_to_string(file).unwrap().replace("hot_dir", "# hot_dir")).unwrap();
        succeeds(&site.install(&[file]));
        let local = |words: &[&str]| {
            let mut command = site.command(&site.program);
            command.args(words).args([
                "--config",
                file,
                "--set=node.data_dir=root/var/lib/quorate",
            ]);
            command
        };
        let mut node = local(&["node", "--quiet"]).spawn().unwrap();
        let ready = local(&["health", "--wait", "60"]).output().unwrap();
        if crashes || !local(&["stop"]).output().unwrap().status.success() {
            node.kill().unwrap();
        }
        node.wait().unwrap();
        succeeds(&ready);
        let tier = PathBuf::from(site.text("var/lib/quorate/hot.path").lines().next().unwrap());
        assert!(tier.exists());
        let mut uninstall = site.command(&site.program);
        succeeds(&uninstall.args(["uninstall", "--root", "root"]).args(flags).output().unwrap());
        assert_eq!(fs::remove_dir_all(tier).is_ok(), crashes, "{flags:?}");
    }
}

#[test]
fn uninstall_keeps_data_and_keys_and_makes_room_for_another_cluster() {
    let (site, _group, file) = with_data(b"LOUD");
    let uninstall = |args: &[&str]| {
        site.command(&site.program)
            .args(["uninstall", "--root", "root"])
            .args(args)
            .output()
            .unwrap()
    };
    let has = |name: &str| site.path("var/lib/quorate").join(name).exists();
    succeeds(&site.install(&[&file]));
    is_refused(&site.install(&["g/node-1.toml"]), "first run `uninstall`");
    assert!(succeeds(&uninstall(&["node-7"])).contains("node-7 is not installed"));
    succeeds(&uninstall(&[]));
    succeeds(&uninstall(&[]));
    for emptied in ["usr/local/bin", "usr/local/lib/systemd/system", "etc/systemd/system"] {
        assert_eq!(fs::read_dir(site.path(emptied)).unwrap().count(), 0, "{emptied}");
    }
    assert!(has("node.state"));

    succeeds(&site.install(&["g/node-1.toml"]));
    assert!(!has("node.state") && !has(".set-aside-1"));
    succeeds(&uninstall(&["--delete-data"]));
    assert!(has(".other-cluster-1/node.state"));

    succeeds(&site.install(&["root/etc/quorate/uninstalled-1/node-0.toml"]));
    assert!(has(".set-aside-1/node.state"), "the first cluster must not bootstrap again");
    succeeds(&uninstall(&["--delete-data"]));
    assert!(!has(".set-aside-1"));
}
