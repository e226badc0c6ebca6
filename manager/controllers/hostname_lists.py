"""Polls each service's `hostnames_from` on the leader."""

from __future__ import annotations

from collections.abc import Iterable

from common.model import Service
from common.web.hostname_lists import find_listing_route
from manager.controllers.runner import Controller
from manager.dispatcher.request_counts import QueryLoads
from manager.hostname_polls import list_pollable_tasks, poll_hostname_list
from manager.store.base import ObjectChange, Store, StoreView

POLL_INTERVAL = 10.0  # seconds
TASK_CHECK_INTERVAL = 1.0  # seconds, while no task can respond


class HostnameListPoller(Controller):
    """The keys are service IDs."""

    name = "hostname lists"
    kinds = (Service,)
    max_concurrent = 16
    retry_delays = (2.0, POLL_INTERVAL)

    def __init__(self, store: Store, query_loads: QueryLoads) -> None:
        self._store = store
        self._query_loads = query_loads

    def start(self, view: StoreView) -> Iterable[str]:
        return [service.id for service in view.find(Service, "routes", "listing")]

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (change.object.id,) if _list_url(change.before) != _list_url(change.after) else ()

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        if not _list_url(view.get(Service, key)):
            return None
        if not list_pollable_tasks(view, key):
            return TASK_CHECK_INTERVAL
        await poll_hostname_list(self._store, self._query_loads, key)
        return POLL_INTERVAL


def _list_url(service: object) -> str:
    route = find_listing_route(service.spec) if isinstance(service, Service) else None
    return route.hostnames_from if route else ""
