"""A build context or an ADD's source fetched from a git repository, by the command `git`, with no keys of this machine."""

from __future__ import annotations

import asyncio
import os
from asyncio.subprocess import DEVNULL, PIPE
from base64 import b64encode
from collections.abc import Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from urllib.parse import unquote, urlsplit

from common.errors import InvalidArgument, Unsupported
from common.gitsource import (
    GIT_MISSING,
    GitSource,
    check_commit,
    context_directory,
    fetch_commands,
    isolated_git_environment,
    ls_remote_command,
    uses_ssh,
)
from worker.build.base import BuildClient, StaticBuildClient
from worker.build.sshmount import serve_ssh_agent
from worker.images.layout import remove_tree

_COMMAND_TIMEOUT = 600  # seconds of one command
_LIST_REFS_TIMEOUT = 60  # seconds in which a server has to say where its branches are
_SSH_AGENT_ID = "default"
_HTTP_SCHEMES = ("http", "https")
# A host's key cannot be known here: whoever names the repository trusts the way to it.
_SSH_COMMAND = (
    "ssh -F /dev/null -o IdentityFile=none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o BatchMode=yes"
)
ANONYMOUS_CLIENT = StaticBuildClient()


async def clone_source(source: GitSource, into: Path, client: BuildClient = ANONYMOUS_CLIENT) -> Path:
    """The source's folder below the empty folder `into`, by the keys that `client` gives. Raises InvalidArgument, Unsupported."""
    source, account = _split_credentials(source)
    environment = isolated_git_environment() | await _auth_env(source, account, client)
    async with AsyncExitStack() as stack:
        if await client.has_ssh_agent(_SSH_AGENT_ID):
            await stack.enter_async_context(serve_ssh_agent(client, _SSH_AGENT_ID, into / "agent", (0, 0), 0o600))
            folder = os.open(into, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
            stack.callback(os.close, folder)
            socket = f"/proc/{os.getpid()}/fd/{folder}/agent"  # a socket's path has at most 107 bytes
            environment |= {
                "SSH_AUTH_SOCK": socket,
                "GIT_SSH_COMMAND": _SSH_COMMAND,
                "GIT_ALLOW_PROTOCOL": "git:http:https:ssh",
            }
        elif uses_ssh(source):
            raise Unsupported(
                f"the daemon has no key for {source.url}: give it your agent by `docker build --ssh default`, or build by `shoal build`, "
                "which fetches the repository with your own keys"
            )
        place = await fetch_repository(source, into, environment)
    check_commit(source, place)
    found = context_directory(source, place)
    if not source.keep_git:
        await remove_tree(place / ".git")
    return found


async def fetch_repository(source: GitSource, into: Path, environment: Mapping[str, str]) -> Path:
    """The folder with the repository's files, below `into`. Raises InvalidArgument, Unsupported."""
    place = into / "part"
    place.mkdir()
    failure, listed = await _run_git(ls_remote_command(source, place), environment, _LIST_REFS_TIMEOUT)
    if not failure and await _run_all(fetch_commands(source, place, listed, whole=False), environment):
        place = into / "whole"
        place.mkdir()
        failure = await _run_all(fetch_commands(source, place, listed, whole=True), environment)
    if failure:
        raise InvalidArgument(f"fetching {source.url} failed: {failure}")
    return place


async def resolve_remote_commit(source: GitSource, folder: Path, environment: Mapping[str, str]) -> str:
    """The commit that the source's reference means now. `folder` is an empty one. Raises InvalidArgument, Unsupported."""
    reference = source.reference or "HEAD"
    failure, said = await _run_git(ls_remote_command(source, folder), environment, _LIST_REFS_TIMEOUT)
    if failure:
        raise InvalidArgument(f"asking {source.url} failed: {failure}")
    found = [line.partition("\t") for line in said.splitlines()]
    commit = next((commit for commit, _, name in found if name == reference), "")
    if not commit:
        raise InvalidArgument(f"{source.url} has no {reference.removeprefix('refs/heads/')!r}")
    return commit


def _split_credentials(source: GitSource) -> tuple[GitSource, str]:
    """The source without the account (name:password) in its address: all users may read the arguments of git."""
    url = urlsplit(source.url)
    if url.scheme not in _HTTP_SCHEMES or url.username is None:
        return source, ""
    bare = url._replace(netloc=url.netloc.rpartition("@")[2]).geturl()
    return source._replace(url=bare), f"{unquote(url.username)}:{unquote(url.password or '')}"


async def _auth_env(source: GitSource, account: str, client: BuildClient) -> dict[str, str]:
    """Git's settings with the secret GIT_AUTH_TOKEN or GIT_AUTH_HEADER of the build, else the account, for the repository's host alone."""
    url = urlsplit(source.url)
    if url.scheme not in _HTTP_SCHEMES:
        return {}
    header = await _header_from_secrets(url.hostname or "", client) or (account and _basic_auth(account.encode()))
    return auth_header_env(source, header) if header else {}


def auth_header_env(source: GitSource, header: str) -> dict[str, str]:
    """Git's settings that show an Authorization to the repository's host alone."""
    url = urlsplit(source.url)
    key = f"http.{url.scheme}://{url.netloc}/.extraheader"
    return {"GIT_CONFIG_COUNT": "1", "GIT_CONFIG_KEY_0": key, "GIT_CONFIG_VALUE_0": f"Authorization: {header}"}


def auth_token_env(source: GitSource, token: bytes) -> dict[str, str]:
    """`token` may have its user before it, "USER:TOKEN": not all hosts take any name."""
    account = token.strip()
    return auth_header_env(source, _basic_auth(account if b":" in account else b"x-access-token:" + account))


async def _header_from_secrets(host: str, client: BuildClient) -> str:
    for name in (f"{{}}.{host}", "{}"):
        if token := await client.get_secret(name.format("GIT_AUTH_TOKEN")):
            return _basic_auth(b"x-access-token:" + token.strip())
        if whole := await client.get_secret(name.format("GIT_AUTH_HEADER")):
            return whole.decode("utf-8", "replace").strip()
    return ""


def _basic_auth(account: bytes) -> str:
    return f"basic {b64encode(account).decode()}"


async def _run_all(commands: list[list[str]], environment: Mapping[str, str]) -> str:
    """What the first command that failed said; empty where all went well."""
    for command in commands:
        failure, _ = await _run_git(command, environment)
        if failure:
            return failure
    return ""


async def _run_git(
    command: list[str], environment: Mapping[str, str], limit: float = _COMMAND_TIMEOUT
) -> tuple[str, str]:
    """Why it failed, or "", and what it wrote."""
    try:
        process = await asyncio.create_subprocess_exec(
            *command, stdin=DEVNULL, stdout=PIPE, stderr=PIPE, env=environment
        )
    except FileNotFoundError:
        raise Unsupported(GIT_MISSING) from None
    try:
        async with asyncio.timeout(limit):
            wrote, said = await process.communicate()
    except TimeoutError:
        return f"git took longer than {limit} seconds", ""
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    failure = said.decode(errors="replace").strip() or f"git ended with exit code {process.returncode}"
    return failure if process.returncode else "", wrote.decode(errors="replace")
