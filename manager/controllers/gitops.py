"""GitOps sync: the leader polls the git repositories of stacks and deploys each new commit like a project sent by a client.

The local daemon fetches and parses the repository (common/protocol/gitops_api.py). The deployed commit is recorded in the store, so a new
leader resumes from it. The polling schedule exists only in the leader's memory.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

import structlog
from msgspec.structs import replace

from common.aio.backoff import backoff_delay
from common.auth import caller
from common.auth.caller import Caller
from common.errors import ShoalError
from common.masking import mask_credentials
from common.model import SECOND, ClusterCredentials, GitOpsSource, Stack
from common.protocol.gitops_api import FetchProjectRequest, FetchProjectResponse
from manager.api.context import Context
from manager.stacks.gitops import deploy_commit, repository_secret, stack_if_unchanged
from manager.stacks.translate import prepare_deployment
from manager.state import audit
from manager.state.cluster_credentials import auth_headers_by_registry
from manager.state.pull_credentials import unseal_stack_credentials
from manager.store.base import Change, Put, View

POLL_INTERVAL = 1.0  # seconds between checks for stacks that are due
MAX_CONCURRENT_SYNCS = 4
MAX_RETRY_DELAY = 600.0  # seconds; caps the backoff unless `every` is longer

FetchProject = Callable[[FetchProjectRequest], Awaitable[FetchProjectResponse]]
log = structlog.get_logger()


class SyncSchedule(NamedTuple):
    """Holds the time of a stack's next sync and its number of consecutive failures."""

    source: GitOpsSource | None
    failures: int
    at: float


def schedule_next_sync(source: GitOpsSource, failures: int, now: float) -> SyncSchedule:
    interval = source.every / SECOND
    return SyncSchedule(source, failures, now + backoff_delay(failures, interval, MAX_RETRY_DELAY))


class GitOpsController:
    """Syncs each stack with its git repository while this manager is the leader."""

    def __init__(self, context: Context, ask: FetchProject, clock: Callable[[], float] = time.monotonic) -> None:
        self._context = context
        self._fetch = ask
        self._clock = clock
        self._schedules: dict[str, SyncSchedule] = {}  # by stack ID
        self._sync_slots = asyncio.Semaphore(MAX_CONCURRENT_SYNCS)

    async def run(self) -> None:
        store = self._context.store
        while True:
            await store.wait_for_leadership(True)
            self._schedules.clear()
            async with asyncio.TaskGroup() as group:
                running: dict[str, asyncio.Task[None]] = {}
                while store.is_leader():
                    running = {id: task for id, task in running.items() if not task.done()}
                    for stack in self.due_stacks():
                        if stack.id not in running:
                            running[stack.id] = group.create_task(self.sync_stack(stack), name="gitops sync")
                    await asyncio.sleep(POLL_INTERVAL)
                for task in running.values():
                    task.cancel()

    def due_stacks(self) -> list[Stack]:
        followed = {stack.id: stack for stack in self._context.view.all(Stack) if stack.follow}
        self._schedules = {id: schedule for id, schedule in self._schedules.items() if id in followed}
        return [stack for stack in followed.values() if self._is_due(stack)]

    def _is_due(self, stack: Stack) -> bool:
        schedule = self._schedules.get(stack.id)
        return schedule is None or schedule.source != stack.follow or self._clock() >= schedule.at

    async def sync_stack(self, stack: Stack) -> None:
        """Deploy the repository's latest commit, or record the error on the stack."""
        assert stack.follow is not None
        message = ""
        async with self._sync_slots:
            try:
                await self._deploy(stack, await self._fetch(self._build_fetch_request(stack)))
            except ShoalError as error:
                message = error.message
        previous = self._schedules.get(stack.id)
        failures = previous.failures if previous and previous.source == stack.follow else 0
        self._schedules[stack.id] = schedule_next_sync(stack.follow, failures + 1 if message else 0, self._clock())
        if message != stack.sync_error:
            await self._record_error(stack, message)  # a successful deploy has already cleared the error

    def _build_fetch_request(self, stack: Stack) -> FetchProjectRequest:
        assert stack.follow is not None
        key = b""
        if stack.follow.secret:
            key = self._context.vault.unseal_secret(repository_secret(self._context.view, stack.follow)).spec.data
        return FetchProjectRequest(
            stack=stack.spec.name,
            follow=stack.follow,
            key=key,
            known_commit=stack.commit,
            known_hosts=stack.known_hosts,
            credentials=unseal_stack_credentials(self._context.vault, stack),
            cluster_credentials=auth_headers_by_registry(
                self._context.vault.unseal, [*self._context.view.all(ClusterCredentials)]
            ),
        )

    async def _deploy(self, stack: Stack, fetched: FetchProjectResponse) -> None:
        if fetched.deployment is None or stack.follow is None:
            return
        deployment = replace(fetched.deployment, author=stack.follow.url)
        prepared = await asyncio.to_thread(prepare_deployment, stack.spec.name, deployment)
        vault = self._context.vault
        caller.set_caller(Caller(mask_credentials(stack.follow.url), role="repository"))
        audit.set_audit_action(f"deploy commit {fetched.commit}")
        await self._context.transact(
            lambda view: (deploy_commit(view, stack, fetched, prepared, vault), None), leading=True
        )
        log.info("deployed stack from repository", stack=stack.spec.name, commit=fetched.commit)

    async def _record_error(self, stack: Stack, message: str) -> None:
        if message:
            log.warning("failed to sync stack from repository", stack=stack.spec.name, reason=message)

        def build(view: View) -> tuple[Sequence[Change], None]:
            current = stack_if_unchanged(view, stack)
            return (
                [Put(replace(current, sync_error=message))] if current and current.sync_error != message else []
            ), None

        try:
            await self._context.transact(build, leading=True)
        except ShoalError as error:
            log.warning("failed to record sync status", reason=error.message)
