"""Tests which polls and writes the calls of a webhook cause, in virtual time."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from msgspec.structs import replace

from common.errors import Unavailable
from common.model import SECOND, GitOpsSource, Stack, StackSpec
from common.model.stack import BUILDING, CANCELED, FAILED, QUEUED, RevisionSource, StackBuild
from common.protocol.gitops_api import PollRepositoryRequest, PollRepositoryResponse
from manager.controllers.gitops import GitOpsController
from manager.controllers.runner import run_controllers
from manager.stacks.gitops.webhook import record_webhook_call
from manager.state.vault import Vault
from manager.store.base import PutObject, Store
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.retry import commit_with_retry, update_object
from manager.store.store import open_store
from tests.harness.serving import background_tasks
from tests.harness.virtual_time import run

HOUR = 3600
FETCH_TIME = 2
STACK = Stack(
    id="shop",
    spec=StackSpec(name="shop"),
    follow=GitOpsSource(url="https://git.example/shop.git", every=HOUR * SECOND),
    commit="old",
    webhook_secret=b"sealed",
)


class Repository:
    """Records when it is polled. A poll returns the commit that was the latest when it started."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.commit = "old"
        self.is_down = False
        self.poll_times: list[int] = []

    async def poll(self, request: PollRepositoryRequest) -> PollRepositoryResponse:
        self.poll_times.append(round(asyncio.get_running_loop().time()))
        commit = self.commit
        await asyncio.sleep(FETCH_TIME)
        if self.is_down:
            raise Unavailable("the Git server is down")
        return PollRepositoryResponse(commit=commit)

    async def push(self, commit: str) -> None:
        self.commit = commit
        await commit_with_retry(self.store, partial(record_webhook_call, name="shop"))

    def list_builds(self) -> list[tuple[str, str]]:
        return [(build.source.commit, build.status) for build in self.store.view().get(Stack, "shop").builds]


@asynccontextmanager
async def polled_repository(stack: Stack = STACK) -> AsyncIterator[Repository]:
    """Yield at second 100, after the poll with which the leader starts."""
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(stack)])
        repository = Repository(store)
        controller = GitOpsController(store, Vault(bytes(32)), repository.poll)
        async with background_tasks(run_controllers(store, lambda: [controller])):
            await asyncio.sleep(100)
            repository.poll_times.clear()
            yield repository


def with_build(status: str) -> Stack:
    return replace(STACK, commit="", builds=[StackBuild(number=1, source=RevisionSource(commit="old"), status=status)])


def test_call_polls_immediately_and_polling_continues() -> None:
    async def scenario(_: object) -> None:
        async with polled_repository() as repository:
            await repository.push("new")
            await asyncio.sleep(HOUR + 10)
            assert repository.poll_times == [100, 100 + FETCH_TIME + HOUR]
            assert repository.list_builds() == [("new", QUEUED)]

    run(scenario)


def test_call_during_a_poll_causes_another_poll() -> None:
    async def scenario(_: object) -> None:
        async with polled_repository() as repository:
            await repository.push("first")
            await asyncio.sleep(FETCH_TIME / 2)
            await repository.push("second")
            await asyncio.sleep(60)
            assert repository.poll_times == [100, 110]
            assert repository.list_builds() == [("first", CANCELED), ("second", QUEUED)]

    run(scenario)


def test_call_during_a_build_replaces_it_only_for_a_new_commit() -> None:
    async def scenario(_: object) -> None:
        async with polled_repository(with_build(BUILDING)) as repository:
            await repository.push("old")
            await asyncio.sleep(60)
            assert repository.list_builds() == [("old", BUILDING)]
            await repository.push("new")
            await asyncio.sleep(60)
            assert repository.list_builds() == [("old", CANCELED), ("new", QUEUED)]

    run(scenario)


def test_call_does_not_retry_a_failed_commit() -> None:
    async def scenario(_: object) -> None:
        async with polled_repository(with_build(FAILED)) as repository:
            await repository.push("old")
            await asyncio.sleep(60)
            assert repository.poll_times == [100]
            assert repository.list_builds() == [("old", FAILED)]

    run(scenario)


async def flood(repository: Repository, seconds: int) -> None:
    for _ in range(seconds * 20):
        await repository.push(repository.commit)
        await asyncio.sleep(0.05)


def test_flood_causes_one_poll_and_two_writes_in_each_interval() -> None:
    async def scenario(_: object) -> None:
        async with polled_repository() as repository:
            revision = repository.store.view().revision
            await flood(repository, 55)
            await repository.push("last")
            await asyncio.sleep(60)
            assert repository.poll_times == [*range(100, 161, 10)]
            assert repository.store.view().revision - revision == 2 * len(repository.poll_times) + 1
            assert repository.list_builds() == [("last", QUEUED)]

    run(scenario)


def test_flood_is_also_limited_while_polls_fail() -> None:
    async def scenario(_: object) -> None:
        async with polled_repository() as repository:
            repository.is_down = True
            await flood(repository, 35)
            assert repository.poll_times == [100, 110, 120, 130]

    run(scenario)


def test_requested_sync_does_not_wait_behind_a_call() -> None:
    async def scenario(_: object) -> None:
        async with polled_repository() as repository:
            await flood(repository, 4)
            await update_object(repository.store, Stack, "shop", lambda stack: replace(stack, sync_requests=1))
            await asyncio.sleep(60)
            assert repository.poll_times == [100, 104]

    run(scenario)


def test_new_leader_serves_a_call_that_is_waiting() -> None:
    async def scenario(_: object) -> None:
        async with polled_repository(replace(STACK, has_webhook_call=True)) as repository:
            await repository.push("new")
            await asyncio.sleep(60)
            assert repository.poll_times == [100]

    run(scenario)
