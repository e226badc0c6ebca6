"""Tests the embedded DNS resolver: container names, forwarding to upstream servers, and malformed queries."""

import asyncio
import random
import socket
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from common.model import NetworkSpec
from tests.harness.dns_client import build_query, dns_lookup, parse_response, query_udp
from tests.harness.netns import in_namespace, socket_in
from tests.harness.networks import NetworkTestbed, address, address6, network_testbed, static_attachment
from worker.network.names import files
from worker.network.resolver import wire as dns_wire
from worker.network.resolver.wire import AAAA, NOERROR, NXDOMAIN, PTR, SERVFAIL, A


async def wait_for_dns_result(path: Path, name: str, expected: tuple[int, list[str]]) -> None:
    async with asyncio.timeout(30):
        while await dns_lookup(path, name) != expected:
            pass


async def query_tcp(path: Path, *queries: bytes) -> list[bytes]:
    with socket_in(path) as sock:
        await asyncio.get_running_loop().sock_connect(sock, ("127.0.0.11", 53))
        reader, writer = await asyncio.open_connection(sock=sock)
        writer.write(b"".join(len(q).to_bytes(2, "big") + q for q in queries))
        responses = [await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big")) for _ in queries]
        writer.close()
    return responses


@asynccontextmanager
async def upstream_dns_server(
    path: Path, listen_address: str, zone: dict[str, str], *, silent: Iterable[str] = ()
) -> AsyncIterator[None]:
    """Run a minimal DNS server for the A records in `zone`. UDP responses for names that start with "big" are truncated."""

    def reply(data: bytes, *, udp: bool) -> bytes | None:
        query = dns_wire.parse_dns_query(data)
        if query.name in silent:
            return None
        if query.name not in zone:
            return dns_wire.build_dns_response(query, [], ttl=1, rcode=NXDOMAIN, udp=udp)
        records = [(A, socket.inet_aton(zone[query.name]))] * (100 if query.name.startswith("big") else 1)
        return dns_wire.build_dns_response(query, records, ttl=1, udp=udp)

    udp, tcp = socket_in(path, f"{listen_address}:53", udp=True), socket_in(path, f"{listen_address}:53")
    loop = asyncio.get_running_loop()

    def receive() -> None:
        data, peer = udp.recvfrom(4096)
        if response := reply(data, udp=True):
            udp.sendto(response, peer)

    async def handle_tcp(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        data = await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
        response = reply(data, udp=False) or b""
        writer.write(len(response).to_bytes(2, "big") + response)
        await writer.drain()
        writer.close()

    loop.add_reader(udp, receive)
    server = await asyncio.start_server(handle_tcp, sock=tcp)
    try:
        yield
    finally:
        loop.remove_reader(udp)
        udp.close()
        server.close()
        await server.wait_closed()


async def create_user_network(node: NetworkTestbed, name: str = "net", **options: object) -> None:
    await node.networks.create(NetworkSpec(name=name, **options))  # type: ignore[arg-type]


async def test_container_names_aliases_and_addresses_resolve() -> None:
    async with network_testbed() as node:
        await create_user_network(node, enable_ipv6=True)
        one = await node.open("one", "net")
        two = await node.open("two", static_attachment("net", aliases=["db", "shared"]))
        three = await node.open("three", static_attachment("net", aliases=["shared"]))
        expected = (NOERROR, [address(two, "net")])
        for name in ("two", "TWO", "db", "two.net", two.container_id[:12]):
            assert await dns_lookup(one.path, name) == expected, name
        assert await dns_lookup(one.path, "two", AAAA) == (NOERROR, [address6(two, "net")])
        rcode, shared = await dns_lookup(one.path, "shared")
        assert (rcode, set(shared)) == (NOERROR, {address(two, "net"), address(three, "net")})
        reverse = ".".join(reversed(address(two, "net").split("."))) + ".in-addr.arpa"
        assert await dns_lookup(one.path, reverse, PTR) == (NOERROR, ["two.net"])
        responses = await query_tcp(one.path, build_query("two"), build_query("three"))
        assert [parse_response(a)[1] for a in responses] == [[address(two, "net")], [address(three, "net")]]


async def test_missing_address_family_returns_empty_noerror() -> None:
    async with network_testbed() as node:
        await create_user_network(node)
        one = await node.open("one", "net")
        assert await dns_lookup(one.path, "one", AAAA) == (NOERROR, [])


async def test_names_resolve_only_on_shared_networks() -> None:
    async with network_testbed() as node:
        await create_user_network(node, "red")
        await create_user_network(node, "blue")
        red, both, blue = await node.open("r", "red"), await node.open("b", "red", "blue"), await node.open("l", "blue")
        assert (await dns_lookup(red.path, "l"))[0] == SERVFAIL
        assert await dns_lookup(both.path, "l") == (NOERROR, [address(blue, "blue")])
        assert await dns_lookup(both.path, "r") == (NOERROR, [address(red, "red")])
        assert await dns_lookup(red.path, "b") == (NOERROR, [address(both, "red")])


async def test_names_track_rename_connect_and_disconnect() -> None:
    async with network_testbed() as node:
        await create_user_network(node)
        one, two = await node.open("one", "net"), await node.open("two", "bridge")
        assert "127.0.0.11" not in two.resolv_conf.read_text()
        await node.networks.connect(two.container_id, static_attachment("net", aliases=["late"]))
        joined = node.networks.find_sandbox(two.container_id)
        assert joined
        expected = (NOERROR, [address(joined, "net")])
        assert await dns_lookup(one.path, "late") == await dns_lookup(one.path, "two") == expected
        assert await dns_lookup(two.path, "one") == (NOERROR, [address(one, "net")]), (
            "the connected container also gets a resolver"
        )
        assert "nameserver 127.0.0.11" in two.resolv_conf.read_text()
        node.networks.rename_container(two.container_id, "deux")
        await wait_for_dns_result(one.path, "deux", expected)
        assert (await dns_lookup(one.path, "two"))[0] == SERVFAIL
        await node.networks.disconnect(two.container_id, "net")
        assert (await dns_lookup(one.path, "deux"))[0] == SERVFAIL
        await node.networks.close_sandbox(two.container_id)


async def test_unknown_names_are_forwarded_upstream() -> None:
    async with network_testbed() as node:
        await create_user_network(node)
        outside = node.host.outside_address
        one = await node.open("one", "net", dns=[outside])
        async with upstream_dns_server(
            node.host.outside, outside, {"example.test": "192.0.2.1", "big.test": "192.0.2.2"}
        ):
            assert await dns_lookup(one.path, "example.test") == (NOERROR, ["192.0.2.1"])
            assert (await dns_lookup(one.path, "nowhere.test"))[0] == NXDOMAIN
            truncated = await query_udp(one.path, build_query("big.test"))
            assert truncated[2] & 2, "the TC flag is set, so that clients retry over TCP"
            message = (await query_tcp(one.path, build_query("big.test")))[0]
            assert len(parse_response(message)[1]) == 100


async def test_upstreams_are_tried_in_turn() -> None:
    async with network_testbed() as node:
        await create_user_network(node)
        dead, alive = node.host.address, node.host.outside_address
        one = await node.open("one", "net", dns=[dead, alive])
        async with upstream_dns_server(node.host.outside, alive, {"example.test": "192.0.2.1"}):
            assert await dns_lookup(one.path, "example.test") == (NOERROR, ["192.0.2.1"])


async def test_loopback_upstream_is_queried_from_the_host_namespace() -> None:
    async with network_testbed(dns=["127.0.0.53"]) as node:
        await create_user_network(node)
        one = await node.open("one", "net")
        async with upstream_dns_server(node.host.inside, "127.0.0.53", {"example.test": "192.0.2.1"}):
            assert await dns_lookup(one.path, "example.test") == (NOERROR, ["192.0.2.1"])


async def test_only_the_default_bridge_bypasses_systemd_resolved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(files, "HOST_RESOLV_CONF", str(tmp_path / "stub"))
    monkeypatch.setattr(files, "SYSTEMD_RESOLV_CONF", str(tmp_path / "upstream"))
    async with network_testbed() as node:
        former_upstream = f"nameserver {node.host.outside_address}\n"
        (tmp_path / "stub").write_text("nameserver 127.0.0.53\n")
        (tmp_path / "upstream").write_text(former_upstream)
        await create_user_network(node)

        embedded = await node.open("one", "net")
        async with upstream_dns_server(node.host.inside, "127.0.0.53", {"example.test": "192.0.2.1"}):
            assert await dns_lookup(embedded.path, "example.test") == (NOERROR, ["192.0.2.1"])

        on_host = await node.open("two", "host")
        on_bridge = await node.open("three", "bridge")
        assert on_host.resolv_conf.read_text() == "nameserver 127.0.0.53\n"
        assert on_bridge.resolv_conf.read_text() == former_upstream


async def test_internal_networks_do_not_forward_queries() -> None:
    async with network_testbed(dns=["127.0.0.53"]) as node:
        await create_user_network(node, "inner", internal=True)
        one = await node.open("one", "inner")
        async with upstream_dns_server(node.host.inside, "127.0.0.53", {"example.test": "192.0.2.1"}):
            assert (await dns_lookup(one.path, "example.test"))[0] == NXDOMAIN
            assert await dns_lookup(one.path, "one") == (NOERROR, [address(one, "inner")])


async def test_container_can_bind_port_53_itself() -> None:
    async with network_testbed() as node:
        await create_user_network(node)
        one = await node.open("one", "net")
        with socket_in(one.path, "0.0.0.0:53", udp=True), socket_in(one.path, "0.0.0.0:53"):
            assert await dns_lookup(one.path, "one") == (NOERROR, [address(one, "net")])


async def test_resolver_survives_malformed_queries() -> None:
    async with network_testbed() as node:
        await create_user_network(node)
        one = await node.open("one", "net")
        seed = random.randrange(2**32)
        source = random.Random(seed)
        loop = asyncio.get_running_loop()
        with socket_in(one.path, udp=True) as sock:
            await loop.sock_connect(sock, ("127.0.0.11", 53))
            for _ in range(500):
                message = bytearray(build_query("one"))
                for _ in range(source.randrange(1, 6)):
                    message[source.randrange(len(message))] = source.randrange(256)
                sock.send(bytes(message[: source.randrange(len(message) + 1)]) or b"\0")
        with socket_in(one.path) as sock:
            await loop.sock_connect(sock, ("127.0.0.11", 53))
            sock.send(b"\xff\xff" + source.randbytes(1000))
        assert await dns_lookup(one.path, "one") == (NOERROR, [address(one, "net")]), f"seed {seed}"


async def test_names_resolve_after_daemon_restart() -> None:
    async with network_testbed() as node:
        await create_user_network(node)
        one, two = await node.open("one", "net"), await node.open("two", "net")
        await node.restart([one.container_id, two.container_id])
        assert await dns_lookup(one.path, "two") == (NOERROR, [address(two, "net")])
        assert "nameserver 127.0.0.11" in one.resolv_conf.read_text()
        assert in_namespace(one.path, "nft", "list", "ruleset").count("dport 53") == 2
