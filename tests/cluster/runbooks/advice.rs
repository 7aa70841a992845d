//! Provokes messages that advise a destructive step or a setting, follows them, and checks the result.

use super::Runbook;

const HELPERS: &str = r#"
    down() { quorate stop --config node-2.toml; }
    advises() { refuses "$1" timeout 60 quorate node --config node-2.toml "${@:2}" || { cat refusal; false; }; }
    back() { start 2; settle 2; progress; down; }
"#;

#[test]
fn advice_of_a_refused_start_brings_the_node_back_with_every_command() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(DISK_FAILED, NODE_STOPPED);
    let script = r#"
        down; touch node-2/needs-newer-quorate-feature-level-99
        advises 'keep the file, and use the newer release'
        refuses 'with that release' quorate rejoin --config node-2.toml --yes
        mv node-2/needs-newer-quorate-feature-level-99 node-2/notes.txt
        advises 'move it out of the data directory'; mv node-2/notes.txt .; back

        for copy in 0 4096; do printf garbage | dd of=node-2/node.state bs=1 seek=$((copy + 32)) conv=notrunc; done
        advises 'move the data directory aside'; mv node-2 aside; back

        touch hot; advises 'remove it, or change node.hot_dir' --set "node.hot_dir=$PWD/hot"; rm hot
        quorate node --config node-2.toml --set "node.hot_dir=$PWD/hot" 2> fault & settle 2
        : > "$(head -n 1 node-2/hot.path)/shared.words"; eventually grep 'move node.hot_dir' fault; flock node-2/lock true; back

        touch node-2/.custom-storage; advises 'delete the file .custom-storage'; rm node-2/.custom-storage; back

        touch node-2/notes.txt; refuses 'move that file away' quorate rejoin --config node-2.toml --yes
        mv node-2/notes.txt .; quorate rejoin --config node-2.toml --yes; start 2; settle 2
    "#;
    Runbook::start(3, &[]).shell(HELPERS).shell(script).run();
}

#[test]
fn revocation_on_a_stopped_node_fails_until_its_advice_is_followed() {
    let script = r#"
        own=--set=access.operators=$PWD/own/operators; mkdir -m 700 own
        crash 2; quorate node --config node-2.toml "$own" & settle 2
        quorate operator issue ann --role view --config node-2.toml "$own"
        listed() { [[ $(quorate operator list --config node-0.toml) = *ann* ]]; }
        eventually listed; crash 2
        refuses 'once this node runs' quorate operator revoke ann --config node-2.toml "$own"; listed
        quorate node --config node-2.toml "$own" & eventually eval '! listed'
    "#;
    Runbook::start(3, &[]).shell(script).run();
}

