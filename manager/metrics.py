"""Collects the manager's Prometheus metrics and serves them.

A stack's policy decides whether its services, volumes and certificates have series, for which alert rules can fire.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from aiohttp import web

from common.api.metrics import CONTENT_TYPE, Histogram, MetricsPage
from common.model import (
    Cluster,
    ClusterCredentials,
    Config,
    Network,
    Node,
    Secret,
    Service,
    Task,
    TaskState,
    VolumePlacement,
)
from common.model.kinds import kind_noun
from manager.controllers.autoscale.metrics import autoscaled_services
from manager.dispatcher.dispatcher import Dispatcher
from manager.loops.base import ControlLoop, Requeue
from manager.loops.driver import ControlLoopDriver
from manager.scheduling.scheduler.replicas import replication_lag
from manager.state.lookup import node_name
from manager.state.stack_policy import (
    select_for_metrics,
)
from manager.state.tasks.canary import awaits_approval
from manager.state.tasks.runs import COMPLETE, last_run_error
from manager.state.tasks.slots import has_job_mode
from manager.state.tasks.task_counts import TaskCounts, count_service_tasks
from manager.state.volumes.replica_lag import count_healthy_replicas
from manager.state.volumes.volume_lineage import has_current_replica
from manager.state.web.web_certificates import list_declared_certificates, names_in_use
from manager.store.base import Change, Store, StoredObject, StoreView
from manager.store.raft.membership import ConsensusGroup

if TYPE_CHECKING:
    from manager.store.raft.peers.peers import RaftTransportStats
    from manager.store.raft.stats import RaftStats

METRICS_PATH = "/shoal/v1/metrics"
# Zero counts are exported too, because an alert does not fire on a missing series.
ZERO_NODE_COUNTS = {"ready": 0, "down": 0}
ZERO_MANAGER_COUNTS = {"reachable": 0, "unreachable": 0}
COUNTED_KINDS: tuple[type[StoredObject], ...] = (Node, Service, Task, Network, Secret, Config)
_TASK_GAUGES: tuple[tuple[str, str, Callable[[TaskCounts], int]], ...] = (
    ("wanted", "Number of desired tasks", lambda counts: counts.desired - counts.done),
    ("running", "Number of running tasks", lambda counts: counts.running),
    ("healthy", "Number of running tasks that are healthy or have no health check", lambda counts: counts.healthy),
)


class TimedControlLoop:
    """Wraps a control loop to time each reconcile, since the loops and their queue have no clock."""

    def __init__(self, loop: ControlLoop, histogram: Histogram) -> None:
        self._loop = loop
        self._histogram = histogram
        self.name, self.serial, self.kinds = loop.name, loop.serial, loop.kinds
        self.keys, self.start = loop.keys, loop.start  # hot path: bound directly, without a wrapper

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        started = time.perf_counter()
        try:
            return self._loop.reconcile(view, key)
        finally:
            self._histogram.observe(time.perf_counter() - started)


@dataclass(frozen=True)
class LatencyHistograms:
    """Holds the latency histograms for commits, each loop's reconciles and each controller's syncs."""

    commits: Histogram = field(default_factory=Histogram)
    loops: dict[str, Histogram] = field(default_factory=dict)
    controllers: defaultdict[str, Histogram] = field(default_factory=lambda: defaultdict(Histogram))

    def observe_sync(self, controller: str, seconds: float) -> None:
        self.controllers[controller].observe(seconds)

    def instrument_loops(self, loops: Sequence[ControlLoop]) -> list[ControlLoop]:
        return [TimedControlLoop(loop, self.loops.setdefault(loop.name, Histogram())) for loop in loops]


class MetricsEndpoint:
    """Serves the metrics endpoint on both of the manager's servers. The statistics callbacks are set only for a Raft log."""

    def __init__(
        self,
        store: Store,
        group: ConsensusGroup,
        dispatcher: Dispatcher,
        driver: ControlLoopDriver,
        measures: LatencyHistograms,
        numbers: Callable[[], RaftStats] | None,
        counts: Callable[[], RaftTransportStats] | None,
    ) -> None:
        self._store = store
        self._group = group
        self._dispatcher = dispatcher
        self._driver = driver
        self._latencies = measures
        self._raft_stats = numbers
        self._transport_stats = counts

    def routes(self) -> list[web.RouteDef]:
        return [web.get(METRICS_PATH, self.scrape)]

    async def scrape(self, _: web.Request) -> web.Response:
        """Render all metrics from local state, which needs no quorum."""
        page = MetricsPage("shoal_")
        self._add_cluster_metrics(page, self._store.view())
        _add_service_metrics(page, self._store.view(), self._dispatcher.failed_task_counts)
        self._add_manager_metrics(page)
        if self._raft_stats is not None:
            _add_raft_metrics(page, self._raft_stats())
        if self._transport_stats is not None:
            _add_transport_metrics(page, self._transport_stats())
        process = MetricsPage("shoal_manager_")
        process.add_process_metrics()
        return web.Response(body=page.render() + process.render(), headers={"Content-Type": CONTENT_TYPE})

    def _add_cluster_metrics(self, page: MetricsPage, view: StoreView) -> None:
        page.add_gauge("revision", "Latest store revision applied by this manager", view.revision)
        counts = {kind_noun(kind): float(view.count(kind)) for kind in COUNTED_KINDS}  # type: ignore[type-var]
        page.add_gauges("objects", "Number of objects in the store", "kind", counts)
        page.add_gauges(
            "tasks", "Number of tasks by state", "state", {**dict.fromkeys(TaskState, 0), **view.sizes(Task, "state")}
        )
        page.add_gauges(
            "nodes",
            "Number of nodes by state",
            "state",
            ZERO_NODE_COUNTS | Counter(node.status.state for node in view.all(Node)),
        )
        down = {node_name(node): 1.0 for node in view.all(Node) if node.status.state == "down"}
        page.add_gauges("node_down", "1 for each node that is down; absent for other nodes", "node", down)
        certificates = select_for_metrics(view, list_declared_certificates(view))
        in_use = (obj for obj in certificates if obj.chain and names_in_use(view, obj))
        expiries = {obj.spec.names[0]: obj.not_after.timestamp() for obj in in_use}
        page.add_gauges(
            "web_certificate_not_after_seconds", "Expiry time of the web certificate, in Unix seconds", "name", expiries
        )
        failing = {obj.spec.name: float(bool(obj.error)) for obj in view.all(ClusterCredentials)}
        page.add_gauges("registry_account_failing", "Whether the registry credentials are failing", "registry", failing)
        moving = any(cluster.rebalancing_since for cluster in view.all(Cluster))
        page.add_gauge("rebalancing", "Whether a task rebalance is pending or in progress", moving)
        _add_volume_metrics(page, view)
        reachable = Counter("reachable" if m.reachable else "unreachable" for m in self._group.members())
        page.add_gauges(
            "managers",
            "Number of managers by reachability, as seen by this manager",
            "reachability",
            ZERO_MANAGER_COUNTS | reachable,
        )

    def _add_manager_metrics(self, page: MetricsPage) -> None:
        page.add_gauge("leader", "Whether this manager is the leader", self._store.is_leader())
        page.add_gauge(
            "sessions", "Number of worker sessions connected to this manager", len(self._dispatcher.connected_node_ids)
        )
        page.add_histograms("commit_seconds", "Time from proposing a change to applying it on this manager", "",
                        {"": self._latencies.commits})  # fmt: skip
        page.add_histograms(
            "loop_seconds", "Time for a control loop to reconcile one key", "loop", self._latencies.loops
        )
        page.add_histograms(
            "controller_seconds", "Time for a controller to sync one key", "controller", self._latencies.controllers
        )
        page.add_gauges(
            "loop_backlog", "Number of keys waiting to be reconciled on the leader", "loop", self._driver.backlog()
        )


