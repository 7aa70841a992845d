"""Rebuilds the demo's book with itch-book, and compares it with the service's: rebuild_book.py DIR."""

import json
import pathlib
import sys

import itch_book

directory = pathlib.Path(sys.argv[1])
[path] = directory.glob("*.NASDAQ_ITCH50")
feed = itch_book.open(str(path), price_type="fixed")
[batch] = feed.batches(tables=("bbo", "depth", "messages", "symbols", "system_events"), rows=1 << 20, depth=50)

for fault in ("unknown", "malformed", "rejected", "dup_ref", "clamped", "missing_ref", "crossed_books", "live_orders"):
    assert feed.stats[fault] == 0, feed.stats
for kind in ("adds", "executes", "cancels", "deletes", "replaces"):
    assert feed.stats[kind] > 0, feed.stats
assert b"".join(batch.system_events["event"]) == b"OSQMEC"

# The statistics show only the last state.
bbo = batch.bbo
assert not ((bbo["bid_px"] >= bbo["ask_px"]) & (bbo["ask_px"] > 0)).any(), "the book was crossed"

close = batch.system_events["seq"][3]
locates = dict(zip(batch.symbols["symbol"], batch.symbols["locate"], strict=True))
books = json.loads((directory / "book.json").read_text())
assert books.keys() == locates.keys()
for symbol, quotes in books.items():
    assert quotes, symbol
    depth = batch.depth
    last = ((depth["locate"] == locates[symbol]) & (depth["seq"] < close)).nonzero()[0][-1]
    for side, buy in (("bid", True), ("ask", False)):
        expected = {}
        for quote in quotes:
            if quote["buy"] == buy:
                shares, orders = expected.get(quote["price"], (0, 0))
                expected[quote["price"]] = (shares + quote["shares"], orders + 1)
        levels = [[depth[f"{side}_{column}_{n:02}"][last] for column in ("px", "sz", "ct")] for n in range(50)]
        rebuilt = [(price, (shares, orders)) for price, shares, orders in levels if orders]
        assert rebuilt == list(expected.items()), (symbol, side, rebuilt, expected)

    # After the close, the feed deletes each order, and itch-book reports what its book had for it.
    messages = batch.messages
    deleted = (messages["locate"] == locates[symbol]) & (messages["seq"] > close)
    rebuilt = zip(*(messages[column][deleted] for column in ("order_id", "side", "price", "size")), strict=True)
    expected = [(it["reference"], b"B" if it["buy"] else b"S", it["price"], it["shares"]) for it in quotes]
    assert sorted(rebuilt) == sorted(expected), symbol
