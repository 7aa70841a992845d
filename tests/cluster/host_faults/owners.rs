//! The node runs as an unprivileged user, and the operator runs tools as root.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use crate::group::{Group, SMALL, err, quorate};
use crate::host_faults::support::{Process, assert_serves, log_tool, run, succeeded};

const USER: u32 = 4321;
const GROUP: u32 = 4322;

/// A group of one whose files belong to [`USER`]. `None` if this process cannot change owners.
fn unprivileged_group() -> Option<Group> {
    let group = Group::found(1, "echo", SMALL);
    if chown(group.hot(0).parent().unwrap(), Some(USER), Some(GROUP)).is_err() {
        println!("SKIPPED: changing owners needs root");
        return None;
    }
    run(Command::new("chown").args(["-R", &format!("{USER}:{GROUP}")]).arg(group.path()));
    // The build directory may be closed to other users.
    let (built, reachable) = (env!("CARGO_BIN_EXE_quorate"), group.path().join("quorate"));
    if fs::hard_link(built, &reachable).is_err() {
        run(Command::new("cp").arg(built).arg(reachable));
    }
    Some(group)
}

fn as_user(group: &Group) -> Command {
    let mut command = Command::new(group.path().join("quorate"));
    command.env_clear().uid(USER).gid(GROUP);
    command
}

fn assert_runs_as_user(group: &Group) {
    let mut node = Process::start(group, &mut as_user(group));
    node.wait_until_leader();
    assert_serves(group);
    node.stop();
}

