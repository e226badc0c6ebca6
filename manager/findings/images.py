"""Finds the nodes that lack an image which a service needs for a drain or after a failover."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import Node, Service, Task
from common.protocol.checkup import WARNING
from manager.findings.finding import Finding, Kind
from manager.state.images.image_waits import awaited_node_ids, describe_image_wait_remedy, find_image_wait_status
from manager.state.lookup import node_name
from manager.store.base import StoreView


def missing_image_findings(view: StoreView, service: Service) -> Iterator[Finding]:
    waiting = _find_waiting_tasks(view, service)
    yield from dict.fromkeys(finding for task in waiting for finding in _drain_findings(view, service, task))

    awaited = {id for task in waiting for id in awaited_node_ids(task)}
    for node in view.find(Node, "standby_error", service.id):
        if node.status.state == "ready" and node.id not in awaited:
            error = node.description.standby_errors[service.id]
            text = f"node {node_name(node)} lacks the image that service {service.spec.name} needs after a failover: {error}"
            hint = "make the image available to that node, which keeps retrying"
            yield Finding(Kind.DATA_LOCATION, WARNING, service.spec.name, text, hint)


def _find_waiting_tasks(view: StoreView, service: Service) -> list[Task]:
    if not view.size(Node, "availability", "drain"):
        return []
    return [task for task in view.find(Task, "service", service.id) if awaited_node_ids(task)]


def _drain_findings(view: StoreView, service: Service, task: Task) -> Iterator[Finding]:
    status = find_image_wait_status(view, task)
    drained = view.get(Node, task.node_id)
    if status is None or drained is None:
        return

    name = service.spec.name
    text = f"service {name} keeps running on drained node {node_name(drained)}, waiting for {status.text}"
    if status.has_failed:
        yield Finding(Kind.DATA_LOCATION, WARNING, name, text, describe_image_wait_remedy(service))
    else:
        yield Finding(Kind.STARTING, WARNING, name, text, f"wait, or check `shoal service ps {name}`")