#[test]
fn advice_about_damaged_files_brings_the_node_back_with_every_command() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(CORRUPTION_FOUND, DATA_ROLLED_BACK, REPAIR_FAILED);
    let script = r#"
        empty() { find "$1" -mindepth 1 -delete; }
        rejoin() { quorate rejoin --config node-2.toml --yes; }
        seq -f %01000g 300 | quorate send --config node-0.toml --timeout 60 > /dev/null; settle 2; down

        for remedy in 'rm node-2/snapshots/.awaited-history' 'quorate rejoin --config node-2.toml --yes'; do
          echo garbage > node-2/snapshots/.awaited-history
          advises 'rejoin.*or delete the file'; $remedy; back
        done

        quorate backup --config node-2.toml --to backup
        own=(--set "node.data_dir=$PWD/restored")
        restore() { quorate rejoin --config node-2.toml --from backup --yes "${own[@]}"; }
        restore; rm restored/*[1-9]*.qlog
        advises 'Empty the data directory, and restore' "${own[@]}"; empty restored; restore
        quorate-log verify restored; (($(quorate-log dump restored --kind command | wc -l) > 300))

        rm node-2/0000000000000000.qlog
        # A running peer would repair the log.
        peers="$(< node-0/lock) $(< node-1/lock)"; kill -STOP $peers
        advises 'run .quorate rejoin'; kill -CONT $peers; settle 0 1; rejoin; start 2; settle 2; progress

        # Both sync markers of every segment are lost, and so is an entry.
        crash 2; rm -r "$(head -n 1 node-2/hot.path)"
        for file in node-2/*.qlog; do for at in 1040 1552 4300; do printf garbage | dd of=$file bs=1 seek=$at conv=notrunc status=none; done; done
        refuses 'cannot fix.*quorate rejoin' quorate-log repair node-2 || { cat refusal; false; }
        settle 0 1; rejoin; start 2; settle 2
    "#;
    Runbook::start(3, crate::group::SMALL).shell(HELPERS).shell(script).run();
}

#[test]
fn advised_settings_make_a_refused_command_work() {
    let script = r#"
        again() { quorate stop --config node-0.toml; quorate node --config "$@" & eventually quorate status --config "$@"; }
        grep -v '^certificate' node-0.toml > plain.toml; again plain.toml
        refuses 'set keys.certificate' quorate rotate status --config plain.toml
        again node-0.toml; settle 0; quorate rotate status --config node-0.toml

        grep -v '^file' node-0.toml > keyless.toml
        refuses 'set access.operators' quorate operator list --config keyless.toml
        quorate operator list --config keyless.toml --set "access.operators=$PWD/operators"

        subscribe() { quorate subscribe --stream log --count 1 --timeout 60 --config node-0.toml "$@"; }
        refuses 'set output.listen' subscribe
        again node-0.toml --set "output.listen=$free"; settle 0; subscribe --set "output.listen=$free"

        for id in {101..109}; do printf 'group %d %064d\n' $id $id; done >> group.key
        refuses 'remove the unused ones' quorate key reload --config node-0.toml
        sed -i '/^group 10. /d' group.key; quorate key reload --config node-0.toml
    "#;
    let runbook = Runbook::start(3, &[]);
    let free = format!("free={}", runbook.group.free_address());
    runbook.shell(&free).shell(script).run();
}

#[test]
fn keys_and_certificates_work_on_every_node_or_on_none() {
    let script = r#"
        restart() { for n; do quorate stop --config node-$n.toml; done; start "$@"; }
        finds() { [[ $(quorate doctor --config node-0.toml) = *"set keys.$1 on every node or on none"* ]]; }
        for key in certificate file; do
          sed -i.whole "/^$key =/d" node-2.toml; restart 2; eventually finds $key
          mv node-2.toml.whole node-2.toml; restart 2; settle 0 1 2; if finds $key; then false; fi
        done
        unload
        for key in certificate file; do
          sed -i "/^$key =/d" node-?.toml; restart 0 1 2; settle 0 1 2
        done
        load
    "#;
    Runbook::start(3, &[]).shell(script).run();
}

#[test]
fn commands_that_need_a_leader_work_once_always_slave_is_removed() {
    crate::group::allow_forked_histories();
    let script = r#"
        export QUORATE_CONFIG=node-2.toml; mode=DELTACONTROL_ALWAYS_SLAVE=YES
        again() { quorate stop; env "$@" quorate node & eventually quorate status; }
        again $mode; settle 0 1 2; eventually quorate member priority 1 0
        refuses 'restart it without that first' quorate member priority 0 0
        again; settle 2; eventually quorate member priority 0 0
        unload; settle 2; crash 0 1

        again $mode; eventually refuses 'restart it without that first' quorate recover --yes
        advised() { [[ $(quorate status) = *'restart node 2 without DELTACONTROL_ALWAYS_SLAVE'* ]]; }; eventually advised
        quorate stop; refuses 'remove that setting first' env $mode quorate recover --yes
        start 2; eventually quorate status; eventually quorate recover --yes; settle 2; load
    "#;
    Runbook::start(3, &[]).shell(script).run();
}

#[test]
fn advice_that_ends_old_credentials_leaves_the_new_ones_working() {
    let script = r"
        export QUORATE_CONFIG=node-0.toml
        quorate operator issue ann --role view
        printf '# known: %016x %016x %016x %016x %016x %016x %016x %016x\n' {1..3600} >> operators
        refuses 'stop all nodes, delete their lists' quorate operator issue bob --role view
        quorate stop --cluster; for n in 0 1 2; do flock node-$n/lock true; done
        rm operators; start 0 1 2; settle 0 1 2; quorate operator issue bob --role view
        [[ $(quorate operator list --config node-1.toml) = *bob* && $(< operators) != *ann* ]]

        unload; (umask 077; quorate key clients > old.key); load --set keys.file=old.key; progress
        quorate rotate start --to new
        eventually refuses 'lock them out with --force' quorate rotate finish --wait 0
        quorate rotate finish --force
        refuses . quorate send --set keys.file=old.key --timeout 1 <<< x
        kill $client || true; load --set keys.file=new/client.key
    ";
    Runbook::start(3, &[]).shell(script).run();
}
