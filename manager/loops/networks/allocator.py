"""Allocates subnets to networks, endpoints to services and addresses to tasks (NEW → PENDING).

A failed allocation is reported in the task's status and retried when a resource is freed. The algorithms are in
manager/scheduling/allocator.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice

from msgspec.structs import replace

from common.errors import Conflict
from common.model import Cluster, Network, NetworkAttachment, Node, Service, Task, TaskState
from manager.loops.base import Requeue, TaskEvent
from manager.loops.networks.allocation_queue import TaskAllocationQueue
from manager.loops.updates.handover import is_address_held_by_predecessor
from manager.scheduling.allocator import networks as subnets
from manager.scheduling.allocator.nodes import allocate_ingress_addresses
from manager.scheduling.allocator.services import (
    AddressAllocatorCache,
    StoredAllocations,
    allocate_endpoint,
    is_endpoint_allocated,
    service_overlay_networks,
)
from manager.state.tasks.slots import EXITED_STATES, PENDING_MESSAGE, should_task_run
from manager.state.tasks.specs import task_template_at_version, uses_ingress
from manager.store.base import Change, ObjectChange, PutObject, StoreView

BATCH_SIZE = 500  # tasks per commit


class NetworkAllocationLoop:
    """Keys are "service:<id>", "services", "waiting" (incompletely allocated services), "networks", "nodes" and "tasks" (NEW tasks)."""

    name = "allocator"
    serial = True
    kinds = (TaskEvent.LIFECYCLE, TaskEvent.SCHEDULING, Service, Network, Cluster, Node)

    def __init__(self) -> None:
        self._queue = TaskAllocationQueue()
        self._incomplete_services: dict[str, None] = {}  # IDs of services with incomplete endpoints
        self._stored: StoredAllocations | None = None

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject, before, after = change.object, change.before, change.after
        if isinstance(subject, Task):
            self._queue.apply_change(*change.as_tasks())
        keys = self._affected_keys(change)
        if "tasks" in keys and not (isinstance(subject, Task) and before is None):
            self._queue.requeue(subject.id if isinstance(subject, Service) and after else "")
        return keys

    def _affected_keys(self, change: ObjectChange) -> tuple[str, ...]:
        subject, after = change.object, change.after
        match subject:
            case Task():
                return (*_keys_if_task_finished(change), *_task_keys(change))
            case Service() if _has_freed_ports(change):
                return (f"service:{subject.id}", "waiting", "tasks")
            case Service():
                return (f"service:{subject.id}", *_node_keys(change), "tasks") if after else ("waiting", "tasks")
            case Network():
                return ("networks", "services", "nodes", "tasks")
            case Cluster():
                return ("networks",)
            case Node():
                return (*(("nodes",) if change.before is None else ()), *_keys_if_addresses_freed(change))
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        self._queue = TaskAllocationQueue()
        return ("networks", "services", "nodes", "tasks")

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        match kind:
            case "networks":
                waiting = [network for network in view.all(Network) if not subnets.is_network_allocated(network)]
                return [*map(PutObject, subnets.allocate_networks(view, waiting))]
            case "service":
                return [*self._allocate_services(view, [id])]
            case "services":
                return [*self._allocate_services(view, [service.id for service in view.all(Service)])]
            case "waiting":
                return [*self._allocate_services(view, [*self._incomplete_services])]
            case "nodes":
                return [*islice(allocate_ingress_addresses(view), BATCH_SIZE)]
        return [*self._allocate_tasks(view)]

    def _stored_allocations(self, view: StoreView) -> StoredAllocations:
        """Scan the allocations once per revision. This saves work when many services wait for one exhausted network."""
        if self._stored is None or self._stored.view is not view or self._stored.revision != view.revision:
            self._stored = StoredAllocations(view)
        return self._stored

    def _allocate_services(self, view: StoreView, ids: Iterable[str]) -> Iterator[Change]:
        networks = AddressAllocatorCache(self._stored_allocations(view))
        for id in ids:
            service = view.get(Service, id)
            if service is None or is_endpoint_allocated(view, service):
                self._incomplete_services.pop(id, None)
                continue
            self._incomplete_services[id] = None
            with suppress(Conflict):  # reported in the status of its tasks
                yield PutObject(replace(service, endpoint=allocate_endpoint(view, service, networks)))

    def _allocate_tasks(self, view: StoreView) -> Iterator[Change | Requeue]:
        allocator, changed = TaskAllocator(self._stored_allocations(view)), 0
        for task in self._queue.peek(view, BATCH_SIZE):
            allocated = allocator.allocate(task) if should_task_run(task) else task
            if allocated == task:
                self._queue.discard(task)
            else:
                changed += 1
                yield PutObject(allocated)
        if len(self._queue) > changed:
            yield Requeue("tasks", view.now)


def _task_keys(change: ObjectChange) -> tuple[str, ...]:
    before, after = change.as_tasks()
    if before is None:
        return ("tasks",) if after is not None and after.status.state is TaskState.NEW else ()
    freed = after is None or after.status.state.terminal
    held = bool(before.networks_attachments) and not before.status.state.terminal
    return ("waiting", "nodes", "tasks") if freed and held else ()


def _keys_if_task_finished(change: ObjectChange) -> tuple[str, ...]:
    """Return the key of the task's service, which may release its ports (manager/state/services/released_ports.py)."""
    _, task = change.as_tasks()
    if task is None or not task.service_id or task.status.state not in EXITED_STATES:
        return ()
    return (f"service:{task.service_id}",)


