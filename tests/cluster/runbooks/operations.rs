//! Rotation, replacement, backups, quorum loss, limits and upgrades.

use super::Runbook;
use crate::group::SMALL;

const BACKUP: &str = "how-to/back-up-and-restore.md";
const KEYS: &str = "how-to/keys-and-certificates.md";
const KEYS_BY_HAND: &str = "concepts/security.md";
const LIMITS: &str = "how-to/raise-a-limit.md";
const RECOVER: &str = "how-to/recover.md";

#[test]
fn everything_rotates_from_one_host_through_crashes() {
    const START: &str = "quorate rotate start --authority new.pem --identity --to new-files";
    const FINISH: &str = "quorate rotate finish --authority new.pem";
    let start = format!(
        "chmod 400 group.key; refuses 'group.key is read-only' {START}; chmod 600 group.key
        # Node 2 is down, and has its own key file, as on another host.
        crash 2; cp group.key linked; ln -s linked/group.key own.key; sed -i s/group.key/own.key/ node-2.toml
        eventually refuses 'node 2 does not answer' {START} --wait 1
        progress; cmp own.key old.key; crash 0; start 0 2
        # No command runs, and the nodes go on.
        eventually grep 'rotate: waiting' own.key; settle 0 1 2; progress
        {START}
        quorate rotate status | grep 'several authorities'
        eventually refuses 'session [0-9].*credential of alice' {FINISH} --wait 1"
    );
    let finish = format!(
        "unload; load --set keys.file=new-files/client.key --credential alice.credential; progress
        {FINISH} & rotation=$!
        eventually grep -q 'certificate install' node-1/events.jsonl
        kill $rotation || true; wait $rotation || true; crash 1; start 1; settle 1
        {FINISH}"
    );
    Runbook::start(3, &[])
        .shell("export QUORATE_CONFIG=node-0.toml; quorate identity issue alice risk")
        .shell("cp group.key old.key; cat node-?.pem authority.pem > old.pem")
        .shell("mkdir linked; cp node-1.pem linked; ln -s linked/node-1.pem link; mv link node-1.pem")
        .follow(KEYS, "Rotate everything")
        .replace(FINISH, &finish)
        .replace(START, &start)
        .shell("progress; cmp group.key own.key; [ $(wc -l < group.key) = 4 ]")
        .shell("[ -L own.key ]; [ -L node-1.pem ]")
        .shell("absent old.key group.key; absent old.pem node-?.pem")
        .shell("absent group.key node-?/events.jsonl <(quorate status --json) <(quorate rotate status --json)")
        .shell("refuses . quorate send --set keys.file=old.key --timeout 1 <<< x")
        .run();
}

#[test]
fn keys_and_the_authority_rotate_and_all_nodes_restart() {
    Runbook::start(3, &[])
        .shell("cp group.key old.key")
        .follow(KEYS_BY_HAND, "Rotate keys")
        .replace(
            "# Restart every client with client.key.",
            "unload; load --set keys.file=client.key; progress",
        )
        .shell("progress; if echo x | quorate send --set keys.file=old.key --timeout 1; then false; fi")
        .follow(KEYS_BY_HAND, "Replace the authority")
        .shell("export QUORATE_CONFIG=node-0.toml")
        .follow("how-to/restart.md", "Restart every node")
        // A follower forwards this over TLS.
        .shell("settle 0 1 2; for n in 0 1 2; do quorate member priority $n high --config node-$n.toml; done")
        .run();
}

#[test]
fn limit_on_sessions_rises_under_load() {
    // The load has the only session. A busy host must not cause elections between the restarts.
    Runbook::start(3, &["group.sessions_max=1", "timing.leader_timeout_ms=3000"])
        .shell("quorate snapshot --config node-1.toml")
        .shell(r"for n in 0 1 2; do printf '\n[capacity]\nsessions_max = 8192\n' >> node-$n.toml; done")
        .shell("export QUORATE_CONFIG=node-0.toml; quorate restart --cluster --keep-limits")
        .shell("if echo x | quorate send --timeout 1; then false; fi")
        .follow(LIMITS, "Raise the limit")
        .shell("for n in 0 1 2; do if quorate status --is-leader --config node-$n.toml; then last=$n; fi; done")
        .shell("crash ${last:-0}; progress; echo x | quorate send --timeout 60; start ${last:-0}")
        .shell("settle 0 1 2; quorate snapshot --config node-1.toml")
        .shell("has_limit() { [[ $(quorate status --config node-$1.toml) = *'limit_sessions_max 8192 '* ]]; }")
        .shell("for n in 0 1 2; do eventually has_limit $n; done")
        .run();
}

#[test]
fn dead_member_is_replaced() {
    let runbook = Runbook::start(3, &[]);
    let address = runbook.group.free_address();
    runbook
        .shell("crash 2; progress; quorate member remove 2 --config node-0.toml")
        .follow("how-to/change-members.md", "Add a member")
        .replace("10.0.0.4:7000", &format!("{address} --config node-0.toml"))
        .replace(
            "sudo ./exchange install --move node-3.toml",
            "quorate node --config node-3.toml &",
        )
        .replace("--wait 1h", "--wait 1h --config node-3.toml")
        .replace("promote 3", "promote 3 --config node-0.toml")
        // The quorum now needs the new member.
        .shell("crash 1")
        .run();
}

