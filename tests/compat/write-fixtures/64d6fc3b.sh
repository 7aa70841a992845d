# shellcheck shell=bash
# The fixtures of release 0.1.1. write-fixtures.sh runs this file.

# Three nodes with encrypted datagrams, identities and output streams. The log is trimmed, so only the snapshots hold the first
# identities and orders, and only the output files hold the first messages.
host=127.0.27.5
create cluster book 3 $host retention.size_bytes=262144 output.retention_bytes=131072 \
  members.0.output=$host:9105 members.1.output=$host:9115 members.2.output=$host:9125
at 0 key encryption on
printf '\n[http]\nlisten = "%s"\n' $host:9106 >> node-0.toml
for node in 0 1 2; do start "$node"; done
eventually at 0 status --is-leader
at 0 identity issue alice bob risk
at 0 identity grant risk alice
at 0 operator issue ann --role operate
at 0 location system create hq
at 0 location module create rules --system hq --settings '{"volume":40,"inputs":["hdmi","vga"]}'
# The first order stays in the book, which makes its snapshot version 3.
printf 'new buy 50 @ 90 id 8000\nnew sell 5 @ 100 id 8001\n' | at 0 send --credential alice.credential
echo 'new buy 2 @ 100 id 8002' | at 0 send --credential bob.credential
at 0 identity revoke bob
orders 0 1 600
for _ in 1 2; do
  fill 0
  for node in 0 1 2; do at "$node" snapshot; done
done
for node in 0 1 2; do eventually trimmed "$node"; done
# Only the log holds these.
at 0 identity issue carol dave
orders 0 600 630 --credential carol.credential
at 0 identity revoke dave
at 0 config client > client.toml
{ echo 'credential_file = "alice.credential"'; cat client.toml; } > alice.toml
(umask 077; at 0 key clients > client.key)
for stream in market @alice; do
  at 0 subscribe --stream "$stream" --credential alice.credential --no-follow --json > "expected/$stream.jsonl"
done
# A subscriber saves the number and the generation of its last message.
at 0 subscribe --stream market --count 500 --json | tail -n 1 > position.json
at 0 identity list --json > expected/identities.json
at 0 location module show rules --json > expected/module.json
ask 'depth 20'
at 0 stop --group
wait
for node in 0 1 2; do
  compgen -G "node-$node/output/*.qidx"
  record "$node" book
done
at 1 backup --to "$work/saved"
pack

# A backup of that group, with the configuration of a new group to restore it into.
create backup book 1 127.0.27.6 members.0.output=127.0.27.6:9105
mv "$work/saved" backup
cp ../cluster/expected/{query,answer,identities.json,module.json} expected/
tail -n 20 ../cluster/expected/market.jsonl > expected/market.jsonl
quorate-log replay backup --service book --config node-0.toml --json | tail -n 1 > expected/backup.json
pack

# One node with two open sessions: an authenticated one in the snapshot, and an anonymous one in the log after it.
sessions 127.0.27.7

# An edge that lost its cluster, acted alone and queued a change. The module `lamp` has its settings from the cluster, and
# `screen` from that change.
host=127.0.27.8
create edge echo 1 $host
printf '\n[edge]\nlisten = "%s"\n' $host:9105 >> node-0.toml
cat > drivers.toml <<'END'
[report]
command = ["/bin/sh", "-c", '''
echo "quorate: ready"
while read -r number method; do printf '%s\n' "quorate: done $number $MODULE_SETTINGS"; done
''']
tasks = true
END
chmod 644 drivers.toml
start 0
eventually at 0 status --is-leader
at 0 cert site london --to london
at 0 location edit london --failover false
at 0 location system create room --location london
at 0 location module create lamp --system room --driver report --settings '{"level":3}'
at 0 location module create screen --system room --driver report --settings '{"volume":40}'
site=(london --secret-file london/secret --trust london/trust.pem --nodes "0=$host:9105")
for client in panel stolen; do
  backdated quorate client new "${site[@]}" --edge $host:9106 --name $client --may-change --days 7000 --to $client.client
done
at 0 location client revoke london stolen
ask state
quorate edge "${site[@]}" --data-dir edge --drivers drivers.toml --clients $host:9106 &
edge=$!
eventually prints level at 0 location exec lamp settings
eventually prints screen quorate-log dump edge/log
at 0 stop
wait "${nodes[0]}"
eventually prints autonomous quorate client exec lamp settings --file panel.client --json
quorate client set screen --settings '{"volume":55}' --file panel.client
eventually prints 55 quorate client exec screen settings --file panel.client
kill "$edge"
wait
ls edge/edge.{state,records,changes,ledger}
quorate-log dump edge/log --json > expected/log.jsonl
record 0 echo
pack

# A typed service. Its snapshot has a hold whose timer is due in 40 years, and the log after it has a rejected command.
program=ledger
create ledger '' 1 127.0.27.9
start 0
eventually at 0 status --is-leader
for ((account = 1; account <= 40; account++)); do
  echo "{\"Open\":{\"account\":$account,\"balance\":$((100 * account))}}"
done | at 0 send > /dev/null
echo '{"Hold":{"account":3,"amount":25,"millis":1261440000000}}' | at 0 send
at 0 snapshot
echo '{"Transfer":{"from":2,"to":1,"amount":60}}' | at 0 send
echo '{"Transfer":{"from":1,"to":99,"amount":1}}' | at 0 send || [ $? -eq 1 ]
ask "$(seq 1 41)"
at 0 stop
wait
at 0 replay --json > expected/node-0.json
pack
