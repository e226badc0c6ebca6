"""Runs the polls and builds of the followed stack `shop` against a fake repository."""

import asyncio
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from common.auth.caller import DEPLOY, Caller
from common.model import Service, Stack
from common.protocol.gitops_api import (
    BuildEvent,
    DeployCommitRequest,
    PollRepositoryRequest,
    PollRepositoryResponse,
)
from manager.controllers.gitops import GitOpsController
from manager.controllers.stack_builds import StackBuildController
from manager.stacks.gitops.builds import with_build
from manager.store.base import PutObject
from tests.harness.api_requests import forwarded_headers
from tests.harness.controllers import SteppedController
from tests.unit.manager.api.api import Api

PATH = "/shoal/v1/cluster/stacks/shop"
URL = "https://git.example/shop.git"


class FakeRepository:
    """Fakes the daemon. It deploys `web` at `commit` through the API, unless polls raise `error` or builds fail with `build_error`."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self.commit = "1" * 40
        self.web: dict[str, Any] = {"image": "web:1"}
        self.sections: dict[str, Any] = {}  # the rest of the project
        self.error: Exception | None = None
        self.build_error = ""
        self.is_blocked = False
        self.log = "hush output\n"
        self.requests: list[PollRepositoryRequest] = []
        self.builds: list[DeployCommitRequest] = []
        self.responsive = asyncio.Event()
        self.responsive.set()

    async def poll(self, request: PollRepositoryRequest) -> PollRepositoryResponse:
        self.requests.append(request)
        if self.error:
            raise self.error
        return PollRepositoryResponse(commit=self.commit, known_hosts="key of the host")

    async def deploy(self, request: DeployCommitRequest, report: Callable[[BuildEvent], None]) -> None:
        self.builds.append(request)
        services = {"web": self.web, **self.sections.get("services", {})}
        body = {"Project": {**self.sections, "services": services}, "BuildAttempt": request.attempt}
        body["Source"] = {"Commit": self.commit}
        report(BuildEvent(author="Anna"))
        report(BuildEvent(log=self.log, builds_images=bool(self.build_error)))
        await self.responsive.wait()
        if self.build_error:
            report(BuildEvent(error=self.build_error))
            return
        if self.is_blocked and request.confirmed_commit != self.commit:
            report(BuildEvent(error="this would do harm", is_blocked=True))
            return
        status, response = await self._api.call("POST", PATH, body, forwarded_headers(request.caller))
        report(BuildEvent(error=response.get("message", ""), error_code="forbidden" if status == 403 else ""))


class GitOpsHarness:
    """Runs the leader's polls on a fake clock, and then any build that is due."""

    def __init__(self, api: Api, repository: FakeRepository) -> None:
        self.store = api.store
        self.poller = GitOpsController(api.store, api.vault, repository.poll)
        self.builder = StackBuildController(api.store, api.vault, repository.deploy)
        self._polls = SteppedController(api.store, self.poller)

    async def poll(self, seconds: float = 0) -> int:
        count = await self._polls.advance(seconds)
        for key in self.builder.start(self.store.view()):
            await self.builder.sync(key)
        return count

    async def poll_after_backoff(self) -> None:
        build = self.stack.latest_build
        if build.retry_at:
            await self.store.commit([PutObject(with_build(self.stack, replace(build, retry_at=build.finished_at)))])
        await self.poll(600)

    @property
    def stack(self) -> Stack:
        (stack,) = self.store.view().find(Stack, "name", "shop")
        return stack

    @property
    def image(self) -> str:
        (service,) = self.store.view().all(Service)
        container = service.spec.task_template.container_spec
        return container.image if container else ""


async def enable_sync(manager: Api, **settings: Any) -> None:
    status, response = await manager.call("POST", f"{PATH}/follow", {"URL": URL, **settings})
    assert status == 204, response


ALICE = Caller("alice", DEPLOY, ("shop",), "192.0.2.1")
PROJECT = {"services": {"web": {"image": "web:1"}}}
USER_CHANGES = {
    "set": ("/variables", {"Set": {"DATA": "/etc"}}),
    "import": ("/variables", {"Set": {"DATA": "/etc"}, "File": ".env"}),
    "unset": ("/variables", {"Unset": ["DATA"]}),
    "files": ("", {"Project": PROJECT, "Origin": {"Files": ["compose.yaml", "compose.override.yaml"]}}),
    "image": ("", {"Project": PROJECT, "Images": {"web": {"Digest": f"sha256:{'1' * 64}"}}}),
}


async def post_as_alice(manager: Api, path: str, body: object = None) -> None:
    status, response = await manager.call("POST", PATH + path, body, forwarded_headers(ALICE))
    assert status < 300, response
