# shellcheck shell=bash
# The fixtures of release 0.1.5. write-fixtures.sh runs this file.
# PROGRAMS must hold the examples `payouts`, `router` and `standby_gateway` too.

echo_and_backup 127.0.30.10 backup-6 127.0.30.11

# The snapshot has one name whose session has expired, and the log after it has another.
create names echo 1 127.0.30.12 timing.session_timeout_max_ms=6000
start 0
eventually at 0 status --is-leader
client_files
for count in 2 3; do
  seq "$count" | standby_gateway primary client.toml "desk-$count"
  eventually prints '"sessions":0' at 0 status --json
  [ "$count" -eq 3 ] || at 0 snapshot
done
ask count
at 0 stop
wait
record 0 echo
pack

exchange_sessions 127.0.30.13
dialled_session 127.0.30.14

# Calls that are held after a restore. One decision is in the snapshot, and another in the log after it. No bank listens.
program=payouts
export BANK=127.0.30.15:9106
create payouts '' 1 127.0.30.15
start 0
eventually at 0 status --is-leader
for id in 1 2 3 4; do echo "{\"Pay\": {\"id\": $id, \"account\": $id, \"cents\": 100}}"; done | at 0 send
at 0 stop
wait
at 0 backup --to "$work/unpaid"
rm -rf node-0 hot-0
at 0 recover --from "$work/unpaid" --yes
start 0
eventually prints held at 0 calls list
at 0 calls drop 1
at 0 snapshot
at 0 calls answer 2 '{"Settle":{"id":2,"status":"Paid"}}'
at 0 calls list > expected/calls
ask 2
at 0 stop
wait
at 0 replay --json > expected/node-0.json
pack
