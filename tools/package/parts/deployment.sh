# shellcheck shell=bash disable=SC1090,SC1091
# Runs on the operator's machine, once the exchange is deployed on db-0 to db-2: operates it while a FIX counterparty trades.

# on NUMBER COMMAND: runs a shell command as root on a host.
on() { ssh "db-$1.example.com" sudo sh -ec "'$2'" < /dev/null; }
# wait_for COMMAND…
wait_for() {
  local end=$((SECONDS + 180))
  until "$@" 2> /dev/null; do
    [ $SECONDS -lt $end ] || { echo "gave up waiting for: $*" >&2; return 1; }
    sleep 1
  done
}
all_synced() { for n in 0 1 2; do on $n 'quorate health --synced --wait 180'; done; }
has_more_than() { [ "$(wc -l < acknowledged)" -gt "$1" ]; }
trading_continues() { wait_for has_more_than $(($(wc -l < acknowledged) + 20)); }
# Each order has its number as its price, and rests in the book.
book() { echo '"ACME"' | ./exchange send --query --timeout 60 --client client/client.toml | grep -Eo '"price":[0-9]+' | cut -d : -f 2 | sort; }
# book_has FILE: every order in the file is in the book, and no order is there twice.
book_has() {
  sort "$1" > expected
  book > found
  [ -s expected ]
  if { comm -23 expected found; uniq -d found; } | grep .; then return 1; fi
  echo "the book has all $(wc -l < expected) orders"
}

# reboot_host NUMBER
reboot_host() {
  local boot
  boot=$(on "$1" 'cat /proc/sys/kernel/random/boot_id')
  on "$1" 'systemctl reboot' || :
  wait_for on "$1" "! grep -q $boot /proc/sys/kernel/random/boot_id && systemctl is-active quorate-fix@node-$1"
  all_synced
  on "$1" "systemctl is-active quorate-backup@node-$1.timer"
  trading_continues
}
# all_run FILE [UNIT]: every node, or that unit beside it, runs the build that its host has in that file.
all_run() { for n in 0 1 2; do on $n "cmp $1 /proc/\$(systemctl show --value -p MainPID ${2:-quorate}@node-$n)/exe"; done; }
# refuses PATTERN COMMAND…: the command fails, and its output matches.
refuses() {
  if "${@:2}" > refusal 2>&1; then return 1; fi
  grep -e "$1" refusal || { cat refusal; return 1; }
}

echo '=== a client and the FIX gateways'
printf '%s\n' 'client = "client.toml"' 'comp_id = "VENUE"' 'dictionary = "fix.xml"' 'cluster_timeout_s = 30' 'plaintext = true' \
  '[[counterparty]]' 'comp_id = "ALICE"' 'credential = "alice.credential"' > fix.toml
touch gateway.pem
. ./page-on-clients
: > acknowledged
python3 trader.py fix/alice.credential db-{0,1,2}.example.com >> acknowledged &
trader=$!
trading_continues

echo '=== a user under [access], and the sandbox'
ssh db-1.example.com exchange status --config /etc/quorate | grep -E '^service +exchange'
ssh db-1.example.com '! exchange snapshot --config /etc/quorate && ! cat /etc/quorate/group.key /dev/null && ! cat /srv/data/events.jsonl' 2>&1
on 1 '! runuser -u quorate-fix -- test -r /etc/quorate/group.key'
on 1 'test -s /disk/node.state; ! grep Q-1192 /srv/data/events.jsonl'
on 1 'nsenter -m -t $(systemctl show --value -p MainPID quorate@node-1) setpriv --reuid quorate test -w /srv/archive'

echo '=== a rotation of the keys and certificates'
datagram_keys() { on 2 'cat /etc/quorate/group.key' | grep -E '^(group|client)' | grep -Eo '[0-9a-f]{64}'; }
datagram_keys > old-keys
certificate=$(on 2 'cksum /etc/quorate/node-2.pem')
on 0 'exchange cert authority --to new.pem; exchange rotate start --authority new.pem --to new-files'
on 0 'exchange config client --dir client; exchange config client --dir fix'
scp -r db-0.example.com:client db-0.example.com:fix .
for n in 0 1 2; do
  scp -r fix "db-$n.example.com:"
  on $n "exchange install --fix-dir fix; systemctl restart quorate-fix@node-$n"
  trading_continues
done
on 0 'exchange rotate finish --authority new.pem'
[ "$(datagram_keys | grep -cvxFf old-keys)" = 2 ]
[ "$(on 2 'cksum /etc/quorate/node-2.pem')" != "$certificate" ]
trading_continues
book_has acknowledged

echo '=== a build that changes a rule'
processes() { for n in 0 1 2; do on $n "systemctl show -p MainPID -p InvocationID quorate@node-$n"; done; }
# In this build, another identity may list symbols.
perl -pe 's/(?<!access\.)operator/operatoz/g' exchange > changed
chmod +x changed
for n in 0 1 2; do scp changed "db-$n.example.com:"; done
echo '{"List": "BETA"}' | ./exchange send --client client/client.toml
trading_continues
for n in 0 1 2; do
  refuses 'replaying entries' on $n './changed install'
  on $n 'cp exchange first; cmp first /usr/local/bin/exchange; install changed /usr/local/bin/exchange'
