"""Tests the lifecycle of networks and sandboxes: creation, changes, daemon restarts and cleanup."""

import asyncio
from pathlib import Path

import pytest

from common.errors import Conflict, Forbidden, InvalidArgument, NotAcceptable, NotFound, Unsupported
from common.model import NetworkSpec
from common.model.container import EndpointSettings
from tests.harness.dns_client import dns_lookup
from tests.harness.netns import call_greeter, greeter, in_namespace, is_unreachable
from tests.harness.networks import address, network_testbed, spec_with_subnet, static_attachment, tcp
from tests.harness.wait import until
from worker.network.base import NetworkAttachmentRequest
from worker.network.kernel import namespaces
from worker.network.kernel.nft import NftError
from worker.network.sandbox import plumbing


async def test_nothing_is_left_behind() -> None:
    async with network_testbed() as node:
        before = node.rules()
        await node.networks.create(NetworkSpec(name="six", enable_ipv6=True))
        sandboxes = [await node.open("one", "six", ports=[tcp(80, 8080)]), await node.open("two", "bridge", "six")]
        await node.networks.disconnect(sandboxes[1].container_id, "six")
        for sandbox in sandboxes:
            await node.networks.close_sandbox(sandbox.container_id)
            await node.networks.close_sandbox(sandbox.container_id)
        await node.networks.remove("six")
        until(lambda: not node.leftovers(), "all resources are removed")
        assert node.rules() == before


async def test_a_failed_open_leaves_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    async with network_testbed() as node:
        before = node.rules()

        def fail(*_: object) -> None:
            raise OSError("no")

        for module, name in (
            (plumbing, "_create_interface"),
            (plumbing, "_configure_interface"),
            (plumbing, "_set_default_routes"),
            (namespaces, "_check_errno"),
        ):
            with monkeypatch.context() as patch:
                patch.setattr(module, name, fail)
                with pytest.raises(OSError, match="no"):
                    await node.open("one", ports=[tcp(80, 8080)])
            until(lambda: not node.leftovers(), f"nothing is left after {name} failed")
        assert node.rules() == before
        one = await node.open("one", ports=[tcp(80, 8080)])
        assert address(one).endswith(".2"), "the address was released"


async def test_a_cancelled_open_leaves_nothing() -> None:
    async with network_testbed() as node:
        for delay in (0, 0.0005, 0.001, 0.002, 0.004):
            task = asyncio.create_task(node.open("one", ports=[tcp(80, 8080)]))
            await asyncio.sleep(delay)
            task.cancel()
            try:
                sandbox = await task
            except asyncio.CancelledError:
                continue
            await node.networks.close_sandbox(sandbox.container_id)
        until(lambda: not node.leftovers(), "nothing is left")
        assert not node.networks.inspect("bridge").containers


async def test_sandboxes_survive_the_daemon() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="net"))
        one = await node.open("one", "bridge", ports=[tcp(80, 8080)])
        two = await node.open("two", "net")
        closed = await node.open("gone", "net", ports=[tcp(80, 9090)])
        rules = node.rules()
        await node.networks.close_sandbox(closed.container_id)
        recreated = await node.open("gone", "net", ports=[tcp(80, 9090)])
        async with greeter(one.path, "one"):
            await node.restart([one.container_id, two.container_id])
            assert (await call_greeter(node.host.outside, node.host.address, 8080))[0] == "one"
        assert node.networks.find_sandbox(one.container_id) == one
        assert node.networks.find_sandbox(recreated.container_id) is None
        assert recreated.path.name not in {p.name for p in recreated.path.parent.iterdir()}
        with pytest.raises(Exception, match="port is already allocated"):
            await node.open("three", ports=[tcp(80, 8080)])
        fresh = await node.open("four", "net", ports=[tcp(80, 9090)])
        assert address(fresh, "net") == address(recreated, "net")
        assert node.rules().count("dnat") == rules.count("dnat")
        await node.networks.close_sandbox(one.container_id)
        await node.networks.close_sandbox(two.container_id)


async def test_partially_created_sandboxes_are_removed_on_start() -> None:
    """SIGKILL can leave a namespace without a record, a record without a namespace, or a stray directory."""
    async with network_testbed() as node:
        state = node.settings.state
        one = await node.open("one", ports=[tcp(80, 8080)])
        await node.networks.shut_down()
        namespaces.unpin_netns(one.path)
        stray = state / "netns" / "stray"
        await asyncio.to_thread(namespaces.create_netns, stray, lambda: None)
        (state / "netns" / "empty").touch()
        (state / "network" / "files" / "stray").mkdir(parents=True)  # the layout before 0.2.0
        (state / "network" / "sandboxes" / ".torn.json.new").write_text("{")
        node.networks = type(node.networks)(node.settings, node.events, node.control_plane)
        await node.start([one.container_id])
        assert node.networks.find_sandbox(one.container_id) is None
        until(lambda: not node.leftovers(), "all leftovers are removed")
        assert address(await node.open("two", ports=[tcp(80, 8080)])) == address(one)