fn create_directory(path: &Path, (user, group, mode): (u32, u32, u32)) {
    fs::create_dir(path).unwrap();
    chown(path, Some(user), Some(group)).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Makes a link as [`USER`] would.
fn link(target: &Path, name: &Path) {
    symlink(target, name).unwrap();
    lchown(name, Some(USER), Some(GROUP)).unwrap();
}

fn access(path: &Path) -> (u32, u32, u32) {
    let found = fs::metadata(path).unwrap();
    (found.uid(), found.gid(), found.mode() & 0o7777)
}

fn assert_user_owns_all_in(directory: &Path) {
    let mut find = Command::new("find");
    find.arg(directory).args(["-mindepth", "1", "!", "-uid", &USER.to_string()]);
    assert_eq!(run(&mut find), "");
}

#[test]
fn node_starts_on_a_root_owned_volume_also_after_root_has_repaired_it() {
    crate::group::allow_errors!(RECOVERY_INTERRUPTED);
    let Some(group) = unprivileged_group() else { return };
    create_directory(group.data(0), (0, GROUP, 0o2775));
    assert_runs_as_user(&group);
    // As after a reboot, the tool has to create the hot tier.
    fs::remove_dir_all(group.hot(0)).unwrap();
    fs::remove_file(group.data(0).join("events.jsonl")).unwrap();
    succeeded(&group.run(0, "recover", &["--overwrite", "--yes"]));
    log_tool("truncate", group.data(0), &["--after", "2", "--below-commit", "--apply"]);
    assert!(group.data(0).join("quarantine").exists());
    assert_user_owns_all_in(group.data(0));
    assert_user_owns_all_in(group.hot(0).parent().unwrap());
    Process::start(&group, &mut as_user(&group)).wait_until_answers();
}

#[test]
fn node_starts_after_root_has_restored_a_backup() {
    let Some(group) = unprivileged_group() else { return };
    assert_runs_as_user(&group);
    let backup = group.path().join("backup");
    create_directory(&backup, (USER, GROUP, 0o750));
    succeeded(&group.run(0, "backup", &["--to", backup.to_str().unwrap()]));
    assert_eq!(access(&backup), (USER, GROUP, 0o750));
    assert_user_owns_all_in(&backup);
    for directory in [Some((USER, GROUP, 0o700)), Some((0, GROUP, 0o775)), None] {
        fs::remove_dir_all(group.data(0)).unwrap();
        // Root does not trust the hot tier of a user who no longer owns the data.
        fs::remove_dir_all(group.hot(0)).unwrap();
        directory.inspect(|access| create_directory(group.data(0), *access));
        succeeded(&group.run(0, "recover", &["--yes", "--from", backup.to_str().unwrap()]));
        assert_runs_as_user(&group);
    }
}

#[test]
fn replaced_key_and_certificate_files_keep_owner_and_mode() {
    let Some(group) = unprivileged_group() else { return };
    let (config, keys) = (&group.nodes[0].file, &group.nodes[0].settings.keys);
    let (key, certificate) = (keys.file.as_ref().unwrap(), keys.certificate.as_ref().unwrap());
    chown(certificate, Some(0), None).unwrap();
    fs::set_permissions(certificate, Permissions::from_mode(0o640)).unwrap();
    run(quorate().args(["key", "add", "--config"]).arg(config));
    let authority = config.with_file_name("authority.pem");
    run(quorate().args(["cert", "node", "--config"]).arg(config).arg("--authority").arg(authority));
    assert_eq!([access(key), access(certificate)], [(USER, GROUP, 0o600), (0, GROUP, 0o640)]);
    assert_runs_as_user(&group);
}

#[test]
fn hot_directory_that_another_user_controls_is_refused() {
    let Some(group) = unprivileged_group() else { return };
    for foreign in [(USER + 7, GROUP, 0o770), (0, 0, 0o777)] {
        create_directory(&group.hot(0), foreign);
        let stderr = group.path().join("stderr");
        let mut command = as_user(&group);
        command.stderr(fs::File::create(&stderr).unwrap());
        assert_eq!(Process::start(&group, &mut command).wait().code(), Some(3));
        assert!(fs::read_to_string(stderr).unwrap().contains("belongs to another user"));
        fs::remove_dir(group.hot(0)).unwrap();
    }
    create_directory(&group.hot(0), (0, GROUP, 0o2770));
    assert_runs_as_user(&group);
}

#[test]
fn root_follows_the_users_link_to_the_data_but_none_to_its_own_files() {
    let Some(group) = unprivileged_group() else { return };
    let [disk, roots, kept] = ["disk", "roots", "kept"].map(|name| group.path().join(name));
    create_directory(&disk, (USER, GROUP, 0o700));
    link(&disk, group.data(0));
    assert_runs_as_user(&group);
    create_directory(&roots, (0, 0, 0o700));
    let file = roots.join("file");
    fs::write(&file, "untouched").unwrap();
    let rebuild = ["recover", "--rebuild-state", "--yes"].as_slice();
    let backup = group.path().join("backup").display().to_string();
    succeeded(&group.run(0, "backup", &["--to", &backup]));
    for (name, target, command) in [
        ("lock", &file, rebuild),
        ("events.jsonl", &file, rebuild),
        (".set-aside-1", &roots.join("empty"), ["recover", "--from", &backup, "--yes"].as_slice()),
    ] {
        fs::create_dir_all(roots.join("empty")).unwrap();
        let path = disk.join(name);
        let existed = fs::rename(&path, &kept).is_ok();
        link(target, &path);
        let refusal = err(&group.run(0, command[0], &command[1..]));
        assert_eq!(fs::read_to_string(&file).unwrap(), "untouched", "{name}");
        assert!(refusal.contains("root does not follow"), "{name}: {refusal}");
        fs::remove_file(&path).unwrap();
        if existed {
            fs::rename(&kept, &path).unwrap();
        }
    }
    succeeded(&group.run(0, rebuild[0], &rebuild[1..]));
}

#[test]
fn root_follows_the_links_of_operators_with_or_without_a_configuration() {
    let Some(group) = unprivileged_group() else { return };
    assert_runs_as_user(&group);
    let at = |name: &str| group.path().join(name).to_str().unwrap().to_owned();
    create_directory(at("disk").as_ref(), (0, 2000, 0o2775));
    create_directory(at("home").as_ref(), (1001, 1001, 0o755));
    for (target, name, owner) in
        [("disk", "home/backups", 1001), ("disk/monday", "disk/latest", 1002)]
    {
        symlink(at(target), at(name)).unwrap();
        lchown(at(name), Some(owner), None).unwrap();
    }
    // As from cron, without the variable that names the caller of `sudo`.
    let as_root = |args: &[&str]| run(quorate().env_remove("SUDO_UID").args(args));
    let config = group.nodes[0].file.to_str().unwrap();
    as_root(&["backup", "--config", config, "--to", &at("home/backups/monday")]);
    as_root(&["log", "verify", &at("home/backups/monday")]);
    as_root(&["log", "dump", &at("home/backups/latest")]);
    as_root(&["recover", "--config", config, "--from", &at("disk/latest"), "--yes"]);
}

#[test]
fn log_tool_distrusts_the_owner_of_the_data_that_it_is_given() {
    let Some(group) = unprivileged_group() else { return };
    assert_runs_as_user(&group);
    let file = group.path().join("roots-file");
    fs::write(&file, "untouched").unwrap();
    let lock = group.data(0).join("lock");
    fs::remove_file(&lock).unwrap();
    link(&file, &lock);
    for hides_state in [false, true] {
        if hides_state {
            fs::remove_file(group.data(0).join("node.state")).unwrap();
        }
        let mut index = quorate();
        index.args(["log", "index", "rebuild", "--apply"]).arg(group.data(0));
        let said = err(&index.output().unwrap());
        assert!(said.contains("root does not follow"), "{said}");
        assert_eq!(fs::read_to_string(&file).unwrap(), "untouched");
    }
}

#[test]
fn root_uses_no_key_socket_or_directory_of_its_own_that_the_nodes_user_names() {
    let Some(group) = unprivileged_group() else { return };
    assert_runs_as_user(&group);
    let settings = &group.nodes[0].settings;
    let refuses = |why: &str, command: &[&str]| {
        let said = err(&group.run(0, command[0], &command[1..]));
        assert!(said.contains(why), "{command:?}: {said}");
    };
    // As `/etc/quorate`, in which the user can create any name.
    let roots = group.path().join("roots");
    create_directory(&roots, (0, GROUP, 0o1770));

    let keys = group.nodes[0].file.with_file_name("group.key");
    let secret = roots.join("secret");
    fs::rename(&keys, &secret).unwrap();
    chown(&secret, Some(0), Some(GROUP)).unwrap();
    link(&secret, &keys);
    let export = || {
        quorate().args(["key", "clients", "--config"]).arg(&group.nodes[0].file).output().unwrap()
    };
    assert!(err(&export()).contains("root does not follow"));
    fs::set_permissions(&secret, Permissions::from_mode(0o640)).unwrap();
    succeeded(&export());

    drop(UnixListener::bind(roots.join("socket")).unwrap());
    link(&roots.join("socket"), &settings.node.admin_socket);
    refuses("root does not follow", &["snapshot"]);

    let data = group.data(0).canonicalize().unwrap();
    fs::write(data.join("hot.path"), format!("{}\n{}\n", roots.display(), data.display())).unwrap();
    let said = err(&quorate().args(["log", "counters"]).arg(&data).output().unwrap());
    assert!(said.contains("does not belong to the node's user"), "{said}");

    fs::write(roots.join("node.state"), "").unwrap();
    fs::write(data.join("set-aside.unfinished"), "").unwrap();
    link(&roots, &data.join(".set-aside-1"));
    refuses("root does not follow", &["recover", "--from", "backup", "--yes"]);
}

#[test]
fn install_ignores_a_configuration_that_the_nodes_user_has_left() {
    let Some(group) = unprivileged_group() else { return };
    let shared = group.path().join("etc/quorate");
    fs::create_dir(group.path().join("etc")).unwrap();
    create_directory(&shared, (0, GROUP, 0o1770));
    let file = shared.join("node-9.toml");
    fs::write(&file, "wrong = 1").unwrap();
    for (owner, is_read) in [(USER, false), (0, true)] {
        chown(&file, Some(owner), None).unwrap();
        let said = err(&quorate().args(["install", "--root"]).arg(group.path()).output().unwrap());
        assert_eq!([said.contains("wrong"), !said.contains("ignoring")], [is_read; 2], "{said}");
    }
}
