"""Tests the size and place of the ingress network, its replacement, and the warnings about networks that are filling up."""

from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from common.model import Node, Task
from common.settings import DaemonSettings
from manager.dispatcher.proxy_config import build_proxy_settings
from manager.findings.advice import advice_findings
from manager.findings.finding import Kind
from manager.scheduling.allocator.addresses import AddressAllocator
from manager.scheduling.allocator.nodes import node_network_errors
from manager.scheduling.allocator.services import find_ingress_network
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api

DEFAULT_POOLS = DaemonSettings().overlay_address_pools
STACK = "/shoal/v1/cluster/stacks/shop"


async def fetch_subnet(manager: Api, name: str) -> str:
    return str((await manager.get(f"/networks/{name}"))["IPAM"]["Config"][0]["Subnet"])


async def create_network(manager: Api, name: str, subnet: str = "", **fields: object) -> None:
    ipam = {"Config": [{"Subnet": subnet}] if subnet else []}
    await manager.post("/networks/create", {"Name": name, "Driver": "overlay", "IPAM": ipam, **fields})


async def replace_ingress(manager: Api, subnet: str = "", name: str = "ingress") -> None:
    assert (await manager.call("DELETE", "/networks/ingress"))[0] == 204
    await create_network(manager, name, subnet, Ingress=True)


def project(deploy: dict[str, Any], subnet: str = "", **fields: object) -> dict[str, Any]:
    network = {"enable_ipv6": True, "ipam": {"config": [{"subnet": subnet}]}} if subnet else {}
    services = {"web": {"image": "busybox", "deploy": deploy, **fields}}
    return {"Project": {"services": services, "networks": {"default": network}}}


async def plan_warnings(manager: Api, body: dict[str, Any]) -> list[str]:
    notes = (await manager.post(f"{STACK}?dry-run=1", body))["Notes"]
    return [note.partition(",")[0] for note in notes if " addresses" in note]


def doctor_warnings(manager: Api) -> list[str]:
    findings = advice_findings(manager.store.view(), uses_raft=False)
    return [finding.text.partition(",")[0] for finding in findings if finding.kind is Kind.ADDRESS_SHORTAGE]


@pytest.mark.parametrize(
    ("pools", "routes", "ingress", "first_network"),
    [
        (DEFAULT_POOLS, [], "10.83.224.0/19", "10.83.1.0/24"),
        (DEFAULT_POOLS, ["10.83.230.0/24", "10.83.192.0/30"], "10.83.160.0/19", "10.83.1.0/24"),
        (DEFAULT_POOLS, ["10.83.0.0/16", "10.0.0.0/16"], "10.255.224.0/19", "10.1.0.0/24"),
        (DEFAULT_POOLS, ["10.0.0.0/8"], "10.83.224.0/19", "10.83.1.0/24"),
        (DEFAULT_POOLS, ["10.0.0.0/8", "10.83.230.0/24"], "10.83.192.0/19", "10.83.1.0/24"),
        (["10.20.0.0/20"], [], "10.20.14.0/23", "10.20.1.0/24"),
        (["10.20.0.0/23"], [], "10.20.0.0/24", "10.20.1.0/24"),
        (["10.20.0.0/24", "10.30.0.0/16"], [], "10.30.224.0/19", "10.30.0.0/24"),
    ],
)
async def test_ingress_subnet_follows_the_pools_and_routes(
    manager: Api, pools: list[str], routes: list[str], ingress: str, first_network: str
) -> None:
    (node,) = manager.store.view().all(Node)
    await manager.store.commit([PutObject(replace(node, description=replace(node.description, subnets=routes)))])
    await manager.post("/swarm/init", {"ListenAddr": "0.0.0.0:2377", "DefaultAddrPool": pools})
    await manager.settle()
    await create_network(manager, "first")
    assert await fetch_subnet(manager, "ingress") == ingress
    assert await fetch_subnet(manager, "first") == first_network

    for number, subnet in enumerate(("10.0.1.0/24", "10.0.9.0/24", "10.83.2.0/24")):
        await create_network(manager, f"explicit{number}", subnet)


