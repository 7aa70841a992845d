# shellcheck shell=bash disable=SC1091,SC2029,SC2086,SC2154
# Runs on the operator's machine: installs a node on db-4 and an edge on db-5, updates the modules' code, and fails over.

# on NUMBER < SCRIPT: runs commands as root on a host.
on() { ssh "db-$1.example.com" sudo QUORATE_CONFIG=/etc/quorate bash -e; }
location() { on 4 <<< "quorate location $*"; }
# runs TEXT: waits until the module answers with its version and its user.
runs() {
  local end=$((SECONDS + 60))
  until [ "$(location exec lamp version --within-ms 1000 2> /dev/null)" = "$1" ]; do
    [ $SECONDS -lt $end ] || { echo "the module does not answer: $1" >&2; return 1; }
    sleep 1
  done
}
# release VERSION: makes the same commit in the origin of each host, and prints it.
release() {
  for n in 4 5; do
    on $n << END
export GIT_{AUTHOR,COMMITTER}_{NAME=ann,EMAIL=ann@example.com,DATE=2020-01-01T00:00:00Z}
git init -q -b main --template= /srv/origin; cd /srv/origin
printf '%s\n' '#!/bin/sh' 'while read -r n _; do echo "quorate: done \$n $1 \$(id -un)"; done' > lamp
chmod 755 lamp; git add lamp; git commit -qm $1; git rev-parse HEAD
[ -d /usr/lib/rooms ] || git clone -q --template= /srv/origin /usr/lib/rooms
END
  done | uniq
}

release one
printf '%s\n' 'repository = "/usr/lib/rooms"' '[lamp]' 'command = ["/usr/lib/rooms/lamp"]' 'tasks = true' 'files = "/var/lib/rooms/lamp"' > drivers.toml
chmod 644 drivers.toml
for n in 4 5; do scp edge-program/quorate drivers.toml "db-$n.example.com:"; done
on 4 << END
./quorate init --nodes 1 --service echo --dir cluster $calm --set node.data_dir=/var/lib/quorate \
  --set edge.listen=10.0.0.14:7500 --set edge.drivers=/etc/quorate/drivers.toml > /dev/null
cp drivers.toml cluster/
./quorate install cluster/node-0.toml
quorate bootstrap
quorate health --wait 60
quorate cert location london --to london; chown -R ann london
END
location edit london --timeout 10s --profile seed
location system create room --location london
location module create lamp --system room --driver lamp
scp -rp db-4.example.com:london .
scp -rp london db-5.example.com:
sed 's/--nodes [^ ]*/--nodes 0=10.0.0.14:7500/' page-on-edges | on 5
runs 'one quorate-edge'

echo '=== a release, and one that is withdrawn'
two=$(release two)
release three
location pull london --reload
runs 'three quorate-edge'
location reset london $two --reload
runs 'two quorate-edge'
location reload lamp --file drivers.toml

echo '=== a new build of the edge, and back'
on 5 <<< 'cp quorate first; echo another build >> quorate'
sed 's/--nodes [^ ]*/--nodes 0=10.0.0.14:7500/' page-on-edges | on 5
# restarts_with FILE
restarts_with() {
  on 5 <<< 'systemctl restart quorate-edge@london'
  runs 'two quorate-edge'
  on 5 <<< "cmp $1 /proc/\$(systemctl show --value -p MainPID quorate-edge@london)/exe"
}
restarts_with quorate
on 5 <<< './quorate install --roll-back; ./quorate install --roll-back --edge london'
restarts_with first

echo '=== a failover without the origin, and the restore'
on 4 <<< "until [ -d /var/lib/quorate/modules/code/$two ]; do [ \$SECONDS -lt 60 ]; sleep 1; done; rm -r /srv/origin"
on 5 <<< 'systemctl stop quorate-edge@london'
runs 'two quorate'
location reload lamp --file drivers.toml
on 5 <<< 'systemctl is-enabled quorate-edge@london; systemctl start quorate-edge@london'
on 4 <<< 'until quorate location restore london; do [ $SECONDS -lt 60 ]; sleep 1; done'
runs 'two quorate-edge'
on 5 <<< './quorate uninstall --edge london; test -s /var/lib/quorate-edge/edge.state; ! systemctl is-active quorate-edge@london'
on 4 <<< 'systemctl stop quorate@node-0'
