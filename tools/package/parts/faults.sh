# shellcheck shell=bash
# Runs as root beside node $1, and makes its build a bad one. The last line of the program says when it crashes.
while sleep 0.2; do
  pid=$(< /srv/data/lock)
  case $(tail -c 20 "/proc/$pid/exe" 2> /dev/null | tr -d '\0') in
    *'fails at once') ;;
    *'fails as leader') [ "$(systemctl show --value -p StatusText "quorate@node-$1")" = leader ] || continue ;;
    *'fails later') [ -e /run/later ] || continue ;;
    *) continue ;;
  esac
  kill -KILL "$pid"
done
