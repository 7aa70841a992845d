# shellcheck shell=bash
# The fixtures of release 0.1.4. write-fixtures.sh runs this file.
# PROGRAMS must hold the examples `payouts`, `router` and `standby_gateway` too.

# long NAME: prints commands of up to 9,000 bytes, and then a short one.
long() {
  local bytes text
  for bytes in 31 128 288 701 1024 4096 9000; do
    text=$1$(seq -s . "$bytes" $((2 * bytes)))
    echo "${text:0:bytes}"
  done
  echo "last-of-$1"
}

# Two open sessions with long commands whose replies and digests are still stored: an authenticated one in the snapshot, and an
# anonymous one in the log after it.
create echo echo 1 127.0.29.10 group.command_bytes_max=16384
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
create backup-5 echo 1 127.0.29.11 group.command_bytes_max=16384
mv "$work/saved" backup
cp "$work"/echo/expected/{query,answer} expected/
quorate-log replay backup --service echo --config node-0.toml --json | tail -n 1 > expected/backup.json
pack

# Three nodes. Node 1 knows the position of a subscriber. Only node 0 is restored to a point, so the others will undo that.
host=127.0.29.12
create cluster book 3 $host group.book.orders_max=4096 members.1.output=$host:9115
for node in 0 1 2; do start "$node"; done
eventually at 0 status --is-leader
at 0 identity issue office
orders 0 1 40
at 0 backup --to "$work/early"
point=$(echo 'new buy 1 @ 90 id 40' | at 0 send --json | grep -o '"sequence":[0-9]*' | sed -n '1s/.*://p')
at 1 snapshot
orders 0 41 80
at 1 subscribe --stream market --no-follow --json --credential office.credential > expected/market.jsonl
eventually grep office node-1/.subscribers
ask 'depth 20'
at 0 stop --cluster
wait
at 0 restore --from "$work/early" --to-entry "$point" --yes
for node in 0 1 2; do record "$node" book; done
pack

exchange_sessions 127.0.29.13

# A firm that has dialled that exchange, with one order in the snapshot and one in the log after it.
start 0
eventually at 0 status --is-leader
at 0 identity issue firm
sed -i 's/ALICE/FIRM/; s/alice/firm/' fix.toml
exchange fix-gateway --config fix.toml --listen $host:9106 &
venue_gateway=$!
program=router
create router '' 1 127.0.29.14 members.0.output=127.0.29.14:9105 group.command_bytes_max=16384
start 0
eventually at 0 status --is-leader
at 0 identity issue venue
client_files
cp "$compat/801528a2/examples/router/fix.xml" .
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

# Both the snapshot and the log after it have a raised limit on timers, a halted strict session, a call that is unfinished, and the
# result of a later call. The bank never answers an odd payment, and records its request.
program=payouts
host=127.0.29.15
create payouts '' 1 $host capacity.timers_max=1000000
python3 - $host > "$work/unanswered" <<'END' &
import socket, sys

bank = socket.create_server((sys.argv[1], 9106))
waiting = []
while True:
    link, _ = bank.accept()
    line = link.makefile().readline()
    if int(line.split()[2]) % 2:
        waiting.append(link)
        print(line, end="", flush=True)
    else:
        link.sendall(b"paid\n")
END
bank=$!
BANK=$host:9106 start 0
eventually at 0 status --is-leader
client_files
for paid in 2 4; do
  at 0 set timers_max $((paid * 200000))
  echo malformed | standby_gateway primary client.toml "desk-$paid" || [ $? -eq 1 ]
  for id in $((paid - 1)) "$paid"; do echo "{\"Pay\": {\"id\": $id, \"account\": $id, \"cents\": 100}}"; done | at 0 send
  echo "$paid" > expected/query
  eventually prints Paid at 0 query --input expected/query
  [ "$paid" -eq 4 ] || at 0 snapshot
done
ask 4
at 0 stop
kill "$bank"
wait
sort -u "$work/unanswered" > expected/unanswered
at 0 replay --json > expected/node-0.json
quorate-log dump node-0 --json > expected/dump.jsonl
pack
