"""Tests GitOps sync: how the leader polls a repository, deploys each commit once and reports failures."""

import asyncio
import base64
import json
from typing import Any

import pytest

from common.errors import Unavailable
from common.model import Deployment, Service, Stack
from common.protocol.gitops_api import FetchGitProjectRequest, FetchGitProjectResponse
from manager.context import Context
from manager.controllers.gitops import GitOpsController
from manager.controllers.members import StandaloneConsensusGroup
from manager.controllers.runner import run_controllers
from manager.dispatcher.dispatcher import Dispatcher
from tests.harness.controllers import SteppedController
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from tests.unit.manager.api.api import NODE, POOLS, Api

PATH = "/shoal/v1/cluster/stacks/shop"
URL = "https://git.example/shop.git"


class FakeRepository:
    """Fakes the daemon that fetches the repository. It returns a project with `image` at `commit`, or raises `error`."""

    def __init__(self) -> None:
        self.commit, self.image = "1" * 40, "web:1"
        self.error: Exception | None = None
        self.requests: list[FetchGitProjectRequest] = []
        self.responsive = asyncio.Event()
        self.responsive.set()

    async def fetch_project(self, wanted: FetchGitProjectRequest) -> FetchGitProjectResponse:
        self.requests.append(wanted)
        await self.responsive.wait()
        if self.error:
            raise self.error
        if wanted.known_commit == self.commit:
            return FetchGitProjectResponse(commit=self.commit)
        services = {"web": {"image": self.image}} if self.image else {"web": {"image": "x", "tty": "maybe"}}
        return FetchGitProjectResponse(
            commit=self.commit, deployment=Deployment(project={"services": services}), known_hosts="key of the host"
        )


class GitOpsHarness:
    """Runs the leader's GitOps sync on a fake clock."""

    def __init__(self, api: Api, repository: FakeRepository) -> None:
        self.store = api.store
        context = Context(api.store, Dispatcher(api.store), api.vault, StandaloneConsensusGroup(NODE), NODE, POOLS)
        self.controller = GitOpsController(context, repository.fetch_project)
        self.poll = SteppedController(api.store, self.controller).advance

    @property
    def image(self) -> str:
        (service,) = self.store.view().all(Service)
        container = service.spec.task_template.container_spec
        return container.image if container else ""


@pytest.fixture
def repository() -> FakeRepository:
    return FakeRepository()


@pytest.fixture
def leader(manager: Api, repository: FakeRepository) -> GitOpsHarness:
    return GitOpsHarness(manager, repository)


async def enable_sync(manager: Api, **settings: Any) -> None:
    status, response = await manager.call("POST", f"{PATH}/follow", {"URL": URL, **settings})
    assert status == 204, response


async def test_each_commit_is_deployed_once(manager: Api, leader: GitOpsHarness, repository: FakeRepository) -> None:
    await enable_sync(manager, Branch="main")
    assert await leader.poll() == 1
    assert leader.image == "web:1"
    before = leader.store.view().revision
    assert (await leader.poll(59), await leader.poll(1)) == (0, 1)
    assert leader.store.view().revision == before, "an unchanged repository must cause no write"
    repository.commit, repository.image = "2" * 40, "web:2"
    await leader.poll(60)
    assert leader.image == "web:2"
    stack = await manager.get(PATH)
    assert [(r["Number"], r["By"], r["Note"]) for r in stack["Revisions"]] == [
        (1, URL, "commit 111111111111"),
        (2, URL, "commit 222222222222"),
    ]
    assert (stack["Commit"], stack["Trouble"]) == ("2" * 40, "")
    assert [(request.known_commit[:1], request.known_hosts) for request in repository.requests] == [
        ("", ""),
        ("1", "key of the host"),
        ("1", "key of the host"),
    ]


async def test_stale_sync_is_dropped_after_another_leader_deployed(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager)
    repository.responsive.clear()
    stale_sync = asyncio.create_task(leader.poll())
    await eventually(lambda: bool(repository.requests))
    await GitOpsHarness(manager, FakeRepository()).poll()
    before = leader.store.view().revision
    repository.responsive.set()
    await stale_sync
    assert leader.store.view().revision == before, "a sync that another leader has already deployed must be dropped"
    assert len((await manager.get(PATH))["Revisions"]) == 1


