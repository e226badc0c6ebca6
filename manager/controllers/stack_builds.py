"""Runs the queued builds of followed stacks, one at a time, and records their logs and failures.

The build deploys through the API, like any client. manager/stacks/gitops/builds.py defines the states.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from common.aio.timeouts import wait_event
from common.auth.caller import Caller
from common.errors import ShoalError, Unavailable
from common.ids import random_object_id
from common.model import Stack
from common.model.stack import BUILDING, CANCELED, StackBuild
from common.protocol.gitops_api import BuildEvent, DeployCommitRequest
from common.reasons import ErrorCode
from manager.controllers.runner import Controller
from manager.stacks.gitops.build_log import BuildLog
from manager.stacks.gitops.builds import (
    MAX_ERROR_LENGTH,
    find_attempt,
    finish_attempt,
    seconds_until_attempt,
    start_attempt,
    with_build,
)
from manager.stacks.gitops.commit_role import describe_unapproved_changes, list_commit_callers
from manager.stacks.gitops.gitops import create_deploy_request, read_variables_version
from manager.state.access.admin_command import advise_admin_command, format_admin_command
from manager.state.vault import Vault
from manager.store.base import ObjectChange, Store, StoreView
from manager.store.retry import update_object

LOG_SAVE_INTERVAL = 5.0  # seconds

DeployCommit = Callable[[DeployCommitRequest, Callable[[BuildEvent], None]], Awaitable[None]]


class StackBuildController(Controller):
    """Starts the attempts that are due. The keys are stack IDs."""

    name, kinds, max_concurrent = "builds", (Stack,), 1
    duty = None

    def __init__(self, store: Store, vault: Vault, deploy: DeployCommit) -> None:
        self._store = store
        self._vault = vault
        self._deploy = deploy
        self._running: _Attempt | None = None

    def start(self, view: StoreView) -> Iterable[str]:
        return [stack.id for stack in view.all(Stack) if stack.follow]

    def keys(self, change: ObjectChange) -> Iterable[str]:
        if self._running:
            self._running.stop_if_canceled()
        return (change.object.id,) if isinstance(change.after, Stack) and change.after.follow else ()

    async def sync(self, key: str) -> float | None:
        attempt = random_object_id()
        await update_object(self._store, Stack, key, partial(self._start_attempt, attempt), leading=True)
        stack = self._store.view().get(Stack, key)
        if stack and (build := find_attempt(stack, attempt)):
            self._running = _Attempt(self._store, self._vault, stack, build)
            try:
                await self._running.run(self._deploy)
            finally:
                self._running = None

        view = self._store.view()
        stack = view.get(Stack, key)
        return seconds_until_attempt(stack, view.now) if stack else None

    def _start_attempt(self, attempt: str, stack: Stack) -> Stack:
        view = self._store.view()
        return start_attempt(stack, attempt, view.now, read_variables_version(view, stack))


class _Attempt:
    """Runs one attempt, and copies its events into the build's record."""

    def __init__(self, store: Store, vault: Vault, stack: Stack, build: StackBuild) -> None:
        self._store = store
        self._vault = vault
        self._stack = stack
        self._build = build
        self._log = BuildLog(vault, stack.id, build)
        self._source = build.source
        self._author = build.author
        self._image_attempts = build.image_attempts
        self._error = "the build stopped without a result: see the daemon log of the leader"
        self._error_code = ""
        self._is_blocked = False
        self._blocking_warnings = ""
        self._wakeup = asyncio.Event()

    def stop_if_canceled(self) -> None:
        if self._is_canceled():
            self._wakeup.set()

    def _is_canceled(self) -> bool:
        build = find_attempt(self._store.view().get(Stack, self._stack.id), self._build.attempt)
        return build is None or build.status == CANCELED

    async def run(self, deploy: DeployCommit) -> None:
        if self._build.attempts > 1:
            self._log.append(f"\nAttempt {self._build.attempts}\n")

        async with asyncio.TaskGroup() as group:
            request = group.create_task(self._request(deploy), name="stack build")
            request.add_done_callback(lambda _: self._wakeup.set())
            while not (request.done() or self._is_canceled()):
                self._wakeup.clear()
                with suppress(Unavailable):  # the next save includes it
                    await self._save(self._with_progress)
                await wait_event(LOG_SAVE_INTERVAL, self._wakeup)
            request.cancel()
        await self._save(self._with_result)

    async def _request(self, deploy: DeployCommit) -> None:
        view = self._store.view()
        if note := describe_unapproved_changes(view, self._stack):
            self._log.append(f"{note}\n")
        try:
            *trials, last = list_commit_callers(view, self._stack)
            for identity in trials:
                if await self._try_confined(deploy, identity):
                    return
            await deploy(self._create_request(last), self._receive)
        except ShoalError as error:
            self._receive(BuildEvent(error=error.message))

        if self._error_code == ErrorCode.FORBIDDEN and (command := format_admin_command(view, self._stack)):
            self._log.append(f"To deploy it, {advise_admin_command(command)}\n")

    async def _try_confined(self, deploy: DeployCommit, identity: Caller) -> bool:
        """Return whether the attempt is over. Any failure could be due to the role, so it is only logged."""

        def receive(event: BuildEvent) -> None:
            self._receive(BuildEvent(log=f"With the deploy role: {event.error}\n") if event.error else event)

        await deploy(self._create_request(identity), receive)
        await self._store.barrier()  # another manager may have committed the deploy
        build = find_attempt(self._store.view().get(Stack, self._stack.id), self._build.attempt)
        if build is None or build.status != BUILDING:
            return True
        self._log.append("Trying again with the admin role, which commits keep until one passes without it\n")
        return False

    def _create_request(self, identity: Caller) -> DeployCommitRequest:
        return create_deploy_request(self._store.view(), self._stack, self._build.attempt, identity, self._vault)

    def _receive(self, event: BuildEvent) -> None:
        self._log.append(event.log)
        if event.error:
            self._error = event.error
            self._error_code = event.error_code
            self._is_blocked = event.is_blocked
            self._blocking_warnings = event.blocking_warnings[:MAX_ERROR_LENGTH]
            self._log.append(f"ERROR: {event.error}\n")
        if event.source:
            if (
                event.source.commit != self._source.commit
            ):  # the next poll must not cancel this build for its own commit
                self._wakeup.set()
            self._source = event.source
        if event.author:
            self._author = event.author
            self._wakeup.set()  # the announcement of a quick deploy needs it before the next periodic save
        if event.builds_images:
            self._image_attempts = self._build.image_attempts + 1
            self._wakeup.set()

    async def _save(self, edit: Callable[[Stack, StackBuild], Stack]) -> None:
        def edit_stack(stack: Stack) -> Stack:
            build = find_attempt(stack, self._build.attempt)
            return edit(stack, build) if build else stack

        await update_object(self._store, Stack, self._stack.id, edit_stack, leading=True)

    def _with_progress(self, stack: Stack, build: StackBuild) -> Stack:
        build = replace(build, source=self._source, author=self._author, image_attempts=self._image_attempts)
        return with_build(stack, self._log.store_in(build))

    def _with_result(self, stack: Stack, build: StackBuild) -> Stack:
        view = self._store.view()
        build = replace(build, error_code=self._error_code, blocking_warnings=self._blocking_warnings)
        stack = self._with_progress(stack, replace(build, finished_at=view.now))
        version = read_variables_version(view, stack)
        return finish_attempt(stack, build.attempt, self._error, view.now, version, is_blocked=self._is_blocked)
