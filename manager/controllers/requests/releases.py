"""Starts the request counts of each release. manager/dispatcher/request_counts.py describes the protocol."""

from __future__ import annotations

from common.model import Stack
from common.protocol.wire import LoadRequest, ReleaseMark
from manager.controllers.runner import Controller
from manager.dispatcher.request_counts import QueryLoads, mark_routes
from manager.state.lookup import proxy_node_ids
from manager.store.base import Store


class ReleaseCountController(Controller):
    """Restarts the counts whenever a deploy starts."""

    name = "request counts"
    kinds = (Stack,)
    max_concurrent = 4

    def __init__(self, store: Store, query_loads: QueryLoads) -> None:
        self._store = store
        self._query_loads = query_loads
        self._sent: dict[str, dict[str, ReleaseMark]] = {}  # by stack ID

    async def sync(self, key: str) -> None:
        view = self._store.view()
        stack = view.get(Stack, key)
        marks = mark_routes(view, stack) if stack else {}
        if stack is None or not marks:
            self._sent.pop(key, None)
            return

        if marks != self._sent.get(key):
            await self._query_loads(dict.fromkeys(proxy_node_ids(view), LoadRequest(releases=marks)))
            self._sent[key] = marks
