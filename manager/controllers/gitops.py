"""Polls the repository of each followed stack, and queues a build for a new commit. stack_builds.py runs the builds.

The local daemon runs git (common/protocol/gitops_api.py). The polling schedule exists only in the leader's memory.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable

from msgspec.structs import replace

from common.aio.backoff import backoff_delay
from common.model import SECOND, GitOpsSource, Stack
from common.model.duty import Duty
from common.protocol.gitops_api import PollRepositoryRequest, PollRepositoryResponse
from manager.controllers.runner import Controller
from manager.stacks.gitops.builds import MAX_RETRY_DELAY, queue_commit
from manager.stacks.gitops.gitops import create_poll_request
from manager.state.vault import Vault
from manager.store.base import ObjectChange, Store, StoreView
from manager.store.retry import update_object

PollRepository = Callable[[PollRepositoryRequest], Awaitable[PollRepositoryResponse]]


class GitOpsController(Controller):
    """Polls repositories. The keys are stack IDs."""

    name, kinds, max_concurrent = "gitops", (Stack,), 4
    duty = Duty.GIT_POLL

    def __init__(self, store: Store, vault: Vault, poll: PollRepository) -> None:
        self._store = store
        self._vault = vault
        self._poll = poll
        self._polled: dict[str, Stack] = {}  # each stack as it was at the start of its unfinished poll

    def start(self, view: StoreView) -> Iterable[str]:
        return [stack.id for stack in view.all(Stack) if stack.follow]

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (change.object.id,) if _poll_inputs(change.before) != _poll_inputs(change.after) else ()

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        polled = view.get(Stack, key)
        if polled is None or polled.follow is None:
            return None
        self._polled[key] = polled
        head = await self._poll(create_poll_request(view, polled, self._vault))

        def record_commit(stack: Stack) -> Stack:
            is_requested = stack.sync_requests > stack.syncs_served
            stack = queue_commit(stack, head.commit, self._store.view().now, retry=is_requested)
            return replace(stack, sync_error="", known_hosts=head.known_hosts)

        await self._finish_poll(polled, record_commit)
        del self._polled[key]
        return polled.follow.every / SECOND

    async def record_failure(self, key: str, message: str) -> None:
        await self._finish_poll(self._polled.pop(key), lambda stack: replace(stack, sync_error=message))

    def duty_subject(self, key: str) -> str:
        return key

    def retry_delay(self, key: str, failures: int) -> float:
        stack = self._store.view().get(Stack, key)
        if stack is None or stack.follow is None:
            return 0.0
        return backoff_delay(failures, stack.follow.every / SECOND, MAX_RETRY_DELAY)

    async def _finish_poll(self, polled: Stack, record: Callable[[Stack], Stack]) -> None:
        def edit(stack: Stack) -> Stack:
            if _poll_inputs(stack) != _poll_inputs(polled):
                return stack  # the next poll starts immediately
            return replace(record(stack), syncs_served=stack.sync_requests)

        await update_object(self._store, Stack, polled.id, edit, leading=True)


def _poll_inputs(stack: object) -> tuple[GitOpsSource, int] | None:
    return (stack.follow, stack.sync_requests) if isinstance(stack, Stack) and stack.follow else None
