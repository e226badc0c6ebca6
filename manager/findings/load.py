"""Reports trouble that precedes an outage. These notices affect no level or exit code, but go to receivers with the topic `load`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import Node, Service, Task
from common.model.overload import CPU, MEMORY, MEMORY_LIMIT, PROXY, Overload
from common.protocol.checkup import WARNING
from manager.findings.finding import Finding, Kind
from manager.findings.limits import limit_notices
from manager.state.lookup import node_name, stack_name_of
from manager.state.stack_policy import owner_policy
from manager.state.tasks.slots import should_task_run
from manager.store.base import StoreView

_TIME_FORMAT = "%Y-%m-%d %H:%M UTC"
_CAPACITY_REMEDY = "check `shoal stats --cluster`; limit that consumer, or add capacity"
_NODE_RESOURCES = {  # the kind, the description and the remedy
    CPU: (Kind.NODE_CPU, "CPU usage", _CAPACITY_REMEDY),
    MEMORY: (Kind.NODE_MEMORY, "memory usage", _CAPACITY_REMEDY),
    PROXY: (
        Kind.PROXY_CONNECTIONS,
        "the proxy's connection usage",
        "add memory to the node, or spread the traffic over more nodes",
    ),
}


def load_notices(view: StoreView, subject: object) -> list[Finding]:
    """Return the notices of a node or service. Previews have none."""
    if isinstance(subject, Node):
        return [*_node_notices(subject, names_consumers=True)]
    if (
        isinstance(subject, Service)
        and not subject.pending_delete
        and owner_policy(view, subject).affects_cluster_status
    ):
        return [notice._replace(stack=stack_name_of(subject)) for notice in _service_notices(view, subject)]
    return []


def cluster_load_notices(view: StoreView, services: Iterable[Service]) -> Iterator[Finding]:
    """Yield the notices of these services and of all nodes."""
    for subject in (*services, *_list_overloaded_nodes(view)):
        yield from load_notices(view, subject)


def application_load_notices(
    view: StoreView, services: Iterable[Service], *, names_consumers: bool
) -> Iterator[Finding]:
    """Yield the notices of these services and of their tasks' nodes. A node's largest consumer may belong to another stack."""
    service_ids = set()
    for service in services:
        service_ids.add(service.id)
        yield from load_notices(view, service)

    for node in _list_overloaded_nodes(view):
        tasks = view.find(Task, "node", node.id)
        if any(task.service_id in service_ids and should_task_run(task) for task in tasks):
            yield from _node_notices(node, names_consumers=names_consumers)


def _list_overloaded_nodes(view: StoreView) -> list[Node]:
    """Omit the nodes that are down. Their records stay, because nothing shows that they have recovered."""
    nodes = view.find(Node, "overloaded", "true")
    return sorted((node for node in nodes if node.status.state != "down"), key=node_name)


def _node_notices(node: Node, *, names_consumers: bool) -> Iterator[Finding]:
    for resource, (kind, description, remedy) in _NODE_RESOURCES.items():
        if overload := node.overloads.get(resource):
            text = _describe_overload(description, overload)
            if not names_consumers:
                yield Finding(kind, WARNING, node_name(node), text, "ask an admin to check the node's load")
                continue
            if overload.consumer:
                text += f"; the largest consumer is {overload.consumer}"
            yield Finding(kind, WARNING, node_name(node), text, remedy)


def _service_notices(view: StoreView, service: Service) -> Iterator[Finding]:
    yield from limit_notices(view, service)

    name = service.spec.name
    for key, overload in service.overloads.items():
        if key == MEMORY_LIMIT:
            text = _describe_overload(f"a task of service {name} is near its memory limit: its usage", overload)
            remedy = f"check `shoal stats --since 24h` for a leak, or raise the memory limit of {name}"
            yield Finding(Kind.MEMORY_LIMIT, WARNING, name, text, remedy)
        else:
            text = _describe_overload(f"{key}: the share of 5xx responses", overload)
            remedy = f"check `shoal web requests` and `shoal service logs {name}`"
            yield Finding(Kind.SERVER_ERRORS, WARNING, name, text, remedy, alert_subject=key)


def _describe_overload(description: str, overload: Overload) -> str:
    return f"{description} has been high since {overload.since:{_TIME_FORMAT}} ({overload.percent}% when detected)"