def _add_volume_metrics(page: MetricsPage, view: StoreView) -> None:
    replicated = {p.spec.name: p for p in view.all(VolumePlacement) if p.spec.copies}
    missing = {name: float(p.spec.copies - _count_current_replicas(p)) for name, p in replicated.items()}
    page.add_gauges(
        "volume_copies_missing", "Number of volume replicas that are missing or out of date", "volume", missing
    )
    snapshot_times = {name: newest for name, p in replicated.items() if (newest := _newest_replica_time(p))}
    page.add_gauges(
        "volume_copied_seconds",
        "Snapshot time of the volume's newest replica, in Unix seconds",
        "volume",
        snapshot_times,
    )
    lags = {
        name: lag.total_seconds() for name, p in replicated.items() if (lag := replication_lag(view, p)) is not None
    }
    page.add_gauges("volume_replication_lag_seconds", "Age of the volume's newest replica", "volume", lags)
    lost = view.find(VolumePlacement, "lost", "true")
    losses = {p.spec.name: float(len(p.losses)) for p in select_for_metrics(view, lost)}
    page.add_gauges("volume_losses", "Number of unacknowledged data losses; absent if there are none", "volume", losses)


def _count_current_replicas(placement: VolumePlacement) -> int:
    return min(count_healthy_replicas(placement), placement.spec.copies)


