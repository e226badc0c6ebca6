"""Nodes, services, tasks and stacks as small as a dashboard needs them: whoever looks on may have 10,000 tasks in view.

Times are Unix seconds. Texts are users' own: whoever shows them must not take them for markup.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.compose.names import STACK_LABEL
from common.model import Node, PortConfig, Revision, Service, Stack, Task, TaskState
from common.model.task import RESTARTING_MESSAGE
from manager.api.web import service_urls
from manager.state.health import ServiceHealth, assess_health
from manager.state.lookup import node_name
from manager.state.slots import desired_replicas, service_mode_name
from manager.state.trials import awaits_approval
from manager.store.base import View


class Summary(msgspec.Struct, frozen=True, gc=False):
    """Base of what is shown."""


class NodeSummary(Summary, frozen=True, gc=False):
    """`cpus` in cores, `memory` in bytes; `reason`: what a user should know of it beside its state."""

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


class UpdateSummary(Summary, frozen=True, gc=False):
    state: str
    message: str


class CanarySummary(Summary, frozen=True, gc=False):
    """An update that its canary alone has. `asked`: whether somebody has to approve it before it goes on."""

    since: int
    asked: bool


class ServiceSummary(Summary, frozen=True, gc=False):
    """`wanted`: tasks that its spec asks for at a time, None where the nodes decide; `stopped`: there are none for now.
    `follows`: how their number follows the load, "" where it does not.
    `version`: the one that all tasks are to have. `next`: when a job runs next by its schedule, 0 where it has none."""

    id: str
    name: str
    stack: str
    mode: str
    wanted: int | None
    image: str
    ports: list[str]
    urls: list[str]
    update: UpdateSummary | None
    created: int
    updated: int
    health: ServiceHealth
    stopped: bool
    follows: str
    version: int
    trial: CanarySummary | None
    next: int


class TaskSummary(Summary, frozen=True, gc=False):
    """`slot`: 0 for global services; `since`: when it came into its state; `healthy`: None where it does not run, or starts again."""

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


class StackSummary(Summary, frozen=True, gc=False):
    """`revision`: 0 where the stack keeps none."""

    name: str
    revision: int
    by: str
    at: int


def summarize_node(node: Node, trouble: str = "") -> NodeSummary:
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
        version=node.description.engine.engine_version.rpartition("+shoal.")[2],
        reason="; ".join(filter(None, (node.status.message, trouble))),
    )


def summarize_service(view: View, service: Service) -> ServiceSummary:
    spec, update = service.spec, service.update_status
    container = spec.task_template.container_spec
    return ServiceSummary(
        id=service.id,
        name=spec.name,
        stack=stack_name_of(service),
        mode=service_mode_name(service),
        wanted=desired_replicas(spec.mode),
        image=container.image if container else "",
        ports=[_format_port(port) for port in service.endpoint.ports],
        urls=service_urls(view, service),
        update=UpdateSummary(update.state, update.message) if update else None,
        created=_unix_seconds(service.created_at),
        updated=_unix_seconds(service.updated_at),
        health=assess_health(view, service),
        stopped=service.stopped,
        follows=_describe_autoscaling(service),
        version=service.spec_version.index,
        trial=CanarySummary(_unix_seconds(service.trial.since), awaits_approval(service)) if service.trial else None,
        next=_unix_seconds(service.job_status.next_run) if service.job_status and service.job_status.next_run else 0,
    )


def _describe_autoscaling(service: Service) -> str:
    rule, last = service.spec.autoscale, service.scaling
    if rule is None:
        return ""
    why = last.trouble or last.why if last else ""
    return f"{rule.min} to {rule.max} tasks{f' ({why})' if why else ''}"


def summarize_task(task: Task, note: str = "") -> TaskSummary:
    """`note`: its error, or what else to say of it."""
    status = task.status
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
        healthy=status.healthy if status.state is TaskState.RUNNING and status.message != RESTARTING_MESSAGE else None,
        version=task.spec_version.index,
    )


def summarize_stack(view: View, name: str) -> StackSummary | None:
    """None where there is no such stack (any more)."""
    found = next(iter(view.find(Stack, "name", name)), None)
    if found is None and not view.size(Service, "stack", name):
        return None
    present = found.current_revision if found else Revision(number=0)
    return StackSummary(name, present.number, present.by, _unix_seconds(present.at))


def stack_name_of(service: Service) -> str:
    return service.spec.labels.get(STACK_LABEL, "")


def _format_port(port: PortConfig) -> str:
    published = f"{port.published_port}:" if port.published_port else ""
    return f"{published}{port.target_port}/{port.protocol}"


def _unix_seconds(moment: datetime) -> int:
    return max(int(moment.timestamp()), 0)
