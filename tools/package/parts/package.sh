# shellcheck shell=bash
# Runs on the operator's machine: a built-in service on the host db-3, from the Debian package if there is one.

# on COMMAND: runs a shell command as root on the host.
on() { ssh db-3.example.com sudo QUORATE_CONFIG=/etc/quorate sh -ec "'$1'"; }

package=$(compgen -G 'quorate_*.deb' || :)
if [ -n "$package" ]; then
  scp "$package" db-3.example.com:
  on 'apt install -y ./quorate_*.deb > /dev/null'
else
  scp quorate db-3.example.com:
  on 'install quorate /usr/local/bin/'
fi
on "quorate init --nodes 1 --dir files --service book --set node.data_dir=/var/lib/quorate ${calm:?} --set node.hot_dir=/run/hot \
  --set systemd.backup.dir=/srv/backups"
on 'quorate install --move files/node-0.toml | tail -n 1 | grep -x "quorate@node-0 is running with /etc/quorate/node-0.toml"'
on 'rm files/authority.pem files/failover.csv; rmdir files'
on 'quorate bootstrap; quorate health --wait 60; echo new buy 100 @ 585.33 id 7 | quorate send'

# Inside the unit's sandbox, the node can replace its keys, as a rotation does, but not its configuration.
as_node='nsenter -m -t $(systemctl show --value -p MainPID quorate@node-0) setpriv --reuid quorate --regid quorate --clear-groups'
on "$as_node sed -i -e p -n /etc/quorate/group.key /etc/quorate/node-0.pem"
on "! $as_node sed -i -e p -n /etc/quorate/node-0.toml 2> /dev/null"

# A user gets access to a running host.
if ssh db-3.example.com quorate status --config /etc/quorate 2> /dev/null; then exit 1; fi
on 'printf "[access]\nview = \"ann\"\n" >> /etc/quorate/node-0.toml; quorate install; quorate restart'
ssh db-3.example.com quorate health --wait 60 --config /etc/quorate

# An installation without a file leaves a stopped node stopped.
on 'systemctl stop quorate@node-0; quorate install; ! systemctl is-active quorate@node-0'
on 'systemctl start quorate@node-0'

if [ -n "$package" ]; then
  node=$(on 'systemctl show --property MainPID quorate@node-0')
  on 'dpkg --install quorate_*.deb > /dev/null'
  [ "$(on 'systemctl show --property MainPID quorate@node-0')" = "$node" ]
  on 'systemctl is-active quorate-backup@node-0.timer'

  # The HTTP gateway reads its files and listens inside its unit's sandbox.
  on 'quorate config client --dir web; quorate identity issue --dir web alice; echo FLAGS=--listen 127.0.0.1:80 > web/flags'
  on 'install -D -m 640 -g quorate-http -t /etc/quorate-http/web web/*; systemctl enable --now quorate-http@web'
  probe='python3 -c "import urllib.request as web; web.urlopen(\"http://127.0.0.1/healthz\")"'
  on "for n in \$(seq 60); do $probe 2> /dev/null && exit; sleep 1; done; exit 1"

  on 'dpkg --purge quorate > /dev/null; test -s /etc/quorate/group.key; test -s /var/lib/quorate/node.state'
  on '! systemctl is-active quorate@node-0 quorate-http@web quorate-backup@node-0.timer'
  on '! ls /etc/systemd/system/*.wants | grep quorate'
  on 'dpkg --install quorate_*.deb > /dev/null; test -s /etc/needrestart/conf.d/quorate.conf'
else
  on 'systemctl disable --now quorate@node-0'
fi

# The node returns from its own files, after an interrupted attempt. Like a file from `member add`, its configuration
# names a key file that is not installed yet.
on 'mv /etc/quorate files; sed -i s,group.key,/etc/quorate/group.key, files/node-0.toml'
on 'ulimit -f 1; ! quorate install files/node-0.toml'
on 'quorate install --move files/node-0.toml; rmdir files; runuser -u quorate -- test -w /etc/quorate'
on 'quorate health --wait 60; echo new sell 100 @ 585.33 id 8 | quorate send; systemctl stop quorate@node-0'
