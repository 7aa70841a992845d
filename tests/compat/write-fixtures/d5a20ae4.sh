# shellcheck shell=bash
# The fixtures of release 0.1.2. write-fixtures.sh runs this file.

# burst NODE FROM TO: orders that are read from a file, so that they are sent and logged as runs.
burst() {
  local id
  for ((id = $2; id < $3; id++)); do
    if ((id % 3)); then echo "new buy $((1 + id % 7)) @ $((100 + id % 9)) id $id"; else echo "new sell 9 @ $((104 + id % 9)) id $id"; fi
  done > "$work/burst"
  at "$1" send --input "$work/burst" > /dev/null
}

recycled() { at "$1" status --json | grep -q '"recycled_segments":[1-9]'; }

# Three nodes at two sites. The log is trimmed and holds runs, and it ends in a recycled file that still has stale frames.
host=127.0.27.10
create cluster book 3 $host retention.size_bytes=262144 output.retention_bytes=131072 \
  members.0.site=london members.1.site=london members.2.site=paris \
  members.0.output=$host:9105 members.1.output=$host:9115 members.2.output=$host:9125
for node in 0 1 2; do start "$node"; done
eventually at 0 status --is-leader
burst 0 1 600
for _ in 1 2; do
  fill 0
  for node in 0 1 2; do at "$node" snapshot; done
done
for node in 0 1 2; do eventually trimmed "$node"; done
fill 0
for node in 0 1 2; do eventually recycled "$node"; done
head -n 4 "$work/filler" | at 0 send --set group.service=echo > /dev/null 2>&1 || [ $? -eq 1 ]
burst 0 600 700
at 0 subscribe --stream market --no-follow --json > expected/market.jsonl
# Subscribers save the position of their last message. That of `log` lies inside the last run, as does the cursor.
last=$(at 0 tail --no-follow | tail -n 1 | cut -d' ' -f1)
at 0 subscribe --stream market --count 500 --json | tail -n 1 > market.position
at 0 subscribe --stream log --from $((last - 50)) --count 1 --json > log.position
at 0 subscribe --stream log --from $((last - 49)) --count 40 --json > expected/log.jsonl
quorate-log dump node-0 --sequence $((last - 50)).. -n 1 --cursor-file dump.cursor > /dev/null
quorate-log dump node-0 --sequence $((last - 49)).. -n 40 --json > expected/dump.jsonl
at 0 site list --json > expected/sites.json
ask 'depth 20'
at 0 stop --group
wait
for node in 0 1 2; do record "$node" book; done
at 1 backup --to "$work/saved"
pack

# restorable NAME HOST SOURCE VERSION: the backup in $work/saved, with the configuration of a new cluster to restore it into.
restorable() {
  create "$1" book 1 "$2" "members.0.output=$2:9105"
  mv "$work/saved" backup
  [ "$(head -n 1 backup/backup.manifest)" = "quorate backup $4" ]
  cp "$3"/expected/{query,answer,market.jsonl} expected/
  quorate-log replay backup --service book --config node-0.toml --json | tail -n 1 > expected/backup.json
  pack
}
restorable backup-3 127.0.27.11 "$work/cluster" 3

# The program always writes version 3. The library writes version 2 for a directory without files that describe the service.
# PROGRAMS must hold `library-backup`, built from library-backup.rs.in.
mkdir "$work/earlier"
cd "$work/earlier"
tar --extract --no-same-owner --file "$compat/fixtures/64d6fc3b/cluster.tar.gz"
rm node-1/snapshots/.{replay-hashes,service-name}
library-backup node-1 "$work/saved"
restorable backup-2 127.0.27.12 "$work/earlier" 2

# One node with two open sessions: an authenticated one in the snapshot, and an anonymous one in the log after it.
sessions 127.0.27.13

# A typed service. Its log has a schema record, and the commands after the snapshot are a run.
program=ledger
create ledger '' 1 127.0.27.14
start 0
eventually at 0 status --is-leader
for ((account = 1; account <= 40; account++)); do
  echo "{\"Open\":{\"account\":$account,\"balance\":$((100 * account))}}"
done > "$work/accounts"
head -n 20 "$work/accounts" | at 0 send > /dev/null
echo '{"Hold":{"account":3,"amount":25,"millis":1261440000000}}' | at 0 send
at 0 snapshot
tail -n 20 "$work/accounts" > "$work/burst"
at 0 send --input "$work/burst" > /dev/null
ask "$(seq 1 41)"
at 0 stop
wait
at 0 replay --json > expected/node-0.json
quorate-log schema node-0 --json > expected/schema.jsonl
quorate-log dump node-0 --json > expected/dump.jsonl
pack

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

# A FIX session with one order in the snapshot, and one in the log after it. ALICE and the venue have each sent four messages.
program=exchange
host=127.0.27.15
create exchange '' 1 $host members.0.output=$host:9105 group.command_bytes_max=16384
start 0
eventually at 0 status --is-leader
at 0 identity issue operator alice
echo '{"List":"ACME"}' | at 0 send --credential operator.credential
at 0 config client > client.toml
(umask 077; at 0 key clients > client.key)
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
END
chmod 600 fix.toml
exchange fix-gateway --config fix.toml --listen $host:9106 > "$work/gateway" &
gateway=$!
eventually test -s "$work/gateway"
order='55=ACME|54=1|60=20260101-00:00:00|38=5|40=2|44=1'
fix 1 "D|11=first|$order" > expected/fix.txt
at 0 snapshot
fix 3 "D|11=second|$order" >> expected/fix.txt
kill "$gateway"
wait "$gateway"
at 0 stop
wait
at 0 replay --json > expected/node-0.json
pack
