"""What a service looks like on one network: its VIP, names, published ports and the tasks behind it. Pure functions."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.compose.names import AS_PROJECT, NAMESPACE
from common.compose.unhealthy import goes_on
from common.model import Network, Node, Service, Task, TaskState
from common.webaddresses import addresses
from common.wire import Backend, ServiceEndpoint
from manager.state.scale import wakes
from manager.state.slots import lost
from manager.store.base import View
from manager.store.indices import networks_of_service


def key(service_id: str, network_id: str) -> str:
    """ServiceEndpoint.id."""
    return f"{service_id}/{network_id}"


def keys(task: Task) -> Iterable[str]:
    """The endpoints that the task is, or will be, behind."""
    return (key(task.service_id, attachment.network_id) for attachment in task.networks_attachments)


def endpoint(view: View, id: str) -> ServiceEndpoint | None:
    """The endpoint by its id; None where the service is gone, is not on the network, or nothing leads to it from ingress."""
    service_id, _, network_id = id.partition("/")
    service, network = view.get(Service, service_id), view.get(Network, network_id)
    if service is None or network is None or network_id not in networks_of_service(service):
        return None
    ports = [port for port in service.endpoint.ports if port.publish_mode == "ingress"] if network.spec.ingress else []
    web = [*addresses(service.spec)] if network.spec.ingress else []
    if network.spec.ingress and not (ports or web):
        return None
    return ServiceEndpoint(
        service_id=service.id,
        service_name=service.spec.name,
        network_id=network_id,
        vip=_vip(service, network_id),
        aliases=_aliases(service, network_id),
        ports=ports,
        exposed=[] if network.spec.ingress else list(service.endpoint.ports),
        web=web,
        wakes=bool(web) and wakes(service.spec) and not service.stopped,
        backends=list(_backends(view, service, network_id)),
    )


def backend(task: Task | None, network_id: str) -> Backend | None:
    """The task as others on the network see it, from its assignment until its end."""
    if task is None or not TaskState.ASSIGNED.order <= task.status.state.order <= TaskState.RUNNING.order:
        return None
    attachment = next((a for a in task.networks_attachments if a.network_id == network_id), None)
    if attachment is None or not attachment.addresses:
        return None
    return Backend(
        task_id=task.id,
        slot=task.slot,
        node_id=task.node_id,
        container_name=task.name,
        address=_bare(attachment.addresses[0]),
        address6=_bare(attachment.addresses[1]) if len(attachment.addresses) > 1 else "",
        ready=_ready(task),
        started=_started(task),
        web_port=task.status.web_port,
    )


def touched(before: Task | None, after: Task | None) -> Iterable[str]:
    """The endpoints that look different since `before` became `after`."""
    task = after or before
    attachments = [a for t in (before, after) if t is not None for a in t.networks_attachments]
    for network_id in dict.fromkeys(a.network_id for a in attachments):
        if task is not None and backend(before, network_id) != backend(after, network_id):
            yield key(task.service_id, network_id)


def touched_by_node(view: View, before: Node | None, after: Node | None) -> Iterable[str]:
    """The same for a node that went down or came back: nobody is led to the tasks on one that is down."""
    if before is None or after is None or (before.status.state == "down") == (after.status.state == "down"):
        return ()
    return dict.fromkeys(key for task in view.find(Task, "node", after.id) for key in keys(task))


def _backends(view: View, service: Service, network_id: str) -> Iterable[Backend]:
    """Where none is healthy, connections go to those that have started, if the service's tasks go on while they are unhealthy."""
    tasks = view.find(Task, "service", service.id)
    started = {task.id: task for task in tasks if _started(task) and not lost(view, task)}
    ready = {id for id, task in started.items() if _ready(task)}
    if not ready and goes_on(service.spec.labels, service.spec.task_template):
        ready = {*started}
    for task in tasks:
        if (found := backend(task, network_id)) is not None:
            aliases = _names_of_container(service, task.slot)
            yield replace(found, ready=task.id in ready, started=task.id in started, aliases=aliases)


def _ready(task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and task.status.healthy and task.desired_state is TaskState.RUNNING


def _started(task: Task) -> bool:
    """Whether its container runs, whatever its health check says."""
    status = task.status
    runs = status.state is TaskState.RUNNING or (status.state is TaskState.STARTING and not status.healthy)
    return runs and task.desired_state is TaskState.RUNNING


def _names_of_container(service: Service, slot: int) -> list[str]:
    """By which docker compose's containers of the project know this one."""
    labels, name = service.spec.labels, service.spec.name
    stack = labels.get(NAMESPACE, "")
    return [f"{stack}-{name.removeprefix(f'{stack}_')}-{slot}"] if slot and AS_PROJECT in labels else []


def _vip(service: Service, network_id: str) -> str:
    return next((_bare(vip.addr) for vip in service.endpoint.virtual_ips if vip.network_id == network_id), "")


def _aliases(service: Service, network_id: str) -> list[str]:
    """The name that the service chose for its container is one, too."""
    template = service.spec.task_template
    chosen = template.container_spec.container_name if template.container_spec else ""
    wanted = [n for n in (*template.networks, *service.spec.networks) if n.target == network_id]
    return [*dict.fromkeys(alias for n in wanted for alias in (*n.aliases, chosen) if alias)]


def _bare(address: str) -> str:
    return address.partition("/")[0]
