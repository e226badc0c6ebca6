"""Fetches a build context or an ADD source by running `git`, without using any of this host's keys."""

from __future__ import annotations

import asyncio
import os
import re
import signal
from asyncio.subprocess import DEVNULL, PIPE
from base64 import b64encode
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from common.errors import InvalidArgument, Unsupported
from common.fs.gitsource import (
    GIT_MISSING,
    GitLogin,
    GitSource,
    git_context_directory,
    git_fetch_commands,
    isolated_git_environment,
    ls_remote_command,
    split_git_login,
    uses_ssh,
    verify_checkout_commit,
)
from common.host.oom import mark_expendable
from worker.builder.base import BuildClient, StaticBuildClient
from worker.builder.git_redirects import (
    TRACE_HEADERS,
    git_auth_header_env,
    has_auth_header,
    is_redirect_error,
    list_server_origins,
    read_redirect_target,
)
from worker.builder.sshmount import serve_ssh_agent
from worker.images.layout import remove_tree

_COMMAND_TIMEOUT = 600  # seconds
_LIST_REFS_TIMEOUT = 60  # seconds for the server to list its refs
_MAX_REDIRECTS = 10
_SSH_AGENT_ID = "default"
_DEFAULT_TOKEN_USER = "x-access-token"
_HTTP_SCHEMES = ("http", "https")
# Host keys are not verified because none are known here, so the network path to the repository must be trusted.
_SSH_COMMAND = (
    "ssh -F /dev/null -o IdentityFile=none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o BatchMode=yes"
)
# git exits with 128 for every error.
_ACCESS_DENIED = re.compile(
    r"could not read Username|Authentication failed|returned error: 40[13]|Permission denied \("
)
ANONYMOUS_CLIENT = StaticBuildClient()


class _Remote(NamedTuple):
    """Holds a repository's URL after redirects, and the output or the error of ls-remote."""

    url: str
    refs: str = ""
    failure: str = ""


async def clone_git_source(source: GitSource, into: Path, client: BuildClient = ANONYMOUS_CLIENT) -> Path:
    """Clone into the empty directory `into` and return the source's subdirectory. Raises InvalidArgument, Unsupported."""
    login = split_git_login(source.url)
    source = source._replace(url=login.url)
    environment = isolated_git_environment() | await _auth_env(login, into, client)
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
    remote = await _list_refs(source, checkout, environment)
    failure = remote.failure
    if not failure and await _fetch(source, remote, checkout, environment, full_history=False):
        checkout = into / "whole"
        checkout.mkdir()
        failure = await _fetch(source, remote, checkout, environment, full_history=True)
    if failure:
        raise InvalidArgument(f"failed to fetch {source.url}: {failure}")
    return checkout


async def update_git_checkout(source: GitSource, checkout: Path, environment: Mapping[str, str]) -> bool:
    """Move an unmodified checkout to the source's latest commit, without submodules. After a failure, it must be discarded."""
    if has_auth_header(environment):
        remote = await _list_refs(source, checkout, environment)
        source = source._replace(url=remote.url)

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
    remote = await _list_refs(source, directory, environment)
    if remote.failure:
        raise InvalidArgument(f"failed to list the refs of {source.url}: {remote.failure}")
    refs = [line.partition("\t") for line in remote.refs.splitlines()]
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


async def _list_refs(source: GitSource, directory: Path, environment: Mapping[str, str]) -> _Remote:
    """Run ls-remote, and follow the redirects that git must not follow itself (see git_redirects.py)."""
    url = source.url
    for _ in range(_MAX_REDIRECTS):
        command = ls_remote_command(source._replace(url=url), directory)
        failure, refs = await _run_git(command, environment, _LIST_REFS_TIMEOUT)
        if not is_redirect_error(failure):
            break
        trace, _ = await _run_git(command, {**environment, **TRACE_HEADERS}, _LIST_REFS_TIMEOUT)
        url = read_redirect_target(url, trace)
        if not url:
            return _Remote(
                source.url, failure="it redirects to a page that is not a repository: check the URL and the token"
            )
    else:
        return _Remote(source.url, failure="it redirects too many times: check the URL")

    if failure and url != source.url and not url.startswith(list_server_origins(source.url)):
        failure = (
            f"it redirects to {url}, which cannot be read without the token: a token is never sent to "
            "another server, so specify that URL and its token if you trust it"
        )
    return _Remote(url, refs, failure)


