"""Stands in for git and for the leader's controllers of followed stacks. The build states and the deploy code are the real ones."""

import io
import json
from collections.abc import Callable
from contextlib import chdir
from datetime import datetime, timedelta
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from msgspec.structs import replace

from cli.api.client import DaemonClient
from cli.follow.checkout import deploy_checkout
from common.auth.caller import Caller
from common.model import Stack
from manager.stacks.gitops.build_log import BuildLog
from manager.stacks.gitops.builds import find_attempt, finish_attempt, queue_commit, start_attempt, with_build
from manager.stacks.gitops.commit_role import list_commit_callers
from manager.stacks.gitops.gitops import read_variables_version
from manager.store.base import PutObject
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.world import VAULT, World

BUILD_TIME = timedelta(seconds=6)


def repository_url(stack: str) -> str:
    return f"https://git.example/{stack}.git"


class _Attempt(NamedTuple):
    stack: Stack  # at its start
    id: str
    ends_at: datetime
    term: int


class VirtualRepositories:
    """Polls only on request. No attempt is ever stopped, so those of older commits and former leaders still try to deploy."""

    def __init__(self, world: World, connect_as: Callable[[Caller], DaemonClient]) -> None:
        self._world = world
        self._connect_as = connect_as
        self._commits: dict[str, dict[str, str]] = {}
        self._heads: dict[str, str] = {}
        self._attempts: list[_Attempt] = []
        self.term = 0

    def push(self, stack: str, files: dict[str, str]) -> str:
        commit = f"{len(self._commits):012x}"
        self._commits[commit] = files
        self._heads[stack] = commit
        return repository_url(stack)

    def advance(self) -> None:
        for stack in [*self._world.view.all(Stack)]:
            if stack.follow and (started := self._start(self._poll(stack))) != stack:
                self._world.commit(PutObject(started))
        for attempt in self._attempts[::-1]:  # the worst order
            if attempt.ends_at <= self._world.now:
                self._attempts.remove(attempt)
                self._finish(attempt)

    def _poll(self, stack: Stack) -> Stack:
        is_requested = stack.syncs_served != stack.sync_requests
        if not (is_requested or stack.has_webhook_call):
            return stack
        stack = queue_commit(stack, self._heads[stack.spec.name], self._world.now, retry=is_requested)
        return replace(stack, syncs_served=stack.sync_requests, has_webhook_call=False)

    def _start(self, stack: Stack) -> Stack:
        world = self._world
        if any(each.id == stack.latest_build.attempt and each.term == self.term for each in self._attempts):
            return stack
        id = world.new_id()
        stack = start_attempt(stack, id, world.now, read_variables_version(world.view, stack))
        if find_attempt(stack, id):
            self._attempts.append(_Attempt(stack, id, world.now + BUILD_TIME, self.term))
        return stack

    def _finish(self, attempt: _Attempt) -> None:
        for caller in list_commit_callers(self._world.view, attempt.stack):
            events = self._deploy(attempt, caller)
            if not any(event.get("Error") for event in events):
                break
        error = "".join(event.get("Error", "") for event in events)
        stack = self._world.view.get(Stack, attempt.stack.id)
        is_newest = stack and stack.latest_build.number == attempt.stack.latest_build.number
        require(error or (is_newest and attempt.term == self.term), "newest-commit-wins", attempt.stack.latest_build)

        if build := find_attempt(stack, attempt.id):
            log = BuildLog(VAULT, stack.id, build)
            log.append(error)
            code = "".join(event.get("ErrorCode", "") for event in events)
            stack = with_build(stack, replace(log.store_in(build), finished_at=self._world.now, error_code=code))
            version = read_variables_version(self._world.view, stack)
            is_blocked = any(event.get("IsBlocked") for event in events)
            finished = finish_attempt(stack, attempt.id, error, self._world.now, version, is_blocked=is_blocked)
            self._world.commit(PutObject(finished))

    def _deploy(self, attempt: _Attempt, caller: Caller) -> list[dict]:
        """Deploy a fresh checkout, and return its events."""
        commit = attempt.stack.latest_build.source.commit
        follow = attempt.stack.follow
        job = {
            "stack": attempt.stack.spec.name,
            "path": follow.path,
            "explicit_path": follow.explicit_path,
            "credentials": {},
            "verifies_builds": caller.is_repository and not follow.role,
            "confirmed_commit": attempt.stack.latest_build.confirmed_commit,
        }
        client = self._connect_as(caller)
        events = io.StringIO()
        with TemporaryDirectory(dir="/dev/shm") as checkout, chdir(checkout):
            for name, text in self._commits[commit].items():
                Path(name).parent.mkdir(exist_ok=True)
                Path(name).write_text(text)
            deploy_checkout(client, {**job, "attempt": attempt.id, "source": {"Commit": commit}}, events)
        return [json.loads(line) for line in events.getvalue().splitlines()]
