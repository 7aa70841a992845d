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
held_calls 127.0.30.15
