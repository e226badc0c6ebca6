"""Allocation: subnets for networks, endpoints for services, and tasks NEW → PENDING once they have their addresses.

What cannot be had is said in the task's status and tried again when something is freed. How things are chosen is in
manager/allocator.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice

from msgspec.structs import replace

from common.errors import Conflict
from common.model import Cluster, Network, NetworkAttachment, Node, Service, Task, TaskState
from manager.allocator import networks as subnets
from manager.allocator.nodes import ingress_addresses
from manager.allocator.services import Networks, complete, endpoint, networks_of
from manager.loops.base import Wake
from manager.loops.untried import Untried
from manager.state.specs import led_to, template
from manager.store.base import Change, Changed, Put, View

PENDING = "pending task scheduling"
BATCH = 2000  # tasks in one commit


class Allocator:
    """Keys are "service:<id>", "services", "waiting" (services that lack something), "networks", "nodes" and "tasks" (NEW ones)."""

    name = "allocator"
    serial = True
    kinds = (Task, Service, Network, Cluster, Node)

    def __init__(self) -> None:
        self._untried = Untried()
        self._waiting: dict[str, None] = {}  # services that were not complete at the last look

    def keys(self, change: Changed) -> Iterable[str]:
        subject, before, after = change.object, change.before, change.after
        if isinstance(subject, Task):
            assert isinstance(before, Task | None)
            assert isinstance(after, Task | None)
            self._untried.changed(before, after)
        keys = self._concerned(change)
        if "tasks" in keys and not (isinstance(subject, Task) and before is None):
            self._untried.again(subject.id if isinstance(subject, Service) and after else "")
        return keys

    def _concerned(self, change: Changed) -> tuple[str, ...]:
        subject, after = change.object, change.after
        match subject:
            case Task():
                return _task_keys(change)
            case Service():
                return (f"service:{subject.id}", *_node_keys(change), "tasks") if after else ("waiting", "tasks")
            case Network():
                return ("networks", "services", "nodes", "tasks")
            case Cluster():
                return ("networks",)
            case Node():
                return (*(("nodes",) if change.before is None else ()), *_freed(change))
        return ()

    def start(self, view: View) -> Iterable[str]:
        self._untried = Untried()
        return ("networks", "services", "nodes", "tasks")

    def reconcile(self, view: View, key: str) -> list[Change | Wake]:
        kind, _, id = key.partition(":")
        match kind:
            case "networks":
                waiting = (network for network in view.all(Network) if not subnets.allocated(network))
                done = filter(None, (subnets.complete(view, network) for network in waiting))
                return [Put(network) for network in islice(done, 1)]
            case "service":
                return [*self._services(view, [id])]
            case "services":
                return [*self._services(view, [service.id for service in view.all(Service)])]
            case "waiting":
                return [*self._services(view, [*self._waiting])]
            case "nodes":
                return [*islice(ingress_addresses(view), BATCH)]
        return [*self._tasks(view)]

    def _services(self, view: View, ids: Iterable[str]) -> Iterator[Change]:
        networks = Networks(view)
        for id in ids:
            service = view.get(Service, id)
            if service is None or complete(view, service):
                self._waiting.pop(id, None)
                continue
            self._waiting[id] = None
            with suppress(Conflict):  # its tasks say why
                yield Put(replace(service, endpoint=endpoint(view, service, networks)))

    def _tasks(self, view: View) -> Iterator[Change | Wake]:
        networks, changed = Networks(view), 0
        for task in self._untried.next(view, BATCH):
            done = _task(view, networks, task) if task.desired_state.order <= TaskState.COMPLETE.order else task
            if done == task:
                self._untried.tried(task)
            else:
                changed += 1
                yield Put(done)
        if len(self._untried) > changed:
            yield Wake("tasks", view.now)


def _task_keys(change: Changed) -> tuple[str, ...]:
    before, after = change.before, change.after
    if isinstance(after, Task) and after.status.state == TaskState.NEW and before is None:
        return ("tasks",)
    freed = not isinstance(after, Task) or after.status.state.terminal
    held = isinstance(before, Task) and bool(before.networks_attachments) and not before.status.state.terminal
    return ("waiting", "nodes", "tasks") if freed and held else ()


def _node_keys(change: Changed) -> tuple[str, ...]:
    """Nodes get addresses on the ingress network with the first service that is on it."""
    before, after = (
        bool(service.endpoint.ports) or led_to(service.spec) if isinstance(service, Service) else False
        for service in (change.before, change.after)
    )
    return ("nodes",) if after and not before else ()


def _freed(change: Changed) -> tuple[str, ...]:
    before, after = (
        len(node.guests) + len(node.attachments) if isinstance(node, Node) else 0
        for node in (change.before, change.after)
    )
    return ("waiting", "nodes", "tasks") if after < before else ()


def _task(view: View, networks: Networks, task: Task) -> Task:
    service = view.get(Service, task.service_id)
    if service is None:
        return task
    try:
        if not complete(view, service):
            endpoint(view, service, Networks(view))
            return task
        attachments = tuple(_attachments(view, networks, service, task))
    except Conflict as error:
        return replace(task, status=replace(task.status, message="waiting for allocation", err=error.message))
    status = replace(task.status, timestamp=view.now, state=TaskState.PENDING, message=PENDING, err="")
    ports = tuple(port for port in service.endpoint.ports if port.publish_mode == "host")
    return replace(task, status=status, networks_attachments=attachments, endpoint_ports=ports)


def _attachments(view: View, networks: Networks, service: Service, task: Task) -> Iterator[NetworkAttachment]:
    spec = template(service, task.spec_version.index)
    asked = {attachment.target: attachment for attachment in spec.networks}
    overlays = {network.id for network in networks_of(view, service)}
    for id in dict.fromkeys((*overlays - {*asked}, *asked)):
        config = asked.get(id)
        wishes = [wish for wish in (config.ipv4_address, config.ipv6_address) if wish] if config else []
        addresses = networks.take(id, wishes) if id in overlays else []
        yield NetworkAttachment(
            network_id=id,
            addresses=addresses,
            aliases=config.aliases if config else [],
            driver_opts=config.driver_opts if config else {},
            gw_priority=config.gw_priority if config else 0,
            mac_address=config.mac_address if config else "",
        )
