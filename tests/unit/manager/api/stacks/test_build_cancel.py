"""Tests that a user can cancel the build of a followed commit."""

import asyncio

import pytest

from common.auth.caller import DEPLOY, Caller
from manager.controllers.runner import run_controllers
from manager.findings.stacks import stack_findings
from tests.harness.api_requests import forwarded_headers
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.followed import ALICE, PATH, FakeRepository, GitOpsHarness, enable_sync, post_as_alice


@pytest.fixture
def repository(manager: Api) -> FakeRepository:
    return FakeRepository(manager)


@pytest.fixture
def leader(manager: Api, repository: FakeRepository) -> GitOpsHarness:
    return GitOpsHarness(manager, repository)


@pytest.mark.parametrize("trigger", ["sync", "push"])
async def test_canceled_commit_is_built_again_only_on_request(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository, trigger: str
) -> None:
    await enable_sync(manager)
    await leader.poll()
    repository.commit = "2" * 40
    repository.web = {"image": "web:2"}
    repository.responsive.clear()
    async with background_tasks(run_controllers(leader.store, lambda: [leader.poller, leader.builder])):
        await eventually(lambda: len(repository.builds) == 2)
        await post_as_alice(manager, "/builds/2/cancel?by=forged")

    repository.responsive.set()
    await GitOpsHarness(manager, repository).poll()
    assert (len(repository.builds), leader.image) == (2, "web:1")
    entry = (await manager.get(PATH))["History"][-1]
    assert (entry["Status"], entry["Message"]) == ("canceled", "stopped by alice@192.0.2.1")
    assert not [*stack_findings(manager.store.view(), leader.stack)]

    if trigger == "sync":
        await manager.post(f"{PATH}/sync", None)
    else:
        repository.commit = "3" * 40
    await leader.poll(60)
    assert leader.image == "web:2"


async def test_build_that_finishes_after_its_cancellation_cannot_deploy(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager)
    repository.responsive.clear()
    poll = asyncio.create_task(leader.poll())
    await eventually(lambda: bool(repository.builds))
    await manager.post(f"{PATH}/builds/1/cancel", None)
    repository.responsive.set()
    await poll
    assert (leader.stack.latest_build.status, leader.stack.revisions) == ("canceled", [])


async def test_cancellation_ends_the_retries_of_a_failed_build(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    repository.build_error = "exit code 1"
    await enable_sync(manager)
    await leader.poll()
    assert "RetryAt" in (await manager.get(PATH))["History"][-1]

    await manager.post(f"{PATH}/builds/1/cancel", None)
    await leader.poll_after_backoff()
    assert len(repository.builds) == 1
    assert "already canceled" in (await manager.expect_error("POST", f"{PATH}/builds/1/cancel"))[1]


async def test_only_the_named_build_is_canceled(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager)
    await leader.poll()
    status, message = await manager.expect_error("POST", f"{PATH}/builds/1/cancel")
    assert status == 409
    assert "already deployed as revision 1" in message

    repository.commit = "2" * 40
    repository.build_error = "exit code 1"
    await leader.poll(60)
    assert "the latest build is 2" in (await manager.expect_error("POST", f"{PATH}/builds/1/cancel"))[1]
    assert (await manager.expect_error("POST", f"{PATH}/builds/3/cancel"))[0] == 404
    outsider = forwarded_headers(Caller(ALICE.name, DEPLOY, ("blog",)))
    assert (await manager.call("POST", f"{PATH}/builds/2/cancel", None, outsider))[0] == 403
    assert leader.stack.latest_build.retry_at
