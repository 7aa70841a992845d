# shellcheck shell=bash
# The fixtures of release 0.1.8. write-fixtures.sh runs this file.
# PROGRAMS must hold the examples `payouts` and `router` too.

echo_and_backup 127.0.33.10 backup-9 127.0.33.11
exchange_sessions 127.0.33.12

# Leaves an order open at the venue, so that the register has one in the snapshot and one from the log after it.
resting=0
rest_order() {
  resting=$((resting + 1))
  echo '{"Order": {"symbol": "ACME", "side": "Sell", "shares": 3, "cents": 900}}' | at 0 send
  eventually venue_has_orders "$resting"
}
venue_has_orders() { [ "$(exchange tail --no-follow --config ../exchange/node-0.toml | grep -c '44=9')" -ge "$1" ]; }
dialled_session 127.0.33.13 rest_order
at 0 replay --dump sessions.initiator.register.entries > expected/register.jsonl
pack

held_calls 127.0.33.14
