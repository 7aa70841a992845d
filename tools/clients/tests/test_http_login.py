"""The tokens of a real OpenID provider."""

import base64
import codecs
import contextlib
import json
import subprocess
from pathlib import Path

import pytest
from http_support import GATEWAY, following, new_account, problem, start_cluster, start_gateway

from cluster import PATIENCE_S
from http_gateway import Caller

AUDIENCE = "urn:payments"


@pytest.fixture(scope="module")
def payments(tmp_path_factory):
    with start_cluster("payments", tmp_path_factory.mktemp("payments")) as cluster:
        yield cluster


@pytest.fixture
def issuer(payments):
    return f"http://127.0.0.1:{payments.port + 20}"


@contextlib.contextmanager
def provider(issuer, algorithm):
    """Yields a function that gets a token."""

    def token(client="alice", audience=AUDIENCE):
        login = base64.b64encode(f"{client}:secret".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/x-www-form-urlencoded"}
        body = f"grant_type=client_credentials&resource={audience}".encode()
        return Caller(issuer).call("POST", "/token", body, headers).json["access_token"]

    command = ["node", Path(__file__).parent / "typescript/provider.js", issuer.rsplit(":", 1)[1], algorithm]
    with subprocess.Popen(command) as process:
        try:
            yield token
        finally:
            process.kill()


def flags(issuer, claim="desk"):
    return [f"--issuer={issuer}", f"--audience={AUDIENCE}", f"--identity-claim={claim}"]


def outcome(gateway, token):
    response = Caller(gateway.url, token).call("POST", "/queries", 1)
    return problem(response) if response.is_problem else "accepted"


def test_gateway_follows_a_rotation_and_keeps_the_keys_while_the_provider_is_down(payments, issuer):
    with start_gateway(payments, *flags(issuer)) as gateway:
        with provider(issuer, "RS256") as token:
            old = token()
            new_account(Caller(gateway.url, old), 1)
            assert outcome(gateway, token(audience="urn:wiki")) == "401 unauthorized stop"
            assert outcome(gateway, token("nobody")) == "403 forbidden stop"
            forged = f"{old.rsplit('.', 1)[0]}.{token('nobody').rsplit('.', 1)[1]}"
        assert outcome(gateway, forged) == "401 unauthorized stop"
        assert outcome(gateway, old) == outcome(gateway, gateway.token("bob")) == "accepted"
        with provider(issuer, "ES256") as token, following(Caller(gateway.url, token()), "/streams/@alice"):
            assert outcome(gateway, old) == "401 unauthorized stop"
            unseen = token()
    with start_gateway(payments, *flags(issuer)) as gateway:
        assert problem(Caller(gateway.url, unseen).once("POST", "/queries", 1)) == "503 unavailable repeat"


def test_key_set_in_a_file_is_read_as_editors_save_it(payments, issuer, tmp_path):
    with provider(issuer, "ES256") as token:
        alice = token()
        keys = json.dumps(Caller(issuer).call("GET", "/jwks").json, indent=2)
    file = tmp_path / "keys.json"
    for saved in (codecs.BOM_UTF8 + keys.replace("\n", "\r\n").encode(), keys.encode("utf-16")):
        file.write_bytes(saved)
        with start_gateway(payments, *flags(issuer), f"--key-set={file}") as gateway:
            assert outcome(gateway, alice) == "accepted"
    for wrong, result in (
        (flags(f"{issuer}/other"), "401 unauthorized stop"),
        (flags(issuer, "firm"), "403 forbidden stop"),
    ):
        with start_gateway(payments, *wrong, f"--key-set={file}") as gateway:
            assert outcome(gateway, alice) == result

    file.write_text("{}")
    files = [f"--client={payments.client_file}", f"--credentials={payments.directory}", "--listen=127.0.0.1:0"]
    command = [GATEWAY, "serve", *files, *flags(issuer), f"--key-set={file}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)
    assert done.returncode == 1 and "keys.json: expected" in done.stderr
