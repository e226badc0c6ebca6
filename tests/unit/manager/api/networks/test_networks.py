"""Tests overlay networks through the API: attached containers, address allocation, inspection, removal and pruning."""

import asyncio
import json
from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Network, Node, Service, Task, TaskState
from common.protocol import attachment_api
from manager.store.base import Change, PutObject
from tests.unit.manager.api.api import NODE, Api

NOT_ATTACHABLE_MESSAGE = (
    "Could not attach to network {0}: rpc error: code = PermissionDenied desc = network {0} not manually attachable"
)


async def create_network(manager: Api, name: str, *, attachable: bool = True, subnet: str = "10.9.0.0/29") -> str:
    body = {
        "Name": name,
        "Driver": "overlay",
        "Attachable": attachable,
        "Labels": {"of": name},
        "IPAM": {"Config": [{"Subnet": subnet}]},
    }
    id: str = (await manager.post("/networks/create", body))["Id"]
    return id


def attach_request(container: str, network: str, *addresses: str) -> dict[str, Any]:
    return {"node_id": NODE, "container_id": container, "network": network, "addresses": [*addresses]}


async def attach_container(manager: Api, container: str, *addresses: str, network: str = "mesh") -> list[str]:
    response = await manager.post(attachment_api.ATTACHMENTS_PATH, attach_request(container, network, *addresses))
    assert response["network"]["Spec"]["Name"] == network
    assigned: list[str] = response["guest"]["Addresses"]
    return assigned


async def detach_container(manager: Api, container: str, network_id: str) -> None:
    body = {"node_id": NODE, "container_id": container, "network_id": network_id}
    assert (await manager.call("DELETE", attachment_api.ATTACHMENTS_PATH, body))[0] == 204


async def create_service_on(manager: Api, network_id: str, **mode: Any) -> None:
    template = {"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": network_id}]}
    await manager.post("/services/create", {"Name": "web", "TaskTemplate": template, **mode})
    await manager.settle()


async def test_attached_containers_and_tasks_never_share_an_address(manager: Api) -> None:
    id = await create_network(manager, "mesh")
    assert await attach_container(manager, "one") == ["10.9.0.2/29"]
    await create_service_on(manager, id, Mode={"Replicated": {"Replicas": 2}})
    view = manager.store.view()
    allocated = [address for task in view.all(Task) for a in task.networks_attachments for address in a.addresses]
    assert sorted(allocated) == ["10.9.0.4/29", "10.9.0.5/29"]
    assert await attach_container(manager, "two") == ["10.9.0.6/29"]
    status, message = await manager.expect_error(
        "POST", attachment_api.ATTACHMENTS_PATH, attach_request("three", "mesh")
    )
    assert (status, message[:40]) == (409, "no available addresses on network mesh: ")
    await detach_container(manager, "one", id)
    await detach_container(manager, "one", id)
    assert await attach_container(manager, "three") == ["10.9.0.2/29"]


async def test_pending_task_gets_address_released_by_attached_container(manager: Api) -> None:
    id = await create_network(manager, "mesh")
    for name in "abcde":
        await attach_container(manager, name)
    await create_service_on(manager, id, EndpointSpec={"Mode": "dnsrr"})
    [task] = manager.store.view().all(Task)
    assert task.status.err.startswith("no available addresses on network mesh")
    await detach_container(manager, "c", id)
    await manager.settle()
    [task] = manager.store.view().all(Task)
    assert task.networks_attachments[0].addresses == ["10.9.0.4/29"]


async def test_attaching_with_static_address_is_idempotent_and_exclusive(manager: Api) -> None:
    await create_network(manager, "mesh")
    for _ in range(2):
        assert await attach_container(manager, "one", "10.9.0.6") == ["10.9.0.6/29"]
    assert await manager.expect_error("POST", attachment_api.ATTACHMENTS_PATH, attach_request("two", "mesh", "10.9.0.6")) == (
        403, "Address already in use: 10.9.0.6",
    )  # fmt: skip
    assert (
        await manager.expect_error("POST", attachment_api.ATTACHMENTS_PATH, attach_request("two", "mesh", "10.8.0.6"))
    )[0] == 400


