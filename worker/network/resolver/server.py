"""Serves DNS queries from sandboxes over UDP and TCP, either from local records or by forwarding them.

The first lookup of a VIP waits for the daemon to install its rules in the sandbox. If the daemon does not respond, the VIP is
returned anyway: clients such as nginx keep an address for as long as they run, and a task's address dies with the next update.
"""

from __future__ import annotations

import os
import random
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from worker.network.resolver import wire
from worker.network.resolver.forward import ForwardedDnsQuery, UpstreamDnsServers
from worker.network.resolver.loop import EventLoop
from worker.network.resolver.names import DnsRecordStore, NetworkDnsZone
from worker.network.resolver.tcp_connection import DnsTcpConnection
from worker.network.resolver.wire import DnsQuery, MalformedDnsQuery, Record

TTL = 2  # seconds; short, because containers and tasks change often
UDP_BATCH_SIZE = 64  # datagrams read from one sandbox before serving others
MAX_FORWARDED_QUERIES = 1024  # per sandbox, as in Docker
MAX_NODE_FORWARDED_QUERIES = 8192  # of all sandboxes; each takes a descriptor and a source port
MAX_TCP_CONNECTIONS = 32  # per sandbox
MAX_RECORDS = 1000  # per response; this many fit in a TCP message
VIP_SETUP_TIMEOUT = 2.0  # seconds to wait for the daemon to program a VIP; musl repeats a query after 2.5

Reply = Callable[[bytes], None]


class SandboxDnsClient:
    """Holds one sandbox's sockets, namespace descriptor, zones and upstream servers.

    `links` maps its private aliases to (zone, name). `reachable_vips` are the VIPs that it has looked up, which the daemon
    keeps programmed in its namespace. `forwards` are its queries in flight.
    """

    def __init__(self, id: str, udp: socket.socket, tcp: socket.socket, namespace: int) -> None:
        self.id, self.udp, self.tcp, self.namespace = id, udp, tcp, namespace
        self.zones: list[NetworkDnsZone] = []
        self.stack = ""
        self.service = ""
        self.links: dict[str, list[tuple[NetworkDnsZone, str]]] = {}
        self.upstreams = UpstreamDnsServers([], namespace)
        self.reachable_vips: set[str] = set()
        self.forwards: set[ForwardedDnsQuery] = set()
        self.tcp_connections: set[DnsTcpConnection] = set()

    def configure(
        self, zones: Sequence[Sequence[Any]], upstreams: Sequence[Sequence[Any]], links: Sequence[Sequence[Any]]
    ) -> None:
        self.zones = [NetworkDnsZone(*zone) for zone in zones]
        self.links = {}
        for zone in self.zones:
            for _, alias, name in (link for link in links if link[0] == zone.id):
                self.links.setdefault(alias, []).append((zone, name))
        self.upstreams = UpstreamDnsServers([(address, from_host) for address, from_host in upstreams], self.namespace)

    def close(self) -> None:
        for forward in self.forwards:
            forward.cancel()
        for connection in self.tcp_connections:
            connection.cancel()
        self.udp.close()
        self.tcp.close()
        os.close(self.namespace)


