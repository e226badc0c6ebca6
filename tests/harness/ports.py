"""Ports on loopback for servers that start later: from below those that the kernel gives to clients, who would take them meanwhile."""

import os
import random
import socket
from contextlib import suppress
from itertools import count

_FIRST_PORT, _LAST_PORT = 10_000, 32_000
# Ports between the first ones of two workers: a server may be away for a moment, and come back to its port.
_PORTS_PER_WORKER = 2_000


def _start_offset() -> int:
    """Each run begins elsewhere."""
    run, worker = os.environ.get("PYTEST_XDIST_TESTRUNUID", ""), os.environ.get("PYTEST_XDIST_WORKER", "gw0")
    return random.Random(run or None).randrange(_LAST_PORT) + _PORTS_PER_WORKER * int(worker.removeprefix("gw"))


_offsets = count(_start_offset())


def free_port() -> int:
    """Another one each time."""
    while True:
        port = _FIRST_PORT + next(_offsets) % (_LAST_PORT - _FIRST_PORT)
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
