"""Tests the first lookup of a VIP, which waits for the daemon."""

import socket
from collections.abc import Callable
from typing import Any

from tests.unit.worker.network.test_dns import NET
from worker.network.resolver.loop import Timer
from worker.network.resolver.names import DnsRecordStore
from worker.network.resolver.server import DnsServer, SandboxDnsClient

VIPS = {"web": "10.0.0.2", "api": "10.0.0.3"}


class ManualResolver:
    """Runs a DNS server for one sandbox, with timers that expire on request."""

    def __init__(self) -> None:
        names = DnsRecordStore()
        for name, vip in VIPS.items():
            names.apply_changes(NET.id, "names", {name: [vip], f"tasks.{name}": ["10.0.0.9"]})
            names.apply_changes(NET.id, "vips", {vip: True})

        loop: Any = self
        no_socket: Any = None
        self.timers: list[Timer] = []
        self.answers: list[str] = []
        self.client = SandboxDnsClient("one", no_socket, no_socket, -1)
        self.client.zones = [NET]
        self.server = DnsServer(loop, names, lambda *_: True)
        self.server.clients["one"] = self.client

    def call_later(self, seconds: float, callback: Callable[[], None]) -> Timer:
        self.timers.append(Timer(seconds, callback))
        return self.timers[-1]

    def expire_timers(self) -> None:
        for timer in self.timers:
            if timer.call:
                timer.call()

    def look_up(self, name: str) -> None:
        header = bytes.fromhex("0001 0100 0001 0000 0000 0000")
        question = bytes([len(name)]) + name.encode() + bytes.fromhex("00 0001 0001")
        self.server.handle_query(self.client, header + question, self._record_answer, udp=True)

    def _record_answer(self, response: bytes) -> None:
        self.answers.append(socket.inet_ntoa(response[-4:]))


def test_vip_is_returned_once_if_the_daemon_stalls() -> None:
    resolver = ManualResolver()
    resolver.look_up("web")
    assert resolver.answers == []
    resolver.expire_timers()
    assert resolver.answers == [VIPS["web"]]
    assert resolver.client.reachable_vips == {VIPS["web"]}, "the next daemon must keep it up to date"
    resolver.server.mark_vips_reachable("one", [VIPS["web"]])
    assert resolver.answers == [VIPS["web"]]


def test_concurrent_lookups_each_wait_for_their_own_vip() -> None:
    resolver = ManualResolver()
    resolver.look_up("web")
    resolver.look_up("api")
    resolver.server.mark_vips_reachable("one", [VIPS["api"]])
    assert resolver.answers == [VIPS["api"]]
    resolver.server.mark_vips_reachable("one", [VIPS["web"]])
    assert resolver.answers == [VIPS["api"], VIPS["web"]]