async def test_only_attachable_networks_accept_containers(manager: Api) -> None:
    await create_network(manager, "mesh", attachable=False)
    for name, status, message in (
        ("mesh", 403, NOT_ATTACHABLE_MESSAGE.format("mesh")),
        ("ingress", 403, NOT_ATTACHABLE_MESSAGE.format("ingress")),
        ("host", 404, "network host not found"),
        ("nothing", 404, "network nothing not found"),
    ):
        assert await manager.expect_error("POST", attachment_api.ATTACHMENTS_PATH, attach_request("one", name)) == (
            status,
            message,
        )


async def test_attached_container_blocks_network_removal_and_is_hidden_on_node(manager: Api) -> None:
    id = await create_network(manager, "mesh")
    await attach_container(manager, "c" * 64)
    status, message = await manager.expect_error("DELETE", "/networks/mesh")
    assert (status, message) == (403, f"network {id} is in use by container cccccccccccc on node ")
    assert "Guests" not in await manager.get(f"/nodes/{NODE}")
    assert await manager.get("/networks", filters='{"dangling":["true"],"name":["mesh"]}') == []
    await detach_container(manager, "c" * 64, id)
    assert (await manager.call("DELETE", "/networks/mesh"))[0] == 204


async def test_services_and_nodes_on_a_network_are_shown(manager: Api) -> None:
    id = await create_network(manager, "mesh")
    assert "Peers" not in await manager.get("/networks/mesh")
    await create_service_on(manager, id)
    plain, verbose = await manager.get("/networks/mesh"), await manager.get("/networks/mesh", verbose="true")
    assert "Services" not in plain
    assert verbose["Services"] == {"web": {"VIP": "10.9.0.2", "Ports": [], "LocalLBIndex": 0, "Tasks": []}}


async def test_prune_removes_only_unused_networks(manager: Api) -> None:
    used = await create_network(manager, "used")
    await create_network(manager, "visited", subnet="10.9.1.0/29")
    await create_network(manager, "idle", subnet="10.9.2.0/29")
    await create_network(manager, "spared", subnet="10.9.3.0/29")
    await create_service_on(manager, used)
    await attach_container(manager, "one", network="visited")
    assert await manager.post("/networks/prune", None, filters='{"until":["1h"]}') == {"NetworksDeleted": []}
    pruned = await manager.post("/networks/prune", None, filters='{"label!":["of=spared"]}')
    assert pruned == {"NetworksDeleted": ["idle"]}
    remaining = {network.spec.name for network in manager.store.view().all(Network)}
    assert remaining == {"bridge", "host", "none", "ingress", "used", "visited", "spared"}


async def test_nodes_get_ingress_address_once_a_port_is_published(manager: Api) -> None:
    ingress = manager.store.view().find(Network, "name", "ingress")[0]
    await manager.settle()
    assert [node.attachments for node in manager.store.view().all(Node)] == [[]]
    ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"}]}
    template = {"ContainerSpec": {"Image": "busybox"}}
    await manager.post("/services/create", {"Name": "web", "TaskTemplate": template, "EndpointSpec": ports})
    await manager.settle()
    (node,) = manager.store.view().all(Node)
    assert [a.network_id for a in node.attachments] == [ingress.id]
    (task,) = manager.store.view().all(Task)
    (service,) = manager.store.view().all(Service)
    used = [
        *node.attachments[0].addresses,
        *task.networks_attachments[0].addresses,
        service.endpoint.virtual_ips[0].addr,
    ]
    assert len({address.partition("/")[0] for address in used}) == 3
    assert "Attachments" not in await manager.get(f"/nodes/{node.id}")


