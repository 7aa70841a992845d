//! Files that hosts put into a data directory are ignored and left in place.

use std::fs;
use std::path::Path;

use crate::group::{Group, SMALL};
use crate::host_faults::support::{assert_serves, log_tool, succeeded};

const HOST_FILES: [&str; 7] = [
    ".bash_logout",
    ".snapshot/hourly.0/node.state",
    "lost+found/#12",
    "nohup.out",
    "events.jsonl.1",
    "events.jsonl-20260101.gz",
    "snapshots/.nfs0001",
];

fn add_host_files(directory: &Path) {
    for path in HOST_FILES.map(|name| directory.join(name)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "host").unwrap();
    }
}

#[test]
fn host_files_do_not_prevent_start_repair_or_restore() {
    let group = Group::found(1, "echo", SMALL);
    add_host_files(group.data(0));
    let mut group = group.start_all();
    assert_serves(&group);
    group.stop(0);
    log_tool("repair", group.data(0), &[]);
    let backup = group.path().join("backup");
    succeeded(&group.run(0, "backup", &["--to", backup.to_str().unwrap()]));
    fs::remove_dir_all(group.data(0)).unwrap();
    add_host_files(group.data(0));
    succeeded(&group.run(0, "recover", &["--yes", "--from", backup.to_str().unwrap()]));
    let group = group.start_all();
    assert_serves(&group);
    assert!(HOST_FILES.iter().all(|name| group.data(0).join(name).exists()));
}
