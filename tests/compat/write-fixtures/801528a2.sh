# shellcheck shell=bash
# The fixtures of release 0.1.4. write-fixtures.sh runs this file.
# PROGRAMS must hold the examples `payouts`, `router` and `standby_gateway` too.

echo_and_backup 127.0.29.10 backup-5 127.0.29.11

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
dialled_session 127.0.29.14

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
