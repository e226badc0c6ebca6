"""Tests that a stack's services that mount `/`, `/proc` or `/var/run` observe one host, in virtual time."""

import pytest

from common.model import TaskState
from manager.api.cluster.drain_stops import describe_drain_stops
from manager.scheduling.scheduler.balance import plan_rebalance_moves
from manager.scheduling.scheduler.usage import NodeLoadCache
from manager.validation.spec_warnings import spec_warnings
from tests.simulation.eligibility import DEVICE, Entry, Servers, service

PATHS = {"disks": "/", "processes": "/proc/", "containers": "/var/run"}
SOCKET = ["/var/run/docker.sock:/var/run/docker.sock"]


def monitors(deploy: Entry | None = None, **keys: object) -> dict[str, Entry]:
    return {key: service(deploy, volumes=[f"{path}:/host:ro"], **keys) for key, path in PATHS.items()}


def monitor_nodes(sim: Servers) -> list[str]:
    return [node for key in PATHS for node in sim.nodes_of(key)]


def test_monitors_start_on_one_node_and_other_services_spread() -> None:
    sim = Servers()
    sim.up(**monitors(), web=service({"replicas": 3}))
    assert monitor_nodes(sim) == ["a", "a", "a"]
    assert sim.nodes_of("web") == ["a", "b", "c"]


def test_later_monitor_joins_the_others() -> None:
    sim = Servers()
    sim.up(disks=monitors()["disks"])
    sim.up(**monitors())
    assert monitor_nodes(sim) == ["a", "a", "a"]


def test_monitors_start_where_one_of_them_has_its_device() -> None:
    sim = Servers()
    sim.attach_device("c")
    sim.up(**monitors() | {"processes": monitors(devices=[DEVICE])["processes"]})
    assert monitor_nodes(sim) == ["c", "c", "c"]


@pytest.mark.parametrize(
    "services",
    [
        monitors({"placement": {"constraints": ["node.hostname!=d"]}}),
        {key: service(volumes=["/proc/stat:/stat:ro"]) for key in PATHS},
    ],
    ids=["constraint", "path below"],
)
def test_other_services_are_no_monitors(services: dict[str, Entry]) -> None:
    sim = Servers()
    sim.up(**services)
    assert sorted(monitor_nodes(sim)) == ["a", "b", "c"]


def test_replicas_that_mount_the_host_spread() -> None:
    sim = Servers()
    sim.up(**monitors() | {"disks": monitors({"replicas": 3})["disks"]})
    assert sim.nodes_of("disks") == ["a", "b", "c"]


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_monitors_stay_in_updates_crash_loops_and_rebalancing(order: str) -> None:
    sim = Servers()
    deploy = {"update_config": {"order": order}}
    sim.up(**monitors(deploy))
    assert not plan_rebalance_moves(sim.view, NodeLoadCache().node_loads(sim.view), 1000)

    old_ids = {task.id for key in PATHS for task in sim.live(key)}
    sim.up(**monitors(deploy, environment=["VERSION=2"]))
    assert old_ids.isdisjoint(task.id for key in PATHS for task in sim.live(key))
    for _ in range(8):
        sim.crash("disks")
    assert monitor_nodes(sim) == ["a", "a", "a"]


def test_monitors_on_different_nodes_keep_their_tasks_and_their_nodes() -> None:
    sim = Servers()
    sim.up(**monitors({"placement": {"constraints": ["node.hostname!=d"]}}))
    tasks = [task for key in PATHS for task in sim.live(key)]

    sim.up(**monitors())
    sim.change_leader()
    sim.advance(3600)
    assert [task.id for key in PATHS for task in sim.live(key)] == [task.id for task in tasks]

    sim.up(**monitors(environment=["VERSION=2"]))
    assert monitor_nodes(sim) == [task.node_id for task in tasks]


def test_drain_moves_the_monitors_together_and_they_do_not_return() -> None:
    sim = Servers()
    sim.up(**monitors())
    sim.set_node("a", availability="drain")
    sim.advance(120)
    sim.set_node("a", availability="active")
    sim.up(**monitors(environment=["VERSION=2"]))
    assert monitor_nodes(sim) in (["b"] * 3, ["c"] * 3)
    assert all(task.status.state is TaskState.RUNNING for key in PATHS for task in sim.live(key))


@pytest.mark.parametrize("volumes", [SOCKET, ["/var/run:/var/run"]])
def test_drain_names_the_tool_that_leaves_its_containers_behind(volumes: list[str]) -> None:
    sim = Servers()
    sim.up(tool=service(volumes=volumes), web=service({"replicas": 3}))
    (node,) = sim.nodes_of("tool")
    (warning,) = describe_drain_stops(sim.view, sim.node(node))
    assert warning.startswith("service shop_tool would move, but any containers and volumes")
    assert f"stay on node {node}" in warning


def test_drain_does_not_name_a_global_tool() -> None:
    sim = Servers()
    sim.up(tool=service({"mode": "global"}, volumes=SOCKET))
    assert not [*describe_drain_stops(sim.view, sim.node("a"))]


@pytest.mark.parametrize(
    ("image", "is_updater"),
    [
        ("containrrr/watchtower", True),
        ("registry.example:5000/nextcloud/all-in-one:latest", True),
        ("watchtower/traefik:3", False),
    ],
)
def test_deploy_notes_that_an_image_updater_cannot_update_services(image: str, is_updater: bool) -> None:
    sim = Servers("a")
    sim.up(tool=service(image=image, volumes=SOCKET))
    notes = [*spec_warnings(sim.view, sim.named("tool").spec)]
    assert ["cannot update services" in note and "shoal image check" in note for note in notes] == [True] * is_updater
