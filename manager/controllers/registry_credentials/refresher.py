"""Refreshes registry credentials from their helpers and verifies them against their registries, on the leader.

The results are written to the store. Nodes get the credentials from there, and `shoal doctor` gets the errors.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import datetime

from msgspec.structs import replace

from common.errors import ShoalError, Unavailable
from common.model import EPOCH, ClusterCredentials, Node
from common.model.duty import Duty
from manager.context import Context
from manager.controllers.registry_credentials import credential_helper
from manager.controllers.runner import Controller
from manager.state.images.cluster_credentials import RegistryLogin, seal_registry_login, unseal_registry_login
from manager.state.lookup import node_name
from manager.store.base import ObjectChange
from manager.store.retry import update_object

HELPER_REFRESH_INTERVAL = 600.0  # seconds; the shortest-lived cloud passwords last an hour
PASSWORD_CHECK_INTERVAL = 3600.0  # seconds; registries lock accounts after too many failed logins

LogIn = Callable[[str], Awaitable[str]]
FetchCredentials = Callable[[str, str, Mapping[str, str]], Awaitable[str]]


class RegistryCredentialRefresher(Controller):
    """Refreshes each registry's credentials periodically. The keys are their IDs."""

    name, kinds, max_concurrent = "registry credentials", (ClusterCredentials,), 16
    duty = Duty.REGISTRY_CREDENTIALS
    retry_delays = (HELPER_REFRESH_INTERVAL, HELPER_REFRESH_INTERVAL)

    def __init__(
        self, context: Context, log_in: LogIn, fetch: FetchCredentials = credential_helper.run_credential_helper
    ) -> None:
        self._context = context
        self._store = context.store
        self._log_in = log_in
        self._fetch_credentials = fetch
        self._verified_at: dict[str, datetime] = {}  # by ID

    def keys(self, change: ObjectChange) -> Iterable[str]:
        before, after = (c.spec if isinstance(c, ClusterCredentials) else None for c in (change.before, change.after))
        return (change.object.id,) if before != after else ()

    async def sync(self, key: str) -> float | None:
        account, vault = self._store.view().get(ClusterCredentials, key), self._context.vault
        if account is None:
            self._verified_at.pop(key, None)
            return None
        stored = unseal_registry_login(vault.unseal, account)
        login, error = await self._fetch_and_verify(account, stored)
        sealed = account.sealed if login == stored else seal_registry_login(vault, key, login)

        def record_result(current: ClusterCredentials) -> ClusterCredentials:
            is_replaced = current.sealed != account.sealed
            return current if is_replaced else self._with_error(replace(current, sealed=sealed), error)

        await update_object(self._store, ClusterCredentials, key, record_result, leading=True)
        return HELPER_REFRESH_INTERVAL if account.spec.helper else PASSWORD_CHECK_INTERVAL

    async def record_failure(self, key: str, message: str) -> None:
        await update_object(self._store, ClusterCredentials, key, lambda c: self._with_error(c, message), leading=True)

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
        self._verified_at[account.id] = self._store.view().now
        return login, ""

    def _with_error(self, account: ClusterCredentials, error: str) -> ClusterCredentials:
        if not error:
            return replace(account, error="", failing_since=EPOCH, last_success_at=EPOCH)
        since = account.failing_since if account.error else self._store.view().now
        last_success_at = self._verified_at.get(account.id, account.last_success_at)
        return replace(account, error=error, failing_since=since, last_success_at=last_success_at)
