"""Moves a deploy's services off the networks that it replaces, which happens only on a development node.

The old network is deleted immediately, so that the new one can have its subnet. Its services therefore start again as if they had been
stopped, and cannot return to an earlier version.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from common.compose.errors import ComposeError
from common.model import Network, Node, Service, Task
from common.model.stop_reason import StopReason
from common.one_off import COPIES_FILES_LABEL
from manager.state.references import ReferenceReason, describe_holder, find_references
from manager.state.services.abandoned_jobs import is_abandoned_job
from manager.state.services.stable_version import without_earlier_versions
from manager.state.tasks.slots import NOT_UNBLOCKED, should_task_run, shut_down_task
from manager.store.base import Change, DeleteObject, PutObject, StoreView


def _list_replaced_networks(changes: Sequence[Change]) -> list[Network]:
    deleted = (change.object for change in changes if isinstance(change, DeleteObject))
    return [each for each in deleted if isinstance(each, Network)]


def find_abandoned_jobs_on_replaced_networks(planned: StoreView, changes: Sequence[Change]) -> list[Service]:
    """The deploy removes them, because their logs are no reason to reject it. Files that await a download are."""
    networks = _list_replaced_networks(changes)
    holders = (each.holder for network in networks for each in find_references(planned, "network", network.id))
    services = {holder.id: holder for holder in holders if isinstance(holder, Service)}
    return [
        service for service in services.values() if is_abandoned_job(planned, service) and not _copies_files(service)
    ]


def _copies_files(service: Service) -> bool:
    container = service.spec.task_template.container_spec
    return container is not None and COPIES_FILES_LABEL in container.labels


def find_blocked_replacements(planned: StoreView, changes: Sequence[Change]) -> Iterator[ComposeError]:
    """Yield an error for each replaced network that a container or a service outside the deploy uses."""
    for network in _list_replaced_networks(changes):
        users = [
            describe_holder(planned, reference)
            for reference in find_references(planned, "network", network.id)
            if reference.reason is ReferenceReason.SPEC or isinstance(reference.holder, Node)
        ]
        if users:
            yield ComposeError(
                "networks",
                f"network {network.spec.name} must be recreated for its new settings, but is also used by "
                f"{', '.join(sorted(users))}: deploy all its services together, and remove or disconnect the rest",
            )


def leave_replaced_networks(view: StoreView, changes: Sequence[Change]) -> list[Change]:
    """Return `changes` with the tasks on replaced networks stopped. `view` is the state before the deploy."""
    replaced = {network.id for network in _list_replaced_networks(changes)}
    references = (reference for id in replaced for reference in find_references(view, "network", id))
    user_ids = {reference.holder.id for reference in references if reference.is_active}
    written_ids = {change.object.id for change in changes}

    results: list[Change] = []
    for change in changes:
        service = change.object
        if not isinstance(change, PutObject) or not isinstance(service, Service) or service.id not in user_ids:
            results.append(change)
            continue
        results.append(PutObject(replace(without_earlier_versions(service), unblocked_generation=NOT_UNBLOCKED)))
        tasks = filter(should_task_run, view.find(Task, "service", service.id))
        results += (shut_down_task(task, StopReason.NETWORK_REPLACED) for task in tasks if task.id not in written_ids)
    return results
