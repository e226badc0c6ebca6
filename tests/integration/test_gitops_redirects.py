"""Tests that a followed repository's token follows redirects only within its own server."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from common.errors import InvalidArgument
from common.model import GitOpsSource
from common.protocol.gitops_api import PollRepositoryRequest
from tests.harness.git_repository import GitRepository
from worker.api.projects.repository import check_out_repository, poll_repository
from worker.api.projects.repository_redirects import is_same_server


class RedirectingServer:
    """Serves a repository as /public and /private, and redirects /moved to `target`."""

    def __init__(self, repository: GitRepository) -> None:
        self._repository = repository
        self.url = ""
        self.target = ""
        self.has_seen_token = False

    async def respond(self, request: web.Request) -> web.StreamResponse:
        has_token = "Authorization" in request.headers
        self.has_seen_token |= has_token
        name = request.match_info["name"]
        if name != "public" and not has_token:
            return web.Response(status=401)
        if name == "moved":
            return web.Response(status=301, headers={"Location": request.path_qs.replace("/moved", self.target)})
        path = self._repository.directory / ".git" / request.match_info["path"]
        return web.FileResponse(path) if path.is_file() else web.Response(status=404)


@asynccontextmanager
async def redirecting_server(directory: Path) -> AsyncIterator[RedirectingServer]:
    repository = GitRepository(directory)
    repository.commit({"server": directory.name})
    server = RedirectingServer(repository)
    app = web.Application()
    app.router.add_get("/{name}/{path:.*}", server.respond)
    async with TestServer(app) as listener:
        server.url = f"http://127.0.0.1:{listener.port}"
        yield server


async def fetch_server_name(server: RedirectingServer, directory: Path) -> str:
    request = PollRepositoryRequest(stack="shop", follow=GitOpsSource(url=f"{server.url}/moved"), key=b"hush")
    await poll_repository(request, directory)
    checkout = await check_out_repository(request, directory)
    return (checkout.directory / "server").read_text()


async def test_token_follows_a_redirect_on_its_server(tmp_path: Path) -> None:
    async with redirecting_server(tmp_path / "own") as own:
        for target in ("/private", f"{own.url}/private"):
            own.target = target
            assert await fetch_server_name(own, tmp_path) == "own"

        own.target = "/moved"
        with pytest.raises(InvalidArgument, match="redirects too many times"):
            await fetch_server_name(own, tmp_path)


async def test_token_does_not_reach_another_server(tmp_path: Path) -> None:
    async with redirecting_server(tmp_path / "own") as own, redirecting_server(tmp_path / "other") as other:
        own.target = f"{other.url}/public"
        assert await fetch_server_name(own, tmp_path) == "other"
        assert not other.has_seen_token

        own.target = f"{other.url}/private"
        with pytest.raises(InvalidArgument, match="never sent to another server"):
            await fetch_server_name(own, tmp_path)
        assert not other.has_seen_token


@pytest.mark.parametrize(
    ("url", "target", "expected"),
    [
        ("https://git.example/a", "https://GIT.example:443/b", True),
        ("http://git.example/a", "https://git.example/a", True),
        ("https://git.example/a", "http://git.example/a", False),
        ("https://git.example/a", "https://git.example:8443/a", False),
        ("https://git.example/a", "https://git.example@other.example/a", False),
        ("https://git.example/a", "https://git.example:port/a", False),
    ],
)
def test_server_is_identified_by_its_origin(url: str, target: str, expected: bool) -> None:
    assert is_same_server(url, target) == expected
