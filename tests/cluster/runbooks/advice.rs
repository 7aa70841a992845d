//! Provokes messages that advise a destructive step or a setting, follows them, and checks the result.

use super::Runbook;

const HELPERS: &str = r#"
    down() { quorate stop --config node-2.toml; }
    advises() { refuses "$1" timeout 60 quorate node --config node-2.toml "${@:2}" || { cat refusal; false; }; }
    back() { start 2; settle 2; progress; down; }
"#;

#[test]
fn advice_of_a_refused_start_brings_the_node_back_with_every_command() {
    let script = r#"
        down; touch node-2/needs-newer-quorate-feature-level-99
        advises 'keep the file, and use the newer release'
        refuses 'with that release' quorate set-aside --config node-2.toml --yes
        mv node-2/needs-newer-quorate-feature-level-99 node-2/notes.txt
        advises 'move it out of the data directory'; mv node-2/notes.txt .; back

        for copy in 0 4096; do printf garbage | dd of=node-2/node.state bs=1 seek=$((copy + 32)) conv=notrunc; done
        advises 'move the data directory aside'; mv node-2 aside; back

        touch hot; advises 'remove it, or change node.hot_dir' --set "node.hot_dir=$PWD/hot"; rm hot
        quorate node --config node-2.toml --set "node.hot_dir=$PWD/hot" & settle 2; down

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
    let script = r#"
        empty() { find "$1" -mindepth 1 -delete; }
        seq -f %01000g 300 | quorate send --config node-0.toml --timeout 60 > /dev/null; settle 2; down

        for remedy in 'rm node-2/snapshots/.awaited-history' 'quorate rejoin --config node-2.toml --yes'; do
          echo garbage > node-2/snapshots/.awaited-history
          advises 'rejoin.*or delete the file'; $remedy; back
        done

        quorate backup --config node-2.toml --to backup
        own=(--set "node.data_dir=$PWD/restored")
        restore() { quorate restore --config node-2.toml --from backup --yes "${own[@]}"; }
        restore; rm restored/*[1-9]*.qlog
        advises 'Empty the data directory, and restore' "${own[@]}"; empty restored; restore
        quorate-log verify restored; (($(quorate-log dump restored --kind command | wc -l) > 300))

        rm node-2/0000000000000000.qlog
        # A running peer would repair the log.
        peers="$(< node-0/lock) $(< node-1/lock)"; kill -STOP $peers
        advises 'empty the data directory'; kill -CONT $peers; empty node-2; start 2; settle 2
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
    "#;
    Runbook::start(3, &[]).shell(script).run();
}
