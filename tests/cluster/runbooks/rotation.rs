//! Rotations that meet a lost host, an old key file, a change of mind, or a failure of TLS.

use std::fs;

use super::Runbook;
use crate::group::{err, out, quorate};
use crate::location::Location;

const KEYS: &str = "how-to/keys-and-certificates.md";

/// A cluster at the newest feature level, whose node 2 has its own key file, as on another host.
fn with_own_key_file() -> Runbook {
    Runbook::start(3, &[]).shell(
        "export QUORATE_CONFIG=node-0.toml; cp group.key first.key
        eventually quorate upgrade finalize
        crash 2; cp group.key own.key; sed -i s/group.key/own.key/ node-2.toml; start 2; settle 0 1 2
        # says PATTERN COMMAND…: the command succeeds, and its output matches.
        says() { \"${@:2}\" > said 2>&1 && grep -e \"$1\" said; }",
    )
}

#[test]
fn no_key_of_a_removed_member_outlasts_a_finished_rotation() {
    with_own_key_file()
        .shell(
            "says 'drew new group and client keys' quorate rotate start --to routine
            says 'drew no new keys' quorate rotate start --to routine
            crash 2; mv own.key lost.key; eventually quorate member remove 2
            eventually refuses 'removed node 2 may hold' quorate rotate finish --force --wait 0
            says 'identity keys, because the removed node 2' quorate rotate start --identity --to urgent
            says 'drew no new keys' quorate rotate start --to urgent
            unload; load --set keys.file=urgent/client.key; progress
            quorate rotate finish
            absent lost.key group.key; absent first.key group.key
            says 'No key rotation' quorate rotate status; [[ $(< said) != *removed* ]]",
        )
        .run();
}

#[test]
fn rotation_after_a_removal_keeps_the_identity_key_and_names_who_holds_it() {
    with_own_key_file()
        .shell(
            "quorate identity issue alice; crash 2; eventually quorate member remove 2
            held='removed node 2 may hold the identity key.*rotate start --identity'
            says 'drew new group and client keys' quorate rotate start --to new-files; grep \"$held\" said
            unload; load --set keys.file=new-files/client.key; progress
            says \"$held\" quorate rotate finish; says \"$held\" quorate rotate status
            quorate send --credential alice.credential --timeout 60 <<< x
            says 'drew new group, client and identity keys' quorate rotate start --identity --to last
            eventually says 'credential of alice' quorate rotate status
            [[ $(< said) != *removed* ]]",
        )
        .run();
}

#[test]
fn lost_host_gets_no_keys_when_its_id_is_used_again() {
    with_own_key_file()
        .shell(
            r#"address() { sed -n "s/^$1 = \"\(.*\)\"/\1/p" node-2.toml | tail -n 1; }
            crash 2; cp node-2.pem lost.pem; eventually quorate member remove 2
            eventually quorate member add --number 2 --again --data "$(address data)" --control "$(address control)"
            quorate cert node --config node-2.toml --authority authority.pem
            cp group.key own.key; start 2; settle 2
            quorate rotate start --to new-files
            unload; load --set keys.file=new-files/client.key; progress
            # The lost host takes the new one's place, and meets members that have just started.
            crash 2; mv own.key new.key; mv node-2.pem new.pem; cp first.key own.key; cp lost.pem node-2.pem
            start 2; crash 1; start 1; settle 0 1
            eventually says 'key file of node 2 lacks' quorate rotate status
            refuses 'key file of node' quorate rotate finish --wait 3
            head -n 2 own.key | cmp - <(head -n 2 first.key)
            # Nor does it help to come without data.
            crash 2; rm -r "$(head -n 1 node-2/hot.path)" node-2; start 2
            eventually says 'key file of node 2 lacks' quorate rotate status
            sleep 2; head -n 2 own.key | cmp - <(head -n 2 first.key)
            crash 2; mv new.key own.key; mv new.pem node-2.pem; start 2; settle 2
            quorate rotate finish"#,
        )
        .run();
}

#[test]
fn rotation_starts_again_and_is_aborted_under_load() {
    with_own_key_file()
        .shell("quorate identity issue alice; quorate rotate start --to new-files; cp own.key lost.key")
        .follow(KEYS, "Start again or abort")
        .replace("quorate rotate abort", "absent lost.key <(head -n 1 new-files/client.key); quorate rotate abort")
        .shell("progress; cmp group.key own.key; cmp <(tail -n +2 first.key) <(tail -n +2 own.key)")
        .shell("quorate send --credential alice.credential --timeout 60 <<< x")
        .run();
}

#[test]
fn node_with_an_old_key_file_gets_the_new_one() {
    with_own_key_file()
        .shell(
            "put_back() { crash 2; cp first.key own.key; start 2; settle 0 1 2; eventually cmp group.key own.key; }
            # A member that has not heard the node's last step may offer it the rotation before it asks for the file.
            quorate rotate start --to new-files; put_back
            unload; load --set keys.file=new-files/client.key; progress
            quorate rotate finish; put_back; reports 2 Q-1343; head -n 2 first.key > old.key; absent old.key own.key
            # A rebuilt host has no data either.
            crash 2; rm -r \"$(head -n 1 node-2/hot.path)\" node-2; cp first.key own.key
            start 2; settle 2; cmp group.key own.key",
        )
        .run();
}

#[test]
fn member_with_a_rejected_certificate_is_reported_as_a_tls_failure() {
    with_own_key_file()
        .shell(
            "quorate cert authority --to new.pem
            quorate cert node --authority new.pem --config node-2.toml
            quorate key reload --config node-2.toml
            eventually says 'TLS between nodes 0 and 2 fails.*certificate' quorate rotate status",
        )
        .run();
}

#[test]
fn new_authority_waits_for_an_edge_until_it_has_the_new_trust_file() {
    let mut site = Location::start(1);
    site.create_london();
    site.start_edge(quorate());
    site.until_edge_prints("connected: node 0");
    let path = |name: &str| site.group.path().join(name).to_str().unwrap().to_owned();
    let run = |command: &str, args: &[&str]| {
        let output = site.group.run(0, command, args);
        (output.status.success(), out(&output) + &err(&output))
    };
    let authority = path("new.pem");
    assert!(run("cert authority", &["--to", &authority]).0);
    assert!(run("rotate start", &["--authority", &authority, "--to", &path("new")]).0);
    assert!(run("rotate status", &[]).1.contains("edge of london"));
    let (is_done, said) = run("rotate finish", &["--authority", &authority, "--wait", "0"]);
    assert!(!is_done && said.contains("edge of london"), "{said}");

    fs::rename(path("new/trust.pem"), path("london/trust.pem")).unwrap();
    let (is_done, said) = run("rotate finish", &["--authority", &authority]);
    assert!(is_done, "{said}");

    // The other advice goes on without the edge.
    let authority = path("newer.pem");
    assert!(run("cert authority", &["--to", &authority]).0);
    assert!(run("rotate start", &["--authority", &authority, "--to", &path("newer")]).0);
    let (is_done, said) = run("rotate finish", &["--authority", &authority, "--wait", "0"]);
    assert!(!is_done && said.contains("go on with --force"), "{said}");
    let (is_done, said) = run("rotate finish", &["--authority", &authority, "--force"]);
    assert!(is_done, "{said}");
}
