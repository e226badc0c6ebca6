"""Tests autoscaling over hours of virtual time, with the real control loops and fake nodes that report task usage."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import pairwise
from math import ceil, inf, pi, sin
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model import (
    Autoscale,
    ContainerSpec,
    Network,
    NetworkSpec,
    ServiceMode,
    ServiceSpec,
    TaskState,
    UpdateConfig,
    WebRoute,
)
from common.model.service import (
    NetworkAttachmentConfig,
    Replicated,
    Reservation,
    ResourceRequirements,
    TaskRestartPolicy,
)
from common.model.shared import HealthConfig
from common.protocol.wire import LoadReport, LoadRequest
from manager.controllers.autoscale.tracker import AutoscaleLoadTracker
from manager.state.tasks.scale import with_replica_count
from manager.store.base import PutObject
from manager.validation.admission import admit_service_update
from manager.validation.spec_warnings import spec_warnings
from tests.simulation.cluster import Simulation, template

pytestmark = pytest.mark.long

POLL_INTERVAL, MINUTE, HOUR = 10, 60, 3600
DEFAULT_RULE = Autoscale(min=2, max=12, cpu=50)
SHOP_ROUTES = [WebRoute(host="shop.example.com", port=80)]
HEALTH_CHECK = HealthConfig(test=["CMD", "true"])
RECORDED_LOADS_DIR = Path(__file__).parents[1] / "data" / "loads"
LoadCurve = Callable[[float], float]  # time in seconds → total CPUs needed


class AutoscaleWorld:
    """Simulates an autoscaled service whose tasks have one CPU each and share the load equally."""

    def __init__(
        self,
        curve: LoadCurve,
        rule: Autoscale = DEFAULT_RULE,
        web: Sequence[WebRoute] = (),
        health: HealthConfig | None = HEALTH_CHECK,
    ) -> None:
        self.cluster = Simulation()
        self.curve = curve
        self.time = 0
        self.unreporting_nodes: set[str] = set()  # nodes that send no load report
        self.metric_value: float | str = "timed out"  # value or error from the rule's metric URL
        self.last_request_at: dict[str, float] = {}  # time of each node's last request to the route
        self.replica_history: list[int] = []  # replica count after each poll
        self.overloaded_polls = 0  # polls at which the load exceeded capacity
        self._cpu_time: defaultdict[str, int] = defaultdict(int)
        self.change_leader()
        for name in ("node0", "node1", "node2"):
            self.cluster.add_node(name, cpus=8)
        task = template(resources=ResourceRequirements(reservations=Reservation(nano_cpus=10**9)))
        mode = ServiceMode(replicated=Replicated(replicas=rule.min))
        container = ContainerSpec(image="web:1", healthcheck=health)
        task = replace(task, container_spec=container, networks=[NetworkAttachmentConfig(target="work")])
        self.cluster.commit(PutObject(Network(id="work", spec=NetworkSpec(name="work", driver="overlay"))))
        self.cluster.create("web", ServiceSpec(name="web", task_template=task, mode=mode, autoscale=rule, web=[*web]))
        self.cluster.create("queue", ServiceSpec(name="queue", task_template=task))

    def change_leader(self) -> None:
        """Simulate a leader change, which discards all state that is not in the store."""
        self.tracker = AutoscaleLoadTracker()

    def advance(self, seconds: float) -> None:
        end = self.time + seconds
        while self.time < end:
            self.cluster.advance(POLL_INTERVAL)
            self.time += POLL_INTERVAL
            self._consume_cpu()
            reports = {
                node: LoadReport(
                    id="",
                    at=self.time,
                    tasks=self._task_usage(load_request),
                    metrics=dict.fromkeys(load_request.metrics, self.metric_value),
                    idle=dict.fromkeys(load_request.idle_services, self.time - self.last_request_at.get(node, -inf)),
                )
                for node, load_request in self.tracker.build_requests(self.cluster.view).items()
                if node not in self.unreporting_nodes
            }
            for service in self.tracker.process_reports(self.cluster.view, reports, self.time):
                self.cluster.commit(PutObject(service))
            self.cluster.settle()
            self.replica_history.append(self.replicas)

    def _task_usage(self, load_request: LoadRequest) -> dict[str, tuple[int, int]]:
        return {id: (self._cpu_time[id], 0) for id in load_request.tasks}

    def _consume_cpu(self) -> None:
        tasks, needed = self.cluster.running("web"), self.curve(self.time)
        self.overloaded_polls += needed > len(tasks)
        for task in tasks:
            self._cpu_time[task.id] += int(min(needed / len(tasks), 1) * POLL_INTERVAL * 1e9)

    @property
    def replicas(self) -> int:
        mode = self.cluster.service("web").spec.mode.replicated
        return mode.replicas or 0 if mode else 0

    @property
    def scaling_events(self) -> int:
        return sum(a != b for a, b in zip(self.replica_history, self.replica_history[1:], strict=False))


def daily_load(time: float) -> float:
    """Return a daily load curve that is lowest at midnight and peaks at noon."""
    return 2.5 - 2.3 * sin(time / 24 / HOUR * 2 * pi + pi / 2)


def test_daily_load_is_tracked_with_few_scaling_events() -> None:
    world = AutoscaleWorld(daily_load)
    world.advance(12 * HOUR)
    assert world.replicas == 9  # 4.8 CPUs at a 50% target, within the 10% tolerance
    world.advance(12 * HOUR)
    assert (world.replicas, max(world.replica_history), world.overloaded_polls) == (2, 9, 0)
    assert world.scaling_events <= 20


@pytest.mark.parametrize("name", ["requests", "bursts"])
def test_recorded_load_scales_up_quickly_without_overprovisioning(name: str) -> None:
    """Each recorded value lasts 5 minutes, and the values are scaled so that the peak needs 5 CPUs."""
    values = [*map(float, (RECORDED_LOADS_DIR / f"{name}.txt").read_text().split())]
    loads = [5 * value / max(values) for value in values]
    world = AutoscaleWorld(lambda time: loads[int(time - 1) // (5 * MINUTE)])
    before = 0.0
    for load in loads:
        world.advance(MINUTE)
        assert load / world.replicas <= 0.55, "after a minute, utilization must be within 10% of the target"
        world.advance(4 * MINUTE)
        assert world.replicas <= max(DEFAULT_RULE.min, ceil(max(load, before) / 0.45)), (
            "load that ended before the scale-down window must not keep tasks running"
        )
        before = load
    scale_downs = [
        poll for poll, (previous, current) in enumerate(pairwise(world.replica_history), 1) if current < previous
    ]
    assert all(
        min(world.replica_history[poll - 29 : poll]) >= world.replica_history[poll - 1] for poll in scale_downs
    ), "recently added tasks must not be removed"
    assert scale_downs
    assert world.overloaded_polls < len(world.replica_history) / 100


def test_spike_scales_up_within_a_minute_and_down_after_five() -> None:
    world = AutoscaleWorld(lambda time: 5.0 if MINUTE * 10 < time <= MINUTE * 20 else 0.2)
    world.advance(MINUTE * 10)
    assert {*world.replica_history} == {2}
    world.advance(MINUTE)
    assert world.replicas >= 10
    world.advance(MINUTE * 13)
    assert world.replicas >= 10
    world.advance(MINUTE * 3)
    assert world.replicas == 2
    assert world.overloaded_polls <= 3


@pytest.mark.parametrize("wave", [1, 2, 5])
def test_oscillating_load_does_not_cause_flapping(wave: int) -> None:
    world = AutoscaleWorld(lambda time: 4.0 if time // (wave * 30) % 2 else 0.5)
    world.advance(HOUR)
    before = world.scaling_events
    world.advance(3 * HOUR)
    assert world.scaling_events == before


def test_new_leader_waits_a_full_window_before_scaling_down() -> None:
    world = AutoscaleWorld(lambda time: 4.0 if time < MINUTE * 10 else 0.1)
    world.advance(MINUTE * 14)
    busy = world.replicas
    world.change_leader()
    world.advance(MINUTE * 4)
    assert world.replicas == busy
    world.advance(MINUTE * 2)
    assert world.replicas == 2


def test_spec_update_does_not_override_autoscaled_replica_count() -> None:
    world = AutoscaleWorld(lambda time: 3.0)
    world.advance(MINUTE * 5)
    assert (replicas := world.replicas) >= 6
    spec = with_replica_count(world.cluster.service("web").spec, 1)
    world.cluster.update("web", spec)
    assert world.replicas == replicas
    world.cluster.update("web", replace(spec, autoscale=replace(DEFAULT_RULE, max=4)))
    assert world.replicas == 4
    world.cluster.update("web", replace(spec, autoscale=None))
    assert (world.replicas, world.cluster.service("web").scaling) == (1, None)


def test_missing_load_reports_and_lost_node_do_not_scale_down() -> None:
    world = AutoscaleWorld(lambda time: 3.0)
    world.advance(MINUTE * 5)
    replicas = world.replicas
    world.unreporting_nodes = {"node0", "node1", "node2"}
    world.advance(MINUTE * 10)
    service = world.cluster.service("web")
    assert world.replicas == replicas
    assert service.scaling
    assert service.scaling.error == "node0, node1, node2: no task metrics received"
    world.unreporting_nodes.clear()
    world.cluster.set_node("node0", state="down")
    world.advance(MINUTE * 10)
    assert (service := world.cluster.service("web")).scaling
    assert service.scaling.error == ""
    assert replicas - 1 <= world.replicas <= replicas + 1


def test_metric_url_scales_to_and_from_zero() -> None:
    rule = Autoscale(min=0, max=8, url="http://queue/length", per_task=10)
    world = AutoscaleWorld(lambda time: 0.0, rule)
    world.metric_value = 55.0
    world.advance(MINUTE)
    assert world.replicas == 6
    world.metric_value = 0.0
    world.advance(MINUTE * 4)
    assert world.replicas == 6
    world.advance(MINUTE * 2)
    assert world.replicas == 0
    world.change_leader()
    world.metric_value = 1.0
    world.advance(POLL_INTERVAL)
    assert world.replicas == 1
    world.metric_value = "timed out after 3 seconds"
    world.advance(MINUTE * 10)
    scaling = world.cluster.service("web").scaling
    assert scaling
    assert (world.replicas, scaling.error) == (1, "http://queue/length: timed out after 3 seconds")


def test_request_at_any_node_wakes_service_which_scales_to_zero_when_idle() -> None:
    world = AutoscaleWorld(lambda time: 0.0, replace(DEFAULT_RULE, min=0), SHOP_ROUTES)
    world.advance(MINUTE)
    assert world.replicas == 0
    world.last_request_at["node2"] = world.time
    world.advance(POLL_INTERVAL)
    assert world.replicas == 1
    world.curve, world.last_request_at["node1"] = lambda time: 2.0, world.time + 2 * MINUTE
    world.advance(2 * MINUTE)
    assert world.replicas == 4
    world.curve = lambda time: 0.01
    world.advance(4 * MINUTE)
    assert world.replicas == 4
    world.unreporting_nodes = {"node0"}
    world.advance(10 * MINUTE)
    assert world.replicas >= 1, "a node that does not report may still be receiving requests"
    world.unreporting_nodes.clear()
    world.advance(6 * MINUTE)
    assert world.replicas == 0


def test_scale_to_zero_requires_sustained_idle_reports_from_all_nodes() -> None:
    world = AutoscaleWorld(lambda time: 0.0, Autoscale(min=0, max=1), SHOP_ROUTES)
    world.last_request_at["node0"] = world.time
    world.advance(MINUTE)
    world.unreporting_nodes = {"node1"}
    world.advance(10 * MINUTE)
    world.unreporting_nodes.clear()
    world.advance(4 * MINUTE)
    assert world.replicas == 1
    world.advance(2 * MINUTE)
    assert world.replicas == 0


def test_either_metric_or_requests_prevent_scale_to_zero() -> None:
    world = AutoscaleWorld(
        lambda time: 0.0, Autoscale(min=0, max=8, url="http://queue/length", per_task=10), SHOP_ROUTES
    )
    world.metric_value = 30.0
    world.advance(10 * MINUTE)
    assert world.replicas == 3
    world.metric_value, world.last_request_at["node0"] = 0.0, world.time + 10 * MINUTE
    world.advance(10 * MINUTE)
    assert world.replicas == 1
    world.advance(6 * MINUTE)
    assert world.replicas == 0


def test_overloaded_unhealthy_tasks_still_trigger_scale_up() -> None:
    world = AutoscaleWorld(lambda time: 0.5)
    world.advance(MINUTE * 2)
    for task in world.cluster.running("web"):
        world.cluster.commit(PutObject(replace(task, status=replace(task.status, healthy=False))))
    world.curve = lambda time: 3.0
    world.advance(MINUTE)
    assert world.replicas == 6


@pytest.mark.parametrize(("busy_for", "scales_up"), [(45, False), (2 * MINUTE, True)])
def test_cpu_usage_without_a_health_check_counts_only_after_a_minute(busy_for: int, scales_up: bool) -> None:
    world = AutoscaleWorld(lambda time: 2.0 if time < busy_for else 0.0, health=None)
    world.advance(3 * MINUTE)
    assert (max(world.replica_history) > 2) is scales_up


@pytest.mark.parametrize("state", [TaskState.FAILED, TaskState.COMPLETE])
def test_exited_task_is_replaced_regardless_of_the_restart_policy(state: TaskState) -> None:
    world = AutoscaleWorld(lambda time: 0.0)
    spec = world.cluster.service("web").spec
    spec = replace(spec, task_template=replace(spec.task_template, restart_policy=TaskRestartPolicy(condition="none")))
    world.cluster.update("web", spec)
    world.advance(MINUTE)
    world.cluster.report(world.cluster.running("web")[0], state)
    world.advance(MINUTE)
    assert len(world.cluster.running("web")) == 2
    assert "replaces every task that exits" in next(spec_warnings(world.cluster.view, spec))


@pytest.mark.parametrize(
    ("fails", "action", "state"),
    [(False, "pause", "completed"), (True, "pause", "paused"), (True, "rollback", "rollback_completed")],
)
def test_update_of_a_service_at_zero_is_verified_with_one_task(fails: bool, action: str, state: str) -> None:
    world = AutoscaleWorld(lambda time: 0.0, Autoscale(min=0, max=1, down_after=1), SHOP_ROUTES)
    world.advance(MINUTE)
    cluster, service = world.cluster, world.cluster.service("web")
    cluster.fails = lambda task: fails and task.spec_version.index == 2
    update = UpdateConfig(failure_action=action, monitor=30 * 10**9)
    spec = replace(service.spec, task_template=template("web:2"), update_config=update)
    cluster.commit(PutObject(admit_service_update(cluster.view, service, spec)))
    world.advance(POLL_INTERVAL * 2)
    assert fails or len(cluster.running("web")) == 1, "the task must run for the whole monitor period"
    world.advance(2 * MINUTE)
    status = cluster.service("web").update_status
    assert status
    assert (status.state, world.replicas) == (state, 0)


def test_spec_that_admission_would_now_reject_is_still_scaled() -> None:
    world = AutoscaleWorld(lambda time: 3.0)
    world.cluster.update("web", replace(world.cluster.service("web").spec, update_config=UpdateConfig(order="unknown")))
    service = world.cluster.service("web")
    with pytest.raises(InvalidArgument):
        admit_service_update(world.cluster.view, service, service.spec)
    world.advance(5 * MINUTE)
    assert world.replicas >= 6
