//! New builds that fail, serve and are taken back. `tools/package/check` does the same under systemd.

use super::Runbook;

/// Installs node 2 below another root. `unit` starts it as systemd would.
const INSTALLED: &str = r#"
    crash 2; mkdir files; cp -p node-2.* group.key files; first=$(type -P quorate)
    sed -i 's,^data_dir.*,data_dir = "/var/lib/quorate",' files/node-2.toml
    quorate install --root root files/node-2.toml
    program=$PWD/root/usr/local/bin/quorate builds=$PWD/root/var/lib/quorate/.builds-node-2
    launch() {
      command=$(sed -n 's/^ExecStart=//; T; s/\$\$/$/g; s,/\(etc\|var\|usr\)/,'"$PWD"'/root&,g; p' root/etc/systemd/system/*/11-*)
      QUORATE_NODE_DATA_DIR=$PWD/node-2 sh -c "$command" &
    }
    unit() { launch; settle 2; }
    runs() { cmp "$1" "/proc/$(< node-2/lock)/exe"; }
    stage() { rm "$program"; printf '#!/bin/sh\n%s\nexec %s "$@"\n' "$1" "$first" > "$program"; chmod +x "$program"; }
    down() { pid=$(< node-2/lock); quorate stop --config node-2.toml; eventually test ! -e "/proc/$pid/exe"; }
    reboot() { down; echo an earlier boot > "$builds/boot"; rm -r root/run; }
    restart() { quorate restart --config node-2.toml "$@"; }
    unit; eventually test -e "$builds/serving/quorate"
"#;

#[test]
fn build_replaces_another_only_after_it_has_served() {
    let script = r#"
        stage 'case $* in *--verify*) echo other results; exit 1;; esac'
        refuses 'replay of the recent log failed.*other results' restart
        down; unit; runs "$first"

        stage 'case $* in "node --config"*) exit 9;; esac'
        { eventually test ! -e "/proc/$(< node-2/lock)/exe"; unit; } &
        refuses 'did not restart.*runs the last one that served' restart
        settle 2

        # This build hangs, and only shortens its deadline.
        stage 'case $* in "node --config"*) exec perl -e "alarm 1 if alarm 0; sleep 60";; esac'
        down; launch; wait $! || signal=$(kill -l $?); [ "$signal" = ALRM ]; unit 2> said; grep 'hung at its start' said
    "#;
    Runbook::start(3, &[]).shell(INSTALLED).shell(script).run();
}

#[test]
fn staged_build_waits_for_a_restart_and_can_be_taken_back() {
    let script = r#"
        eventually grep -q serving "$builds/boot"
        { cat "$first"; echo second; } > second; chmod +x second; ./second install --root root
        crash 2; unit; runs "$first"
        reboot; unit; runs "$first"
        restart; runs second; cmp second "$builds/serving/quorate"
        restart --roll-back; runs "$first"
        restart --roll-back; restart; down; unit; runs "$first"
        ./second install --root root; down; unit; runs second
        eventually cmp second "$builds/serving/quorate"
        reboot; quorate install --root root; unit; runs "$first"
        eventually cmp "$first" "$builds/serving/quorate"
        ./second install --root root; restart; quorate install --root root; restart --roll-back; runs "$first"
    "#;
    Runbook::start(3, &[]).shell(INSTALLED).shell(script).run();
}

#[test]
fn new_build_leads_first_and_goes_back_while_its_node_is_down() {
    let script = r#"
        shows() { [[ $(quorate status --cluster --config node-0.toml) = *"$1"* ]]; }
        back() { quorate restart --roll-back --config root/etc/quorate/node-2.toml --set node.data_dir=$PWD/node-2; }
        { cat "$first"; echo second; } > second; chmod +x second; ./second install --root root
        eventually shows '(staged '
        restart --cluster > said; grep -m 1 ^restarting said | grep 'node 2'; grep 'node 2 has led with the new build' said
        # As with a new disk, only root has kept the earlier build.
        crash 2; rm -r "$builds/previous"; back; back; unit; runs "$first"
        eventually shows '(declined '
        ./second install --root root 2> said; grep 'staged again' said
        # The build that was rolled back must not become the one to put back.
        echo third >> second; ./second install --root root
        for _ in 1 2; do quorate install --root root --roll-back; cmp "$first" "$program"; done
        restart --roll-back --keep-results 2> said; grep 'keeps build' said; runs "$first"
    "#;
    Runbook::start(3, &[]).shell(INSTALLED).shell(script).run();
}

#[test]
fn nodes_with_different_snapshots_compute_results_again_from_the_same_state() {
    let script = r#"
        rebuild() { quorate recover --rebuild-state --yes --config "node-$1.toml" --from-entry "$2"; }
        unload; quorate snapshot --config node-0.toml
        # These arrive in packed runs, inside which no snapshot can be.
        seq 2000 | quorate send --config node-0.toml > /dev/null
        quorate snapshot --config node-1.toml; quorate stop --cluster --config node-0.toml
        for n in 0 1 2; do flock --timeout 60 "node-$n/lock" true; done
        end=$(quorate replay --config node-0.toml | awk '/^sequence/ { print $2 }')
        refuses 'cannot compute the state before' rebuild 0 $((end + 2))
        for n in 0 1 2; do rebuild $n $((end - 1000)) | grep kept > "kept-$n"; cmp kept-0 "kept-$n"; done
        kept=$(sed -n 's/.*the state at entry //p' kept-0); ((kept < end - 1000 && kept > end - 1300))
        quorate replay --config node-1.toml > said; grep -x "from_snapshot $kept" said
        start 0 1 2; settle 0 1 2

        # A node that cannot compute that state takes a backup's, even if its own snapshot is newer.
        quorate backup --config node-0.toml --to backup
        seq 10 | quorate send --config node-0.toml > /dev/null; settle 2
        quorate snapshot --config node-2.toml; quorate stop --config node-2.toml; flock --timeout 60 node-2/lock true
        snapshot() { quorate replay --config node-2.toml | awk '/^from_snapshot/ { print $2 }'; }
        own=$(snapshot)
        quorate rejoin --from backup --yes --config node-2.toml
        taken=$(snapshot); ((taken >= kept && taken < own))
        start 2; settle 2; load
    "#;
    Runbook::start(3, &[]).shell(script).run();
}

#[test]
fn restart_gives_the_reason_of_a_node_that_stays_down() {
    let script = "
        for asked in '--cluster --config node-0.toml' '--config node-1.toml'; do
          touch node-1/notes.txt
          refuses 'node 1 did not restart.*notes.txt' quorate restart --wait 60 $asked
          rm node-1/notes.txt; start 1; settle 0 1 2
        done";
    Runbook::start(3, &[]).shell(script).run();
}