async def test_node_reports_ingress_exhaustion_until_an_address_is_free(manager: Api) -> None:
    old = manager.store.view().find(Network, "name", "ingress")[0]
    await manager.call("DELETE", f"/networks/{old.id}")
    ipam = {"Config": [{"Subnet": "10.99.0.0/29"}]}
    await manager.post("/networks/create", {"Name": "ingress", "Driver": "overlay", "Ingress": True, "IPAM": ipam})
    await manager.settle()
    template, mode = {"ContainerSpec": {"Image": "busybox"}}, {"Replicated": {"Replicas": 4}}
    body = {
        "Name": "web",
        "TaskTemplate": template,
        "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]},
    }
    id = (await manager.post("/services/create", body | {"Mode": mode}))["ID"]
    await manager.settle()  # 8 addresses: network, gateway, broadcast, VIP, node, 3 tasks
    await manager.store.commit([PutObject(Node(id="late"))])
    await manager.settle()
    expected = "no available addresses on network ingress: this node's published ports route only to its own tasks"
    assert expected in (await manager.get("/nodes/late"))["Status"]["Message"]
    assert {n["ID"]: expected in n["Status"].get("Message", "") for n in await manager.get("/nodes")} == {
        NODE: False,
        "late": True,
    }
    version = str((await manager.get(f"/services/{id}"))["Version"]["Index"])
    await manager.post(f"/services/{id}/update", body | {"Mode": {"Replicated": {"Replicas": 1}}}, version=version)
    await manager.settle()
    tasks = manager.store.view().all(Task)
    stopped = [
        replace(t, status=replace(t.status, state=TaskState.SHUTDOWN))
        for t in tasks
        if t.desired_state != TaskState.RUNNING
    ]
    await manager.store.commit([PutObject(task) for task in stopped])
    await manager.settle()
    assert "Message" not in (await manager.get("/nodes/late"))["Status"]
    late = manager.store.view().get(Node, "late")
    assert late is not None
    assert [a.network_id for a in late.attachments] != []


async def test_short_mtu_option_is_accepted_and_validated_on_create(manager: Api) -> None:
    await manager.post("/networks/create", {"Name": "small", "Driver": "overlay", "Options": {"mtu": "1300"}})
    body = {"Name": "bad", "Driver": "overlay", "Options": {"mtu": "many"}}
    expected = "invalid value 'many' for network option 'mtu': must be an integer from 68 to 65535"
    assert await manager.expect_error("POST", "/networks/create", body) == (400, expected)


async def test_subnet_allocation_avoids_host_networks(manager: Api) -> None:
    async def set_host_addresses(subnets: list[str], addr: str) -> None:
        (node,) = manager.store.view().all(Node)
        description = replace(node.description, subnets=subnets)
        await manager.store.commit(
            [PutObject(replace(node, description=description, status=replace(node.status, addr=addr)))]
        )

    async def subnet(name: str) -> str:
        cidr: str = (await manager.get(f"/networks/{name}"))["IPAM"]["Config"][0]["Subnet"]
        return cidr

    assert await subnet("ingress") == "10.255.224.0/19"
    await set_host_addresses(["10.0.0.0/23", "10.255.255.0/24", "192.0.2.0/24"], "10.0.0.5")
    await manager.post("/swarm/init", {"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": "10.0.0.5:2377"})
    await manager.settle()
    assert await subnet("ingress") == "10.255.192.0/19", "the unused ingress network must move to a free subnet"
    await set_host_addresses(["10.255.192.128/25"], "10.255.192.129")
    message = (await manager.get(f"/nodes/{NODE}"))["Status"]["Message"]
    assert "host subnet 10.255.192.128/25 overlaps subnet 10.255.192.0/19 of network ingress" in message
    await set_host_addresses(["10.0.0.0/8"], "10.0.2.5")
    await manager.post("/networks/create", {"Name": "one", "Driver": "overlay"})
    assert await subnet("one") == "10.0.1.0/24", (
        "if the host subnet covers the whole pool, node addresses must still be avoided"
    )
    await manager.post("/networks/create", {"Name": "two", "Driver": "overlay"})
    assert await subnet("two") == "10.0.3.0/24"


