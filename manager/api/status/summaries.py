"""Compact summaries of nodes, services, tasks and stacks for dashboards, which may display 10,000 tasks.

Times are Unix seconds. Strings come from users and must not be rendered as markup.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model import Node, PortConfig, Revision, Service, Stack, Task, TaskState
from common.model.stop_reason import StopReason, describe_stop_reason
from common.reasons import Reason
from common.text.addresses import bracket_ipv6
from manager.api.web.web import service_urls
from manager.loops.tasks.restart_backoff import is_task_start_held
from manager.state.cluster_version import get_node_version
from manager.state.lookup import node_name, stack_name_of
from manager.state.services.health import ServiceHealth, assess_health
from manager.state.stacks.secondary_jobs import is_failed_secondary_job
from manager.state.status.limit_reports import RecentMemoryKills, find_recent_memory_kills
from manager.state.status.problems import find_port_problem
from manager.state.status.recent_restarts import RecentRestarts, find_recent_restarts
from manager.state.tasks.canary import awaits_approval
from manager.state.tasks.slots import desired_replicas, reported_task_status, service_mode_name
from manager.state.tasks.stop_reasons import task_stop_reason
from manager.state.web.maintenance import list_maintenance_routes
from manager.store.base import StoreView


class ObjectSummary(msgspec.Struct, frozen=True, gc=False):
    """Base class for summaries."""


class NodeSummary(ObjectSummary, frozen=True, gc=False):
    """A node summary. `cpus` is in cores, `memory` is in bytes, and `reason` adds detail to the state."""

    id: str
    name: str
    role: str
    leader: bool
    state: str
    availability: str
    address: str
    cpus: float
    memory: int
    version: str
    reason: str


class UpdateSummary(ObjectSummary, frozen=True, gc=False):
    state: str
    message: str


class CanarySummary(ObjectSummary, frozen=True, gc=False):
    """An update that has reached only its canary tasks."""

    since: int
    awaiting_approval: bool = msgspec.field(name="asked")


class ServiceSummary(ObjectSummary, frozen=True, gc=False):
    """A service summary.
    `desired` is the number of concurrent tasks, or None in global modes. `autoscaling` is "" if disabled. `version` is the spec
    version that all tasks should have. `next_run` is 0 unless a job run is scheduled. `port_problem` describes the
    published or routed ports on which the tasks do not listen. `excused` marks a secondary project's failed job.
    """

    id: str
    name: str
    stack: str
    mode: str
    desired: int | None = msgspec.field(name="wanted")
    image: str
    ports: list[str]
    urls: list[str]
    update: UpdateSummary | None
    created: int
    updated: int
    health: ServiceHealth
    stopped: bool
    autoscaling: str = msgspec.field(name="follows")
    version: int
    canary: CanarySummary | None = msgspec.field(name="trial")
    next_run: int = msgspec.field(name="next")
    port_problem: str = ""
    host_ports: list[str] = []  # the `ports` that are published only on the nodes of the tasks
    restarts: RecentRestarts | None = None
    memory_kills: RecentMemoryKills | None = None
    maintenance: bool = False
    maintenance_routes: list[str] = []  # the addresses that the route option closes
    excused: bool = False


class TaskSummary(ObjectSummary, frozen=True, gc=False):
    """A task summary.

    `slot` is 0 for global services. `since` is when the task entered its state. `healthy` is None unless the task is running and
    not restarting.
    """

    id: str
    service: str
    slot: int
    node: str
    state: str
    desired: str
    created: int
    since: int
    error: str
    container: str
    healthy: bool | None
    version: int
    retrying: bool | msgspec.UnsetType = msgspec.UNSET  # set only while its start is held
    stopped_because: str | msgspec.UnsetType = msgspec.UNSET  # set only if Shoal stopped it


class StackSummary(ObjectSummary, frozen=True, gc=False):
    """A stack summary. `revision` is 0 if the stack has no revisions."""

    name: str
    revision: int
    author: str = msgspec.field(name="by")
    at: int
    status: str = ""


def summarize_node(node: Node, error: str = "") -> NodeSummary:
    resources, manager = node.description.resources, node.manager_status
    return NodeSummary(
        id=node.id,
        name=node_name(node),
        role=node.spec.role,
        leader=manager is not None and manager.leader,
        state=node.status.state,
        availability=node.spec.availability,
        address=node.status.addr,
        cpus=resources.nano_cpus / 1e9,
        memory=resources.memory_bytes,
        version=get_node_version(node),
        reason="; ".join(filter(None, (node.status.message, error))),
    )


def summarize_service(view: StoreView, service: Service) -> ServiceSummary:
    spec, update = service.spec, service.update_status
    container = spec.task_template.container_spec
    port_problem = find_port_problem(view, service)
    return ServiceSummary(
        id=service.id,
        name=spec.name,
        stack=stack_name_of(service),
        mode=service_mode_name(service),
        desired=desired_replicas(spec.mode),
        image=container.image if container else "",
        ports=[_format_port(port) for port in service.endpoint.ports],
        host_ports=[_format_port(port) for port in service.endpoint.ports if port.publish_mode == "host"],
        urls=service_urls(view, service),
        update=UpdateSummary(update.state, update.message) if update else None,
        created=_unix_seconds(service.created_at),
        updated=_unix_seconds(service.updated_at),
        health=assess_health(view, service),
        stopped=service.stopped,
        maintenance=service.maintenance,
        maintenance_routes=list_maintenance_routes(service),
        autoscaling=_describe_autoscaling(service),
        version=service.spec_version.index,
        canary=CanarySummary(_unix_seconds(service.canary_state.since), awaits_approval(service))
        if service.canary_state
        else None,
        next_run=_unix_seconds(service.job_status.next_run)
        if service.job_status and service.job_status.next_run
        else 0,
        port_problem=f"{port_problem.text}: {port_problem.remedy}" if port_problem else "",
        restarts=find_recent_restarts(view, service),
        memory_kills=find_recent_memory_kills(view, service),
        excused=is_failed_secondary_job(view, service),
    )


def _describe_autoscaling(service: Service) -> str:
    rule, last = service.spec.autoscale, service.scaling
    if rule is None:
        return ""
    reason = last.error or last.reason if last else ""
    return f"{rule.min} to {rule.max} tasks{f' ({reason})' if reason else ''}"


def summarize_task(task: Task, note: str = "") -> TaskSummary:
    """Summarize a task. `note` is its error or other status message."""
    status = reported_task_status(task)
    return TaskSummary(
        id=task.id,
        service=task.service_id,
        slot=task.slot,
        node=task.node_id,
        state=status.state.value,
        desired=task.desired_state.value,
        created=_unix_seconds(task.created_at),
        since=_unix_seconds(max(status.timestamp, task.created_at)),
        error=note,
        container=status.container_status.container_id if status.container_status else "",
        healthy=status.healthy if status.state is TaskState.RUNNING and status.reason != Reason.RESTARTING else None,
        version=task.spec_version.index,
        retrying=bool(task.consecutive_restarts and note) if is_task_start_held(task) else msgspec.UNSET,
        stopped_because=_describe_stop(task),
    )


def _describe_stop(task: Task) -> str | msgspec.UnsetType:
    reason = task_stop_reason(task)
    return describe_stop_reason(reason) if reason and reason != StopReason.EXITED else msgspec.UNSET


def summarize_stack(view: StoreView, name: str) -> StackSummary | None:
    stack = next(iter(view.find(Stack, "name", name)), None)
    if stack is None and not view.size(Service, "stack", name):
        return None
    current = stack.current_revision if stack else Revision(number=0)
    return StackSummary(name, current.number, current.author, _unix_seconds(current.at), current.status)


def _format_port(port: PortConfig) -> str:
    published = f"{port.published_port}:" if port.published_port else ""
    if port.host_ip:
        address = bracket_ipv6(port.host_ip)
        published = f"{address}:{published or ':'}"
    return f"{published}{port.target_port}/{port.protocol}"


def _unix_seconds(timestamp: datetime) -> int:
    return max(int(timestamp.timestamp()), 0)
