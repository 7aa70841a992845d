//! `send` and `query` on a host that has only a client file and its key.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Output;

use crate::group::{Folder, Group, STEADY, err, out, quorate};

#[track_caller]
fn ok(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    out(output)
}

fn client_host(group: &Group, keys: &str) -> Folder {
    let host = Folder::new();
    host.write("client.toml", ok(&group.run(0, "config client", &[])) + "shared_memory = false\n");
    fs::set_permissions(host.write("client.key", keys), Permissions::from_mode(0o600)).unwrap();
    host
}

fn run(host: &Folder, line: &str, input: &str) -> Output {
    let mut command = quorate();
    command.args(line.split(' ')).arg("--client").arg(host.path().join("client.toml"));
    command.stdin(File::open(host.write("input", input)).unwrap()).output().unwrap()
}

#[test]
fn client_file_gives_the_service_and_every_member() {
    let mut group = Group::start(3, "book", STEADY);
    group.lead(1);
    let host = client_host(&group, &ok(&group.run(0, "key clients", &[])));
    group.kill(0);
    ok(&run(&host, "send --timeout 40", "new buy 100 @ 585.33 id 7"));
    assert!(ok(&run(&host, "query --within-ms 0", "best")).contains("585.33"));
    assert_eq!(run(&host, "query --node 0 --wait-ms 0", "best").status.code(), Some(3));
    assert_eq!(run(&host, "send --set keys.file=other", "").status.code(), Some(2));
}

#[test]
fn client_that_signs_with_a_removed_key_learns_the_cause() {
    for flags in [&["--encrypt"][..], &[]] {
        let group = Group::found_with(1, "echo", &[], |init, _| {
            init.args(["--nodes", "1"]).args(flags);
            Vec::new()
        });
        ok(&group.run(0, "key add", &["--client"]));
        // It has the new key too, so it can read the node's answers.
        let keys = fs::read_to_string(group.nodes[0].settings.keys.file.as_ref().unwrap()).unwrap();
        ok(&group.run(0, "key use", &["2", "--client"]));
        ok(&group.run(0, "key remove", &["1", "--client"]));
        let group = group.start_all();
        let host = client_host(&group, &keys);
        for line in ["send --timeout 2", "query"] {
            let output = run(&host, line, "hello");
            assert!(err(&output).contains("key: it was removed"), "{flags:?} {line}: {output:?}");
        }
    }
}
