"""Starts the resolver: `python -m worker.network.resolver DIRECTORY`.

Standard input is the listening control socket, and DIRECTORY holds the pinned sandbox namespaces. The process daemonizes
immediately, so its parent does not have to reap it later.
"""

from __future__ import annotations

import gc
import os
import signal
import socket
import sys

if os.fork():
    os._exit(0)
os.setsid()

from worker.network.resolver.control import DnsControlServer  # noqa: E402 - after the fork, so the parent does not wait for imports
from worker.network.resolver.loop import EventLoop  # noqa: E402


def main() -> None:
    for number in (signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    gc.freeze()
    loop = EventLoop()
    DnsControlServer(loop, socket.socket(fileno=os.dup(0)), sys.argv[1])
    loop.run()


main()
