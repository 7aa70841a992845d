# shellcheck shell=bash
# The fixtures of release 0.1.6. write-fixtures.sh runs this file.
# PROGRAMS must hold the examples `payouts`, `router`, `standby_gateway` and `test_tickets` too.
# The stored fixtures come from the release's `quorate` and `quorate-log`, and from the examples of commit 3bdf92e1, which differs
# from the release only in its version number. Those examples ran the nodes of `exchange`, `router`, `payouts`, `archive` and `holds`.

echo_and_backup 127.0.31.10 backup-7 127.0.31.11

# named IDENTITY NAME COUNT: sends commands in a named session.
named() {
  { echo "credential_file = \"$1.credential\""; cat client.toml; } > "$1.toml"
  seq "$3" | standby_gateway primary "$1.toml" "$2"
}

send_late() { FAKETIME_DONT_FAKE_MONOTONIC=1 backdated quorate send --max-age 1000 --config node-0.toml "$@"; }

# Both the snapshot and the log after it have the plan of a recovery, raised limits, an expired command, and names that were kept,
# suspended and ended.
create names echo 1 127.0.31.12 capacity.names_max=300000 capacity.events_max=600000
for round in 1 2; do
  start 0
  eventually at 0 status --is-leader
  at 0 stop
  wait
  at 0 backup --to "$work/round-$round"
  rm -rf node-0 hot-0
  at 0 recover --from "$work/round-$round" --yes
  start 0
  eventually at 0 status --is-leader
  client_files
  at 0 set names_max $((round * 10000 + 270000))
  at 0 set events_max $((round * 10000 + 570000))
  echo late | send_late || [ $? -eq 1 ]
  at 0 identity issue "desk-$round"
  for name in kept suspended ended; do named "desk-$round" "$name" $((round + 1)); done
  at 0 identity issue --replace --hold-names "desk-$round"
  at 0 names keep "desk-$round" kept
  at 0 names end "desk-$round" ended
  [ "$round" -eq 2 ] || { at 0 snapshot; at 0 stop; wait; }
done
at 0 set expired_names forget
# A session file whose command has reached no node. Its deadline has passed, whatever the clock of the host that reads it says.
mkfifo "$work/late"
send_late --session late.session --timeout 3 --set transport.shared_memory=false < "$work/late" > "$work/replies" &
client=$!
exec {input}> "$work/late"
echo early >&"$input"
eventually test -s "$work/replies"
ask count
at 0 names list --json > expected/names.json
at 0 stop
wait "${nodes[0]}"
echo late >&"$input"
exec {input}>&-
wait "$client" || [ $? -eq 3 ]
record 0 echo
quorate-log dump node-0 --json > expected/dump.jsonl
pack

# Two main nodes and a tie-breaker, with superseded snapshots. One location's reload is in the snapshots, and another's in the log.
create cluster book 3 127.0.31.16 group.book.orders_max=4096
start 0
start 1
DELTACONTROL_ALWAYS_SLAVE=YES start 2
eventually at 0 status --is-leader
for place in london paris; do
  at 0 cert site $place --to "$work/$place"
  at 0 location reset $place 0123456789012345678901234567890123456789 --defer --reload
  at 0 location show $place --json > "expected/$place.json"
  [ $place = paris ] || for first in 1 11 21 31; do
    orders 0 $first $((first + 10))
    at 0 snapshot
  done
done
has_history() { [ "$(find node-0/history -name '*.qsnap' | wc -l)" -eq 2 ]; }
eventually has_history
ask 'depth 20'
at 0 stop --cluster
wait
for node in 0 1 2; do record "$node" book; done
quorate-log trace node-0 --entry 20 --json | grep -E '"event":"(replayed|applied)"' > expected/trace.jsonl
quorate-log dump node-0 --json > expected/dump.jsonl
pack

exchange_sessions 127.0.31.13
dialled_session 127.0.31.14 at 0 fix reconciled venue
held_calls 127.0.31.15

# An archive that has lost its first segment, and with it the record of the schema.
program=payouts
create archive '' 1 127.0.31.17 retention.size_bytes=131072
export QUORATE_RETENTION_ARCHIVE_DIR=$PWD/archive
start 0
eventually at 0 status --is-leader
for id in 1 2 3; do
  echo "{\"Pay\": {\"id\": $id, \"account\": $id, \"cents\": 100}}" | at 0 send
  for ((line = 0; line < 40; line++)); do printf '%04000d\n' 0; done > "$work/filler"
  quorate send --raw --input "$work/filler" --config node-0.toml > /dev/null 2>&1 || [ $? -eq 1 ]
  at 0 snapshot
done
eventually test -e archive/0000000000020000.qlog
at 0 stop
wait
unset QUORATE_RETENTION_ARCHIVE_DIR
rm -r archive/0000000000000000.qlog node-0
quorate-log dump archive --json | grep Pay > expected/payments.jsonl
pack

# The records of a session that had to wait for its turns. The command 77 takes 30 ms.
program=test_tickets
create holds '' 1 127.0.31.18
start 0 > /dev/null
eventually at 0 status --is-leader
at 0 identity issue alice
for ((line = 0; line < 60; line++)); do echo 77; sleep 0.01; done | at 0 send --credential alice.credential > /dev/null
eventually prints overload quorate-log slow node-0
at 0 stop
wait
quorate-log slow node-0 --json | grep '"cause":"overload"' > expected/holds.jsonl
pack
