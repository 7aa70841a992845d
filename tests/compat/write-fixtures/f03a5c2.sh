# shellcheck shell=bash
# The fixtures of release 0.1.0. write-fixtures.sh runs this file.

# Three voters after one joined and one left, with a location, a changed setting, snapshots and a trimmed log.
create cluster book 3 127.0.27.1 snapshot.interval_bytes=131072 retention.size_bytes=262144
for node in 0 1 2; do start "$node"; done
eventually at 0 status --is-leader
orders 0 1 200
at 0 member add --data 127.0.27.1:9130 --dir .
prepare 3
start 3
eventually at 0 member promote 3
at 0 member remove 2
at 2 stop
wait "${nodes[2]}"
rm -r node-2 node-2.toml node-2.pem
at 0 set start-wait 7s
at 0 location create london --name 'London, 3rd floor' --failover false --secret-file london.secret
at 0 location system create room-1 --location london
at 0 location module create screen --system room-1 --name Display --address 127.0.27.1:9190
for ((first = 200; first < 7200; first += 500)); do orders 0 "$first" $((first + 500)); done
for node in 0 1 3; do at "$node" snapshot && eventually trimmed "$node"; done
orders 0 7200 7250
at 0 members --json > expected/members.json
at 0 location list --json > expected/locations.json
at 0 set --json > expected/settings.json
echo 'depth 20' > expected/query
at 0 send --query --input expected/query > expected/answer
at 0 stop --group
wait
for node in 0 1 3; do record "$node" book; done
at 1 backup --to "$work/saved"
pack

# A backup of that group, with the configuration of a new group to restore it into.
create backup book 1 127.0.27.2
mv "$work/saved" backup
cp ../cluster/expected/{query,answer,locations.json} expected/
quorate-log replay backup --service book --config node-0.toml --json | tail -n 1 > expected/backup.json
pack

# One node with a snapshot and entries after it: `echo` was killed and has lost its hot segments, `sequencer` was stopped.
for single in 'echo 127.0.27.3 KILL' 'sequencer 127.0.27.4 TERM'; do
  read -r service host signal <<< "$single"
  create "$service" "$service" 1 "$host"
  start 0
  eventually at 0 status --is-leader
  seq 1 300 | at 0 send > /dev/null
  at 0 snapshot
  seq 301 400 | at 0 send > /dev/null
  echo state > expected/query
  at 0 send --query --input expected/query > expected/answer
  kill "-$signal" "${nodes[0]}"
  wait
  rm -r hot-0
  record 0 "$service"
  pack
done
