#!/usr/bin/env bash
# Writes the stored-data fixtures of a release with that release's programs.
#
# Usage: write-fixtures.sh RELEASE PROGRAMS OUTPUT
#   RELEASE   the release's commit; write-fixtures/RELEASE.sh describes its fixtures
#   PROGRAMS  folder with the release's `quorate` and `quorate-log`, from 64d6fc3b on its example `ledger`,
#             and from d5a20ae4 on its example `exchange` with the feature `fix`; a recipe may name further programs
#   OUTPUT    new folder for the archives, such as tests/compat/fixtures/f03a5c2
#
# Each archive holds a group's configuration, keys and data directories, and in expected/ what the release reported about them.
# The keys protect nothing. Needs faketime and python3.
set -euo pipefail
[ $# -eq 3 ] || { echo "usage: $0 RELEASE PROGRAMS OUTPUT" >&2; exit 2; }
recipe=$(realpath -e "$(dirname "$0")/write-fixtures/$1.sh")
compat=$(realpath "$(dirname "$0")")
PATH=$(realpath "$2"):$PATH
mkdir "$3"
output=$(realpath "$3")
work=$(mktemp -d)
nodes=()
# The program that creates, runs and calls a group.
program=quorate
trap 'for job in $(jobs -p); do kill -CONT "$job" && kill "$job" || true; done; wait; rm -rf "$work"' EXIT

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
# SERVICE is empty if the program has its own.
create() {
  local name=$1 service=$2 count=$3 host=$4 node setting flags=()
  shift 4
  for setting in "${settings[@]}" "$@"; do flags+=(--set "$setting"); done
  for ((node = 0; node < count; node++)); do echo "$host,$((9100 + 10 * node))"; done > "$work/members"
  backdated "$program" init --members "$work/members" --dir "$work/$name" ${service:+--service "$service"} "${flags[@]}"
  cd "$work/$name"
  mkdir expected
  for ((node = 0; node < count; node++)); do prepare "$node"; done
}

start() {
  "$program" node --quiet --config "node-$1.toml" &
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

at() { "$program" "${@:2}" --config "node-$1.toml"; }

# orders NODE FROM TO [FLAG...]: resting orders on both sides, some of which trade.
orders() {
  local id
  for ((id = $2; id < $3; id++)); do
    if ((id % 3)); then echo "new buy $((1 + id % 7)) @ $((100 + id % 9)) id $id"; else echo "new sell 9 @ $((104 + id % 9)) id $id"; fi
  done | at "$1" send "${@:4}" > /dev/null
}

# record NODE SERVICE: the state that the stopped node's snapshot and log give.
record() { quorate-log replay "node-$1" --service "$2" --config "node-$1.toml" --json | tail -n 1 > "expected/node-$1.json"; }

pack() {
  rm -rf hot-* node-*/admin.sock
  # These text files name the folder in which the fixture was written.
  find . \( -name hot.path -o -name events.jsonl \) -exec sed -i "s|$work|/srv/quorate|g" {} +
  if grep -rlF "$work" . >&2; then echo "these files contain the path $work" >&2; exit 1; fi
  tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner --file "$output/$(basename "$PWD").tar.gz" -- *
}

trimmed() { [ ! -e "node-$1/0000000000000000.qlog" ]; }

# ask QUERY: records a query and its answer.
ask() {
  echo "$1" > expected/query
  at 0 send --query --input expected/query > expected/answer
}

# prints TEXT COMMAND...: succeeds if the command's output contains the text.
prints() { [[ $("${@:2}") == *"$1"* ]]; }

# fill NODE: appends more than two segments of commands that the service rejects and that compress well.
fill() {
  local line
  for ((line = 0; line < 80; line++)); do printf '%04000d\n' 0; done > "$work/filler"
  at "$1" send --set group.service=echo --input "$work/filler" > /dev/null 2>&1 || [ $? -eq 1 ]
}

# abandon NAME FIRST SECOND [FLAG...]: leaves NAME.session with a command that the node applied after its client had given up.
abandon() {
  local client input
  mkfifo "$work/$1"
  at 0 send --session "$1.session" --timeout 3 --set transport.shared_memory=false "${@:4}" < "$work/$1" > "$work/replies" &
  client=$!
  exec {input}> "$work/$1"
  echo "$2" >&"$input"
  eventually test -s "$work/replies"
  kill -STOP "${nodes[0]}"
  eventually prints T ps -o state= -p "${nodes[0]}"
  echo "$3" >&"$input"
  exec {input}>&-
  wait "$client" || [ $? -eq 3 ]
  kill -CONT "${nodes[0]}"
  rm "$work/replies"
  eventually prints "$3" at 0 tail --no-follow
}

# sessions HOST: writes the fixture `sessions`, whose session files have commands without a reply.
sessions() {
  create sessions book 1 "$1"
  start 0
  eventually at 0 status --is-leader
  at 0 identity issue alice
  abandon alice 'new sell 50 @ 100.00 id 1' 'new buy 7 @ 100.00 id 2' --credential alice.credential
  at 0 snapshot
  abandon anonymous 'new sell 50 @ 101.00 id 3' 'new buy 9 @ 100.00 id 4'
  ask 'depth 20'
  at 0 stop
  wait
  record 0 book
  # The release resumes both sessions in a copy.
  cp -a . "$work/resumed"
  cd "$work/resumed"
  start 0
  eventually at 0 status --is-leader
  at 0 send --json --input /dev/null --session alice.session --credential alice.credential > ../sessions/expected/alice.json
  at 0 send --json --input /dev/null --session anonymous.session > ../sessions/expected/anonymous.json
  at 0 stop
  wait
  cd ../sessions
  pack
}

# shellcheck source=/dev/null
source "$recipe"
