"""Remembers the services that deploys remove, so that a service that returns inherits their anonymous volumes.

Volumes are labeled with the ID of the service that created them. The stack records those IDs when a deploy removes a service, and
the deploy that creates the name again moves them to `Service.former_services`. `down` forgets the services that it selects.

`down` and `rm` record the services that they remove outside their selection, which Compose would have left. That record is stored with
the stack's variables, because it must outlast the stack (manager/stacks/removal/unselected_services.py).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.model import Node, Service, Stack
from common.model.stack import RemovedService
from common.volume_inheritance import inheritable_versions
from manager.stacks.revisions import find_stack
from manager.stacks.services.renames import stack_services_by_id
from manager.state.volumes.removed_services import find_removed_services
from manager.store.base import Change, PutObject, StoreView

MAX_REMOVED_SERVICES = 200  # per stack
MAX_FORMER_SERVICES = 10  # per name


def record_removed_services(view: StoreView, planned: StoreView, stack: Stack) -> Stack:
    """Return `stack` with the services that a deploy removes, and without those that it creates."""
    deployed = {service.spec.name for service in stack_services_by_id(planned, stack.spec.name).values()}
    records = {record.name: record for record in stack.removed_services if record.name not in deployed}
    for service in stack_services_by_id(view, stack.spec.name).values():
        name = service.spec.name
        if name not in deployed and runtime_policy(service.spec.labels).retains_data:
            records[name] = RemovedService(name=name, former_services=list_volume_creators(view, service))
    return replace(stack, removed_services=[*records.values()][-MAX_REMOVED_SERVICES:])


def find_former_services(view: StoreView, stack_name: str, service_name: str) -> tuple[tuple[str, int], ...]:
    record = find_removed_services(view, stack_name).get(service_name)
    return record.former_services if record else ()


def forget_removed_services(view: StoreView, stack_name: str, names: Collection[str] | None) -> Iterator[Change]:
    """Drop these services, or all, from the record of a stack that outlasts `down` because some of its services stay."""
    stack = find_stack(view, stack_name)
    if stack is None:
        return
    remaining = [record for record in stack.removed_services if names is not None and record.name not in names]
    if remaining != stack.removed_services:
        yield PutObject(replace(stack, removed_services=remaining))


def list_volume_creators(view: StoreView, service: Service) -> tuple[tuple[str, int], ...]:
    """Return the `former_services` of the service's successor. At the limit, drop the oldest that has no volume."""
    versions = inheritable_versions(service)
    if len(versions) > MAX_FORMER_SERVICES:
        reports = (node.description.current_anonymous_volumes for node in view.all(Node))
        creators = {volume.service_id for report in reports for volume in report.values()}
        del versions[min(versions, key=lambda id: id in creators)]
    return tuple(versions.items())