async def test_a_container_that_broke_its_own_namespace_does_not_stop_the_daemon() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="net"))
        one, two = await node.open("one", "net"), await node.open("two", "net")
        in_namespace(one.path, "ip", "link", "set", "lo", "down")
        in_namespace(one.path, "ip", "link", "del", "eth0")
        await node.restart([one.container_id, two.container_id])
        assert node.networks.interface_stats(one.container_id) == {}
        assert (await dns_lookup(two.path, "one"))[1] == [address(one, "net")]
        await node.networks.close_sandbox(one.container_id)


async def test_gateway_priority_and_interface_names() -> None:
    async with network_testbed() as node:
        for name in ("a", "b", "c"):
            await node.networks.create(NetworkSpec(name=name))
        one = await node.open("one", "b", "a")
        assert _gateway(one.path) == one.endpoints["a"].gateway, "the first network by name provides the gateway"
        assert _interface(one.path, address(one, "a")) == "eth0"
        attachment = NetworkAttachmentRequest(
            network="c",
            settings=EndpointSettings(gw_priority=5, driver_opts={"com.docker.network.endpoint.ifname": "wan"}),
        )
        endpoint = await node.networks.connect(one.container_id, attachment)
        assert _gateway(one.path) == endpoint.gateway
        assert _interface(one.path, endpoint.ip_address) == "wan"
        await node.networks.disconnect(one.container_id, "c")
        assert _gateway(one.path) == one.endpoints["a"].gateway
        with pytest.raises(NotFound, match="not connected"):
            await node.networks.disconnect(one.container_id, "c")


async def test_published_ports_move_with_the_gateway_endpoint() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="net"))
        one = await node.open("one", "net", ports=[tcp(80, 8080)])
        async with greeter(one.path, "one"):
            await node.networks.connect(one.container_id, static_attachment("bridge", gw_priority=1))
            assert (await call_greeter(node.host.outside, node.host.address, 8080))[0] == "one"
            await node.networks.disconnect(one.container_id, "net")
            assert (await call_greeter(node.host.outside, node.host.address, 8080))[0] == "one"
            await node.networks.disconnect(one.container_id, "bridge")
            assert await is_unreachable(node.host.outside, node.host.address, 8080)


async def test_endpoint_options() -> None:
    async with network_testbed() as node:
        await node.networks.create(
            spec_with_subnet("net", "10.50.0.0/24", options={"com.docker.network.driver.mtu": "1400"})
        )
        sysctls = {"com.docker.network.endpoint.sysctls": "net.ipv4.conf.IFNAME.log_martians=1"}
        one = await node.open(
            "one", static_attachment("net", "10.50.0.77", mac_address="02:00:00:00:00:07", driver_opts=sysctls)
        )
        output = in_namespace(one.path, "ip", "addr", "show", "eth0")
        assert "mtu 1400" in output
        assert "02:00:00:00:00:07" in output
        assert "10.50.0.77/24" in output
        assert in_namespace(one.path, "sysctl", "-n", "net.ipv4.conf.eth0.log_martians").strip() == "1"
        assert node.networks.inspect("net").containers[one.container_id].ipv4_address == "10.50.0.77/24"
        with pytest.raises(Forbidden, match="Address already in use"):
            await node.open("two", static_attachment("net", "10.50.0.77"))
        with pytest.raises(InvalidArgument, match="does not belong"):
            await node.open("two", static_attachment("net", "10.51.0.1"))
        assert await node.open("two", static_attachment("net", driver_opts={"x": "y"})), (
            "unknown driver options are ignored"
        )
        with pytest.raises(InvalidArgument, match="user defined networks only"):
            await node.open("two", static_attachment("bridge", "172.17.0.9"))
        await node.networks.create(NetworkSpec(name="auto"))
        with pytest.raises(InvalidArgument, match="user configured subnets"):
            await node.open("two", static_attachment("auto", "172.18.0.9"))


async def test_invalid_network_operations_are_rejected() -> None:
    async with network_testbed() as node:
        create, remove = node.networks.create, node.networks.remove
        await create(spec_with_subnet("net", "10.50.0.0/24"))
        one = await node.open("one", "net")
        with pytest.raises(Conflict, match="network with name net already exists"):
            await create(NetworkSpec(name="net"))
        with pytest.raises(Forbidden, match="Pool overlaps with other one on this address space"):
            await create(spec_with_subnet("two", "10.50.0.128/25"))
        with pytest.raises(Forbidden, match="has active endpoints"):
            await remove("net")
        with pytest.raises(Forbidden, match="pre-defined"):
            await remove("bridge")
        with pytest.raises(Forbidden, match="not permitted on predefined"):
            await create(NetworkSpec(name="host"))
        with pytest.raises(NotFound, match="network nothing not found"):
            await remove("nothing")
        with pytest.raises(NotAcceptable):
            await create(NetworkSpec(name="over", driver="overlay"))
        with pytest.raises(Unsupported, match="not supported"):
            await create(NetworkSpec(name="odd", options={"com.example": "1"}))
        with pytest.raises(Conflict, match=r"interface .* already exists"):
            await create(NetworkSpec(name="eth", options={"com.docker.network.bridge.name": "eth0"}))
        assert {n.name for n in node.networks.list()} == {"bridge", "host", "none", "net"}
        assert "eth0" in in_namespace(node.host.inside, "ip", "-br", "link")
        await node.networks.close_sandbox(one.container_id)


