"""Provides the dependencies and the transaction helper that API handlers and controllers share."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from common.auth import caller
from common.net.store_api import RAFT_LOCATION, StoreLocation
from manager.stacks.volumes.shared_volumes import check_no_second_data_store_starts
from manager.state.access import audit
from manager.state.access.commit_inputs import record_unapproved_changes
from manager.state.scoped_view import view_for_caller
from manager.store.base import Change, Store, StoreView
from manager.store.retry import commit_with_retry
from manager.validation.confinement import authorize_changes
from manager.validation.dashboard_domain import with_proxy_port_guard
from manager.validation.operations import check_operations_undisturbed
from manager.validation.preview_records import with_preview_records
from manager.web_dns import HostnameChecker

if TYPE_CHECKING:
    from manager.dispatcher.dispatcher import Dispatcher
    from manager.state.vault import Vault
    from manager.store.raft.membership import ConsensusGroup

T = TypeVar("T")


@dataclass(frozen=True)
class Context:
    """The manager components that handlers and controllers use. `node_id` is the local node; `address_pools` apply to a new cluster.

    `collects_images` is False if this manager's `image-retention` is `forever`.
    """

    store: Store
    dispatcher: Dispatcher
    vault: Vault
    group: ConsensusGroup
    node_id: str
    address_pools: Sequence[str]
    hostname_checker: HostnameChecker = field(default_factory=HostnameChecker)
    store_location: StoreLocation = RAFT_LOCATION
    ingress_fallback_subnets: Sequence[str] = ()
    collects_images: bool = True

    @property
    def view(self) -> StoreView:
        """The current state, limited to what the caller is allowed to see."""
        return view_for_caller(self.store.view(), caller.current_caller())

    def frozen_view(self) -> StoreView:
        """Return a copy of `view` that another thread can read."""
        return view_for_caller(self.store.frozen_view(), caller.current_caller())

    async def transact(
        self,
        build: Callable[[StoreView], tuple[Sequence[Change], T]],
        *,
        leading: bool = False,
        in_thread: bool = False,
    ) -> T:
        """Commit a transaction, retrying on version conflicts. `build` returns the changes and a result, which this method returns.

        `build` sees the whole state; its changes are then checked against the caller's permissions. With `leading`, the commit
        succeeds only on the leader. Set `in_thread` if `build` may be slow; see `commit_with_retry`.
        """
        results: list[T] = []

        def build_and_authorize(view: StoreView) -> Sequence[Change]:
            changes, result = build(view)
            authorize_changes(view, changes, caller.current_caller())
            check_operations_undisturbed(view, changes)
            check_no_second_data_store_starts(view, changes)
            changes = with_preview_records(view, changes)
            changes = with_proxy_port_guard(view, changes)
            results[:] = [result]
            return record_unapproved_changes(view, changes, caller.current_caller())

        record = partial(audit.encode_audit_record, node_id=self.node_id)
        await commit_with_retry(self.store, build_and_authorize, leading=leading, in_thread=in_thread, record=record)
        return results[0]