async def _fetch(
    source: GitSource, remote: _Remote, checkout: Path, environment: Mapping[str, str], *, full_history: bool
) -> str:
    """Fill the empty `checkout`, and return the error or ""."""
    if not has_auth_header(environment):
        return await _run_all(git_fetch_commands(source, checkout, remote.refs, full_history=full_history), environment)

    located = source._replace(url=remote.url, submodules=False)
    commands = git_fetch_commands(located, checkout, remote.refs, full_history=full_history)
    # The URLs of submodules can be relative to the original one.
    commands.append(["git", "-C", str(checkout), "remote", "set-url", "origin", source.url])
    failure = await _run_all(commands, environment)
    if failure or not source.submodules:
        return failure
    return await _fetch_submodules(checkout, environment)


async def _fetch_submodules(checkout: Path, environment: Mapping[str, str]) -> str:
    """Fetch one level of submodules at a time, because each can redirect. Return the error or ""."""
    git = ["git", "-C", str(checkout)]
    submodule = [*git, "submodule", "-q"]
    if failure := await _run_all([[*submodule, "init"]], environment):
        return failure

    commands = []
    _, entries = await _run_git(
        [*git, "config", "-z", "--get-regexp", r"^submodule\..*\.url$", "^https?://"], environment
    )
    for entry in entries.split("\0")[:-1]:
        key, _, url = entry.partition("\n")
        remote = await _list_refs(GitSource(url), checkout, environment)
        commands.append([*git, "config", key, remote.url])
    commands.append([*submodule, "update", "--depth", "1"])
    commands.append([*submodule, "sync"])  # restores the original URLs
    if failure := await _run_all(commands, environment):
        return failure

    failure, paths = await _run_git([*submodule, "foreach", r'printf "%s\0" "$sm_path"'], environment)
    if "\N{REPLACEMENT CHARACTER}" in paths:  # the decoded path could name a link that leaves the checkout
        return "the path of a submodule is not valid UTF-8"
    for path in paths.split("\0")[:-1]:
        failure = failure or await _fetch_submodules(checkout / path, environment)
    return failure


async def _auth_env(login: GitLogin, directory: Path, client: BuildClient) -> dict[str, str]:
    """Return the git environment that authenticates to the repository's host only.

    The build secrets GIT_AUTH_TOKEN and GIT_AUTH_HEADER take precedence over the URL's password.
    """
    url = urlsplit(login.url)
    if url.scheme not in _HTTP_SCHEMES:
        return {}
    token_user = "" if login.password else login.name
    if header := await _header_from_secrets(url.hostname or "", token_user, client):
        return git_auth_header_env(login.url, header)
    if not (login.name or login.password):
        return {}

    source = GitSource(login.url)
    environment = git_auth_token_env(source, f"{login.name}:{login.password}".encode())
    if login.password:
        return environment

    # The URL of a public repository can have a name too, which the server rejects without a password.
    remote = await _list_refs(source, directory, isolated_git_environment() | environment)
    if is_access_denied(remote.failure) and await is_public_repository(source, directory):
        return {}
    return environment


def is_access_denied(failure: str) -> bool:
    return _ACCESS_DENIED.search(failure) is not None


async def is_public_repository(source: GitSource, directory: Path) -> bool:
    remote = await _list_refs(source, directory, isolated_git_environment())
    return not remote.failure


def git_auth_token_env(source: GitSource, token: bytes, user: str = "") -> dict[str, str]:
    """Return the git environment for a token. `token` may be "USER:TOKEN", which overrides the URL's `user`."""
    secret = token.strip()
    header = _basic_auth(secret) if b":" in secret else _token_auth(user, secret)
    return git_auth_header_env(source.url, header)


async def _header_from_secrets(host: str, user: str, client: BuildClient) -> str:
    for name in (f"{{}}.{host}", "{}"):
        if token := await client.get_secret(name.format("GIT_AUTH_TOKEN")):
            return _token_auth(user, token.strip())
        if header := await client.get_secret(name.format("GIT_AUTH_HEADER")):
            return header.decode("utf-8", "replace").strip()
    return ""


def _token_auth(user: str, token: bytes) -> str:
    return _basic_auth(f"{user or _DEFAULT_TOKEN_USER}:".encode() + token)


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
