"""Polls the repository of each followed stack, and queues a build for a new commit. stack_builds.py runs the builds.

The local daemon runs git (common/protocol/gitops_api.py). The polling schedule exists only in the leader's memory.
A webhook's call starts a poll early (manager/stacks/gitops/webhook.py).
"""

from __future__ import annotations

import asyncio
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

MIN_WEBHOOK_POLL_INTERVAL = 10.0  # seconds; limits the fetches and the writes that calls can cause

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
        self._webhook_poll_times: dict[str, float] = {}  # event loop time of the last poll that served a call

    def start(self, view: StoreView) -> Iterable[str]:
        return [stack.id for stack in view.all(Stack) if stack.follow]

    def keys(self, change: ObjectChange) -> Iterable[str]:
        is_called = _has_webhook_call(change.after) and not _has_webhook_call(change.before)
        has_new_inputs = _poll_inputs(change.before) != _poll_inputs(change.after)
        return (change.object.id,) if is_called or has_new_inputs else ()

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        polled = view.get(Stack, key)
        if polled is None or polled.follow is None:
            self._webhook_poll_times.pop(key, None)
            return None
        if delay := self._seconds_until_webhook_poll(polled):
            return delay

        self._polled[key] = polled
        if polled.has_webhook_call:
            await self._take_webhook_call(key)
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

    def _seconds_until_webhook_poll(self, stack: Stack) -> float:
        """Return how long a call must still wait. A sync that a user has requested never waits."""
        assert stack.follow is not None
        last_poll_time = self._webhook_poll_times.get(stack.id)
        if not stack.has_webhook_call or last_poll_time is None or stack.sync_requests > stack.syncs_served:
            return 0.0
        interval = min(MIN_WEBHOOK_POLL_INTERVAL, stack.follow.every / SECOND)
        return max(last_poll_time + interval - asyncio.get_running_loop().time(), 0.0)

    async def _take_webhook_call(self, key: str) -> None:
        """Let the next call request another poll. If this leader fails before it has polled, the next one polls all stacks."""
        self._webhook_poll_times[key] = asyncio.get_running_loop().time()
        await update_object(self._store, Stack, key, lambda stack: replace(stack, has_webhook_call=False), leading=True)

    async def _finish_poll(self, polled: Stack, record: Callable[[Stack], Stack]) -> None:
        def edit(stack: Stack) -> Stack:
            if _poll_inputs(stack) != _poll_inputs(polled):
                return stack  # the next poll starts immediately
            return replace(record(stack), syncs_served=stack.sync_requests)

        await update_object(self._store, Stack, polled.id, edit, leading=True)


def _has_webhook_call(stack: object) -> bool:
    return isinstance(stack, Stack) and stack.has_webhook_call


def _poll_inputs(stack: object) -> tuple[GitOpsSource, int] | None:
    return (stack.follow, stack.sync_requests) if isinstance(stack, Stack) and stack.follow else None
