"""Keeps the dashboard on a working manager, which it selects as commands do.

The daemon is pinged while it has open requests, because neither TCP nor SSH reports a power cut promptly. A failed ping or request
causes a check, for which new requests wait. The check selects a manager, and ends the open requests unless their daemon is selected
again and responds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from cli.api.address import Endpoint
from cli.api.errors import CliError
from cli.context_pin import load_pinned_context
from cli.dashboard.daemon_link import DaemonLink
from cli.endpoint import context_address_parser
from cli.manager_selection import PROBE_TIMEOUT, select_manager
from common.aio.daemon_thread import run_in_daemon_thread

PING_INTERVAL = 3.0  # seconds
MIN_CHECK_INTERVAL = 1.0  # seconds; a check can log in to every manager
REFUSAL_CHECK_INTERVAL = 30.0  # seconds

SelectEndpoint = Callable[[], Endpoint]


def create_manager_selector(context_name: str, endpoint: Endpoint) -> SelectEndpoint:
    """Return a function that selects a daemon of the cluster that `endpoint` is in. It blocks, and raises CliError."""
    original = load_pinned_context(context_name)
    if original is None or not original.cluster_id:
        return lambda: endpoint
    parse = context_address_parser(context_name)

    def select() -> Endpoint:
        context = load_pinned_context(context_name)  # other commands keep its managers current
        if context is None or context.cluster_id != original.cluster_id:
            raise CliError(f'context "{context_name}" no longer leads to this cluster')
        return select_manager(context, parse)

    return select


class ManagerFailover:
    def __init__(self, endpoint: Endpoint, select: SelectEndpoint) -> None:
        self._link = DaemonLink(endpoint)
        self._select = select
        self._check: asyncio.Task[None] | None = None
        self._checked_at = float("-inf")
        self._monitor = asyncio.create_task(self._ping_while_in_use())

    async def current_link(self) -> DaemonLink:
        """Return the link to use, after any running check."""
        if self._check and not self._check.done():
            await asyncio.shield(self._check)
        return self._link

    def report_failure(self, link: DaemonLink) -> None:
        self._start_check(link, MIN_CHECK_INTERVAL)

    def report_refusal(self, link: DaemonLink) -> None:
        """Report a 503, which has many causes. One is that the node was demoted, locked or cut off from its peers."""
        self._start_check(link, REFUSAL_CHECK_INTERVAL)

    async def close(self) -> None:
        tasks = [task for task in (self._monitor, self._check) if task]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self._link.close()

    async def _ping_while_in_use(self) -> None:
        while True:
            await asyncio.sleep(PING_INTERVAL)
            link = await self.current_link()
            if link.is_in_use and not await link.responds():
                self.report_failure(link)

    def _start_check(self, link: DaemonLink, min_interval: float) -> None:
        is_checking = self._check is not None and not self._check.done()
        is_due = asyncio.get_running_loop().time() - self._checked_at >= min_interval
        if link is self._link and is_due and not is_checking:
            self._check = asyncio.create_task(self._replace_link_if_lost())

    async def _replace_link_if_lost(self) -> None:
        link = self._link
        endpoint = link.endpoint
        with suppress(CliError):  # the page gets the error of its own request
            endpoint = await asyncio.wrap_future(run_in_daemon_thread(self._select, "manager selection"))

        if endpoint.url != link.endpoint.url or not await link.responds(PROBE_TIMEOUT):
            with suppress(CliError):  # the context's certificates were removed
                self._link = DaemonLink(endpoint)
                await link.close()
        self._checked_at = asyncio.get_running_loop().time()
