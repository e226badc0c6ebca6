"""Selects the tasks and nodes to poll for load metrics, and explains missing metrics. All functions are pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from itertools import chain, islice

from common.masking import mask_url_query
from common.model import EPOCH, Node, Service, Task, TaskState
from common.protocol.wire import LoadReport, MetricRequest
from common.specs.autoscale import is_per_task_metric
from manager.state.lookup import node_name
from manager.state.tasks.slots import group_by_slot, is_waiting_for_node, should_task_run
from manager.state.tasks.specs import task_template_at_version
from manager.store.base import StoreView

STARTUP_GRACE_PERIOD = timedelta(minutes=1)
RECENT_REQUEST_WINDOW = 15.0  # seconds; slightly longer than the poll interval


def autoscaled_services(view: StoreView) -> Iterator[Service]:
    return (s for s in view.all(Service) if s.spec.autoscale and not (s.stopped or s.pending_delete))


def current_tasks(view: StoreView, service: Service) -> list[Task]:
    """Return one live task per slot. During an update, prefer the one that is serving."""
    slots = group_by_slot(filter(should_task_run, view.find(Task, "service", service.id)))
    return [max(tasks, key=lambda task: (is_task_serving(view, task), task.created_at)) for tasks in slots.values()]


def is_task_serving(view: StoreView, task: Task) -> bool:
    """An unhealthy task counts as starting during STARTUP_GRACE_PERIOD, and as overloaded but serving after that."""
    if is_waiting_for_node(task):
        return False

    status = task.status
    return status.state is TaskState.RUNNING and (
        status.healthy or view.now - (status.up_since or EPOCH) >= STARTUP_GRACE_PERIOD
    )


def has_finished_starting(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether a serving task's CPU usage reflects the load. Without a health check, only its uptime can show that."""
    container = task_template_at_version(service, task.spec_version.index).container_spec
    test = container.healthcheck.test if container and container.healthcheck else []
    return test[:1] not in ([], ["NONE"]) or view.now - (task.status.up_since or EPOCH) >= STARTUP_GRACE_PERIOD


def has_recent_requests(service: Service, nodes: Iterable[str], reports: Mapping[str, LoadReport]) -> bool | None:
    """Return whether any of `nodes` recently got a request for the service, or None if unknown due to missing reports."""
    idle = [reports[id].idle.get(service.id) if id in reports else None for id in nodes]
    if any(seconds is not None and seconds <= RECENT_REQUEST_WINDOW for seconds in idle):
        return True
    return None if None in idle else False


def custom_metric_requests(
    view: StoreView, service: Service, tasks: Sequence[Task]
) -> Iterator[tuple[str, str, MetricRequest]]:
    """Yield (node ID, key, request) for the custom metric URL in the service's rule.

    Each of `tasks` fetches a per-task metric. Only the first task fetches a shared metric. If `tasks` is empty, another task on the
    same networks fetches it.
    """
    rule = service.spec.autoscale
    if rule is None or not rule.url:
        return
    if is_per_task_metric(rule):
        for task in tasks:
            yield task.node_id, task.id, MetricRequest(task=task.id, url=rule.url, metric=rule.metric)
        return
    networks = [attachment.target for attachment in service.spec.task_template.networks]
    peers = (task for network in networks for task in view.find(Task, "network", network))
    candidates = (task for task in peers if should_task_run(task) and is_task_serving(view, task))
    for task in islice(chain(tasks, candidates), 1):
        request = MetricRequest(task=task.id, url=rule.url, metric=rule.metric, networks=networks)
        yield task.node_id, service.id, request


def load_measurement_error(
    view: StoreView,
    service: Service,
    tasks: Iterable[Task],
    reports: Mapping[str, LoadReport],
    metrics: Mapping[str, float | str],
) -> str:
    """Return why the service's load cannot be fully measured, or "" if it can."""
    unreported = {task.node_id for task in tasks if is_task_serving(view, task) and task.node_id not in reports}
    nodes = sorted(filter(None, (view.get(Node, id) for id in unreported)), key=node_name)
    if nodes:
        return f"{', '.join(map(node_name, nodes))}: no task metrics received"
    rule = service.spec.autoscale
    if rule is None or not rule.url:
        return ""
    if is_per_task_metric(rule):
        results = [metrics[task.id] for task in tasks if task.id in metrics]
    else:
        results = [metrics.get(service.id, "no running task on the service's networks can fetch the metric")]
    errors = (mask_url_query(result) for result in results if isinstance(result, str))
    return next((f"{mask_url_query(rule.url)}: {error}" for error in errors), "")
