"""Tests how many queries the resolver forwards in parallel, with upstream servers that never respond."""

import os
import socket
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from worker.network.resolver.loop import Timer
from worker.network.resolver.names import DnsRecordStore
from worker.network.resolver.server import DnsServer, SandboxDnsClient

QUERY = bytes.fromhex("0001 0100 0001 0000 0000 0000") + b"\x04host\x04test" + bytes.fromhex("00 0001 0001")
DESCRIPTOR_LIMIT = 10_000


class StalledResolver:
    """Runs a DNS server whose timers never expire, so it sends nothing."""

    def __init__(self) -> None:
        loop: Any = self
        self.server = DnsServer(loop, DnsRecordStore(), lambda *_: True)
        self.responses: list[bytes] = []

    def call_later(self, seconds: float, callback: Callable[[], None]) -> Timer:
        return Timer(seconds, callback)

    def watch(self, fd: int, callback: Callable[[], None]) -> None:
        pass

    def unwatch(self, fd: int) -> None:
        pass

    def count_forwarded(self, id: str, queries: int) -> int:
        """Send queries from a new sandbox, and return how many of them are forwarded."""
        client = SandboxDnsClient(id, *socket.socketpair(), os.open(os.devnull, os.O_RDONLY))
        client.configure([], [("127.0.0.1", True)], [])
        self.server.add_sandbox(client)
        for _ in range(queries):
            self.server.handle_query(client, QUERY, self.responses.append, udp=True)
        return len(client.forwards)

    def remove_sandboxes(self) -> None:
        for id in [*self.server.clients]:
            self.server.remove_sandbox(id)


@pytest.fixture
def resolver(monkeypatch: pytest.MonkeyPatch) -> Iterator[StalledResolver]:
    with monkeypatch.context() as patch:
        patch.setattr(os, "sysconf", lambda _: DESCRIPTOR_LIMIT)
        resolver = StalledResolver()
    yield resolver
    resolver.remove_sandboxes()


def test_queries_beyond_dockers_limit_are_dropped(resolver: StalledResolver) -> None:
    assert resolver.count_forwarded("crawler", 1500) == 1024
    assert resolver.responses == []


def test_busy_sandboxes_leave_descriptors_and_forwards_to_the_others(resolver: StalledResolver) -> None:
    forwarded = [resolver.count_forwarded(f"crawler{number}", 1500) for number in range(8)]
    assert sum(forwarded) < DESCRIPTOR_LIMIT / 2
    assert resolver.count_forwarded("quiet", 10) == 10

    resolver.remove_sandboxes()
    assert resolver.count_forwarded("next", 1500) == 1024
