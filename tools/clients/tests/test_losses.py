"""What idle clients learn when a forced recovery discards their acknowledged commands."""

import ctypes
import json

from conftest import eventually
from test_python import patient

import quorate
from cluster import NODES, PATIENCE_S
from quorate import EventKind
from quorate._config import load
from quorate._native import CommandRange, Event, Handle, Status, check, lib

FAILOVER = (EventKind.CONNECTED, EventKind.DISCONNECTED, EventKind.LEADER_CHANGED)


class Polled:
    """The polled client of the C library, which Python lacks."""

    def __init__(self, config):
        self.client = ctypes.c_void_p()
        check(lib.quorate_client_connect(load(config), ctypes.byref(self.client)))

    def execute(self, command):
        request, answer = ctypes.c_uint64(), (ctypes.c_uint64 * 5)()
        check(lib.quorate_client_send(self.client, command, ctypes.c_size_t(len(command)), ctypes.byref(request)))
        eventually(lambda: lib.quorate_client_poll(self.client, ctypes.c_uint64(10**8), answer) == Status.OK)

    def events(self):
        events = quorate.Events.__new__(quorate.Events)
        events._native, events._range = Event(), CommandRange()
        events._handle = Handle("events")
        check(lib.quorate_client_events(self.client, ctypes.byref(events._handle._as_parameter_)))
        return events

    def close(self):
        lib.quorate_client_free(self.client)


def next_news(client):
    events = client.events()
    while (event := events.receive(PATIENCE_S)).kind in FAILOVER:
        assert not event.commands
    return event.kind, event.commands


def test_idle_clients_learn_which_commands_are_lost(fresh):
    survivor = (fresh.leader() + 1) % len(NODES)
    gateway = quorate.Gateway(patient(fresh))
    early = [quorate.Client(patient(fresh)), gateway.session(), Polled(patient(fresh))]
    for client in early:
        client.execute(b"kept")
    unharmed = quorate.Client(patient(fresh))
    kept = unharmed.submit(b"kept").sequence()
    eventually(lambda: json.loads(fresh.run("status", "--json", node=survivor))["sequence"] >= kept)
    fresh.kill(survivor)
    late = [quorate.Client(patient(fresh)), gateway.session(), Polled(patient(fresh))]
    for client in [*early, *late] * 2:
        client.execute(b"lost")
    for node in NODES:
        fresh.kill(node)
    fresh.run("recover", "--yes", node=survivor)
    fresh.restart(survivor)

    for client in early:
        assert next_news(client) == (EventKind.COMMANDS_LOST, range(2, 4))
    assert early[0].stopped() is None
    for client in late:
        assert next_news(client) == (EventKind.COMMANDS_IN_DOUBT, range(1, 3))
        assert next_news(client) == (EventKind.SESSION_EXPIRED, range(0))
    unharmed.execute(b"next")
    for client in [*early, *late]:
        client.close()
    events = unharmed.events()
    unharmed.close()
    assert {event.kind for event in events} == set(FAILOVER)