async def test_failures_are_reported_and_retried_with_backoff(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager)
    repository.error = Unavailable("the host is unreachable")
    assert await leader.poll() == 1
    assert (await manager.get(PATH))["Trouble"] == "the host is unreachable"
    assert [await leader.poll(60) for _ in range(6)] == [0, 1, 0, 0, 0, 1]
    repository.error, repository.image = None, ""
    await leader.poll(600)
    assert "must be true or false" in (await manager.get(PATH))["Trouble"]
    assert not leader.store.view().count(Service)
    repository.image = "web:1"
    await leader.poll(600)
    assert (await manager.get(PATH))["Trouble"] == ""
    assert [await leader.poll(59), await leader.poll(1)] == [0, 1]


async def test_unexpected_exception_is_reported_and_new_settings_are_synced_immediately(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    repository.error = KeyError("bug")
    async with background_tasks(run_controllers(leader.store, lambda: [leader.controller])):
        await enable_sync(manager, Every=3600 * 10**9)
        await eventually(lambda: any("KeyError" in stack.sync_error for stack in leader.store.view().all(Stack)))
        repository.error = None
        await enable_sync(manager, Every=3600 * 10**9, Branch="next")
        await eventually(lambda: bool(leader.store.view().count(Service)))


async def test_secret_is_used_to_authenticate_to_the_repository(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    assert (await manager.expect_error("POST", f"{PATH}/follow", {"URL": URL, "Secret": "token"}))[0] == 404
    data = base64.b64encode(b"hush").decode()
    await manager.post("/secrets/create", {"Name": "token", "Data": data})
    await enable_sync(manager, Secret="token")
    await leader.poll()
    assert [request.key for request in repository.requests] == [b"hush"]
    await manager.call("DELETE", "/secrets/token")
    await leader.poll(60)
    assert "secret token does not exist" in (await manager.get(PATH))["Trouble"]


async def test_disabling_sync_removes_empty_stack_and_keeps_deployed_services(
    manager: Api, leader: GitOpsHarness
) -> None:
    await enable_sync(manager)
    await manager.settle()
    assert leader.store.view().count(Stack) == 1, "the stack must be kept until its first sync"
    assert (await manager.call("DELETE", f"{PATH}/follow"))[0] == 204
    assert leader.store.view().count(Stack) == 0
    await enable_sync(manager)
    await leader.poll()
    assert (await manager.call("DELETE", f"{PATH}/follow"))[0] == 204
    assert await leader.poll(60) == 0
    assert leader.image == "web:1"
    assert await manager.expect_error("DELETE", f"{PATH}/follow") == (404, "stack shop does not follow a repository")


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"URL": "file:///srv/shop"}, "invalid git URL"),
        ({"URL": "--upload-pack=x"}, "invalid git URL"),
        ({"URL": "https://me:hush@git.example/shop"}, "must not contain credentials"),
        ({"URL": "https://hush@git.example/shop"}, "must not contain credentials"),
        ({"URL": "ssh://me:hush@git.example/shop"}, "must not contain credentials"),
        ({"Branch": "a:b"}, "invalid branch 'a:b'"),
        ({"Path": ""}, "invalid path ''"),
        ({"Every": 5}, "the polling interval must be at least 1s"),
    ],
)
async def test_invalid_sync_settings_are_rejected(manager: Api, settings: dict[str, Any], expected: str) -> None:
    status, message = await manager.expect_error("POST", f"{PATH}/follow", {"URL": URL, **settings})
    assert (status, expected in message, "hush" in message) == (400, True, False)


async def test_registry_credentials_are_stored_encrypted(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    credentials = {"registry.example": {"username": "me", "password": "hush"}}
    header = base64.urlsafe_b64encode(json.dumps(credentials).encode()).decode()
    status, _ = await manager.call("POST", f"{PATH}/follow", {"URL": URL}, {"X-Registry-Config": header})
    assert status == 204
    await leader.poll()
    assert repository.requests[-1].credentials == header
    (stack,) = leader.store.view().all(Stack)
    assert header.encode() not in stack.credentials != b""
    await enable_sync(manager)
    await leader.poll(60)
    assert repository.requests[-1].credentials == "", "enabling sync again must replace the stored credentials"
