"""Tests that the token of a followed repository or a build follows redirects only within its own server."""

import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from common.errors import InvalidArgument
from common.fs.gitsource import GitSource, isolated_git_environment
from common.model import GitOpsSource
from common.protocol.gitops_api import PollRepositoryRequest
from tests.harness.git_repository import GitRepository
from worker.api.projects.repository import check_out_repository, poll_repository
from worker.builder.base import StaticBuildClient
from worker.builder.git_redirects import git_auth_header_env
from worker.builder.gitclone import clone_git_source


class RedirectingServer:
    """Serves a repository as /public and /private, and redirects /moved to `target`."""

    def __init__(self, repository: GitRepository) -> None:
        self.repository = repository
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
        return self._upload_pack(await request.read())

    def _upload_pack(self, wanted: bytes) -> web.Response:
        """Speak the smart protocol, which shallow submodules need."""
        command = ["git", "upload-pack", "--stateless-rpc", str(self.repository.directory)]
        if wanted:
            pack = subprocess.run(command, input=wanted, capture_output=True, check=False).stdout
            return web.Response(body=pack, content_type="application/x-git-upload-pack-result")
        refs = b"001e# service=git-upload-pack\n0000" + subprocess.check_output([*command, "--advertise-refs"])
        return web.Response(body=refs, content_type="application/x-git-upload-pack-advertisement")


@asynccontextmanager
async def redirecting_server(directory: Path) -> AsyncIterator[RedirectingServer]:
    repository = GitRepository(directory)
    repository.commit({"server": directory.name})
    repository.git("config", "uploadpack.allowAnySHA1InWant", "true")
    server = RedirectingServer(repository)
    app = web.Application()
    app.router.add_route("*", "/{name}/{path:.*}", server.respond)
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


async def clone_with_token(url: str, directory: Path) -> Path:
    directory.mkdir()
    return await clone_git_source(GitSource(url), directory, StaticBuildClient({"GIT_AUTH_TOKEN": b"hush"}))


def commit_submodule(repository: GitRepository, url: str, commit: str) -> str:
    (repository.directory / "sub").mkdir(exist_ok=True)
    repository.git("update-index", "--add", "--cacheinfo", f"160000,{commit},sub")
    return repository.commit({".gitmodules": f'[submodule "a b"]\npath = sub\nurl = {url}\n'})


async def test_build_token_does_not_reach_another_server(tmp_path: Path) -> None:
    async with redirecting_server(tmp_path / "own") as own, redirecting_server(tmp_path / "other") as other:
        own.target = f"{other.url}/public"
        context = await clone_with_token(f"{own.url}/moved", tmp_path / "context")
        assert (context / "server").read_text() == "other"
        assert not other.has_seen_token


async def test_build_token_does_not_follow_a_submodule_to_another_server(tmp_path: Path) -> None:
    async with redirecting_server(tmp_path / "own") as own, redirecting_server(tmp_path / "other") as other:
        own.target = f"{other.url}/public"
        commit_submodule(own.repository, "../moved", other.repository.git("rev-parse", "HEAD"))
        context = await clone_with_token(f"{own.url}/private", tmp_path / "context")
        assert (context / "sub/server").read_text() == "other"
        assert not other.has_seen_token


async def test_build_token_follows_nested_submodules_on_its_server(tmp_path: Path) -> None:
    async with redirecting_server(tmp_path / "own") as own:
        own.target = "/private"
        inner = commit_submodule(own.repository, "../moved", own.repository.git("rev-parse", "HEAD"))
        commit_submodule(own.repository, "../moved", inner)
        context = await clone_with_token(f"{own.url}/moved", tmp_path / "context")
        assert (context / "sub/sub/server").read_text() == "own"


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
    environment = isolated_git_environment() | git_auth_header_env(url, "hush")
    command = ["git", "config", "--get-urlmatch", "http", target]
    settings = subprocess.run(command, env=environment, cwd="/", capture_output=True, text=True, check=False).stdout
    assert ("hush" in settings) == ("followredirects false" in settings) == expected
