"""Tests the reporting of published ports that another process on the node already uses."""

import socket
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.model import (
    Endpoint,
    EndpointSpec,
    Node,
    NodeDescription,
    PortConfig,
    Service,
    ServiceSpec,
    Task,
    TaskState,
)
from common.model.node import NodeStatus
from common.model.task import TaskStatus
from common.protocol import used_ports
from manager.api.networks.ports import listening_tcp_ports
from manager.api.stacks.stacks import PATH as STACKS
from manager.api.web.web import service_urls
from manager.store.base import PutObject
from tests.unit.manager.api.api import NODE, Api

_PROC_NET_TCP = """  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:0016 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1 0
   1: 0100007F:1F90 0100007F:0016 01 00000000:00000000 00:00000000 00000000     0        0 2 1 0
"""


def published_ports(*ports: int, **options: str) -> list[PortConfig]:
    return [PortConfig(target_port=80, published_port=port, **options) for port in ports]  # type: ignore[arg-type]


def project_with_port(port: int) -> dict[str, Any]:
    services = {"web": {"image": "busybox", "ports": [{"target": 80, "published": str(port)}]}}
    return {"Project": {"services": services, "networks": {"default": {}}}}


async def add_ready_node(manager: Api, name: str) -> None:
    other = Node(id=name, description=NodeDescription(hostname=name), status=NodeStatus(state="ready"))
    await manager.store.commit([PutObject(other)])


def test_only_listening_sockets_count_as_used_ports(tmp_path: Path) -> None:
    (tmp_path / "tcp").write_text(_PROC_NET_TCP)
    assert [*listening_tcp_ports(tmp_path)] == ["22/tcp"]


@pytest.mark.parametrize(("address", "rejected"), [("127.0.0.1", False), ("0.0.0.0", True)])
async def test_port_that_the_proxy_or_registry_releases_is_not_a_conflict(
    manager: Api, address: str, rejected: bool
) -> None:
    """They hold it only on loopback, so a listener on another address belongs to another process."""
    with socket.create_server((address, 0)) as listener:
        port = listener.getsockname()[1]
        headers = used_ports.yielding_ports_header([port])
        if rejected:
            _, message = await manager.expect_error("POST", f"{STACKS}/shop", project_with_port(port), headers)
            assert "is in use by another process" in message
        else:
            assert (await manager.post(f"{STACKS}/shop", project_with_port(port), headers))["Notes"] == []


@pytest.mark.parametrize(("port", "urls"), [(18080, ["https://web.shop.localhost"]), (443, [])])
async def test_automatic_route_is_not_listed_if_a_service_publishes_its_port(
    manager: Api, port: int, urls: list[str]
) -> None:
    labels = {COMPOSE_MODE_LABEL: "", STACK_LABEL: "shop"}
    ports = published_ports(port, publish_mode="ingress")
    service = Service(
        id="s1", spec=ServiceSpec(name="shop_web", labels=labels, endpoint_spec=EndpointSpec(ports=ports))
    )
    await manager.store.commit([PutObject(service)])
    assert service_urls(manager.store.view(), service) == urls


async def test_service_create_warns_about_port_in_use(manager: Api) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        ports = {"Ports": [{"TargetPort": 80, "PublishedPort": port}]}
        spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}, "EndpointSpec": ports}
        created = await manager.post("/services/create", spec)
        conflict = f"port {port}/tcp on node {NODE} is in use by another process"
        assert created["Warnings"] == [
            f"{conflict}, and no other node is available: publish a different port, or move that process to another port"
        ]
        await manager.settle()
        version = str((await manager.get("/services/web"))["Version"]["Index"])
        updated = await manager.post("/services/web/update", spec, version=version)
        assert updated["Warnings"] is None, "the cluster now considers the port to belong to the service"


@pytest.mark.parametrize(
    ("header", "single_node_error", "multi_node_note"),
    [
        (
            "5000/tcp=",
            "port 5000/tcp on node node0 is in use by Shoal's own registry, and no other node is available: "
            "publish a different port, or change the port in the daemon's --registry setting",
            "port 5000/tcp on node node0 is in use by Shoal's own registry: the service is reachable through the other nodes",
        ),
        (
            "80/udp=x,5000/tcp=web",
            "port 5000/tcp on node node0 is in use by container web, and no other node is available: publish a "
            "different port, or remove the container",
            "port 5000/tcp on node node0 is in use by container web: the port now routes to the service instead",
        ),
    ],
)
async def test_stack_port_conflict_fails_on_one_node_and_warns_on_several(
    manager: Api, header: str, single_node_error: str, multi_node_note: str
) -> None:
    """With a single node the service would be unreachable, so both the deployment and its dry run are rejected."""
    headers = {used_ports.USED_PORTS_HEADER: header}
    for options in ({}, {"dry-run": "1"}):
        status, message = await manager.expect_error(
            "POST", f"{STACKS}/shop", project_with_port(5000), headers, **options
        )
        assert (status, message) == (400, f"services.web.ports: {single_node_error}")
    assert await manager.get("/services") == []
    await add_ready_node(manager, "other")
    created = await manager.post(f"{STACKS}/shop", project_with_port(5000), headers)
    assert created["Notes"] == [f"services.web.ports: {multi_node_note}"]
    updated = await manager.post(f"{STACKS}/shop", project_with_port(5000), headers)
    assert updated["Notes"] == [], "the port now belongs to the service"


async def test_port_conflict_appears_in_task_node_and_service_status(manager: Api) -> None:
    node = manager.store.view().get(Node, NODE)
    assert node is not None
    service = Service(id="s1", spec=ServiceSpec(name="web"), endpoint=Endpoint(ports=published_ports(22, 80)))
    running = TaskStatus(state=TaskState.RUNNING)
    task = Task(id="t1", service_id="s1", node_id=NODE, slot=1, status=running, desired_state=TaskState.RUNNING)
    description = NodeDescription(hostname="one", taken_ports=["22/tcp", "23/tcp"])
    await manager.store.commit([PutObject(replace(node, description=description)), PutObject(service), PutObject(task)])
    expected = (
        "port 22/tcp on node one is in use by another process, and no other node is available: publish a different "
        "port, or move that process to another port"
    )
    assert (await manager.get("/tasks/t1"))["Status"]["Err"] == expected
    assert "port 22/tcp, 23/tcp on node one" in (await manager.get(f"/nodes/{NODE}"))["Status"]["Message"]
    health = (await manager.get("/services", status="1"))[0]["Health"]
    assert (health["State"], health["Why"]) == ("failing", expected), "the service is unreachable on every node"
    assert not health["Started"], "`up -d` must not report success"
    await add_ready_node(manager, "two")
    health = (await manager.get("/services", status="1"))[0]["Health"]
    assert health["State"] == "well"
    assert (
        health["Why"]
        == "port 22/tcp on node one is in use by another process: the service is reachable through the other nodes"
    )