done
refuses 'replaying entries' on 0 './first restart --cluster'

echo "=== reboots of the leader's host and of another, while that build is in place"
leader=$(on 0 'quorate status' | awk '$1 == "leader" { print $2 }')
reboot_host "$leader"
reboot_host $(((leader + 1) % 3))
all_run first
book_has acknowledged

echo '=== a new build, and back'
for n in 0 1 2; do on $n './first install'; done
echo 'another build' >> exchange
. <(grep -v ' restart ' page-on-builds)
reboot_host 2
before=$(processes)
all_run first
. <(grep ' restart ' page-on-builds)
all_run exchange
all_run exchange quorate-fix
trading_continues
. ./page-on-going-back
all_run first
for n in 0 1 2; do
  on $n "cmp first /usr/local/bin/exchange; systemctl restart quorate-fix@node-$n"
  trading_continues
done
all_run first quorate-fix
[ "$(processes)" = "$before" ]
trading_continues
book_has acknowledged

# stage WHEN: installs a build that faults.sh makes crash.
stage() { for n in 0 1 2; do on $n "cp first bad; echo fails $1 >> bad; ./bad install"; done; }
is_restored() {
  all_synced
  all_run first
  trading_continues
  book_has acknowledged
}
for n in 0 1 2; do
  scp faults.sh "db-$n.example.com:"
  on $n "systemd-run --unit faults bash /home/ann/faults.sh $n"
done

echo '=== a build that fails at its start'
stage 'at once'
refuses 'the new build has failed' on 0 'quorate restart --cluster'
is_restored

echo '=== a build that fails as leader'
stage 'as leader'
for _ in 1 2; do
  refuses 'the new build has failed as leader' on 0 'quorate restart --cluster'
  is_restored
done

echo '=== a build that fails on all nodes after its rollout'
stage later
on 0 'quorate restart --cluster'
all_run bad
for n in 0 1 2; do on $n 'touch /run/later'; done
refuses 'repeat this command' on 0 'quorate restart --cluster --roll-back'
# Node 2 may be up for long enough to go back too.
on 1 'quorate restart --cluster --roll-back' || on 2 'quorate restart --cluster --roll-back'
for n in 0 1 2; do on $n 'quorate install --roll-back; cmp first /usr/local/bin/exchange; systemctl stop faults'; done
is_restored

echo '=== the restore of a scheduled backup'
backups() { on 1 'ls /var/backups/quorate' | grep -v partial; }
has_new_backup() { [ "$(backups | tail -n 1)" != "$1" ]; }
cp acknowledged backed-up
# The first may have begun before that copy.
for _ in 1 2; do wait_for has_new_backup "$(backups | tail -n 1)"; done
on 1 'systemctl stop quorate-backup@node-1.timer; while [ "$(systemctl is-active quorate-backup@node-1)" = activating ]; do sleep 1; done'
[ "$(backups | wc -l)" = 2 ]
trading_continues
undone=$(tail -n 1 acknowledged)
on 1 'exchange stop --cluster'
on 1 "exchange recover --from /var/backups/quorate/$(backups | tail -n 1) --yes"
for n in 1 0 2; do on $n "systemctl start quorate@node-$n"; done
all_synced
trading_continues
book_has backed-up
if grep -x "$undone" found; then exit 1; fi

kill $trader

echo '=== uninstall, and a new cluster from a backup on the same hosts'
backup=/var/backups/quorate/$(backups | tail -n 1)
on 0 'quorate uninstall --delete-data; test -z "$(ls /srv/data | grep -vx lock)"'
for n in 1 2; do on $n 'quorate uninstall; ./exchange uninstall; test -s /srv/data/node.state'; done
for n in 0 1 2; do
  on $n 'test -z "$(find /etc/systemd /usr/local -name "quorate*" -o -name "exchange*")"'
  on $n 'test -z "$(systemctl list-units --state active --no-legend "quorate*.service" "quorate*.timer")"'
done
. ./settings
scp hosts.csv db-1.example.com:
on 1 "./exchange init --members hosts.csv --dir new --from-backup $backup --set node.data_dir=/srv/data ${calm:?}; chown -R ann new"
scp -r db-1.example.com:new .
on 1 './exchange install new/node-1.toml; systemctl stop quorate@node-1'
on 1 "quorate recover --config node-1.toml --from $backup --as-new-cluster --yes; systemctl start quorate@node-1"
for n in 0 2; do
  scp new/node-$n.* new/group.key "db-$n.example.com:"
  on $n "./exchange install --move node-$n.toml"
done
all_synced
on 2 'test -s /srv/data/.other-cluster-1/node.state; quorate config client --dir client'
rm -r client
scp -r db-2.example.com:client .
book_has backed-up
for n in 0 1 2; do on $n "systemctl stop quorate@node-$n"; done
