"""Finds sidecar groups: the services that are connected by `network_mode`, `ipc` or `pid` with `service:NAME`.

A *sharer* joins the namespaces of its *owners*, and a *root* is a member without an owner. Each rule has one place:

- manager/validation/sidecars.py admits only groups of one stack, whose owners have at most one replica.
- manager/scheduling/scheduler/sidecar_affinity.py places a root where the whole group can run, and a sharer next to its owners.
- manager/loops/tasks/sidecar_groups.py finds the tasks that are left behind when a member moves.
- worker/agent/containers/shared_namespaces.py starts a sharer after its owners and stops it before them, even without a manager.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.compose.sidecars import list_group_owner_names, list_owner_names
from common.model import Service, ServiceSpec, Task, TaskSpec, TaskState
from common.one_off import ONE_OFF_LABEL
from manager.state.tasks.slots import has_job_mode, is_handing_over, should_task_run
from manager.state.tasks.specs import task_spec
from manager.store.base import StoreView


def find_owner(view: StoreView, name: str) -> Service | None:
    return next((owner for owner in view.find(Service, "name", name) if not owner.pending_delete), None)


def list_owners(view: StoreView, service: Service) -> list[Service]:
    return [owner for name in list_group_owner_names(service.spec) if (owner := find_owner(view, name))]


def list_sharers(view: StoreView, service: Service) -> list[Service]:
    """Return the services that name this one, by name. A one-off command follows its owner, but has no say in the group."""
    sharers = view.find(Service, "namespace_owner", service.spec.name.lower())
    lasting = (each for each in sharers if not each.pending_delete and not is_one_off_command(each))
    return sorted(lasting, key=lambda each: each.spec.name)


def is_one_off_command(service: Service) -> bool:
    """Return whether the service is a job of `compose run`. Any user can set the label, so it does not suffice."""
    return ONE_OFF_LABEL in service.spec.labels and has_job_mode(service) and not service.spec.schedule


def list_neighbors(view: StoreView, service: Service) -> list[Service]:
    return [*list_owners(view, service), *list_sharers(view, service)]


def is_in_sidecar_group(view: StoreView, service: Service) -> bool:
    return bool(list_group_owner_names(service.spec) or list_sharers(view, service))


def list_other_members(view: StoreView, service: Service) -> list[Service]:
    """Return the rest of the service's group, nearest first."""
    return list_reachable_services(view, [service], list_neighbors)


def list_reachable_services(
    view: StoreView, starts: Iterable[Service], list_next: Callable[[StoreView, Service], Iterable[Service]]
) -> list[Service]:
    """Return the other services that `list_next` leads to, directly or not, nearest first."""
    queue = [*starts]
    start_count = len(queue)
    seen = {service.spec.name for service in queue}
    for service in queue:  # grows during the loop
        for other in list_next(view, service):
            if other.spec.name not in seen:
                seen.add(other.spec.name)
                queue.append(other)
    return queue[start_count:]


def list_linked_services(view: StoreView, service: Service, owners: Mapping[str, Collection[str]]) -> list[Service]:
    """Return the rest of the group that the service would have with these `owners` of each service, by name."""

    def list_linked(view: StoreView, member: Service) -> Iterator[Service]:
        names = {other for other in owners if member.spec.name in owners[other]}
        names.update(owners.get(member.spec.name, ()))
        for name in sorted(names):
            # An owner that does not exist still connects its sharers.
            yield from view.find(Service, "name", name) or [Service(id="", spec=ServiceSpec(name=name))]

    return [each for each in list_reachable_services(view, [service], list_linked) if each.id]


def with_template(service: Service, template: TaskSpec) -> Service:
    """Return the service as one of its versions defines it, which may have other owners."""
    if template is service.spec.task_template:
        return service
    return replace(service, spec=replace(service.spec, task_template=template))


def list_live_tasks(view: StoreView, service: Service) -> Iterator[Task]:
    tasks = view.find(Task, "service", service.id)
    return (task for task in tasks if should_task_run(task) and not task.status.state.terminal)


def find_current_node(view: StoreView, service: Service) -> str:
    """Return the ID of the node on which the service runs or is about to, or "". A prepared replacement does not count yet.

    A task on a silent node has yielded to its successor.
    """
    live = (task for task in list_live_tasks(view, service) if not is_handing_over(task))
    assigned = (task for task in live if task.status.state.order >= TaskState.ASSIGNED.order)
    current = min(assigned, key=lambda task: (task.slot, task.created_at), default=None)
    return current.node_id if current else ""


def list_connected_services(view: StoreView, service: Service) -> list[Service]:
    """Return the other services whose tasks can reach the namespaces of this one's, directly or through others.

    Unlike a group, that includes earlier versions, one-off commands, services that are being removed, and development nodes.
    """
    stack = view.find(Service, "stack", service.spec.labels.get(STACK_LABEL, ""))
    owners = {each.spec.name: _list_active_owner_names(view, each) for each in stack}
    owners.setdefault(service.spec.name, set()).update(list_owner_names(service.spec.task_template))
    return list_linked_services(view, service, owners)


def _list_active_owner_names(view: StoreView, service: Service) -> set[str]:
    """Return the owners of the current version, and of the earlier ones that still have a task."""
    names = {*list_owner_names(service.spec.task_template)}
    for task in view.find(Task, "service", service.id) if service.past_templates else ():
        if not task.status.state.terminal:
            names.update(list_owner_names(task_spec(view, task)))
    return names
