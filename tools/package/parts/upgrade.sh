# shellcheck shell=bash
# Runs on the operator's machine: installs the previous release on db-6 to db-8, upgrades it, and goes back before and after finalizing.

on() { ssh "db-$(($1 + 6)).example.com" sudo sh -ec "'$2'" < /dev/null; }
on_all() { for n in 0 1 2; do on $n "${1//node-N/node-$n}"; done; }
# all_run RELEASE: the nodes and the command line have that program, and the next command is the one after the last.
count=0
all_run() {
  on_all "quorate health --synced --wait 180; cmp $1/quorate /usr/local/bin/quorate"
  on_all "cmp $1/quorate /proc/\$(systemctl show --value -p MainPID quorate@node-N)/exe"
  count=$((count + 1))
  on 0 "echo command-$count | quorate send --timeout 60; quorate snapshot"
  diff <(seq -f 'command-%g' $count) <(on 0 'quorate tail --no-follow' | grep -Eo 'command-[0-9]+')
}
upgrade() {
  on_all 'new/quorate install'
  on 0 'quorate restart --cluster --keep-limits' | tee said
  grep -q 'has led with the new build' said
  all_run new
}

cd releases || exit
printf 'db-%s.example.com,7000\n' 6 7 8 > hosts.csv
# shellcheck disable=SC2086 # several flags
old/quorate init --members hosts.csv --dir cluster --service echo --set node.data_dir=/var/lib/quorate ${calm:?}
for n in 0 1 2; do scp -r old new cluster/node-$n.* cluster/group.key "db-$((n + 6)).example.com:"; done
on_all 'old/quorate install --move node-N.toml'
all_run old

echo '=== back before finalizing'
upgrade
on 0 'quorate restart --cluster --roll-back'
on_all 'quorate install --roll-back'
all_run old

echo '=== back after finalizing'
upgrade
on_all 'quorate backup --to /srv/backup'
on 0 'quorate upgrade finalize'
if on 0 'quorate restart --cluster --roll-back'; then exit 1; fi
on 0 'quorate stop --cluster'
if on 0 'quorate restart --roll-back' || on 0 'quorate install --roll-back'; then exit 1; fi
back='quorate restart --roll-back; quorate install --roll-back; systemctl start'
on 0 "quorate recover --from /srv/backup --yes; $back quorate@node-0; quorate health --wait 180"
for n in 1 2; do on $n "quorate rejoin --from /srv/backup --yes; $back quorate@node-$n"; done
all_run old
on_all 'systemctl stop quorate@node-N'
