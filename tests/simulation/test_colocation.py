"""Tests which services and volumes each kind of link joins."""

import pytest
from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model.shared import Mount
from manager.state.volumes.colocation import SERVICE_LINKS, VOLUME_LINKS, Link, find_group
from tests.simulation.cluster import Simulation
from tests.simulation.project_specs import LOOPBACK, bind, deploy, service


def volume(name: str) -> Mount:
    return Mount(type="volume", source=name, target=f"/{name[:3]}")


@pytest.fixture(scope="module")
def shop() -> Simulation:
    cluster = Simulation()
    cluster.add_node("node0")
    specs = [
        service(volume("data"), name="db"),
        service(volume("data"), bind("/srv/dumps"), name="dump"),
        service(bind("/srv", read_only=True), name="files", port=LOOPBACK),
        service(bind("/srv/other", read_only=True), name="reader", max_replicas=1),
        service(name="admin", port=replace(LOOPBACK, published_port=3001)),
        service(bind("/var/run/docker.sock"), name="watcher"),
        service(volume("log-{{.Task.Slot}}"), name="shard", count=2, max_replicas=2),
    ]
    deploy(cluster, *(replace(spec, labels={**spec.labels, STACK_LABEL: "shop"}) for spec in specs))
    deploy(cluster, replace(service(volume("data"), bind("/srv/dumps"), name="swarm"), labels={}))
    return cluster


@pytest.mark.parametrize(
    ("links", "names"),
    [
        (VOLUME_LINKS, {"db", "dump"}),
        (SERVICE_LINKS, {"db", "dump", "files"}),
        (SERVICE_LINKS, {"reader"}),
        ([*SERVICE_LINKS, Link.LOOPBACK], {"db", "dump", "files", "admin"}),
        ([Link.SOCKET], {"db", "dump", "files", "admin", "watcher"}),
        ([Link.SOCKET], {"reader"}),
    ],
)
def test_every_member_finds_the_same_group(shop: Simulation, links: list[Link], names: set[str]) -> None:
    for name in names:
        group = find_group(shop.view, shop.service(name), links)
        assert group.services[0].id == name
        assert {member.id for member in group.services} == names


def test_slot_volume_links_only_its_slot(shop: Simulation) -> None:
    shard = shop.service("shard")
    assert find_group(shop.view, shard, VOLUME_LINKS, "2").volumes == ["log-2"]
    assert sorted(find_group(shop.view, shard, VOLUME_LINKS).volumes) == ["log-1", "log-2"]
    assert find_group(shop.view, shard, SERVICE_LINKS).volumes == []
