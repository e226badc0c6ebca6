"""Picks loopback ports for servers that start later, below the ephemeral range so that no client takes them in the meantime."""

import os
import random
import socket
from contextlib import suppress
from itertools import count

_FIRST_PORT, _LAST_PORT = 10_000, 32_000
# Offset between the port ranges of xdist workers, so that a restarting server gets its port back.
_PORTS_PER_WORKER = 2_000


def _start_offset() -> int:
    """Return this worker's starting offset, which is random for each test run."""
    run, worker = os.environ.get("PYTEST_XDIST_TESTRUNUID", ""), os.environ.get("PYTEST_XDIST_WORKER", "gw0")
    return random.Random(run or None).randrange(_LAST_PORT) + _PORTS_PER_WORKER * int(worker.removeprefix("gw"))


_offsets = count(_start_offset())


def free_port() -> int:
    """Return an unused port, a different one on each call."""
    while True:
        port = _FIRST_PORT + next(_offsets) % (_LAST_PORT - _FIRST_PORT)
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
