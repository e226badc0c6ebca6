"""Tests fetching a followed repository, and reading a project without exposing the files or variables of the host."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from common.compose.names import COMPOSE_MODE_LABEL
from common.errors import InvalidArgument
from common.fs.gitsource import isolated_git_environment
from common.model import GitOpsSource
from common.model.stack import RevisionSource
from common.protocol.gitops_api import PollRepositoryRequest, PollRepositoryResponse
from tests.harness.git_repository import GitRepository
from worker.api.projects.compose_file import load_compose_file
from worker.api.projects.repository import Checkout, check_out_repository, poll_repository

COMPOSE_FILE = """
services:
  web:
    image: web:${TAG}
    env_file: web.env
    environment: [TAG, HOME]
    secrets: [key]
    configs: [conf]
  debug: {image: x, profiles: [debug]}
secrets: {key: {external: true}}
configs: {conf: {file: ../conf}}
"""


# A fake `ssh` that accepts only the right key and trusts the host key on first use.
FAKE_SSH_SCRIPT = """#!/bin/sh
for last; do
    case $last in IdentityFile=*) key=${last#*=};; UserKnownHostsFile=*) hosts=${last#*=};; esac
done
[ "$(cat "$key")" = "the key" ] || { echo denied >&2; exit 255; }
[ -s "$hosts" ] || echo "the host" >"$hosts"
grep -q "the host" "$hosts" || { echo "Host key verification failed." >&2; exit 255; }
exec sh -c "$last"
"""


class HttpRepository(GitRepository):
    """A repository served over HTTP to clients that send `authorization`."""

    authorization = ""

    async def serve(self, request: web.Request) -> web.StreamResponse:
        if request.headers.get("Authorization", "") != self.authorization:
            return web.Response(status=401)
        path = self.directory / ".git" / request.match_info["path"]
        return web.FileResponse(path) if path.is_file() else web.Response(status=404)

    async def fetch(self, directory: Path, **options: Any) -> Checkout:
        app = web.Application()
        app.router.add_get("/shop.git/{path:.*}", self.serve)
        async with TestServer(app) as server:
            follow = GitOpsSource(url=str(server.make_url("/shop.git")), branch="main")
            work_dir = directory / f"work{len([*directory.iterdir()])}"
            work_dir.mkdir()
            request = PollRepositoryRequest(stack="shop", follow=follow, **options)
            head = await poll_repository(request, work_dir)
            checkout = await check_out_repository(request, work_dir)
            assert checkout.source.commit == head.commit
            return checkout


@pytest.fixture
def repository(tmp_path: Path) -> HttpRepository:
    source = HttpRepository(tmp_path / "shop")
    source.commit(
        {"deploy/compose.yaml": COMPOSE_FILE, "deploy/.env": "TAG=1\n", "deploy/web.env": "A=1\n", "conf": "one"}
    )
    return source


async def test_project_is_read_from_the_latest_commit(repository: HttpRepository, tmp_path: Path) -> None:
    checkout = await repository.fetch(tmp_path)
    assert checkout.source == RevisionSource(commit=repository.git("rev-parse", "HEAD"), subject="change")
    assert checkout.author == "n"
    deployment = await load_compose_file(checkout.directory, "deploy/compose.yaml", "shop")
    assert deployment.project["services"] == {
        "web": {
            "image": "web:1",
            "environment": {"A": "1", "TAG": "1", "HOME": None},
            "secrets": ["key"],
            "configs": ["conf"],
            "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}, "restart_policy": {"condition": "none"}},
        }
    }
    assert deployment.contents == {"configs.conf": b"one"}


@pytest.mark.parametrize(
    ("key", "authorization"),
    [(b"hush\n", "basic eC1hY2Nlc3MtdG9rZW46aHVzaA=="), (b"deploy:hush\n", "basic ZGVwbG95Omh1c2g=")],
)
async def test_token_authenticates_to_the_repository(
    repository: HttpRepository, tmp_path: Path, key: bytes, authorization: str
) -> None:
    repository.authorization = authorization
    with pytest.raises(InvalidArgument, match=r"http://.* credentials.*shoal secret create"):
        await repository.fetch(tmp_path)
    assert (await repository.fetch(tmp_path, key=key)).directory.is_dir()


async def test_ssh_key_authenticates_and_host_key_is_pinned(
    repository: HttpRepository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    executable = tmp_path / "bin" / "ssh"
    executable.parent.mkdir()
    executable.write_text(FAKE_SSH_SCRIPT)
    executable.chmod(0o700)
    monkeypatch.setenv("PATH", f"{executable.parent}:/usr/bin:/bin")
    follow = GitOpsSource(url=f"git@git.example:{repository.directory}", path="deploy/compose.yaml")

    async def fetch_with_key(number: int, key: bytes, hosts: str = "") -> PollRepositoryResponse:
        (tmp_path / str(number)).mkdir()
        request = PollRepositoryRequest(stack="shop", follow=follow, key=key, known_hosts=hosts)
        response = await poll_repository(request, tmp_path / str(number))
        await check_out_repository(request, tmp_path / str(number))
        return response

    response = await fetch_with_key(1, b"the key\n")
    assert response.known_hosts == "the host\n"
    for number, key, hosts, message in (
        (2, b"another", response.known_hosts, "denied"),
        (3, b"", response.known_hosts, "requires an SSH key"),
        (4, b"the key", "another host", "SSH host key of .* has changed.*--accept-host-key"),
    ):
        with pytest.raises(InvalidArgument, match=message):
            await fetch_with_key(number, key, hosts)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("services:\n  a:\n    build: .", "c.yaml, line 3: services.a.build: the cluster cannot build images"),
        ("services:\n  a: {image: x, volumes: ['./site:/site']}", "./site is relative to the compose file"),
        ("services:\n  a: {image: x, volumes: ['~root/x:/x']}", "~root/x is relative to the compose file"),
        ("services:\n  a: {image: x, env_file: /etc/passwd}", "c.yaml, line 2: services.a: cannot read"),
        ("services: {a: {image: x, configs: [c]}}\nconfigs: {c: {file: ./link}}", "cannot read ./link"),
        ("services: {a: {image: x, configs: [c]}}\nconfigs: {c: {file: ../../../../etc/passwd}}", "No such file"),
        ("services: {a: {image: x, configs: [c]}}\nconfigs: {c: {file: ~root/x}}", "No such file"),
        (
            "services: {a: {image: x, secrets: [c]}}\nsecrets: {c: {environment: PATH}}",
            "the environment variable PATH is not set",
        ),
        (
            "services: {a: {image: x, profiles: [p]}}",
            "c.yaml, line 1: services: no service is enabled: all services have profiles",
        ),
        ("services: [", "c.yaml, line 1: unclosed [ or {"),
    ],
)
async def test_invalid_or_unsafe_projects_are_rejected(
    repository: HttpRepository, tmp_path: Path, text: str, message: str
) -> None:
    """This includes every kind of reference to files on the host."""
    (repository.directory / "link").symlink_to("/etc/passwd")
    repository.commit({"c.yaml": text})
    with pytest.raises(InvalidArgument) as caught:
        await load_compose_file(repository.directory, "c.yaml", "shop")
    assert message in caught.value.message


async def test_files_in_other_encodings_are_read(repository: HttpRepository, tmp_path: Path) -> None:
    (repository.directory / "wide.yaml").write_bytes("services: {a: {image: x}}".encode("utf-16"))
    repository.commit({})
    assert (await load_compose_file(repository.directory, "wide.yaml", "shop")).project


async def test_kept_checkout_is_updated_or_replaced(
    repository: HttpRepository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    environment = isolated_git_environment() | {"GIT_ALLOW_PROTOCOL": "file"}
    monkeypatch.setattr("worker.api.projects.repository.isolated_git_environment", lambda: environment)
    request = PollRepositoryRequest(stack="shop", follow=GitOpsSource(url=f"file://{repository.directory}"))
    checkout = (await check_out_repository(request, tmp_path)).directory
    written_at = (checkout / "deploy/web.env").stat().st_ctime_ns

    (repository.directory / "conf").unlink()
    commit = repository.commit({"new": "text"})
    assert (await check_out_repository(request, tmp_path)).source.commit == commit
    assert not (checkout / "conf").exists()
    assert (checkout / "deploy/web.env").stat().st_ctime_ns == written_at

    repository.commit({".gitattributes": "*.env eol=crlf"})
    await check_out_repository(request, tmp_path)
    assert (checkout / "deploy/web.env").read_bytes() == b"A=1\r\n"


async def test_update_fetches_only_new_objects(
    repository: HttpRepository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pack = tmp_path / "received.pack"
    environment = isolated_git_environment() | {"GIT_ALLOW_PROTOCOL": "file", "GIT_TRACE_PACKFILE": str(pack)}
    monkeypatch.setattr("worker.api.projects.repository.isolated_git_environment", lambda: environment)
    request = PollRepositoryRequest(stack="shop", follow=GitOpsSource(url=f"file://{repository.directory}"))
    await check_out_repository(request, tmp_path)
    pack.unlink()

    repository.commit({"conf": "two"})
    await check_out_repository(request, tmp_path)
    object_count = int.from_bytes(pack.read_bytes()[8:12])
    assert object_count == 3  # the commit, its tree and the file


async def test_missing_branch_is_reported(repository: HttpRepository, tmp_path: Path) -> None:
    await asyncio.to_thread(repository.git, "branch", "-m", "other")
    await asyncio.to_thread(repository.git, "update-server-info")
    with pytest.raises(InvalidArgument, match="ref 'main' not found"):
        await repository.fetch(tmp_path)
