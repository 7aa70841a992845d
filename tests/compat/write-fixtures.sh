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
release=$1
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

# abandon NAME FIRST SECOND [FLAG...]: leaves NAME.session with the lines of SECOND, which the node applied after its client had given up.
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
  eventually prints "${3##*$'\n'}" at 0 tail --no-follow
}

# record_resumed: resumes both abandoned sessions in a copy of the stopped node, and records their replies.
record_resumed() {
  local fixture=$PWD
  cp -a . "$work/resumed"
  cd "$work/resumed"
  start 0
  eventually at 0 status --is-leader
  at 0 send --json --input /dev/null --session alice.session --credential alice.credential > "$fixture/expected/alice.json"
  at 0 send --json --input /dev/null --session anonymous.session > "$fixture/expected/anonymous.json"
  at 0 stop
  wait
  cd "$fixture"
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
  record_resumed
  pack
}

# dictionary EXAMPLE: writes the FIX dictionary of the release's example.
dictionary() { git -C "$compat" show "$release:tools/examples/$1/fix.xml" > fix.xml; }

client_files() {
  at 0 config client > client.toml
  (umask 077; at 0 key clients > client.key)
}

# fix FIRST MESSAGE...: logs on as ALICE with the number FIRST, sends the messages, and prints the answer to each.
fix() {
  python3 - "$host" "$@" <<'END'
import socket, sys, time

link = socket.create_connection((sys.argv[1], 9106), 60)
answers = link.makefile("rb")
for number, message in enumerate(["A|98=0|108=0|554=secret", *sys.argv[3:]], int(sys.argv[2])):
    kind, fields = message.split("|", 1)
    now = time.strftime("%Y%m%d-%H:%M:%S", time.gmtime())
    body = f"35={kind}|34={number}|49=ALICE|52={now}|56=VENUE|{fields}|"
    text = f"8=FIX.4.4|9={len(body)}|{body}".replace("|", "\x01").encode()
    link.sendall(text + b"10=%03d\x01" % (sum(text) % 256))
    answer = b""
    while answer[-8:-4] != b"\x0110=":
        answer += answers.read(1) or sys.exit("the gateway has disconnected")
    print(answer.decode().replace("\x01", "|"))
END
}

# exchange_sessions HOST: writes the fixture `exchange`. Its FIX session has one unconfirmed report in the snapshot and one in the
# log after it. An operator's commands for other counterparties are in the snapshot and in the log too.
exchange_sessions() {
  program=exchange
  host=$1
  create exchange '' 1 "$host" members.0.output="$host:9105" group.command_bytes_max=16384
  start 0
  eventually at 0 status --is-leader
  at 0 identity issue operator alice bob carol
  echo '{"List":"ACME"}' | at 0 send --credential operator.credential
  client_files
  dictionary exchange
  cat > fix.toml <<'END'
client = "client.toml"
comp_id = "VENUE"
dictionary = "fix.xml"
cluster_timeout_s = 60

[[counterparty]]
comp_id = "ALICE"
credential = "alice.credential"
password = "secret"
throttle_rate = 100
END
  chmod 600 fix.toml
  exchange fix-gateway --config fix.toml --listen "$host:9106" > "$work/gateway" &
  gateway=$!
  eventually test -s "$work/gateway"
  order='55=ACME|54=1|60=20260101-00:00:00|38=5|40=2|44=1'
  fix 1 "D|11=first|$order" > expected/fix.txt
  at 0 fix suspend bob
  at 0 fix set-numbers bob --inbound 1500 --outbound 3000
  at 0 snapshot
  fix 3 "D|11=second|$order" >> expected/fix.txt
  at 0 fix kill carol
  at 0 fix set-numbers carol --inbound 70 --outbound 90
  at 0 fix resume carol
  at 0 fix cancel carol
  kill "$gateway"
  wait "$gateway"
  at 0 fix list --json > expected/sessions.json
  at 0 stop
  wait
  at 0 replay --json > expected/node-0.json
  pack
}

# long NAME: prints commands of up to 9,000 bytes, and then a short one.
long() {
  local bytes text
  for bytes in 31 128 288 701 1024 4096 9000; do
    text=$1$(seq -s . "$bytes" $((2 * bytes)))
    echo "${text:0:bytes}"
  done
  echo "last-of-$1"
}

# echo_and_backup HOST NAME BACKUP_HOST: writes the fixtures `echo` and NAME.
echo_and_backup() {
  # Two open sessions with long commands whose replies and digests are still stored: an authenticated one in the snapshot, and an
  # anonymous one in the log after it.
  create echo echo 1 "$1" group.command_bytes_max=16384
  start 0
  eventually at 0 status --is-leader
  at 0 identity issue alice
  abandon alice first "$(long alice)" --credential alice.credential
  at 0 snapshot
  abandon anonymous second "$(long anonymous)"
  ask count
  at 0 stop
  wait
  record 0 echo
  at 0 backup --to "$work/saved"
  record_resumed
  pack

  # The backup of that node, with the configuration of a new cluster to restore it into.
  create "$2" echo 1 "$3" group.command_bytes_max=16384
  mv "$work/saved" backup
  cp "$work"/echo/expected/{query,answer} expected/
  quorate-log replay backup --service echo --config node-0.toml --json | tail -n 1 > expected/backup.json
  pack
}

# dialled_session HOST [COMMAND...]: writes the fixture `router`, and runs the command after each order. Call it after exchange_sessions.
dialled_session() {
  # A firm that has dialled that exchange, with one order in the snapshot and one in the log after it.
  start 0
  eventually at 0 status --is-leader
  at 0 identity issue firm
  sed -i 's/ALICE/FIRM/; s/alice/firm/' fix.toml
  exchange fix-gateway --config fix.toml --listen $host:9106 &
  venue_gateway=$!
  program=router
  create router '' 1 "$1" members.0.output="$1":9105 group.command_bytes_max=16384
  start 0
  eventually at 0 status --is-leader
  at 0 identity issue venue
  client_files
  dictionary router
  cat > fix.toml <<END
client = "client.toml"
comp_id = "FIRM"
dictionary = "fix.xml"
lenient = true

[[counterparty]]
comp_id = "VENUE"
credential = "venue.credential"
connect = "$host:9106"
password = "secret"
order_age_max_ms = 30000
END
  chmod 600 fix.toml
  router fix-gateway --config fix.toml 2> "$work/dialled" &
  gateway=$!
  eventually grep 'logged on' "$work/dialled"
  echo '{"Limit": {"symbol": "ACME", "shares": 500}}' | at 0 send
  echo '"ACME"' > expected/query
  for sold in 2 4; do
    echo '{"Order": {"symbol": "ACME", "side": "Sell", "shares": 2, "cents": 100}}' | at 0 send
    eventually prints "\"position\":-$sold" at 0 query --input expected/query
    "${@:2}"
    [ "$sold" -eq 4 ] || at 0 snapshot
  done
  ask '"ACME"'
  kill "$gateway" "$venue_gateway"
  wait "$gateway" "$venue_gateway"
  at 0 stop
  exchange stop --config ../exchange/node-0.toml
  wait
  at 0 replay --json > expected/node-0.json
  pack
}

# held_calls HOST: writes the fixture `payouts`, whose calls are held after a restore. One decision is in the snapshot, and another
# in the log after it. No bank listens.
held_calls() {
  program=payouts
  export BANK=$1:9106
  create payouts '' 1 "$1"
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
}

# shellcheck source=/dev/null
source "$recipe"
