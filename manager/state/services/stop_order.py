"""Records the order in which services stop: each one after the stopping services that depend on it.

manager/loops/services/ordered_stop.py advances the stops.
"""

from __future__ import annotations

from collections.abc import Iterable
from graphlib import CycleError, TopologicalSorter

from msgspec.structs import replace

from common.model import Service
from common.model.service import StopProgress
from manager.state.lookup import summarize_names
from manager.store.base import StoreView

MAX_STOP_TIMEOUT = 365 * 86400  # seconds; keeps the deadline within the range of dates


def mark_stopped_in_order(view: StoreView, services: Iterable[Service], timeout: int | None = None) -> list[Service]:
    """Return the services as stopped. One that is already stopping keeps its place in the order.

    With a `timeout`, tasks are killed if they still run that many seconds after their service's turn has come.
    """
    selected = {service.id: service for service in services}
    order: dict[str, list[str]] = {}
    for service in selected.values():
        if not is_stopping(service):
            dependents = view.find(Service, "depends_on", service.spec.name.lower())
            order[service.id] = sorted({each.id for each in dependents if each.id in selected or is_stopping(each)})
    _break_cycles(order)

    marked = []
    for service in selected.values():
        stop = service.stop if service.stop and service.stopped else StopProgress(after=order[service.id])
        if timeout is not None and timeout >= 0:
            stop = replace(stop, timeout=min(timeout, MAX_STOP_TIMEOUT), kill_at=None)
        marked.append(replace(service, stopped=True, stop=stop))
    return marked


def _break_cycles(order: dict[str, list[str]]) -> None:
    """Drop one wait from each cycle, which the API accepts in `depends_on`."""
    while True:
        try:
            TopologicalSorter(order).prepare()
        except CycleError as error:
            awaited, waiting, *_ = error.args[1]
            order[waiting].remove(awaited)
        else:
            return


def with_stop_of(before: Service, after: Service) -> Service:
    """Return `after` as stopped or started as `before` was, because a new spec starts a service."""
    return replace(after, stopped=before.stopped, stop_cause=before.stop_cause)


def is_stopping(service: Service | None) -> bool:
    return service is not None and service.stopped and service.stop is not None


def may_stop_tasks(service: Service) -> bool:
    """Return whether the service is stopped, and waits for no dependent to stop first."""
    return service.stopped and not (service.stop and service.stop.after)


def describe_stop_wait(view: StoreView, service: Service) -> str:
    """Describe what a stopped service that still has tasks is waiting for."""
    awaited = (view.get(Service, id) for id in (service.stop.after if service.stop else ()))
    names = sorted(other.spec.name for other in awaited if other)
    return f"waiting for {summarize_names(names)} to stop" if names else "stopping"
