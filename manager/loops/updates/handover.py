"""Decides when the old task of a stop-first update stops: normally once its replacement has a node and a container.

The replacement has desired state READY until then. The restart loop starts it after the old task has stopped.

Two tasks cannot have the same static address. The replacement is then prepared with a temporary one, which proves that it can run
on the node, and the restart loop exchanges it for a task with the right address.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_interface

from common.model import Node, Service, Task, TaskState
from manager.loops.tasks.restart_backoff import is_task_start_held
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.scheduling.scheduler.usage import NO_RESERVATION, holds_resources, port_keys, task_reservation
from manager.state.tasks.slots import is_on_lost_node, should_task_run
from manager.state.tasks.specs import host_mode_ports, is_version_outdated, task_spec, task_template_at_version
from manager.store.base import StoreView
from manager.store.indices import slot_key


def is_prepared(task: Task) -> bool:
    """Return whether the task's container exists, and the task waits for permission to start."""
    return is_task_start_held(task) and task.status.state is TaskState.READY


def can_prepare_replacement(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether `task` keeps running while its replacement is prepared. On a drained node, the drain may still stop it."""
    if task.status.state is not TaskState.RUNNING or is_on_lost_node(view, task):
        return False

    ports = set(port_keys(host_mode_ports(service.spec)))
    if task_spec(view, task) == service.spec.task_template and ports == set(port_keys(task.endpoint_ports)):
        return False  # nothing is new, and the replacement inherits the files of the stopped container
    # Two services that exchange their ports would wait for each other.
    neighbors = _outgoing_neighbors(view, task) if ports else ()
    return not any(ports.intersection(port_keys(other.endpoint_ports)) for other in neighbors)


def must_free_disk_first(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether `task` fills the disk that its replacement needs. Its node deletes its files once it has stopped."""
    node = view.get(Node, task.node_id)
    if node is None or not (node.description.disk_full and node.description.disk_pressure):
        return False
    consumer = node.description.largest_disk_consumer
    if consumer is None or consumer.task_id != task.id:
        return False

    if not task.slot or task.status.has_writable_mount:
        return True  # a global task or its data keeps the replacement on this node
    usable = (
        other for other in view.all(Node) if other.status.state == "ready" and other.spec.availability == "active"
    )
    usable = (other for other in usable if not other.description.disk_full)
    spec = service.spec.task_template
    return not any(node_satisfies_placement(other, spec) for other in usable)


def is_address_held_by_predecessor(view: StoreView, task: Task, addresses: Iterable[str]) -> bool:
    """Return whether the task that keeps running while `task` is prepared has one of these addresses."""
    live = (other for other in view.find(Task, "slot", slot_key(task)) if should_task_run(other))
    held = {address for other in live if other.id != task.replaces for address in _task_addresses(other)}
    return is_task_start_held(task) and not held.isdisjoint(map(ip_address, addresses))


def has_temporary_address(service: Service, task: Task) -> bool:
    """Return whether the task has addresses on a network, but not the static ones that its spec requests there."""
    networks = task_template_at_version(service, task.spec_version.index).networks
    allocated = {attachment.network_id for attachment in task.networks_attachments if attachment.addresses}
    static = [
        ip_address(address)
        for network in networks
        for address in (network.ipv4_address, network.ipv6_address)
        if address and network.target in allocated
    ]
    return bool(static) and not _task_addresses(task).issuperset(static)


def _task_addresses(task: Task) -> set[IPv4Address | IPv6Address]:
    return {ip_interface(text).ip for attachment in task.networks_attachments for text in attachment.addresses}


def expects_freed_resources(view: StoreView, task: Task) -> bool:
    """Return whether a task of another service is about to release a reservation on the node of `task`."""
    neighbors = _outgoing_neighbors(view, task)
    return any(task_reservation(task_spec(view, other)) != NO_RESERVATION for other in neighbors)


def _outgoing_neighbors(view: StoreView, task: Task) -> Iterator[Task]:
    """Yield the tasks of other services on the same node that are stopping, or that an update is going to replace."""
    for other in view.find(Task, "node", task.node_id):
        if other.service_id == task.service_id or not holds_resources(other):
            continue
        service = view.get(Service, other.service_id)
        if service is None or not should_task_run(other) or _is_outdated(service, other):
            yield other


def _is_outdated(service: Service, task: Task) -> bool:
    return task.spec_version != service.spec_version and is_version_outdated(service, task.spec_version.index)
