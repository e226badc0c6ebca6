"""Refreshes registry credentials from their helpers and verifies them against their registries, on the leader.

The results are written to the store, which supplies the credentials to nodes and the errors to `shoal doctor`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

import structlog
from msgspec.structs import replace

from common.errors import ShoalError, Unavailable
from common.model import EPOCH, ClusterCredentials, Node
from manager.api.context import Context
from manager.controllers.registry_credentials import credential_helper
from manager.state.cluster_credentials import RegistryLogin, seal_registry_login, unseal_registry_login
from manager.state.lookup import node_name
from manager.store.base import Change, Put, View

POLL_INTERVAL = 5.0  # seconds
HELPER_REFRESH_INTERVAL = 600.0  # seconds; the shortest-lived cloud passwords last an hour
PASSWORD_CHECK_INTERVAL = 3600.0  # seconds; registries lock accounts after too many failed logins

LogIn = Callable[[str], Awaitable[str]]
FetchCredentials = Callable[[str, str, Mapping[str, str]], Awaitable[str]]
log = structlog.get_logger()


class CredentialRefresher:
    """Refreshes credentials while this manager is the leader. `run()` runs for the lifetime of the manager."""

    def __init__(
        self,
        context: Context,
        log_in: LogIn,
        ask: FetchCredentials = credential_helper.fetch_credentials,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._context = context
        self._store = context.store
        self._log_in = log_in
        self._fetch_credentials = ask
        self._clock = clock
        self._next_refresh: dict[str, float] = {}

    async def run(self) -> None:
        while True:
            await self._wait_for_credentials()
            await self._store.wait_for_leadership(True)
            self._next_refresh.clear()
            while self._store.is_leader() and self._store.view().count(ClusterCredentials):
                await asyncio.gather(*map(self.refresh, self.due_credentials()))
                await asyncio.sleep(POLL_INTERVAL)

    async def _wait_for_credentials(self) -> None:
        events = self._store.watch()
        while not self._store.view().count(ClusterCredentials):
            await anext(events)

    def due_credentials(self) -> Iterable[ClusterCredentials]:
        return [
            account
            for account in self._store.view().all(ClusterCredentials)
            if self._clock() >= self._next_refresh.get(account.id, 0.0)
        ]

    async def refresh(self, account: ClusterCredentials) -> None:
        self._next_refresh[account.id] = self._clock() + (
            HELPER_REFRESH_INTERVAL if account.spec.helper else PASSWORD_CHECK_INTERVAL
        )
        try:
            login = unseal_registry_login(self._context.vault.unseal, account)
            login, failure = await self._fetch_and_verify(account, login)
            await self._context.transact(
                lambda view: (self._record_result(view, account, login, failure), None), leading=True
            )
        except ShoalError as error:
            log.warning("failed to refresh registry credentials", registry=account.spec.name, reason=error.message)

    async def _fetch_and_verify(self, account: ClusterCredentials, login: RegistryLogin) -> tuple[RegistryLogin, str]:
        """Return the refreshed login and its error, if any. An unreachable registry leaves the previous error unchanged."""
        try:
            if account.spec.helper:
                header = await self._fetch_credentials(account.spec.helper, account.spec.name, login.environment)
                login = replace(login, header=header)
            await self._log_in(login.header)
        except Unavailable:
            return login, account.error
        except ShoalError as error:
            node = self._store.view().get(Node, self._context.node_id)
            return login, f"{error.message} (node {node_name(node) if node else self._context.node_id})"
        return login, ""

    def _record_result(
        self, view: View, original: ClusterCredentials, login: RegistryLogin, error: str
    ) -> Sequence[Change]:
        """Return the change that records a refresh result, unless the credentials were replaced in the meantime."""
        current, vault = view.get(ClusterCredentials, original.id), self._context.vault
        if current is None or current.sealed != original.sealed:
            return ()
        updated = (
            current
            if unseal_registry_login(vault.unseal, current) == login
            else replace(current, sealed=seal_registry_login(vault, current.id, login))
        )
        if error != current.error:
            since = (current.failing_since if current.error else view.now) if error else EPOCH
            updated = replace(updated, error=error, failing_since=since)
        return [Put(updated)] if updated != current else ()
