# shellcheck shell=bash
# The fixtures of release 0.1.3. write-fixtures.sh runs this file.
# PROGRAMS must hold `library-client`, built from library-client.rs.in.

# library MODE FROM TO: sends orders with `library-client`.
library() {
  local id
  for ((id = $2; id < $3; id++)); do
    if ((id % 3)); then echo "new buy $((1 + id % 7)) @ $((100 + id % 9)) id $id"; else echo "new sell 9 @ $((104 + id % 9)) id $id"; fi
  done | library-client "$1" client.toml
}

# Three nodes whose log has mixed runs, takeovers and raised limits. Node 0 starts from a state image of version 10,
# node 1 from one of version 9, and node 2 from the first entry.
host=127.0.28.10
limits=(group.book.orders_max=4096 capacity.sessions_max=128 capacity.book.orders_max=8192)
create cluster book 3 $host "${limits[@]}" members.0.output=$host:9105 members.1.output=$host:9115 members.2.output=$host:9125
for node in 0 1 2; do start "$node"; done
eventually at 0 status --is-leader
client_files
library gateway 1 161
library take-over 161 167 > before-snapshots.ticket
for node in 0 1; do at "$node" snapshot; done
at 0 set sessions_max 128
at 0 set book.orders_max 8192
at 0 snapshot
library take-over 167 173 > after-snapshots.ticket
library gateway 173 333
at 0 subscribe --stream market --no-follow --json > expected/market.jsonl
ask 'depth 20'
at 0 stop --cluster
wait
for node in 0 1 2; do record "$node" book; done
quorate-log dump node-2 --json > expected/dump.jsonl
at 0 backup --to "$work/saved"
pack

# The backup of node 0, with the configuration of a new cluster to restore it into.
host=127.0.28.11
create backup-4 book 1 $host "${limits[@]}" members.0.output=$host:9105
mv "$work/saved" backup
[ "$(head -n 1 backup/backup.manifest)" = "quorate backup 4" ]
cp "$work"/cluster/expected/{query,answer,market.jsonl} expected/
quorate-log replay backup --service book --config node-0.toml --json | tail -n 1 > expected/backup.json
pack

# One node with two open sessions: an authenticated one in the snapshot, and an anonymous one in the log after it.
sessions 127.0.28.12

exchange_sessions 127.0.28.13
