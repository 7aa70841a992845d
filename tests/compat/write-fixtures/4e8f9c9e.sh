# shellcheck shell=bash
# The fixtures of release 0.1.7. write-fixtures.sh runs this file.
# PROGRAMS must hold the examples `payouts` and `router` too. Needs git.

echo_and_backup 127.0.32.10 backup-8 127.0.32.11

# Two edges on which `reload --file` has replaced one file and added another. The edit in london stands. That in paris has been
# withdrawn, but its edge has not restored the files, because it could not read the repository.
host=127.0.32.12
create edits echo 1 $host
printf '\n[edge]\nlisten = "%s"\n' $host:9105 >> node-0.toml
# The sample hooks would be most of the archive.
export GIT_TEMPLATE_DIR=
git init --quiet code
echo first > code/version
git -C code add version
git -C code -c user.name=fixture -c user.email=fixture@example.org commit --quiet -m first
git -C code rev-parse HEAD > expected/commit
cat > drivers.toml.in <<'END'
repository = "FIXTURE/code"

[report]
command = ["/bin/sh", "-c", '''
echo "quorate: ready"
while read -r number method; do echo "quorate: done $number" has $(cat "$FILES"/*) only; done
''']
tasks = true
files = "FIXTURE/code"
environment = { FILES = "FIXTURE/code" }
END
sed "s|FIXTURE|$PWD|" drivers.toml.in > "$work/drivers.toml"
chmod 644 "$work/drivers.toml"
echo edit > "$work/version"
echo added > "$work/added"
start_edge() {
  quorate edge "$1" --secret-file "$1/secret" --trust "$1/trust.pem" --nodes "0=$host:9105" --data-dir "edge-$1" --drivers "$work/drivers.toml" &
  edge=$!
}
stop_edge() { kill "$edge"; wait "$edge"; }
reset_code() { at 0 location reset "$1" "$(cat expected/commit)" --reload --defer; }
start 0
eventually at 0 status --is-leader
for place in london paris; do
  at 0 cert site $place --to $place
  at 0 location edit $place --failover false
  at 0 location system create $place-room --location $place
  at 0 location module create $place-lamp --system $place-room --driver report
  reset_code $place
  start_edge $place
  eventually prints 'has first only' at 0 location exec $place-lamp files
  at 0 location reload $place-lamp --file "$work/version" --file "$work/added"
  eventually prints 'has added edit only' at 0 location exec $place-lamp files
  stop_edge
done
reset_code paris
mv code "$work/code"
start_edge paris
eventually test -e "edge-paris/modules/code/$(cat expected/commit)/.quorate-withdrawn"
stop_edge
mv "$work/code" code
ls edge-london/modules/code/*/.quorate-edited edge-paris/modules/code/*/.quorate-withdrawn
ask count
at 0 stop
wait
record 0 echo
# Git's logs and its last error name the folder.
grep -rlIF "$work" code edge-*/modules/code | xargs sed -i "s|$work|/srv/quorate|g"
pack

exchange_sessions 127.0.32.13
dialled_session 127.0.32.14

# scripted_venue: accepts orders, and answers a cancel request by accepting a mass cancel. While the file `refuse` exists, it answers
# a Logon with a Logout. It prints the type of each message that it sends.
scripted_venue() {
  exec python3 -u - "$host" <<'END'
import os, socket, sys, time

server = socket.create_server((sys.argv[1], 9106))
print("listening")
while True:
    with server.accept()[0] as link, link.makefile("rb") as stream:
        number = 0
        text = b""
        while byte := stream.read(1):
            text += byte
            if not (text.endswith(b"\x01") and text[-8:-4] == b"\x0110="):
                continue
            fields = dict(field.split("=", 1) for field in text.decode().split("\x01")[:-1])
            text = b""
            order = fields.get("11")
            answer = {
                "A": "5|58=Wrong password" if os.path.exists("refuse") else f"A|98=0|108={fields.get('108')}|141=Y",
                "1": f"0|112={fields.get('112')}",
                "D": f"8|37=1|11={order}|17=1|150=0|39=0|55=ACME|54=2|151=2|14=0|6=0",
                "F": f"r|11={order}|37=2|530=7|531=7",
            }.get(fields["35"])
            if answer:
                number += 1
                kind, rest = answer.split("|", 1)
                now = time.strftime("%Y%m%d-%H:%M:%S", time.gmtime())
                body = f"35={kind}|34={number}|49=VENUE|52={now}|56=FIRM|{rest}|"
                message = f"8=FIX.4.4|9={len(body)}|{body}".replace("|", "\x01").encode()
                link.sendall(message + b"10=%03d\x01" % (sum(message) % 256))
                print("sent", kind)
END
}

# A dialled session with each record of level 9, in the snapshot and from the log: fills that a restore and a reset have lost, a mass
# cancel that the venue has only accepted, and a Logon that a Logout has refused.
host=127.0.32.16
create setbacks '' 1 $host members.0.output=$host:9105 group.command_bytes_max=16384
start 0
eventually at 0 status --is-leader
at 0 identity issue venue
client_files
cp ../router/fix.xml .
(umask 077; sed "s/^connect = .*/connect = \"$host:9106\"\nreset_on_logon = true/" ../router/fix.toml > fix.toml)
scripted_venue > "$work/venue" &
venue=$!
eventually grep listening "$work/venue"
dial() {
  router fix-gateway --config fix.toml 2> "$work/dialled" &
  gateway=$!
  eventually grep "$1" "$work/dialled"
}
hang_up() { kill "$gateway"; wait "$gateway"; }
dial 'logged on'
echo '{"Limit": {"symbol": "ACME", "shares": 500}}' | at 0 send
echo '{"Order": {"symbol": "ACME", "side": "Sell", "shares": 2, "cents": 100}}' | at 0 send
eventually grep 'sent 8' "$work/venue"
hang_up
at 0 stop
wait "${nodes[0]}"
at 0 backup --to "$work/traded"
rm -rf node-0 hot-0
at 0 recover --from "$work/traded" --yes
start 0
eventually at 0 status --is-leader
dial 'logged on'
at 0 fix cancel venue --wait 2 || [ $? -eq 1 ]
eventually prints '"only_accepted":true' at 0 fix list --json
hang_up
touch refuse
dial 'Wrong password'
hang_up
at 0 snapshot
echo '{"Limit": {"symbol": "ACME", "shares": 400}}' | at 0 send
kill "$venue"
wait "$venue" || true
rm refuse
ask '"ACME"'
at 0 fix list --json > expected/sessions.json
at 0 stop
wait
at 0 replay --json > expected/node-0.json
at 0 replay --dump sessions.initiator.revised --dump sessions.initiator.sweeps > expected/records.jsonl
pack

held_calls 127.0.32.15
