//! Provokes messages that advise a destructive step or a setting, follows them, and checks the result.

use super::Runbook;

#[test]
fn advice_of_a_refused_start_brings_the_node_back_with_every_command() {
    let script = r#"
        down() { quorate stop --config node-2.toml; }
        advises() { refuses "$1" timeout 60 quorate node --config node-2.toml "${@:2}" || { cat refusal; false; }; }
        back() { start 2; settle 2; progress; down; }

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
    Runbook::start(3, &[]).shell(script).run();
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