class DnsServer:
    """Serves DNS for all sandboxes.
    `request_vips` requests that the daemon make VIPs reachable from a sandbox, and returns False if no daemon is connected. The
    daemon's response results in a call to `mark_vips_reachable`.
    """

    def __init__(self, loop: EventLoop, names: DnsRecordStore, request_vips: Callable[[str, list[str]], bool]) -> None:
        self._loop, self._names, self._request_vips = loop, names, request_vips
        self._vip_waiters: dict[str, list[tuple[list[str], Callable[[], None]]]] = {}  # by sandbox: VIPs, callback
        self.clients: dict[str, SandboxDnsClient] = {}
        self._free_forwards = min(MAX_NODE_FORWARDED_QUERIES, os.sysconf("SC_OPEN_MAX") // 2)

    def add_sandbox(self, client: SandboxDnsClient) -> None:
        self.remove_sandbox(client.id)
        self.clients[client.id] = client
        self._loop.watch(client.udp.fileno(), lambda: self._receive(client))
        self._loop.watch(client.tcp.fileno(), lambda: self._accept(client))

    def remove_sandbox(self, id: str) -> None:
        self._vip_waiters.pop(id, None)
        if (client := self.clients.pop(id, None)) is not None:
            self._loop.unwatch(client.udp.fileno())
            self._loop.unwatch(client.tcp.fileno())
            self._free_forwards += len(client.forwards)
            client.close()

    def mark_vips_reachable(self, id: str, vips: Sequence[str]) -> None:
        """Answer the lookups that wait for no other VIPs than these."""
        client = self.clients.get(id)
        if client is None:
            return
        client.reachable_vips.update(vips)
        for awaited, resume in self._vip_waiters.pop(id, ()):
            if client.reachable_vips.issuperset(awaited):
                resume()
            else:
                self._vip_waiters.setdefault(id, []).append((awaited, resume))

    def prune_vips(self) -> None:
        """Drop deleted VIPs from every sandbox's reachable set, because another service may reuse the address."""
        for client in self.clients.values():
            client.reachable_vips = {vip for vip in client.reachable_vips if self._names.is_vip(vip, client.zones)}

    # -- queries

    def handle_query(self, client: SandboxDnsClient, data: bytes, reply: Reply, *, udp: bool) -> None:
        """Handle a query and call `reply`, now or later, unless the query is dropped. An empty reply means that no response is sent."""
        try:
            query = wire.parse_dns_query(data)
        except MalformedDnsQuery as error:
            reply(error.response)
            return
        addresses = self._resolve(client, query.name)
        if addresses is not None:
            if pending_vips := self._unreachable_vips(client, addresses):
                self._reply_after_vip_setup(client, query, pending_vips, reply, udp=udp)
                return
            reply(_address_response(query, addresses, udp=udp))
            return
        response = self._non_address_response(client, query, udp=udp)
        if response is not None:
            reply(response)
            return
        if not client.upstreams:
            reply(wire.build_dns_response(query, [], ttl=TTL, rcode=wire.NXDOMAIN, udp=udp))
            return
        self._forward(client, query, data, reply, udp=udp)

    def _resolve(self, client: SandboxDnsClient, name: str) -> list[str] | None:
        """Resolve a name through the sandbox's link aliases first, then through its networks."""
        linked = [self._names.resolve(target, [zone]) or [] for zone, target in client.links.get(name, ())]
        addresses = [address for each in linked for address in each] or self._names.resolve(
            name, client.zones, client.stack
        )
        if addresses and len(addresses) > 1:
            addresses = random.sample(addresses, min(len(addresses), MAX_RECORDS))
        if addresses is not None and client.service:
            return self._names.prefer_own_address(name, addresses, client.zones, client.service, client.id)
        return addresses

    def _non_address_response(self, client: SandboxDnsClient, query: DnsQuery, *, udp: bool) -> bytes | None:
        """Respond to reverse lookups, SRV queries and reserved names. Return None if the query should be forwarded."""
        if (address := wire.parse_reverse_dns_name(query.name)) is not None:
            if owner := self._names.reverse_lookup(address, client.zones):
                records = [wire.ptr_record(owner)] if query.kind in (wire.PTR, wire.ANY) else []
                return wire.build_dns_response(query, records, ttl=TTL, udp=udp)
            if self._names.is_in_subnets(address, client.zones):
                return wire.build_dns_response(query, [], ttl=TTL, rcode=wire.NXDOMAIN, udp=udp)
            return None
        if (targets := self._names.srv_targets(query.name, client.zones, client.stack)) is not None:
            return self._srv_response(client, query, targets, udp=udp)
        if self._names.is_reserved_name(query.name, client.zones):
            return wire.build_dns_response(query, [], ttl=TTL, rcode=wire.NXDOMAIN, udp=udp)
        return None

    def _srv_response(
        self, client: SandboxDnsClient, query: DnsQuery, targets: list[tuple[int, str]], *, udp: bool
    ) -> bytes:
        if query.kind not in (wire.SRV, wire.ANY):
            return wire.build_dns_response(query, [], ttl=TTL, udp=udp)
        chosen = random.sample(targets, min(len(targets), MAX_RECORDS))
        extra = [
            (name, wire.dns_address_record(address))
            for name in dict.fromkeys(name for _, name in chosen)
            for address in self._names.resolve(name.lower(), client.zones) or ()
        ]
        records = [wire.srv_record(port, name) for port, name in chosen]
        return wire.build_dns_response(query, records, ttl=TTL, udp=udp, extra=extra)

    def _unreachable_vips(self, client: SandboxDnsClient, addresses: Sequence[str]) -> list[str]:
        return [a for a in addresses if a not in client.reachable_vips and self._names.is_vip(a, client.zones)]

    def _reply_after_vip_setup(
        self, client: SandboxDnsClient, query: DnsQuery, vips: list[str], reply: Reply, *, udp: bool
    ) -> None:
        def finish() -> None:
            timer.cancel()
            reply(_address_response(query, self._resolve(client, query.name) or [], udp=udp))

        def stop_waiting() -> None:
            # A stalled daemon still has the request, and a new one receives `reachable_vips` when it connects.
            self.mark_vips_reachable(client.id, vips)

        timer = self._loop.call_later(VIP_SETUP_TIMEOUT, stop_waiting)
        self._vip_waiters.setdefault(client.id, []).append((vips, finish))
        if not self._request_vips(client.id, vips):
            stop_waiting()

    def _forward(self, client: SandboxDnsClient, query: DnsQuery, data: bytes, reply: Reply, *, udp: bool) -> None:
        """Forward a query, or drop it: a client repeats an unanswered query later, but spends its retries on errors immediately.

        No sandbox gets more forwards than remain free, so busy sandboxes always leave some to the others.
        """
        if len(client.forwards) >= min(MAX_FORWARDED_QUERIES, self._free_forwards):
            return

        def on_done(response: bytes | None) -> None:
            client.forwards.remove(forward)
            self._free_forwards += 1
            reply(response or wire.build_dns_response(query, [], ttl=0, rcode=wire.SERVFAIL, udp=udp))

        forward = ForwardedDnsQuery(self._loop, client.upstreams, data, on_done, udp=udp)
        client.forwards.add(forward)
        self._free_forwards -= 1
        forward.start()

    # -- sockets

    def _receive(self, client: SandboxDnsClient) -> None:
        for _ in range(UDP_BATCH_SIZE):
            try:
                data, address = client.udp.recvfrom(4096)
            except OSError:
                return
            self.handle_query(client, data, lambda response, to=address: _send_datagram(client, response, to), udp=True)  # type: ignore[misc]

    def _accept(self, client: SandboxDnsClient) -> None:
        try:
            connection, _ = client.tcp.accept()
        except OSError:
            return
        connection.setblocking(False)
        if len(client.tcp_connections) >= MAX_TCP_CONNECTIONS:
            connection.close()
            return

        def handle_tcp_query(data: bytes, reply: Reply) -> None:
            self.handle_query(client, data, reply, udp=False)

        handler = DnsTcpConnection(
            self._loop, connection, handle_tcp_query, lambda: client.tcp_connections.discard(handler)
        )
        client.tcp_connections.add(handler)


def _address_response(query: DnsQuery, addresses: Sequence[str], *, udp: bool) -> bytes:
    records: list[Record] = [wire.dns_address_record(address) for address in addresses[:MAX_RECORDS]]
    return wire.build_dns_response(query, [r for r in records if query.kind in (r[0], wire.ANY)], ttl=TTL, udp=udp)


def _send_datagram(client: SandboxDnsClient, data: bytes, address: tuple[str, int]) -> None:
    """Send a datagram, dropping it if the socket buffer is full."""
    if data:
        with suppress(OSError):
            client.udp.sendto(data, address)
