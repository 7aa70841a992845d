# What a runbook test does around the commands of a page. It runs beside the files node-N.toml.
trap 'echo "FAILED: $BASH_COMMAND"' ERR
results=$PWD loads=0

start() { for n; do quorate node --config "node-$n.toml" & done; }
settle() { for n; do quorate health --synced --wait 60 --config "node-$n.toml"; done; }

crash() {
  for n; do kill -KILL "$(cat "node-$n/lock")"; done
  for n; do flock --timeout 60 "node-$n/lock" true; done
}

eventually() {
  local deadline=$((SECONDS + 60))
  until "$@"; do ((SECONDS < deadline)) || return; sleep 0.2; done
}

# refuses PATTERN COMMAND…: the command fails, and its output matches.
refuses() { ! "${@:2}" > "$results/refusal" 2>&1 && grep -e "$1" "$results/refusal"; }

# absent SECRETS FILE…: no file has a key, or the last full line of a PEM section, from the file SECRETS.
absent() {
  { grep -oE ' [0-9a-f]{64}$' "$1" | tr -d ' '; grep -B2 '^-----END' "$1" | grep -E '^.{64}$'; } > "$results/secrets" || true
  [ -s "$results/secrets" ] && ! grep -lFf "$results/secrets" "${@:2}"
}

# reports NODE CODE: waits for an event.
reports() { eventually grep -q "$2" "node-$1/events.jsonl"; }

# load FLAGS…: one session sends distinct commands until `unload`.
load() {
  loads=$((loads + 1))
  touch "$results"/{loading,acknowledged}
  for ((i = 0; i < 20000; i++)); do
    [ -e "$results/loading" ] || break
    echo "load-$loads-$i."
    sleep 0.02
  done | quorate send --config node-0.toml --timeout 60 "$@" >> "$results/acknowledged" &
  client=$!
}

# Waits until the client has received more replies.
progress() {
  local before=$(wc -l < "$results/acknowledged")
  eventually eval '(($(wc -l < "$results/acknowledged") > before + 3))'
}

# Fails unless every command of the load got its reply.
unload() { progress; rm "$results/loading"; wait "$client"; }

# Ends a load whose session and last commands a forced recovery may lose.
abandon() { rm "$results/loading"; kill "$client" || true; wait "$client" || true; : > "$results/acknowledged"; }

commands() { grep -o 'load-[0-9]*-[0-9]*\.' | sort; }

# holds NODE: its log has each acknowledged command, and no command twice.
holds() {
  quorate-log dump "node-$1" --kind command --json | commands > "$results/logged" &&
    [ -z "$(uniq -d "$results/logged")" ] &&
    commands < "$results/acknowledged" > "$results/expected" &&
    [ -z "$(comm -23 "$results/expected" "$results/logged")" ]
}

# Checks the logs of all running nodes.
finish() {
  local lock checked=0
  unload
  for lock in node-*/lock; do
    flock --nonblock "$lock" true && continue
    eventually holds "${lock//[^0-9]/}"
    checked=$((checked + 1))
  done
  ((checked > 0))
}
