"""Tests that Git contexts and their submodules are fetched without the daemon's own credentials."""

import asyncio
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from common.errors import InvalidArgument, Unsupported
from common.fs.gitsource import GitSource, git_fetch_commands, user_git_environment
from tests.harness.machine import run
from tests.harness.ports import free_port
from tests.harness.wait import until
from worker.builder.base import StaticBuildClient
from worker.builder.gitclone import clone_git_source

# A fake ssh that, like a real server, requires a key or an SSH agent.
FAKE_SSH = """#!/bin/sh
[ -e "$HOME/.ssh/id" ] || [ -S "$SSH_AUTH_SOCK" ] || { echo denied >&2; exit 255; }
for last; do :; done
exec sh -c "$last"
"""


def _is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def _create_repository(directory: Path, *submodule: str, object_format: str = "sha1") -> None:
    git = ("git", "-C", str(directory), "-c", "user.name=n", "-c", "user.email=e@x", "-c", "protocol.file.allow=always")
    directory.mkdir()
    run(*git, "init", "-q", f"--object-format={object_format}")
    if submodule:
        run(*git, "submodule", "-q", "add", submodule[0], "sub")
        run(*git, "config", "-f", ".gitmodules", "submodule.sub.url", submodule[1])
    (directory / "file").write_text("x")
    run(*git, "add", "-A")
    run(*git, "commit", "-qm", "one")


@pytest.fixture
def url(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Serve a repository whose submodule requires root's SSH key, and yield its URL."""
    for path, text in (("bin/ssh", FAKE_SSH), ("home/.ssh/id", "the key")):
        (tmp_path / path).parent.mkdir(parents=True)
        (tmp_path / path).write_text(text)
        (tmp_path / path).chmod(0o700)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:/usr/bin:/bin")
    _create_repository(tmp_path / "private")
    _create_repository(tmp_path / "public", str(tmp_path / "private"), f"ssh://127.0.0.1{tmp_path}/private")
    _create_repository(tmp_path / "modern", object_format="sha256")
    port = free_port()
    daemon_args = ("--export-all", "--reuseaddr", "--listen=127.0.0.1", f"--port={port}", f"--base-path={tmp_path}")
    with subprocess.Popen(["git", "daemon", *daemon_args], start_new_session=True, stderr=subprocess.DEVNULL) as server:
        until(lambda: _is_listening(port), "the git daemon to listen")
        yield f"git://127.0.0.1:{port}/public"
        server.terminate()


async def test_submodule_fetch_cannot_use_host_ssh_key(url: str, tmp_path: Path) -> None:
    user_clone = tmp_path / "own"
    user_clone.mkdir()
    for command in git_fetch_commands(GitSource(url), user_clone, "", full_history=True):
        run("env", *(f"{name}={value}" for name, value in user_git_environment().items()), *command)
    assert (user_clone / "sub" / "file").read_text() == "x", "the user's own SSH key can fetch the submodule"
    daemon_clone = tmp_path / "others"
    daemon_clone.mkdir()
    with pytest.raises(InvalidArgument, match="transport 'ssh' not allowed"):
        await clone_git_source(GitSource(url), daemon_clone)


class ClientWithAgent(StaticBuildClient):
    """Simulates a build client that forwards an SSH agent."""

    async def has_ssh_agent(self, id: str) -> bool:
        return id == "default"


@pytest.mark.needs("root")
async def test_submodule_fetch_uses_forwarded_ssh_agent(url: str, tmp_path: Path) -> None:
    (tmp_path / "given").mkdir()
    checkout = await clone_git_source(GitSource(url), tmp_path / "given", ClientWithAgent())
    assert (checkout / "sub" / "file").read_text() == "x"


async def test_clone_supports_sha256_repositories(url: str, tmp_path: Path) -> None:
    """An abbreviated hash requires fetching the full history, because a server cannot resolve it."""
    commit = run("git", "-C", str(tmp_path / "modern"), "rev-parse", "HEAD").strip()
    for reference in ("", commit, commit[:12]):
        destination = tmp_path / f"into{len(reference)}"
        destination.mkdir()
        checkout = await clone_git_source(
            GitSource(url.replace("public", "modern"), reference, checksum=commit), destination
        )
        assert (checkout / "file").read_text() == "x"


def _exposed_text(directory: Path) -> str:
    """Return the command lines of the Git processes, which other users can see, and the Git config files under `directory`."""
    processes = [line for line in run("ps", "-eo", "args").splitlines() if "r.git" in line]
    assert processes
    return "\n".join([*processes, *(path.read_text() for path in directory.rglob("config"))])


@pytest.mark.parametrize(
    ("userinfo", "secrets", "header"),
    [
        ("", {}, ""),
        ("", {"GIT_AUTH_TOKEN": b"hush\n"}, "basic eC1hY2Nlc3MtdG9rZW46aHVzaA=="),
        ("", {"GIT_AUTH_HEADER": b"Bearer hush", "GIT_AUTH_TOKEN.other.example": b"x"}, "Bearer hush"),
        ("", {"GIT_AUTH_TOKEN": b"x", "GIT_AUTH_HEADER.127.0.0.1": b"Bearer own"}, "Bearer own"),
        ("me:hu%40sh@", {}, "basic bWU6aHVAc2g="),
        ("hush@", {}, "basic aHVzaDo="),
        ("me:other@", {"GIT_AUTH_HEADER": b"Bearer hush"}, "Bearer hush"),
    ],
)
async def test_clone_authenticates_with_build_secret_or_url_credentials(
    tmp_path: Path, userinfo: str, secrets: dict[str, bytes], header: str
) -> None:
    """Credentials must not appear in Git's arguments or on disk."""
    auth_headers, exposed = set(), list[str]()

    async def record_request(request: web.Request) -> web.Response:
        auth_headers.add(request.headers.get("Authorization", ""))
        exposed.append(await asyncio.to_thread(_exposed_text, tmp_path))
        return web.Response(status=404)

    app = web.Application()
    app.router.add_get("/{path:.*}", record_request)
    async with TestServer(app) as server:
        url = str(server.make_url("/r.git")).replace("://", f"://{userinfo}")
        with pytest.raises(InvalidArgument, match="failed to fetch http"):
            await clone_git_source(GitSource(url), tmp_path, StaticBuildClient(secrets))
    assert auth_headers == {header}
    assert not [word for word in ("hush", "hu%40sh", "Bearer") for text in exposed if word in text]


@pytest.mark.parametrize("address", ["ssh://git@x.example/r", "git@x.example:r.git"])
async def test_ssh_url_is_rejected_without_an_agent(address: str, tmp_path: Path) -> None:
    with pytest.raises(Unsupported, match="no SSH key available for"):
        await clone_git_source(GitSource(address), tmp_path)
