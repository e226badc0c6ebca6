"""Tests the verdicts on nodes, that predictions follow them, and a service's `platform`, in virtual time."""

import random
from typing import Any

import pytest

from manager.api.cluster.drain_stops import describe_drain_stops
from manager.scheduling.scheduler.eligibility import MOVABLE, Verdict
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.stacks.deploys.capacity import add_capacity_errors_to_plan
from tests.simulation.eligibility import AMD64, DATA, DEVICE, ON_AMD64, SIDECAR, Entry, Servers, service
from tests.simulation.volumes import SimulatedVolume


@pytest.mark.parametrize(
    ("web", "obstacle", "reason"),
    [
        (service(), None, ""),
        (service({"placement": {"constraints": ["node.hostname!=a"]}}), Obstacle.PLACEMENT, "node.hostname!=a"),
        (service(**ON_AMD64), Obstacle.DECLARED_PLATFORM, "has `platform: linux/amd64`"),
        (service(devices=[DEVICE]), Obstacle.HOST_ITEM, f"{DEVICE} is on node b"),
    ],
)
def test_verdict_names_the_obstacle(web: Entry, obstacle: Obstacle | None, reason: str) -> None:
    sim = Servers()
    sim.attach_device("b")
    sim.up(web=web)

    verdict = sim.judge("web", "a")
    assert verdict.obstacle is obstacle
    assert reason in verdict.reason
    assert sim.judge("web", "b") == Verdict()


def test_temporary_obstacle_reveals_the_next_one() -> None:
    sim = Servers()
    sim.attach_device("b")
    sim.up(web=service(devices=[DEVICE]), side=service(**SIDECAR))
    sim.set_node("c", availability="pause")

    assert sim.judge("side", "c") == (Obstacle.AVAILABILITY, "node c is paused")
    assert sim.judge("side", "c", {Obstacle.AVAILABILITY}).obstacle is Obstacle.NEIGHBOR
    assert sim.judge("side", "c", MOVABLE | {Obstacle.AVAILABILITY}).obstacle is Obstacle.HOST_ITEM


@pytest.mark.parametrize("keys", [{}, DATA])
@pytest.mark.parametrize(("holders", "moves"), [("b", False), ("bc", True)])
def test_ok_to_stop_advises_a_drain_only_if_the_group_can_move(keys: Entry, holders: str, moves: bool) -> None:
    sim = Servers()
    sim.volumes = {"data": {"x-shoal": {"copies": 2}}}
    sim.attach_device("b")
    sim.up(web=service(devices=[DEVICE], **keys), side=service(**SIDECAR))
    if keys:
        SimulatedVolume(sim, "shop_data").run_round()
    sim.attach_device(holders)

    assert ["--availability drain" in advice for advice in sim.advise("b")] == [moves, moves]


def test_task_waits_for_the_only_node_with_its_device() -> None:
    sim = Servers()
    sim.attach_device("b")
    sim.up(web=service(devices=[DEVICE]))
    (before,) = sim.live()

    sim.set_node("b", state="down")
    sim.advance(60)
    (task,) = sim.live()
    assert task.id == before.id
    assert f"{DEVICE} is on node b (down)" in task.node_wait_reason


def test_plan_reports_that_the_only_node_with_a_device_is_full() -> None:
    sim = Servers()
    sim.attach_device("b")
    web = service({"replicas": 2, "resources": {"reservations": {"cpus": "3"}}}, devices=[DEVICE])

    plan = add_capacity_errors_to_plan(sim.view, sim.plan(web=web))
    (error,) = {step.scheduling_error for step in plan.steps} - {""}
    assert DEVICE in error
    assert "insufficient CPUs" in error


@pytest.mark.parametrize(
    ("deploy", "nodes"), [({"replicas": 4}, ["b", "b", "c", "c"]), ({"mode": "global"}, ["b", "c"])]
)
def test_platform_restricts_new_tasks(deploy: Entry, nodes: list[str]) -> None:
    sim = Servers()
    sim.up(web=service(deploy, **ON_AMD64))
    assert sim.nodes_of() == nodes


@pytest.mark.parametrize("link", [SIDECAR, DATA])
def test_platform_of_one_member_places_the_group(link: Entry) -> None:
    sim = Servers("ab")
    sim.up(web=service(**DATA), worker=service(**link, **ON_AMD64))
    assert sim.nodes_of("web") == sim.nodes_of("worker") == ["b"]