async def test_subnet_allocation_avoids_the_lan_if_a_vpn_routes_the_whole_pool(manager: Api) -> None:
    (node,) = manager.store.view().all(Node)
    description = replace(node.description, subnets=["10.0.0.0/8", "10.0.0.0/22"])
    await manager.store.commit([PutObject(replace(node, description=description))])
    await manager.post("/networks/create", {"Name": "one", "Driver": "overlay"})
    assert (await manager.get("/networks/one"))["IPAM"]["Config"][0]["Subnet"] == "10.0.4.0/24"


async def test_subnet_allocation_avoids_node_local_networks(manager: Api) -> None:
    (node,) = manager.store.view().all(Node)
    description = replace(node.description, local_network_subnets=["10.0.1.0/24", "172.17.0.0/16"])
    await manager.store.commit([PutObject(replace(node, description=description))])
    await manager.post("/networks/create", {"Name": "one", "Driver": "overlay"})
    assert (await manager.get("/networks/one"))["IPAM"]["Config"][0]["Subnet"] == "10.0.2.0/24"


async def test_stack_is_refused_if_its_subnet_overlaps_a_local_network_on_every_node(manager: Api) -> None:
    (node,) = manager.store.view().all(Node)
    description = replace(node.description, local_network_subnets=["fd00::/64", "172.16.0.0/16"])
    await manager.store.commit([PutObject(replace(node, description=description))])
    networks = {"default": {"ipam": {"config": [{"subnet": "172.16.238.0/24"}]}}}
    body = {"Project": {"services": {"web": {"image": "busybox"}}, "networks": networks}}
    _, message = await manager.expect_error("POST", "/shoal/v1/cluster/stacks/shop", body)
    assert "subnet 172.16.238.0/24 overlaps a local network" in message

    await manager.store.commit([PutObject(Node(id="other"))])
    await manager.post("/shoal/v1/cluster/stacks/shop", body)


async def test_concurrently_created_networks_get_distinct_subnets_and_vnis(
    manager: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [f"n{number}" for number in range(5)]
    commit, barrier, waiting = manager.store.commit, asyncio.Barrier(len(names) + 2), iter([*names, "a", "b"])

    async def commit_after_barrier(changes: Sequence[Change], *, leading: bool = False, record: bytes = b"") -> int:
        if next(waiting, None):  # all allocate before the first one commits
            await barrier.wait()
        return await commit(changes, leading=leading, record=record)

    monkeypatch.setattr(manager.store, "commit", commit_after_barrier)
    creations = (manager.post("/networks/create", {"Name": name, "Driver": "overlay"}) for name in names)
    stack = {"Project": {"services": {"web": {"image": "busybox"}}}}
    stacks = (manager.post(f"/shoal/v1/cluster/stacks/{name}", stack) for name in "ab")
    await asyncio.gather(*creations, *stacks)
    await manager.settle()
    networks = [await manager.get(f"/networks/{name}") for name in (*names, "a_default", "b_default")]
    assert len({network["IPAM"]["Config"][0]["Subnet"] for network in networks}) == 7
    assert len({json.dumps(network["Options"]) for network in networks}) == 7


async def test_duplicate_vxlan_id_is_rejected(manager: Api) -> None:
    options = {"com.docker.network.driver.overlay.vxlanid_list": "77"}
    body = {"Name": "one", "Driver": "overlay", "Options": options}
    await manager.post("/networks/create", body)
    await manager.settle()
    expected = "VXLAN ID 77 is already in use by network one: choose another ID or omit it"
    assert await manager.expect_error("POST", "/networks/create", body | {"Name": "two"}) == (409, expected)