def _newest_replica_time(placement: VolumePlacement) -> float:
    """Return the Unix time of the newest up-to-date replica, or 0 if there is none."""
    return max(
        (placement.states[id].taken_at.timestamp() for id in placement.replicas if has_current_replica(placement, id)),
        default=0.0,
    )


def _add_raft_metrics(page: MetricsPage, stats: RaftStats) -> None:
    values: Mapping[str, tuple[str, float]] = {
        "term": ("Current Raft term", stats.term),
        "commit_index": ("Index of the last committed Raft entry", stats.commit),
        "applied_index": ("Index of the last Raft entry applied by this manager", stats.applied),
        "last_index": ("Index of the last entry in this manager's Raft log", stats.last),
        "snapshot_index": ("Index of the last entry in the Raft snapshot", stats.snapshot),
        "proposals_waiting": ("Number of this manager's proposals waiting to be committed", stats.pending_proposals),
        "log_bytes": ("Size of the write-ahead log on disk", stats.log_bytes),
        "snapshot_bytes": ("Size of the snapshots on disk", stats.snapshot_bytes),
    }
    for name, (help, value) in values.items():
        page.add_gauge(f"raft_{name}", help, value)
    page.add_gauge("raft_leads", "Whether this manager is the Raft leader in the current term", stats.is_leader)
    page.add_gauge("raft_has_leader", "Whether this manager knows of a Raft leader", bool(stats.leader))


def _add_transport_metrics(page: MetricsPage, stats: RaftTransportStats) -> None:
    outcomes = {("sent",): stats.sent, ("received",): stats.received, ("dropped",): stats.dropped}
    page.add_counters("raft_messages", "Number of Raft messages between managers", ("outcome",), outcomes.items())
    bad = {("unknown",): stats.unknown, ("refused",): stats.refused}
    page.add_counters(
        "raft_messages_bad",
        "Number of unknown Raft messages and of refused messages and streams",
        ("reason",),
        bad.items(),
    )


def _add_service_metrics(page: MetricsPage, view: StoreView, failed: Mapping[str, int]) -> None:
    """Add per-service metrics. `failed` maps service IDs to failure counts. Task gauges exclude jobs and completed tasks."""
    services = select_for_metrics(view, view.all(Service))
    by_service = {
        service.spec.name: count_service_tasks(view, service) for service in services if not has_job_mode(service)
    }
    for name, help, count in _TASK_GAUGES:
        page.add_gauges(
            f"service_tasks_{name}", help, "service", {service: count(counts) for service, counts in by_service.items()}
        )
    waiting = {service.spec.name: float(awaits_approval(service)) for service in services if service.spec.canary}
    page.add_gauges("service_awaits_approval", "Whether an update is awaiting approval", "service", waiting)
    _add_job_metrics(page, [service for service in services if service.spec.schedule])
    _add_autoscale_metrics(page, select_for_metrics(view, autoscaled_services(view)))
    failures = [((service.spec.name,), float(failed.get(service.id, 0))) for service in services]
    page.add_counters(
        "service_tasks_failed", "Number of task failures reported to this manager", ("service",), failures
    )


def _add_job_metrics(page: MetricsPage, scheduled: list[Service]) -> None:
    statuses = {service.spec.name: service.job_status for service in scheduled if service.job_status}
    due = {name: status.next_run.timestamp() for name, status in statuses.items() if status.next_run}
    successes = {
        name: max(
            (run.ended_at.timestamp() for run in status.runs if run.state == COMPLETE and run.ended_at), default=0.0
        )
        for name, status in statuses.items()
    }
    failed = {service.spec.name: float(bool(last_run_error(service))) for service in scheduled}
    page.add_gauges("job_next_run_seconds", "Time of the job's next scheduled run, in Unix seconds", "service", due)
    page.add_gauges(
        "job_last_success_seconds", "End time of the job's last successful run, in Unix seconds", "service", successes
    )
    page.add_gauges("job_failed", "Whether the job's last run failed", "service", failed)


def _add_autoscale_metrics(page: MetricsPage, services: list[Service]) -> None:
    rules = {service.spec.name: service.spec.autoscale for service in services if service.spec.autoscale}
    unknown = {service.spec.name: float(bool(service.scaling and service.scaling.error)) for service in services}
    page.add_gauges(
        "service_tasks_min",
        "Minimum number of tasks for autoscaling",
        "service",
        {name: rule.min for name, rule in rules.items()},
    )
    page.add_gauges(
        "service_tasks_max",
        "Maximum number of tasks for autoscaling",
        "service",
        {name: rule.max for name, rule in rules.items()},
    )
    page.add_gauges(
        "service_load_unknown", "Whether the autoscaler is unable to measure the service's load", "service", unknown
    )