@pytest.mark.parametrize("deploy", [{"replicas": 3}, {"mode": "global"}])
def test_new_platform_moves_and_restarts_no_task(deploy: Entry) -> None:
    sim = Servers()
    sim.up(web=service(deploy))
    before = sim.live()

    sim.up(web=service(deploy, **ON_AMD64))
    sim.describe("a", hostname="renamed")
    sim.change_leader()
    sim.advance(600)
    assert sim.named("web").platform == AMD64
    assert sim.live() == before


def test_replacement_follows_the_platform_until_it_is_removed() -> None:
    sim = Servers()
    sim.up(web=service({"replicas": 3}))
    sim.up(web=service({"replicas": 3}, **ON_AMD64))
    sim.crash()
    assert {*sim.nodes_of()} == {"b", "c"}

    sim.up(web=service({"replicas": 4}))
    assert "a" in sim.nodes_of()


@pytest.mark.parametrize("deploy", [{}, {"mode": "global"}])
def test_platform_that_no_node_has_restricts_nothing(deploy: Entry) -> None:
    sim = Servers("a")
    sim.up(web=service(deploy, **ON_AMD64))
    assert sim.nodes_of() == ["a"]


def test_task_stays_with_its_volume_on_another_platform() -> None:
    sim = Servers()
    sim.up(web=service(**DATA))
    volume = SimulatedVolume(sim, "shop_data")
    volume.run_round()

    sim.up(web=service(**DATA, **ON_AMD64))
    sim.crash()
    assert sim.nodes_of() == ["a"]
    assert (volume.placement.primary, volume.placement.move_target) == ("a", "")


def test_replica_prefers_the_platform() -> None:
    sim = Servers()
    sim.volumes = {"data": {"x-shoal": {"copies": 1}}}
    sim.up(web=service(**DATA, **ON_AMD64))
    volume = SimulatedVolume(sim, "shop_data")
    volume.run_round()
    assert (volume.placement.primary, volume.placement.replicas) == ("b", ["c"])


def test_drain_of_the_only_node_with_the_platform_warns_and_waits() -> None:
    sim = Servers("ab")
    sim.up(web=service(**ON_AMD64))
    (warning,) = describe_drain_stops(sim.view, sim.node("b"))
    assert "remove `platform`" in warning

    sim.set_node("b", availability="drain")
    sim.advance(60)
    (task,) = sim.live()
    assert "has `platform: linux/amd64`, which excludes 1 node" in task.status.err


@pytest.mark.parametrize(("holders", "primary"), [("bc", "c"), ("ab", "b")])
def test_volume_fails_over_only_to_a_node_with_the_external_volume(holders: str, primary: str) -> None:
    sim = Servers()
    for id in "abc":
        sim.describe(id, volumes=["share"] if id in holders else [])
    sim.volumes = {"data": {"x-shoal": {"copies": 1}}, "share": {"external": True}}
    sim.up(web=service({"placement": {"constraints": ["node.hostname!=a"]}}, volumes=["data:/data", "share:/share"]))
    volume = SimulatedVolume(sim, "shop_data")
    volume.run_round()

    sim.set_node("b", state="down")
    sim.advance(600)
    assert volume.placement.primary == primary


def generate_services(rng: random.Random) -> dict[str, Entry]:
    """Return a stateless service and maybe its sidecar, each with random needs."""

    def generate(**keys: Any) -> Entry:
        deploy: Entry = {"resources": {"reservations": {"cpus": "1"}}}
        if rng.random() < 0.3:
            deploy["placement"] = {"constraints": [f"node.hostname!={rng.choice('ac')}"]}
        needs = [each for each in (ON_AMD64, {"devices": [DEVICE]}) if rng.random() < 0.4]
        return service(deploy, **keys, **{key: value for each in needs for key, value in each.items()})

    return {"web": generate()} | ({"side": generate(**SIDECAR)} if rng.random() < 0.5 else {})


@pytest.mark.parametrize("seed", range(40))
def test_random_groups_ignore_platform_edits_and_drain_as_predicted(seed: int) -> None:
    rng = random.Random(seed)
    sim = Servers()
    sim.attach_device(rng.choice(("b", "ab", "bc", "abc")))
    services = generate_services(rng)
    sim.up(**services)
    before = {key: sim.live(key) for key in services}

    services["web"].pop("platform", None)
    services["web"] |= rng.choice(({}, ON_AMD64, {"platform": "linux/arm64"}))
    sim.up(**services)
    assert {key: sim.live(key) for key in services} == before

    (node_id,) = sim.nodes_of()
    predictions = ["--availability drain" in advice for advice in sim.advise(node_id)]
    sim.set_node(node_id, availability="drain")
    sim.advance(600)
    outcomes = [sim.nodes_of(key) not in ([""], [node_id]) for key in services]
    assert predictions == outcomes
