#!/usr/bin/env bash
# Writes the stored-data fixtures of a release with that release's programs.
#
# Usage: write-fixtures.sh PROGRAMS OUTPUT
#   PROGRAMS  folder with the release's `quorate` and `quorate-log`
#   OUTPUT    new folder for the archives, such as tests/compat/fixtures/f03a5c2
#
# Each archive holds a group's configuration, keys and data directories, and in expected/ what the release reported about them.
# The keys protect nothing. Needs faketime.
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: $0 PROGRAMS OUTPUT" >&2; exit 2; }
PATH=$(realpath "$1"):$PATH
mkdir "$2"
output=$(realpath "$2")
work=$(mktemp -d)
nodes=()
trap 'kill "${nodes[@]}" 2> /dev/null || true; wait; rm -rf "$work"' EXIT

settings=(group.sessions_max=64 group.reply_bytes_total=4194304 group.session_reply_bytes=2097152
  group.command_bytes_max=4096 group.window_bytes=65536 group.segment_bytes=131072 group.state_hash_interval=16
  transport.client_pool_bytes=8388608 timing.leader_timeout_ms=3000 timing.session_timeout_min_ms=6000)

# Certificates are dated back, so that they are valid whatever the clock of the machine that wrote them said.
backdated() { faketime '2025-01-01 00:00:00' "$@"; }

# prepare NODE: keeps the hot segments inside the fixture, and issues a certificate that lasts as long as its authority.
prepare() {
  sed -i "s/^\[node\]$/[node]\nhot_dir = \"hot-$1\"/" "node-$1.toml"
  rm -f "node-$1.pem"
  backdated quorate cert node --config "node-$1.toml" --authority authority.pem --days 7000
}

# create NAME SERVICE NODES HOST [SETTING...]: writes a group's configuration and enters its folder.
create() {
  local name=$1 service=$2 count=$3 host=$4 node setting flags=()
  shift 4
  for setting in "${settings[@]}" "$@"; do flags+=(--set "$setting"); done
  for ((node = 0; node < count; node++)); do echo "$host,$((9100 + 10 * node))"; done > "$work/members"
  backdated quorate init --members "$work/members" --dir "$work/$name" --service "$service" "${flags[@]}"
  cd "$work/$name"
  mkdir expected
  for ((node = 0; node < count; node++)); do prepare "$node"; done
}

start() {
  quorate node --quiet --config "node-$1.toml" &
  nodes[$1]=$!
}

# eventually COMMAND...: repeats it until it succeeds, for up to a minute.
eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" > /dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || { echo "timed out: $*" >&2; exit 1; }
    sleep 0.1
  done
}

at() { quorate "$2" --config "node-$1.toml" "${@:3}"; }

# orders NODE FROM TO: resting orders on both sides, some of which trade.
orders() {
  local id
  for ((id = $2; id < $3; id++)); do
    if ((id % 3)); then echo "new buy $((1 + id % 7)) @ $((100 + id % 9)) id $id"; else echo "new sell 9 @ $((104 + id % 9)) id $id"; fi
  done | at "$1" send > /dev/null
}

# record NODE SERVICE: the state that the stopped node's snapshot and log give.
record() { quorate-log replay "node-$1" --service "$2" --config "node-$1.toml" --json | tail -n 1 > "expected/node-$1.json"; }

pack() {
  rm -rf hot-* node-*/admin.sock
  tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner --file "$output/$(basename "$PWD").tar.gz" -- *
}

trimmed() { [ ! -e "node-$1/0000000000000000.qlog" ]; }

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
