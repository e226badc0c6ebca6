"""Tests that the warnings before a drain name exactly the services that it then stops."""

import pytest

from manager.api.cluster.drain_stops import describe_drain_stops
from tests.simulation.eligibility import DATA, DEVICE, ON_AMD64, SIDECAR, Entry, Servers, service

ONLY_B = {"placement": {"constraints": ["node.hostname==b"]}}
ONE_PER_NODE = {"replicas": 2, "placement": {"max_replicas_per_node": 1}}


def deploy_on_b(sim: Servers, **services: Entry) -> None:
    sim.set_node("a", availability="pause")
    sim.up(**services)
    sim.set_node("a", availability="active")
    sim.advance(60)


def warn(sim: Servers) -> list[str]:
    return [*describe_drain_stops(sim.view, sim.node("b"))]


def drain(sim: Servers) -> None:
    sim.set_node("b", availability="drain")
    sim.advance(120)


@pytest.mark.parametrize(
    ("web", "reason"),
    [
        (service({"replicas": 2, **ONLY_B}), "node.hostname==b"),
        (service({"mode": "global", **ONLY_B}), "is global"),
        (service(**ON_AMD64), "remove `platform`"),
        (service(devices=[DEVICE]), DEVICE),
        (service(ONLY_B, **DATA), "node.hostname==b"),
    ],
)
def test_service_that_fits_no_other_node_is_named_with_the_reason(web: Entry, reason: str) -> None:
    sim = Servers()
    sim.set_node("c", availability="drain")
    sim.attach_device("b")
    deploy_on_b(sim, web=web, free=service())

    (warning,) = warn(sim)
    assert warning.startswith("service shop_web would stop, because ")
    assert reason in warning
    drain(sim)
    assert not any(sim.nodes_of("web"))
    assert sim.nodes_of("free") == ["a"]


def test_services_that_can_move_get_no_warning() -> None:
    sim = Servers("ab")
    deploy_on_b(sim, web=service(**DATA), side=service(**SIDECAR), agent=service({"mode": "global"}), free=service())
    assert warn(sim) == []


def test_sidecar_stops_with_its_owner() -> None:
    sim = Servers("ab")
    deploy_on_b(sim, web=service(ONLY_B), side=service(**SIDECAR))
    assert [text.split(",")[0] for text in warn(sim)] == ["service shop_side would stop", "service shop_web would stop"]


def test_lost_replica_is_counted() -> None:
    sim = Servers("ab")
    sim.up(web=service(ONE_PER_NODE))
    (warning,) = warn(sim)
    assert warning.startswith("service shop_web would lose 1 of its 2 tasks")
    drain(sim)
    assert sim.nodes_of() == ["", "a"]


def test_moved_tasks_use_up_the_capacity_of_the_other_node() -> None:
    sim = Servers("ab")
    memory = sim.node("a").description.resources.memory_bytes * 2 // 5
    reserving = service({"replicas": 4, "resources": {"reservations": {"memory": str(memory // 2)}}})
    deploy_on_b(sim, web=reserving)
    sim.up(web=reserving, big=service({"resources": {"reservations": {"memory": str(memory)}}}))
    assert sim.nodes_of("big") == ["a"]

    (warning,) = warn(sim)
    drain(sim)
    assert f"would lose {sim.nodes_of().count('')} of its 4 tasks" in warning


def test_only_node_stops_everything() -> None:
    sim = Servers("a")
    sim.up(web=service())
    assert [*describe_drain_stops(sim.view, sim.node("a"))] == [
        "service shop_web would stop, because the cluster has no other node"
    ]
