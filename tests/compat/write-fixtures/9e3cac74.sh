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

client_files() {
  at 0 config client > client.toml
  (umask 077; at 0 key clients > client.key)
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

# fix FIRST MESSAGE...: logs on as ALICE with the number FIRST, sends the messages, and prints the answer to each.
fix() {
  python3 - $host "$@" <<'END'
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

# A FIX session under the rules of feature level 5, with one unconfirmed report in the snapshot and one in the log after it.
# An operator's commands for other counterparties are in the snapshot and in the log too.
program=exchange
host=127.0.28.13
create exchange '' 1 $host members.0.output=$host:9105 group.command_bytes_max=16384
start 0
eventually at 0 status --is-leader
at 0 identity issue operator alice bob carol
echo '{"List":"ACME"}' | at 0 send --credential operator.credential
client_files
cp "$compat/9e3cac74/examples/exchange/fix.xml" .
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
exchange fix-gateway --config fix.toml --listen $host:9106 > "$work/gateway" &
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