@pytest.mark.parametrize(
    ("routes", "ingress"),
    [
        (["10.0.0.0/8"], "172.16.192.0/19"),
        (["10.0.0.0/8", "172.16.200.0/24"], "172.16.160.0/19"),
        (["10.0.0.0/8", "172.16.0.0/12"], "10.255.224.0/19"),
    ],
)
async def test_ingress_leaves_a_routed_pool_that_the_user_did_not_choose(
    manager: Api, routes: list[str], ingress: str
) -> None:
    (node,) = manager.store.view().all(Node)
    await manager.store.commit([PutObject(replace(node, description=replace(node.description, subnets=routes)))])
    await manager.post("/swarm/init", {"ListenAddr": "0.0.0.0:2377"})
    await manager.settle()

    assert await fetch_subnet(manager, "ingress") == ingress
    warning = node_network_errors(manager.store.view())[node.id]
    assert ("overlaps" in warning) == ingress.startswith("10.")
    assert "IngressFallbackSubnets" not in await manager.get("/swarm")


def test_ingress_fallback_avoids_the_pools_of_bridge_networks() -> None:
    settings = DaemonSettings(address_pools=["172.17.0.0/12:16"])
    assert settings.ingress_fallback_subnets == ["192.168.224.0/19", "192.168.192.0/19"]


async def test_plan_and_doctor_warn_before_a_network_is_full(manager: Api) -> None:
    roomy, tight, excessive = (project({"replicas": count}, "10.9.0.0/28") for count in (8, 9, 13))
    for body in (roomy, tight):  # the first plans create the network, and the next ones scale the service
        assert doctor_warnings(manager) == []
        assert await plan_warnings(manager, roomy) == []
        assert await plan_warnings(manager, tight) == ["network shop_default will use 13 of its 16 addresses"]
        assert await plan_warnings(manager, excessive) == ["network shop_default needs 17 addresses but has only 16"]
        await manager.post(STACK, body)
        await manager.settle()

    assert doctor_warnings(manager) == ["network shop_default uses 13 of its 16 addresses"]
    assert await plan_warnings(manager, roomy) == []


async def test_plan_counts_nodes_and_global_tasks_on_the_ingress_network(manager: Api) -> None:
    (node,) = manager.store.view().all(Node)
    ready = replace(node.status, state="ready")
    await manager.store.commit([PutObject(Node(id=f"worker{number}", status=ready)) for number in range(4)])
    await replace_ingress(manager, "10.9.0.0/28")
    body = project({"mode": "global"}, ports=[{"target": 80, "published": "8080"}])
    assert await plan_warnings(manager, body) == ["network ingress will use 13 of its 16 addresses"]


@pytest.mark.parametrize("name", ["ingress", "my-ingress"])
@pytest.mark.parametrize(
    "exposure", [{"Web": [{"Host": "shop.internal", "Port": 80}]}, {"EndpointSpec": {"Ports": [{"TargetPort": 80}]}}]
)
async def test_stopped_services_move_to_a_new_ingress_network(
    manager: Api, name: str, exposure: dict[str, Any]
) -> None:
    await replace_ingress(manager, "10.9.0.0/24")
    spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}, **exposure}
    await manager.post("/services/create", spec)
    await manager.settle()
    before = (await manager.get("/services/web"))["Endpoint"]
    assert (await manager.call("DELETE", "/networks/ingress"))[0] == 403

    await manager.call("POST", "/shoal/v1/cluster/services/web/stop")
    await manager.settle()
    await replace_ingress(manager, name=name)
    await manager.call("POST", "/shoal/v1/cluster/services/web/start")
    await manager.settle()

    after = (await manager.get("/services/web"))["Endpoint"]
    (node,) = manager.store.view().all(Node)
    (task,) = manager.store.view().all(Task)
    addresses = {
        after["VirtualIPs"][0]["Addr"],
        *node.attachments[0].addresses,
        *task.networks_attachments[0].addresses,
    }
    assert addresses == {f"10.255.224.{number}/19" for number in (2, 3, 4)}
    assert after.get("Ports") == before.get("Ports")


async def test_objects_read_for_a_new_route_do_not_grow_with_the_cluster(manager: Api) -> None:
    for number in range(20):
        route = {"Host": f"site{number}.internal", "Port": 80}
        spec = {"Name": f"site{number}", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}, "Web": [route]}
        await manager.post("/services/create", spec)
    await manager.settle()
    view = manager.store.view()
    ingress = find_ingress_network(view)
    assert ingress is not None

    spy = Mock(wraps=view)
    assert AddressAllocator(spy, ingress).allocate() == ["10.255.224.43/19"]
    assert build_proxy_settings(spy, lambda secret: secret)
    assert sum(len(view.find(*call.args)) for call in spy.find.call_args_list) < 5
