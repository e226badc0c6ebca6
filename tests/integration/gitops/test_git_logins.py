"""Tests the user name of an HTTP Git URL with real git, for followed stacks and for build contexts on both sides."""

import asyncio
import base64
from collections.abc import AsyncIterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from cli.api.errors import CliError
from cli.build.context import clone_git_context
from common.fs.gitsource import GitSource
from common.model import GitOpsSource
from common.protocol.gitops_api import PollRepositoryRequest
from tests.harness.git_repository import GitRepository
from worker.api.projects.repository import check_out_repository, poll_repository
from worker.builder.base import StaticBuildClient
from worker.builder.gitclone import clone_git_source

NAME = "s3cret-name"


class LoginServer:
    """Accepts only `credentials`. Like Bitbucket, it rejects wrong ones even if the repository is public."""

    def __init__(self, repository: GitRepository) -> None:
        self.repository = repository
        self.credentials = ""
        self.url = ""
        self.git_arguments = b""

    @property
    def url_with_name(self) -> str:
        return self.url.replace("://", f"://{NAME}@")

    async def respond(self, request: web.Request) -> web.StreamResponse:
        self._record_git_arguments()
        sent = base64.b64decode(request.headers.get("Authorization", "").partition(" ")[2]).decode()
        if sent != self.credentials:
            return web.Response(status=401, headers={"WWW-Authenticate": 'Basic realm="git"'})
        path = self.repository.directory / ".git" / request.match_info["path"]
        return web.FileResponse(path) if path.is_file() else web.Response(status=404)

    def _record_git_arguments(self) -> None:
        for path in Path("/proc").glob("[0-9]*/cmdline"):
            with suppress(OSError):
                arguments = path.read_bytes()
                if self.url.partition("://")[2].encode() in arguments:
                    self.git_arguments += arguments


@pytest.fixture
async def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[LoginServer]:
    monkeypatch.setenv("HOME", str(tmp_path))
    repository = GitRepository(tmp_path / "origin")
    repository.commit({"file": "content"})
    repository.git("update-server-info")
    server = LoginServer(repository)
    app = web.Application()
    app.router.add_get("/shop.git/{path:.*}", server.respond)
    async with TestServer(app) as listener:
        server.url = f"http://127.0.0.1:{listener.port}/shop.git"
        yield server
    assert server.git_arguments
    assert NAME.encode() not in server.git_arguments


@pytest.mark.parametrize(
    ("token", "credentials"), [("", ""), ("", f"{NAME}:"), ("key", f"{NAME}:key"), ("other:key", "other:key")]
)
async def test_followed_stack_sends_the_name(server: LoginServer, tmp_path: Path, token: str, credentials: str) -> None:
    server.credentials = credentials
    request = PollRepositoryRequest(stack="shop", follow=GitOpsSource(url=server.url), key=token.encode(), login=NAME)
    polled = await poll_repository(request, tmp_path)
    checkout = await check_out_repository(request, tmp_path)
    assert checkout.source.commit == polled.commit
    assert NAME not in (checkout.directory / ".git/config").read_text()


@pytest.mark.parametrize(("token", "credentials"), [("", ""), ("", f"{NAME}:"), ("key", f"{NAME}:key")])
async def test_node_clones_a_context_with_the_name(
    server: LoginServer, tmp_path: Path, token: str, credentials: str
) -> None:
    server.credentials = credentials
    client = StaticBuildClient(secrets={"GIT_AUTH_TOKEN": token.encode()})
    context = await clone_git_source(GitSource(server.url_with_name, keep_git=True), tmp_path, client)
    assert NAME not in (context / ".git/config").read_text()


@pytest.mark.parametrize("credentials", ["", f"{NAME}:", f"{NAME}:stored"])
async def test_client_clones_a_context_with_the_name(server: LoginServer, tmp_path: Path, credentials: str) -> None:
    server.credentials = credentials
    origin = server.url.removesuffix("/shop.git")
    stored = "".join(origin.replace("://", f"://{login}@") + "\n" for login in ("other:key", f"{NAME}:stored"))
    (tmp_path / ".git-credentials").write_text(stored)
    (tmp_path / ".gitconfig").write_text("[credential]\nhelper = store\n")

    with ExitStack() as stack:
        context = await asyncio.to_thread(clone_git_context, f"{server.url_with_name}?keep-git-dir=true", stack)
        assert NAME not in (context / ".git/config").read_text()
    assert f"{NAME}:@" not in (tmp_path / ".git-credentials").read_text()


async def test_error_of_the_client_hides_the_name(server: LoginServer) -> None:
    server.credentials = "other:key"
    with ExitStack() as stack, pytest.raises(CliError, match="unable to prepare context") as caught:
        await asyncio.to_thread(clone_git_context, server.url_with_name, stack)
    assert NAME not in caught.value.message
