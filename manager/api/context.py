"""Provides the dependencies and the transaction helper that all API handlers share."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypeVar

from aiohttp import web

from common.api import http
from common.auth import caller
from common.errors import ShoalError, Unavailable, VersionConflict
from manager.api.web_dns import HostnameChecker
from manager.state import audit
from manager.state.scoped_view import view_for_caller
from manager.store.base import Change, Store, View
from manager.validation.confinement import authorize_changes

if TYPE_CHECKING:
    from manager.controllers.members import ConsensusGroup
    from manager.dispatcher.dispatcher import Dispatcher
    from manager.state.vault import Vault

T = TypeVar("T")
MAX_COMMIT_ATTEMPTS = 50


@dataclass(frozen=True)
class Context:
    """The manager components that handlers use. `node_id` is the local node; `address_pools` apply to a new cluster."""

    store: Store
    dispatcher: Dispatcher
    vault: Vault
    group: ConsensusGroup
    node_id: str
    address_pools: Sequence[str]
    hostname_checker: HostnameChecker = field(default_factory=HostnameChecker)

    @property
    def view(self) -> View:
        """The current state, limited to what the caller is allowed to see."""
        return view_for_caller(self.store.view(), caller.current())

    async def transact(self, build: Callable[[View], tuple[Sequence[Change], T]], *, leading: bool = False) -> T:
        """Commit the changes that `build` computes from a view and return its second result. Retry on version conflicts.

        If `build` raises a ShoalError, it runs again after a read barrier before the error reaches the user, because the first
        view may have been stale. `build` sees the whole state; its changes are then checked against the caller's permissions.
        With `leading`, the commit succeeds only on the leader.
        """
        synced = False
        for _ in range(MAX_COMMIT_ATTEMPTS):
            try:
                view = self.store.view()
                changes, result = build(view)
                authorize_changes(view, changes, caller.current())
            except ShoalError:
                if synced:
                    raise
                await self.store.barrier()
                synced = True
                continue
            try:
                record = audit.encode_audit_record(view, changes, self.node_id)
                await self.store.commit(changes, leading=leading, record=record)
            except VersionConflict:
                continue
            return result
        raise Unavailable("too many concurrent updates: try again")


class Endpoints:
    """Base class for the handlers of one resource. Subclasses list their handlers in `routes()`."""

    def __init__(self, context: Context) -> None:
        self._context = context

    async def _commit_and_respond(
        self, build: Callable[[View], tuple[Sequence[Change], None]], status: int = 204
    ) -> web.Response:
        await self._context.transact(build)
        return http.empty_response(status)