#[test]
fn backup_restores_a_node_and_then_a_whole_cluster() {
    crate::group::allow_forked_histories();
    let runbook = Runbook::start(3, &["group.sessions_max=77"]);
    let address = runbook.group.free_address();
    let port = address.rsplit(':').next().unwrap();
    runbook
        .shell("cp acknowledged backed-up; progress; quorate snapshot --config node-1.toml")
        .follow(BACKUP, "Back up")
        .shell("quorate stop --config node-1.toml; rm -r node-1/*")
        .follow(RECOVER, "Rejoin from a backup")
        .shell("start 1; settle 1; finish; crash 0 1 2; cp backed-up acknowledged")
        .shell("export QUORATE_TIMING_LEADER_TIMEOUT_MS=800 QUORATE_TIMING_SESSION_TIMEOUT_MIN_MS=60000")
        .follow(RECOVER, "Start a new cluster from a backup")
        .replace("quorate recover", "quorate recover --yes")
        .replace("/backups/", "")
        .replace("--dir new", &format!("--dir new --base-port {port}"))
        .shell("cd new; start 0 1 2; settle 0 1 2; load")
        .run();
}

/// Makes node 1 archive and delete its log until the backup's last segment is only in the archive.
const FILL_ARCHIVE: &str = r"
quorate stop --config node-1.toml; flock --timeout 60 node-1/lock true
quorate node --config node-1.toml --set retention.archive_dir=$PWD/archive/node-1 \
  --set retention.size_bytes=131072 --set retention.member_bytes=131072 &
settle 1
archived() {
  seq -f %04000.0f 40 | quorate send --config node-0.toml --timeout 60 > /dev/null
  quorate snapshot --config node-1.toml
  [ -e archive/node-1/0000000000020000.qlog ]
}
eventually archived";

/// Kills a slow restore, which leaves the old data in place.
const INTERRUPT_RESTORE: &str = r"
quorate recover --config node-1.toml --from /backups/monday --archive archive/node-1 \
  --yes --bytes-per-second 65536 &
eventually test -e node-1/.restoring/0000000000000000.qlog
kill -KILL $!; wait $! || true
quorate-log verify node-1";

#[test]
fn bad_command_is_undone() {
    crate::group::allow_forked_histories();
    Runbook::start(3, SMALL)
        .follow(BACKUP, "Back up")
        .shell(FILL_ARCHIVE)
        .shell("progress; cp acknowledged good; progress")
        .shell("echo bad-command | quorate send --config node-0.toml --timeout 60; progress")
        .shell(
            "entry() { quorate-log grep $1 bad-command --json | grep -oP '\"sequence\":\\K\\d+'; }",
        )
        .shell("eventually entry node-1; point=$(($(entry node-1) - 1))")
        .shell("state() { quorate replay --config node-1.toml --to $point | grep state_hash; }")
        .shell("eventually state; before=$(state)")
        .follow(RECOVER, "Find the entry")
        .shell("abandon; mv good acknowledged")
        .follow(RECOVER, "Stop the cluster")
        .shell("wait")
        .shell(INTERRUPT_RESTORE)
        .follow(RECOVER, "Recover one node")
        .shell("start 1 0 2")
        .follow(RECOVER, "Start the cluster")
        .replace("--to-entry", "--yes --to-entry")
        .replace("41217", "$point")
        .replace("/backups/", "")
        .replace(" /archive/", " archive/")
        .shell("[ \"$(state)\" = \"$before\" ]; load; progress")
        .shell("for n in 0 1 2; do if entry node-$n; then false; fi; done")
        .run();
}

#[test]
fn survivor_continues_and_the_others_return() {
    crate::group::allow_forked_histories();
    Runbook::start(3, &[])
        .shell("unload; quorate stop --cluster --config node-0.toml; wait")
        .shell("start 2; load; eventually quorate health --alive --config node-2.toml")
        .follow(RECOVER, "Force a new cluster")
        .replace("quorate recover", "quorate recover --yes")
        .shell("progress; start 0 1")
        .follow(RECOVER, "Bring the other nodes back")
        .shell("settle 0 1; crash 2")
        .run();
}

/// Node 2 continues alone, and node 0 returns with other acknowledged commands, listed in `lost`.
fn two_histories() -> Runbook {
    Runbook::start(3, &[])
        .shell("crash 2; progress; finish; crash 0 1; mv acknowledged lost")
        .follow(RECOVER, "Force a new cluster")
        .shell("start 2; load; progress; start 0; reports 0 Q-1182")
}

#[test]
fn diverged_node_adopts_the_history_of_the_cluster() {
    crate::group::allow_forked_histories();
    two_histories()
        .follow(RECOVER, "Rejoin a node")
        .replace("quorate rejoin", "quorate rejoin --yes")
        .replace("quorate recover", "quorate recover --yes")
        .shell("settle 0")
        .run();
}

#[test]
fn cluster_adopts_the_history_of_a_diverged_node() {
    crate::group::allow_forked_histories();
    two_histories()
        .follow(RECOVER, "Keep the node's history")
        .replace("quorate recover", "quorate recover --yes")
        .shell("start 0; abandon; mv lost acknowledged; settle 0; load")
        .run();
}

#[test]
#[should_panic(expected = "FAILED")]
fn missing_command_is_noticed() {
    Runbook::start(1, &[]).shell("finish; echo load-0-0. >> acknowledged; holds 0; load").run();
}
