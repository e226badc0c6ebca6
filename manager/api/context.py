"""What the endpoints work with, and how they change the store."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypeVar

from aiohttp import web

from common import caller, http
from common.errors import ShoalError, Unavailable, VersionConflict
from manager.api.web_names import HostnameChecker
from manager.state import audit
from manager.state.seen import view_for_caller
from manager.store.base import Change, Store, View
from manager.validation.confinement import authorize_changes

if TYPE_CHECKING:
    from manager.dispatcher.dispatcher import Dispatcher
    from manager.members import ConsensusGroup
    from manager.state.vault import Vault

T = TypeVar("T")
MAX_COMMIT_ATTEMPTS = 50


@dataclass(frozen=True)
class Context:
    """One manager's parts, for everything that serves a request.

    `node_id` is the node it runs on, `pools` what a new cluster's networks are cut from. `names`: where those of web addresses lead.
    """

    store: Store
    dispatcher: Dispatcher
    vault: Vault
    group: ConsensusGroup
    node_id: str
    pools: Sequence[str]
    names: HostnameChecker = field(default_factory=HostnameChecker)

    @property
    def view(self) -> View:
        """What whoever asks may see."""
        return view_for_caller(self.store.view(), caller.current())

    async def transact(self, build: Callable[[View], tuple[Sequence[Change], T]], *, leading: bool = False) -> T:
        """Commit what `build` makes of a view, again on a fresh view while others change the same objects in between.

        `build` raises what the user has to be told; its second result is returned. What it refuses on a view that may be
        older than what other managers acknowledged, it is asked again on one that is not. `leading`: only as the leader.
        It sees everything; what comes of it is checked against what the asker may change.
        """
        current = False
        for _ in range(MAX_COMMIT_ATTEMPTS):
            try:
                view = self.store.view()
                changes, result = build(view)
                authorize_changes(view, changes, caller.current())
            except ShoalError:
                if current:
                    raise
                await self.store.barrier()
                current = True
                continue
            try:
                record = audit.encode_audit_record(view, changes, self.node_id)
                await self.store.commit(changes, leading=leading, record=record)
            except VersionConflict:
                continue
            return result
        raise Unavailable("the objects change too often at the moment: try again")


class Endpoints:
    """One topic's. Its `routes()` say which there are."""

    def __init__(self, context: Context) -> None:
        self._context = context

    async def _commit_and_respond(
        self, build: Callable[[View], tuple[Sequence[Change], None]], status: int = 204
    ) -> web.Response:
        """Commit what `build` makes of a view, and answer with the status alone."""
        await self._context.transact(build)
        return http.empty_response(status)
