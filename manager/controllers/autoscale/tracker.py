"""Turns the nodes' load reports into scaling decisions, and holds the autoscaler's state for one leadership term."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common.model import Service, Task
from common.model.service import ScalingStatus
from common.protocol.wire import LoadReport, LoadRequest, MetricRequest
from common.specs.autoscale import utilization_baseline
from manager.controllers.autoscale.metrics import (
    autoscaled_services,
    current_tasks,
    custom_metric_requests,
    has_finished_starting,
    has_recent_requests,
    is_task_serving,
    load_measurement_error,
)
from manager.controllers.autoscale.policy import (
    CPU,
    CUSTOM_METRIC,
    MEMORY,
    ScaleRecommendation,
    TaskLoad,
    apply_scale_to_zero,
    recommend_replicas,
    stabilize_recommendation,
)
from manager.state.lookup import proxy_node_ids
from manager.state.services.dependencies import is_update_in_progress
from manager.state.tasks.scale import wakes_on_request
from manager.state.tasks.slots import desired_replicas
from manager.state.tasks.specs import task_template_at_version
from manager.store.base import StoreView
from manager.validation.admission import admit_replica_count

MAX_FAILED_POLLS = 3  # consecutive failures before the error is reported

LoadReports = Mapping[str, LoadReport]  # by node ID
CustomMetrics = Mapping[str, float | str]  # a value or an error message, by service or task ID


class CpuSample(NamedTuple):
    """Holds a task's cumulative CPU time in nanoseconds, sampled at `at` seconds on the node's clock."""

    at: float
    cpu: int


class AutoscaleLoadTracker:
    """Tracks the load of autoscaled services. Each poll calls `build_requests` and passes the responses to `process_reports`.

    A new leader starts from the current replica counts, so it scales down only after it has observed a full stabilization window
    itself.
    """

    def __init__(self) -> None:
        self._recommendations: dict[str, deque[ScaleRecommendation]] = {}  # by service ID
        self._failed_polls: defaultdict[str, int] = defaultdict(int)  # by service ID
        self._cpu_samples: dict[str, CpuSample] = {}  # from the previous poll, by task ID
        self._proxy_nodes: list[str] = []  # nodes that were polled for requests to routes

    def build_requests(self, view: StoreView) -> dict[str, LoadRequest]:
        """Return the load request for each node to poll, by node ID."""
        tasks: defaultdict[str, list[str]] = defaultdict(list)
        metrics: defaultdict[str, dict[str, MetricRequest]] = defaultdict(dict)
        for service in autoscaled_services(view):
            serving = [task for task in current_tasks(view, service) if is_task_serving(view, task)]
            for task in serving:
                tasks[task.node_id].append(task.id)
            for node_id, key, request in custom_metric_requests(view, service, serving):
                metrics[node_id][key] = request
        wakeable = [service.id for service in autoscaled_services(view) if wakes_on_request(service.spec)]
        self._proxy_nodes = proxy_node_ids(view) if wakeable else []
        return {
            node_id: LoadRequest(tasks=tasks[node_id], metrics=metrics[node_id], idle_services=wakeable)
            for node_id in {*tasks, *metrics, *self._proxy_nodes}
        }

    def process_reports(self, view: StoreView, reports: LoadReports, now: float) -> Iterator[Service]:
        """Yield the services whose replica count or scaling status changes. `now` is in monotonic seconds."""
        previous, self._cpu_samples = self._cpu_samples, {}
        metrics = {key: value for report in reports.values() for key, value in report.metrics.items()}
        services = [*autoscaled_services(view)]
        for service in services:
            tasks = current_tasks(view, service)
            loads = [self._task_load(view, service, task, reports, metrics, previous.get(task.id)) for task in tasks]
            error = load_measurement_error(view, service, tasks, reports, metrics)
            scaling = replace(service.scaling or ScalingStatus(), error=self._debounce_error(service, error))
            if (decision := self._decide_replicas(service, loads, metrics.get(service.id), reports, now)) is not None:
                scaling = replace(
                    scaling,
                    at=view.now,
                    previous_replicas=desired_replicas(service.spec.mode) or 0,
                    reason=decision.reason,
                )
                yield replace(admit_replica_count(service, decision.tasks), scaling=scaling)
            elif scaling != (service.scaling or ScalingStatus()):
                yield replace(service, scaling=scaling)
        self._recommendations = {
            id: self._recommendations[id] for id in self._recommendations.keys() & {service.id for service in services}
        }

    def _task_load(
        self,
        view: StoreView,
        service: Service,
        task: Task,
        reports: LoadReports,
        metrics: CustomMetrics,
        previous: CpuSample | None,
    ) -> TaskLoad:
        """Return a task's load. A task counts as ready only after two samples, because startup usage is not representative."""
        if not is_task_serving(view, task):
            return TaskLoad(ready=False)
        report = reports.get(task.node_id)
        usage = report.tasks.get(task.id) if report else None
        if report is None or usage is None:
            return TaskLoad(ready=True)
        sample = self._cpu_samples[task.id] = CpuSample(report.at, usage[0])
        if previous is None or previous.at >= sample.at:
            return TaskLoad(ready=False)
        cpu, memory = utilization_baseline(task_template_at_version(service, task.spec_version.index))
        spent = sample.cpu - previous.cpu if sample.cpu >= previous.cpu else sample.cpu  # the counter resets on restart
        values = {}
        if has_finished_starting(view, service, task):
            values[CPU] = spent / (sample.at - previous.at) / cpu * 100
        if memory:
            values[MEMORY] = usage[1] / memory * 100
        if isinstance(value := metrics.get(task.id), float):
            values[CUSTOM_METRIC] = value
        return TaskLoad(ready=True, used=values)

    def _decide_replicas(
        self, service: Service, loads: Sequence[TaskLoad], metric: float | str | None, reports: LoadReports, now: float
    ) -> ScaleRecommendation | None:
        """Return the count to scale the service to, or None to keep the current one."""
        rule, count = service.spec.autoscale, desired_replicas(service.spec.mode) or 0
        assert rule is not None
        history = self._recommendations.setdefault(service.id, deque([ScaleRecommendation(now, count)]))
        proposal = recommend_replicas(rule, count, loads, now, metric if isinstance(metric, float) else None)
        if wakes_on_request(service.spec):
            proposal = apply_scale_to_zero(
                rule, count, proposal, has_recent_requests(service, self._proxy_nodes, reports), now
            )
        if proposal is None:
            return None
        if count and not proposal.tasks and is_update_in_progress(service):
            proposal = ScaleRecommendation(now, 1, "an update is in progress")
        history.append(proposal)
        while history[0].at < now - rule.down_after / 1e9:
            history.popleft()
        return stabilize_recommendation(rule, count, history)

    def _debounce_error(self, service: Service, error: str) -> str:
        """Return the error to report. A new error is reported only after MAX_FAILED_POLLS, because a node may be briefly busy."""
        self._failed_polls[service.id] = self._failed_polls[service.id] + 1 if error else 0
        if self._failed_polls[service.id] >= MAX_FAILED_POLLS or not error:
            return error
        return service.scaling.error if service.scaling else ""
