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
fn client_file_gives_every_member_and_needs_no_comment() {
    let mut group = Group::start(3, "book", STEADY);
    group.lead(1);
    let host = client_host(&group, &ok(&group.run(0, "key clients", &[])));
    group.kill(0);
    let file = fs::read_to_string(host.path().join("client.toml")).unwrap();
    for (id, comment) in [(7, "# service: book"), (8, ""), (9, "# service: sequencer")] {
        host.write("client.toml", file.replace("# service: book", comment));
        ok(&run(&host, "send --timeout 40", &format!("new buy 100 @ 585.3{id} id {id}")));
        assert!(ok(&run(&host, "query --within-ms 0", "best")).contains(&format!("585.3{id}")));
    }
    assert_eq!(run(&host, "query --node 0 --wait-ms 0", "best").status.code(), Some(3));
    assert_eq!(run(&host, "send --set keys.file=other", "").status.code(), Some(2));
}

#[test]
fn client_that_signs_with_a_removed_key_learns_the_cause() {
    for flags in [&["--encrypt=off"][..], &[]] {
        let group = Group::found_with(1, "echo", &[], |init, _| {
            init.args(["--nodes", "1"]).args(flags);
            Vec::new()
        });
        ok(&group.run(0, "key add", &["--client-key"]));
        // It has the new key too, so it can read the node's answers.
        let keys = fs::read_to_string(group.nodes[0].settings.keys.file.as_ref().unwrap()).unwrap();
        ok(&group.run(0, "key use", &["2", "--client-key"]));
        ok(&group.run(0, "key remove", &["1", "--client-key"]));
        let group = group.start_all();
        let host = client_host(&group, &keys);
        for line in ["send --timeout 2", "query"] {
            let output = run(&host, line, "hello");
            assert!(err(&output).contains("key: it was removed"), "{flags:?} {line}: {output:?}");
        }
    }
}
