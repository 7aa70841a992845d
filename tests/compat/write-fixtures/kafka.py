"""Prints the Kafka records and progress that the installed Python package writes for some messages.

Usage: quorate subscribe --stream '*' --no-follow --json ... | kafka.py CLUSTER IDENTITY > kafka.json
"""

import json
import sys
from types import SimpleNamespace

from quorate.export import _records
from quorate.export._sink import Progress, Repair, Source

messages = [json.loads(line) for line in sys.stdin][:3]
columns = {"streams": "stream", "overall_numbers": "overall_number", "numbers": "number"}
columns |= {"sequences": "sequence", "timestamps_ns": "timestamp"}
batch = SimpleNamespace(**{column: [message[key] for message in messages] for column, key in columns.items()})
batch.data = [bytes.fromhex(message["hex"]) for message in messages]

# A decoded message, one that is only bytes, one that is too large, a cut, and a gap.
written = [*_records.messages(batch, [b"{}", None, None], {3}), *_records.notices(Repair(2, range(2, 4)))]
meanings = [{"message": it["hex"], "read_as": [it["overall_number"], it["sequence"], it["timestamp"]]} for it in messages]
meanings += [{"read_as": 2}, {"read_as": None}]
records = []
for (key, value, headers), meaning in zip(written, meanings, strict=True):
    texts = {name: text.decode() if isinstance(text, bytes) else text for name, text in headers}
    records.append({"key": key, "value": value and value.hex(), "headers": texts, **meaning})

states = [Progress(Source(*sys.argv[1:3]), 1, position) for position in [None, messages[-1]["after"]]]
progress = [{"key": _records.PROGRESS_KEY, "value": _records.encode_progress(it).decode(), "read_as": it} for it in states]
print(json.dumps({"records": records, "progress": progress}, indent=1))
