"""Fetches a build context or an ADD source by running `git`, without using any of this host's keys."""

from __future__ import annotations

import asyncio
import os
import signal
from asyncio.subprocess import DEVNULL, PIPE
from base64 import b64encode
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from urllib.parse import unquote, urlsplit

from common.errors import InvalidArgument, Unsupported
from common.fs.gitsource import (
    GIT_MISSING,
    GitSource,
    git_context_directory,
    git_fetch_commands,
    isolated_git_environment,
    ls_remote_command,
    uses_ssh,
    verify_checkout_commit,
)
from common.host.oom import mark_expendable
from worker.builder.base import BuildClient, StaticBuildClient
from worker.builder.sshmount import serve_ssh_agent
from worker.images.layout import remove_tree

_COMMAND_TIMEOUT = 600  # seconds
_LIST_REFS_TIMEOUT = 60  # seconds for the server to list its refs
_SSH_AGENT_ID = "default"
_HTTP_SCHEMES = ("http", "https")
# Host keys are not verified because none are known here, so the network path to the repository must be trusted.
_SSH_COMMAND = (
    "ssh -F /dev/null -o IdentityFile=none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o BatchMode=yes"
)
ANONYMOUS_CLIENT = StaticBuildClient()


async def clone_git_source(source: GitSource, into: Path, client: BuildClient = ANONYMOUS_CLIENT) -> Path:
    """Clone into the empty directory `into` and return the source's subdirectory. Raises InvalidArgument, Unsupported."""
    source, credentials = _split_credentials(source)
    environment = isolated_git_environment() | await _auth_env(source, credentials, client)
    async with AsyncExitStack() as stack:
        if await client.has_ssh_agent(_SSH_AGENT_ID):
            await stack.enter_async_context(serve_ssh_agent(client, _SSH_AGENT_ID, into / "agent", (0, 0), 0o600))
            dir_fd = os.open(into, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
            stack.callback(os.close, dir_fd)
            socket = f"/proc/{os.getpid()}/fd/{dir_fd}/agent"  # socket paths are limited to 107 bytes
            environment |= {
                "SSH_AUTH_SOCK": socket,
                "GIT_SSH_COMMAND": _SSH_COMMAND,
                "GIT_ALLOW_PROTOCOL": "git:http:https:ssh",
            }
        elif uses_ssh(source):
            raise Unsupported(
                f"no SSH key available for {source.url}: forward your agent with `docker build --ssh default`, or "
                "use `shoal build`, which fetches the repository with your own keys"
            )
        checkout = await fetch_git_repository(source, into, environment)
    verify_checkout_commit(source, checkout)
    context_dir = git_context_directory(source, checkout)
    if not source.keep_git:
        await remove_tree(checkout / ".git")
    return context_dir


async def fetch_git_repository(source: GitSource, into: Path, environment: Mapping[str, str]) -> Path:
    """Check out the repository under `into` and return its directory. Raises InvalidArgument, Unsupported."""
    checkout = into / "part"
    checkout.mkdir()
    failure, refs = await _run_git(ls_remote_command(source, checkout), environment, _LIST_REFS_TIMEOUT)
    if not failure and await _run_all(git_fetch_commands(source, checkout, refs, full_history=False), environment):
        checkout = into / "whole"
        checkout.mkdir()
        failure = await _run_all(git_fetch_commands(source, checkout, refs, full_history=True), environment)
    if failure:
        raise InvalidArgument(f"failed to fetch {source.url}: {failure}")
    return checkout


async def update_git_checkout(source: GitSource, checkout: Path, environment: Mapping[str, str]) -> bool:
    """Move an unmodified checkout to the source's latest commit, without submodules. After a failure, it must be discarded."""
    settings = ("gc.autoDetach=false", "maintenance.autoDetach=false", "gc.pruneExpire=now", "gc.reflogExpire=now")
    git = ["git", "-C", str(checkout), *(word for setting in settings for word in ("-c", setting))]
    commands = [
        # By default, git advertises only refs to the server. The checkout has none, so it would receive every file again.
        [*git, "fetch", "-q", "--depth", "1", "--negotiation-tip=HEAD", source.url, source.reference or "HEAD"],
        # git would not rewrite the other files for new line endings
        [*git, "diff", "--quiet", "HEAD", "FETCH_HEAD", "--", "*.gitattributes"],
        [*git, "checkout", "-q", "--force", "--detach", "FETCH_HEAD"],
    ]
    return not await _run_all(commands, environment)


async def resolve_remote_commit(source: GitSource, directory: Path, environment: Mapping[str, str]) -> str:
    """Return the commit that the source's ref points to now. `directory` must be empty. Raises InvalidArgument, Unsupported."""
    reference = source.reference or "HEAD"
    failure, output = await _run_git(ls_remote_command(source, directory), environment, _LIST_REFS_TIMEOUT)
    if failure:
        raise InvalidArgument(f"failed to list the refs of {source.url}: {failure}")
    refs = [line.partition("\t") for line in output.splitlines()]
    commit = next((commit for commit, _, name in refs if name == reference), "")
    if not commit:
        raise InvalidArgument(
            f"ref {reference.removeprefix('refs/heads/')!r} not found in {source.url}", field="Branch"
        )
    return commit


async def read_head_commit(checkout: Path) -> tuple[str, str, str]:
    """Return the hash, the subject and the author's name of the commit that is checked out. Raises InvalidArgument."""
    command = ["git", "-C", str(checkout), "log", "-1", "--format=%H %s%n%an"]
    failure, output = await _run_git(command, isolated_git_environment())
    if failure:
        raise InvalidArgument(f"failed to read the fetched commit: {failure}")
    summary, _, author = output.partition("\n")
    commit, _, subject = summary.strip().partition(" ")
    return commit, subject, author.strip()


def _split_credentials(source: GitSource) -> tuple[GitSource, str]:
    """Split name:password off the source's URL, because any local user can read git's arguments."""
    url = urlsplit(source.url)
    if url.scheme not in _HTTP_SCHEMES or url.username is None:
        return source, ""
    bare = url._replace(netloc=url.netloc.rpartition("@")[2]).geturl()
    return source._replace(url=bare), f"{unquote(url.username)}:{unquote(url.password or '')}"


async def _auth_env(source: GitSource, credentials: str, client: BuildClient) -> dict[str, str]:
    """Return the git environment that authenticates to the repository's host only.
    The build secrets GIT_AUTH_TOKEN and GIT_AUTH_HEADER take precedence over `credentials`.
    """
    url = urlsplit(source.url)
    if url.scheme not in _HTTP_SCHEMES:
        return {}
    header = await _header_from_secrets(url.hostname or "", client) or (
        credentials and _basic_auth(credentials.encode())
    )
    return git_auth_header_env(source, header) if header else {}


def git_auth_header_env(source: GitSource, header: str) -> dict[str, str]:
    """Return the git environment that sends an Authorization header to the repository's host only."""
    url = urlsplit(source.url)
    key = f"http.{url.scheme}://{url.netloc}/.extraheader"
    return {"GIT_CONFIG_COUNT": "1", "GIT_CONFIG_KEY_0": key, "GIT_CONFIG_VALUE_0": f"Authorization: {header}"}


def git_auth_token_env(source: GitSource, token: bytes) -> dict[str, str]:
    """Return the git environment for a token. `token` may be "USER:TOKEN", since some hosts require a specific user."""
    secret = token.strip()
    return git_auth_header_env(source, _basic_auth(secret if b":" in secret else b"x-access-token:" + secret))


async def _header_from_secrets(host: str, client: BuildClient) -> str:
    for name in (f"{{}}.{host}", "{}"):
        if token := await client.get_secret(name.format("GIT_AUTH_TOKEN")):
            return _basic_auth(b"x-access-token:" + token.strip())
        if header := await client.get_secret(name.format("GIT_AUTH_HEADER")):
            return header.decode("utf-8", "replace").strip()
    return ""


def _basic_auth(credentials: bytes) -> str:
    return f"basic {b64encode(credentials).decode()}"


async def _run_all(commands: list[list[str]], environment: Mapping[str, str]) -> str:
    """Run the commands in order and return the error of the first that fails, or ""."""
    for command in commands:
        failure, _ = await _run_git(command, environment)
        if failure:
            return failure
    return ""


async def _run_git(
    command: list[str], environment: Mapping[str, str], timeout: float = _COMMAND_TIMEOUT
) -> tuple[str, str]:
    """Return the command's error message ("" on success) and its stdout."""
    try:
        process = await asyncio.create_subprocess_exec(
            *command, stdin=DEVNULL, stdout=PIPE, stderr=PIPE, env=environment, process_group=0
        )
    except FileNotFoundError:
        raise Unsupported(GIT_MISSING) from None
    mark_expendable(process.pid)
    try:
        async with asyncio.timeout(timeout):
            stdout, stderr = await process.communicate()
    except TimeoutError:
        return f"git timed out after {timeout} seconds", ""
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # its helpers would keep the pipes open
            await process.wait()
    failure = stderr.decode(errors="replace").strip() or f"git exited with code {process.returncode}"
    return failure if process.returncode else "", stdout.decode(errors="replace")
