"""Tests that the containers of a recovery rehearsal reach only each other."""

import pytest

from common.errors import Forbidden
from common.model import NetworkSpec
from tests.harness.netns import call_greeter, greeter, is_unreachable
from tests.harness.networks import address, address6, network_testbed, tcp
from worker.network.base import LocalNodeInfo


@pytest.mark.parametrize("version", [4, 6])
async def test_containers_accept_visitors_but_reach_only_each_other(version: int) -> None:
    async with network_testbed() as node:
        node.control_plane.node_info = LocalNodeInfo(blocks_outbound=True)
        await node.networks.create(NetworkSpec(name="app", enable_ipv6=True))
        web = await node.open("web", "app", ports=[tcp(80, 8080)])
        worker = await node.open("worker", "app")
        await node.restart([web.container_id, worker.container_id])

        host, endpoint = node.host, worker.endpoints["app"]
        if version == 4:
            peer, own, outside = address(web, "app"), host.address, host.outside_address
        else:
            peer, own, outside = address6(web, "app"), host.address6, host.outside_address6
        async with (
            greeter(web.path, "web", version=version),
            greeter(host.inside, "host", version=version),
            greeter(host.outside, "out", version=version),
        ):
            assert (await call_greeter(worker.path, peer))[0] == "web"
            assert (await call_greeter(host.inside, peer))[0] == "web"
            assert (await call_greeter(host.outside, own, 8080))[0] == "web"
            assert (await call_greeter(host.inside, outside))[0] == "out"
            for target in (outside, own, endpoint.gateway):
                assert await is_unreachable(worker.path, target)


async def test_host_network_is_refused() -> None:
    async with network_testbed() as node:
        node.control_plane.node_info = LocalNodeInfo(blocks_outbound=True)
        with pytest.raises(Forbidden, match="--allow-outbound"):
            await node.open("agent", "host")
