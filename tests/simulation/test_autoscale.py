"""Tests autoscaling over hours of virtual time, with the real control loops and fake nodes that report task usage."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import pairwise
from math import ceil, inf, pi, sin
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.model import Autoscale, Network, NetworkSpec, Node, ServiceMode, ServiceSpec, WebRoute
from common.model.service import NetworkAttachmentConfig, Replicated, Reservation, ResourceRequirements
from common.protocol.wire import LoadReport, LoadRequest
from manager.controllers.autoscale.tracker import LoadTracker
from manager.state.scale import with_replica_count
from manager.store.base import Put
from tests.simulation.cluster import Simulation, template

POLL_INTERVAL, MINUTE, HOUR = 10, 60, 3600
DEFAULT_RULE = Autoscale(min=2, max=12, cpu=50)
SHOP_ROUTES = [WebRoute(host="shop.example.com", port=80)]
RECORDED_LOADS_DIR = Path(__file__).parents[1] / "data" / "loads"
LoadCurve = Callable[[float], float]  # time in seconds → total CPUs needed


class AutoscaleWorld:
    """Simulates an autoscaled service whose tasks have one CPU each and share the load equally."""

    def __init__(self, curve: LoadCurve, rule: Autoscale = DEFAULT_RULE, web: Sequence[WebRoute] = ()) -> None:
        self.cluster = Simulation()
        self.curve = curve
        self.time = 0
        self.silent: set[str] = set()  # nodes that send no load report
        self.queue: float | str = "timed out"  # value or error from the rule's metric URL
        self.visits: dict[str, float] = {}  # time of each node's last request to the route
        self.numbers: list[int] = []  # replica count after each poll
        self.short = 0  # polls at which the load exceeded capacity
        self._spent: defaultdict[str, int] = defaultdict(int)
        self.elect()
        for name in ("node0", "node1", "node2"):
            self.cluster.add_node(name, cpus=8)
        task = template(resources=ResourceRequirements(reservations=Reservation(nano_cpus=10**9)))
        mode = ServiceMode(replicated=Replicated(replicas=rule.min))
        task = replace(task, networks=[NetworkAttachmentConfig(target="work")])
        self.cluster.commit(Put(Network(id="work", spec=NetworkSpec(name="work", driver="overlay"))))
        self.cluster.create("web", ServiceSpec(name="web", task_template=task, mode=mode, autoscale=rule, web=[*web]))
        self.cluster.create("queue", ServiceSpec(name="queue", task_template=task))

    def elect(self) -> None:
        """Simulate a leader change, which discards all state that is not in the store."""
        self.following = LoadTracker()

    def play(self, seconds: float) -> None:
        end = self.time + seconds
        while self.time < end:
            self.cluster.advance(POLL_INTERVAL)
            self.time += POLL_INTERVAL
            self._work()
            reports = {
                node: LoadReport(
                    id="",
                    at=self.time,
                    tasks=self._used(asked),
                    metrics=dict.fromkeys(asked.metrics, self.queue),
                    idle=dict.fromkeys(asked.idle_services, self.time - self.visits.get(node, -inf)),
                )
                for node, asked in self.following.build_requests(self.cluster.view).items()
                if node not in self.silent
            }
            for service in self.following.process_reports(self.cluster.view, reports, self.time):
                self.cluster.commit(Put(service))
            self.cluster.settle()
            self.numbers.append(self.number)

    def _used(self, asked: LoadRequest) -> dict[str, tuple[int, int]]:
        return {id: (self._spent[id], 0) for id in asked.tasks}

    def _work(self) -> None:
        tasks, needed = self.cluster.running("web"), self.curve(self.time)
        self.short += needed > len(tasks)
        for task in tasks:
            self._spent[task.id] += int(min(needed / len(tasks), 1) * POLL_INTERVAL * 1e9)

    @property
    def number(self) -> int:
        mode = self.cluster.service("web").spec.mode.replicated
        return mode.replicas or 0 if mode else 0

    @property
    def changes(self) -> int:
        return sum(a != b for a, b in zip(self.numbers, self.numbers[1:], strict=False))


def daily_load(time: float) -> float:
    """Return a daily load curve that is lowest at midnight and peaks at noon."""
    return 2.5 - 2.3 * sin(time / 24 / HOUR * 2 * pi + pi / 2)


def test_daily_load_is_tracked_with_few_scaling_events() -> None:
    world = AutoscaleWorld(daily_load)
    world.play(12 * HOUR)
    assert world.number == 9  # 4.8 CPUs at a 50% target, within the 10% tolerance
    world.play(12 * HOUR)
    assert (world.number, max(world.numbers), world.short) == (2, 9, 0)
    assert world.changes <= 20


@pytest.mark.parametrize("name", ["requests", "bursts"])
def test_recorded_load_scales_up_quickly_without_overprovisioning(name: str) -> None:
    """Each recorded value lasts 5 minutes, and the values are scaled so that the peak needs 5 CPUs."""
    values = [*map(float, (RECORDED_LOADS_DIR / f"{name}.txt").read_text().split())]
    loads = [5 * value / max(values) for value in values]
    world = AutoscaleWorld(lambda time: loads[int(time - 1) // (5 * MINUTE)])
    before = 0.0
    for load in loads:
        world.play(MINUTE)
        assert load / world.number <= 0.55, "after a minute, utilization must be within 10% of the target"
        world.play(4 * MINUTE)
        assert world.number <= max(DEFAULT_RULE.min, ceil(max(load, before) / 0.45)), (
            "load that ended before the scale-down window must not keep tasks running"
        )
        before = load
    falls = [look for look, (one, other) in enumerate(pairwise(world.numbers), 1) if other < one]
    assert all(min(world.numbers[look - 29 : look]) >= world.numbers[look - 1] for look in falls), (
        "recently added tasks must not be removed"
    )
    assert falls
    assert world.short < len(world.numbers) / 100


def test_spike_scales_up_within_a_minute_and_down_after_five() -> None:
    world = AutoscaleWorld(lambda time: 5.0 if MINUTE * 10 < time <= MINUTE * 20 else 0.2)
    world.play(MINUTE * 10)
    assert {*world.numbers} == {2}
    world.play(MINUTE)
    assert world.number >= 10
    world.play(MINUTE * 13)
    assert world.number >= 10
    world.play(MINUTE * 3)
    assert world.number == 2
    assert world.short <= 3


@pytest.mark.parametrize("wave", [1, 2, 5])
def test_oscillating_load_does_not_cause_flapping(wave: int) -> None:
    world = AutoscaleWorld(lambda time: 4.0 if time // (wave * 30) % 2 else 0.5)
    world.play(HOUR)
    before = world.changes
    world.play(3 * HOUR)
    assert world.changes == before


def test_new_leader_waits_a_full_window_before_scaling_down() -> None:
    world = AutoscaleWorld(lambda time: 4.0 if time < MINUTE * 10 else 0.1)
    world.play(MINUTE * 14)
    busy = world.number
    world.elect()
    world.play(MINUTE * 4)
    assert world.number == busy
    world.play(MINUTE * 2)
    assert world.number == 2


def test_spec_update_does_not_override_autoscaled_replica_count() -> None:
    world = AutoscaleWorld(lambda time: 3.0)
    world.play(MINUTE * 5)
    assert (number := world.number) >= 6
    spec = with_replica_count(world.cluster.service("web").spec, 1)
    world.cluster.update("web", spec)
    assert world.number == number
    world.cluster.update("web", replace(spec, autoscale=replace(DEFAULT_RULE, max=4)))
    assert world.number == 4
    world.cluster.update("web", replace(spec, autoscale=None))
    assert (world.number, world.cluster.service("web").scaling) == (1, None)


def test_missing_load_reports_and_lost_node_do_not_scale_down() -> None:
    world = AutoscaleWorld(lambda time: 3.0)
    world.play(MINUTE * 5)
    number = world.number
    world.silent = {"node0", "node1", "node2"}
    world.play(MINUTE * 10)
    service = world.cluster.service("web")
    assert world.number == number
    assert service.scaling
    assert service.scaling.error == "node0, node1, node2: no task metrics received"
    world.silent.clear()
    world.cluster.set_node("node0", state="down")
    world.play(MINUTE * 10)
    assert (service := world.cluster.service("web")).scaling
    assert service.scaling.error == ""
    assert number - 1 <= world.number <= number + 1


def test_nodes_without_autoscale_support_are_reported() -> None:
    world = AutoscaleWorld(lambda time: 3.0)
    for node in [*world.cluster.view.all(Node)]:
        fields = [name for name in node.description.features if name != "autoscale"]
        world.cluster.commit(Put(replace(node, description=replace(node.description, features=fields))))
    world.play(MINUTE)
    scaling = world.cluster.service("web").scaling
    assert scaling
    assert "older release that does not report task metrics" in scaling.error
    assert world.number == 2


def test_metric_url_scales_to_and_from_zero() -> None:
    rule = Autoscale(min=0, max=8, url="http://queue/length", per_task=10)
    world = AutoscaleWorld(lambda time: 0.0, rule)
    world.queue = 55.0
    world.play(MINUTE)
    assert world.number == 6
    world.queue = 0.0
    world.play(MINUTE * 4)
    assert world.number == 6
    world.play(MINUTE * 2)
    assert world.number == 0
    world.elect()
    world.queue = 1.0
    world.play(POLL_INTERVAL)
    assert world.number == 1
    world.queue = "timed out after 3 seconds"
    world.play(MINUTE * 10)
    scaling = world.cluster.service("web").scaling
    assert scaling
    assert (world.number, scaling.error) == (1, "http://queue/length: timed out after 3 seconds")


def test_request_at_any_node_wakes_service_which_scales_to_zero_when_idle() -> None:
    world = AutoscaleWorld(lambda time: 0.0, replace(DEFAULT_RULE, min=0), SHOP_ROUTES)
    world.play(MINUTE)
    assert world.number == 0
    world.visits["node2"] = world.time
    world.play(POLL_INTERVAL)
    assert world.number == 1
    world.curve, world.visits["node1"] = lambda time: 2.0, world.time + 2 * MINUTE
    world.play(2 * MINUTE)
    assert world.number == 4
    world.curve = lambda time: 0.01
    world.play(4 * MINUTE)
    assert world.number == 4
    world.silent = {"node0"}
    world.play(10 * MINUTE)
    assert world.number >= 1, "a node that does not report may still be receiving requests"
    world.silent.clear()
    world.play(6 * MINUTE)
    assert world.number == 0


def test_scale_to_zero_requires_sustained_idle_reports_from_all_nodes() -> None:
    world = AutoscaleWorld(lambda time: 0.0, Autoscale(min=0, max=1), SHOP_ROUTES)
    world.visits["node0"] = world.time
    world.play(MINUTE)
    world.silent = {"node1"}
    world.play(10 * MINUTE)
    world.silent.clear()
    world.play(4 * MINUTE)
    assert world.number == 1
    world.play(2 * MINUTE)
    assert world.number == 0


def test_either_metric_or_requests_prevent_scale_to_zero() -> None:
    world = AutoscaleWorld(
        lambda time: 0.0, Autoscale(min=0, max=8, url="http://queue/length", per_task=10), SHOP_ROUTES
    )
    world.queue = 30.0
    world.play(10 * MINUTE)
    assert world.number == 3
    world.queue, world.visits["node0"] = 0.0, world.time + 10 * MINUTE
    world.play(10 * MINUTE)
    assert world.number == 1
    world.play(6 * MINUTE)
    assert world.number == 0


def test_overloaded_unhealthy_tasks_still_trigger_scale_up() -> None:
    world = AutoscaleWorld(lambda time: 0.5)
    world.play(MINUTE * 2)
    for task in world.cluster.running("web"):
        world.cluster.commit(Put(replace(task, status=replace(task.status, healthy=False))))
    world.curve = lambda time: 3.0
    world.play(MINUTE)
    assert world.number == 6