def _has_freed_ports(change: ObjectChange) -> bool:
    before, after = change.before, change.after
    if not isinstance(before, Service) or not isinstance(after, Service):
        return False
    return bool(before.endpoint.ports) and not after.endpoint.ports


def _node_keys(change: ObjectChange) -> tuple[str, ...]:
    """Return the "nodes" key if the service joined the ingress network, because nodes get their ingress addresses on first use."""
    before, after = (
        service.endpoint.virtual_ips if isinstance(service, Service) else []
        for service in (change.before, change.after)
    )
    has_joined = before != after and isinstance(change.after, Service) and uses_ingress(change.after.spec)
    return ("nodes",) if has_joined else ()


def _keys_if_addresses_freed(change: ObjectChange) -> tuple[str, ...]:
    before, after = (
        len(node.attached_containers) + len(node.attachments) if isinstance(node, Node) else 0
        for node in (change.before, change.after)
    )
    return ("waiting", "nodes", "tasks") if after < before else ()


class TaskAllocator:
    """Allocates addresses and ports to the tasks of one transaction."""

    def __init__(self, stored: StoredAllocations) -> None:
        self._stored = stored
        self._networks = AddressAllocatorCache(stored)
        self._overlays: dict[str, set[str] | None] = {}  # by service ID, because a batch has many tasks per service

    def allocate(self, task: Task) -> Task:
        """Return the task as PENDING, with an error in its status, or unchanged if its service has no endpoint yet."""
        view = self._stored.view
        service = view.get(Service, task.service_id)
        if service is None:
            return task
        try:
            if (overlays := self._overlay_ids(service)) is None:
                allocate_endpoint(view, service, AddressAllocatorCache(self._stored))  # only to report why it fails
                return task
            attachments = tuple(self._allocate_attachments(service, task, overlays))
        except Conflict as error:
            return replace(task, status=replace(task.status, message="waiting for allocation", err=error.message))
        status = replace(task.status, timestamp=view.now, state=TaskState.PENDING, message=PENDING_MESSAGE, err="")
        ports = tuple(port for port in service.endpoint.ports if port.publish_mode == "host")
        return replace(task, status=status, networks_attachments=attachments, endpoint_ports=ports)

    def _overlay_ids(self, service: Service) -> set[str] | None:
        """Return the IDs of the service's overlay networks, or None if its endpoint is not allocated yet."""
        if service.id not in self._overlays:
            view = self._stored.view
            ids = {network.id for network in service_overlay_networks(view, service)}
            self._overlays[service.id] = ids if is_endpoint_allocated(view, service) else None
        return self._overlays[service.id]

    def _allocate_attachments(self, service: Service, task: Task, overlays: set[str]) -> Iterator[NetworkAttachment]:
        spec = task_template_at_version(service, task.spec_version.index)
        configs = {attachment.target: attachment for attachment in spec.networks}
        for id in (*overlays.difference(configs), *configs):
            config = configs.get(id)
            requested = [ip for ip in (config.ipv4_address, config.ipv6_address) if ip] if config else []
            if requested and is_address_held_by_predecessor(self._stored.view, task, requested):
                requested = []
            yield NetworkAttachment(
                network_id=id,
                addresses=self._networks.allocate(id, requested) if id in overlays else [],
                aliases=config.aliases if config else [],
                driver_opts=config.driver_opts if config else {},
                gw_priority=config.gw_priority if config else 0,
                mac_address=config.mac_address if config else "",
            )
