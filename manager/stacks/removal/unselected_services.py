"""Records the services that `down` or `rm` removes outside its selection, so that they return with their anonymous volumes.

The record also takes over the unselected services that a deploy has removed, whose containers Compose would still have.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.model import ContainerSpec, Node, Service, StackVariables, Task
from common.model.stack import RemovedService
from manager.stacks.services.removed_services import MAX_REMOVED_SERVICES, list_volume_creators
from manager.stacks.services.renames import stack_services_by_id
from manager.stacks.variables.pending_record import with_updated_record
from manager.state.volumes.removed_services import find_removed_services
from manager.state.volumes.slot_pins import current_volumes
from manager.store.base import Change, StoreView


def with_unselected_services(
    view: StoreView, stack: str, changes: Sequence[Change], removed: Collection[str], selected: Collection[str] | None
) -> Sequence[Change]:
    """Add the record to `changes`, which affect only the stack's variables. Names are full names, and None selects all."""

    def update(record: StackVariables) -> StackVariables:
        records = [] if selected is None else _list_records(view, stack, record.removed_services, removed, selected)
        return replace(record, removed_services=records)

    return with_updated_record(view, stack, changes, update)


def _list_records(
    view: StoreView, stack: str, previous: list[RemovedService], removed: Collection[str], selected: Collection[str]
) -> list[RemovedService]:
    # This omits the services that an earlier removal is still stopping, whose records stay.
    services = [each for each in stack_services_by_id(view, stack).values() if each.spec.name in removed]
    outdated = {*selected, *(service.spec.name for service in services)}
    earlier = (record for name, record in find_removed_services(view, stack).items() if name not in outdated)
    records = [record for record in earlier if record in previous or _has_reported_volumes(view, record)]

    for service in services:
        name = service.spec.name
        if name not in selected and _has_anonymous_volumes(view, service):
            records.append(RemovedService(name=name, former_services=list_volume_creators(view, service)))
    return records[-MAX_REMOVED_SERVICES:]


def _has_reported_volumes(view: StoreView, record: RemovedService) -> bool:
    creators = dict(record.former_services)
    reports = (node.description.current_anonymous_volumes for node in view.all(Node))
    return any(volume.service_id in creators for report in reports for volume in report.values())


def _has_anonymous_volumes(view: StoreView, service: Service) -> bool:
    if not runtime_policy(service.spec.labels).retains_data:
        return False
    if service.former_services or any(current_volumes(service, node) for node in view.all(Node)):
        return True

    # A node reports a new volume only in a later heartbeat.
    mounts = (service.spec.task_template.container_spec or ContainerSpec()).mounts
    paths = {path for task in view.find(Task, "service", service.id) for path in task.status.volume_paths or ()}
    paths -= {mount.target for mount in mounts}
    return bool(paths) or any(mount.anonymous for mount in mounts)
