"""Transfers 5 from account 1 to account 2 of the example `payments`, exactly once, with a generated client.

java -jar openapi-generator-cli.jar generate -i $GATEWAY/openapi.json -g python -o api
PYTHONPATH=api python3 transfer.py
"""

import itertools
import os
import time
import uuid

import openapi_client as generated  # type: ignore[import-not-found]
import urllib3

ATTEMPTS_MAX = 60

configuration = generated.Configuration(host=os.environ["GATEWAY"], access_token=os.environ["TOKEN"])
api = generated.DefaultApi(generated.ApiClient(configuration))
command = generated.Command.from_dict({"Transfer": {"from": "1", "to": "2", "amount": "5"}})
key = str(uuid.uuid4())

for attempt in itertools.count(1):
    try:
        print(api.post_command(key, command, _request_timeout=15))
        break
    except generated.ApiException as error:
        if error.status not in (408, 429, 502, 503, 504) or attempt == ATTEMPTS_MAX:
            raise
    except urllib3.exceptions.HTTPError:
        if attempt == ATTEMPTS_MAX:
            raise
    time.sleep(1)