async def test_automatic_subnets_avoid_the_hosts_routes() -> None:
    async with network_testbed() as node:
        in_namespace(node.host.inside, "ip", "route", "add", "172.18.0.0/16", "via", node.host.outside_address)
        first = node.networks.inspect(await node.networks.create(NetworkSpec(name="first")))
        assert first.ipam.config[0].subnet not in ("172.18.0.0/16", "")
        await node.networks.remove("first")


async def test_subnet_is_reused_only_after_network_removal_completes() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="old"))
        subnet_of_old = node.networks.inspect("old").ipam.config[0].subnet
        removal = asyncio.create_task(node.networks.remove("old"))
        await asyncio.sleep(0)
        with pytest.raises(NotFound):
            await node.open("one", "old")
        await node.networks.create(NetworkSpec(name="new"))
        assert node.networks.inspect("new").ipam.config[0].subnet != subnet_of_old
        await removal
        recreated = await node.networks.create(NetworkSpec(name="again"))
        assert node.networks.inspect(recreated).ipam.config[0].subnet == subnet_of_old


async def test_lookup_by_id_prefix() -> None:
    async with network_testbed() as node:
        id = await node.networks.create(NetworkSpec(name="net"))
        assert node.networks.inspect(id[:10]).name == "net"
        assert node.networks.inspect("default").name == "bridge"
        await node.networks.remove(id[:10])


async def test_etc_files() -> None:
    async with network_testbed(dns=["192.0.2.53", "127.0.0.1"]) as node:
        one = await node.open(
            "one", extra_hosts=("db:192.0.2.9", "host.docker.internal:host-gateway", "six:2001:db8::1"),
            domainname="example.test", dns_search=("example.test",), dns_options=("timeout:1",),
        )  # fmt: skip
        assert one.hostname.read_text() == "host-one\n"
        assert one.resolv_conf.read_text() == "nameserver 192.0.2.53\nsearch example.test\noptions timeout:1\n"
        hosts = one.hosts.read_text().splitlines()
        assert f"{address(one)}\thost-one.example.test host-one" in hosts
        assert f"{one.endpoints['bridge'].gateway}\thost.docker.internal" in hosts
        assert {"192.0.2.9\tdb", "2001:db8::1\tsix"} <= set(hosts)
        with pytest.raises(InvalidArgument, match="add-host"):
            await node.open("two", extra_hosts=("db:nowhere",))


async def test_stats_are_from_the_container_perspective() -> None:
    async with network_testbed() as node:
        one, two = await node.open("one"), await node.open("two")
        async with greeter(two.path, "x" * 10_000):
            await call_greeter(one.path, address(two))
        stats = node.networks.interface_stats(one.container_id)["eth0"]
        assert stats["rx_bytes"] > 10_000 > stats["tx_bytes"]
        assert stats["tx_packets"] > 0


async def test_network_lifecycle_emits_events() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="net"))
        one = await node.open("one", "net")
        await node.networks.close_sandbox(one.container_id)
        await node.networks.remove("net")
        events = [(e.action, e.actor.attributes.get("container", "")) for e in node.events.recent()]
        assert events == [
            ("create", ""),
            ("connect", one.container_id),
            ("disconnect", one.container_id),
            ("destroy", ""),
        ]


async def test_concurrent_sandboxes_get_distinct_addresses() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="net"))
        sandboxes = await asyncio.gather(*(node.open(f"c{n}", "net") for n in range(40)))
        assert len({address(sandbox, "net") for sandbox in sandboxes}) == 40
        await asyncio.gather(*(node.networks.close_sandbox(sandbox.container_id) for sandbox in sandboxes))
        await node.networks.remove("net")
        until(lambda: not node.leftovers(), "nothing is left")


async def test_nft_errors_reach_the_caller() -> None:
    async with network_testbed() as node:
        in_namespace(node.host.inside, "nft", "delete", "table", "inet", node.settings.nft_table)
        with pytest.raises(NftError):
            await node.open("one", ports=[tcp(80, 8080)])
        until(lambda: not node.leftovers(), "nothing is left")
        await node.restart([])
        await node.open("one", ports=[tcp(80, 8080)])


def _gateway(path: Path) -> str:
    return in_namespace(path, "ip", "route", "show", "default").split()[2]


def _interface(path: Path, ip_address: str) -> str:
    lines = in_namespace(path, "ip", "-br", "-4", "addr").splitlines()
    return next(line.split("@")[0] for line in lines if f" {ip_address}/" in line)
