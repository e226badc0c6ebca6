"""Polls and checks out the branch that a stack follows. The functions raise InvalidArgument or Unsupported."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.fs.gitsource import GitSource, isolated_git_environment, uses_ssh
from common.model import GitOpsSource
from common.model.stack import RevisionSource
from common.protocol.gitops_api import CHANGED_HOST_KEY_ADVICE, PollRepositoryRequest, PollRepositoryResponse
from common.text.commits import MAX_AUTHOR_LENGTH, MAX_SUBJECT_LENGTH
from worker.builder.gitclone import (
    fetch_git_repository,
    git_auth_token_env,
    is_access_denied,
    is_public_repository,
    read_head_commit,
    resolve_remote_commit,
    update_git_checkout,
)
from worker.images.layout import remove_tree_for_reuse


class Checkout(NamedTuple):
    directory: Path
    source: RevisionSource
    author: str


async def poll_repository(request: PollRepositoryRequest, directory: Path) -> PollRepositoryResponse:
    source = _branch_source(request.follow)
    request = await _without_unneeded_login(request, directory)
    hosts = _write_known_hosts(request, directory)
    with _explaining_denied_access(request), _git_environment(source, request, hosts) as environment:
        commit = await resolve_remote_commit(source, directory, environment)
    return PollRepositoryResponse(commit=commit, known_hosts=hosts.read_text())


async def check_out_repository(request: PollRepositoryRequest, directory: Path, commit: str = "") -> Checkout:
    """Check out `commit`, by default the latest one, in `directory`, which is empty or holds the result of an earlier call."""
    checkout = directory / "checkout"
    source = _branch_source(request.follow)
    source = source._replace(reference=commit or source.reference)
    request = await _without_unneeded_login(request, directory)
    with (
        _explaining_denied_access(request),
        _git_environment(source, request, _write_known_hosts(request, directory)) as environment,
    ):
        if checkout.exists() and not await update_git_checkout(source, checkout, environment):
            await remove_tree_for_reuse(checkout)
        if not checkout.exists():
            scratch = directory / "fetch"
            scratch.mkdir()
            fetched = await fetch_git_repository(source, scratch, environment)
            fetched.rename(checkout)
            await remove_tree_for_reuse(scratch)
    commit, subject, author = await read_head_commit(checkout)
    head = RevisionSource(commit=commit, subject=subject[:MAX_SUBJECT_LENGTH])
    return Checkout(checkout, head, author[:MAX_AUTHOR_LENGTH])


def _branch_source(follow: GitOpsSource) -> GitSource:
    return GitSource(follow.url, f"refs/heads/{follow.branch}" if follow.branch else "", submodules=False)


async def _without_unneeded_login(request: PollRepositoryRequest, directory: Path) -> PollRepositoryRequest:
    """The URL of a public repository can have a user name too, which the server would reject without a password."""
    if request.login and not request.key and await is_public_repository(_branch_source(request.follow), directory):
        return replace(request, login="")
    return request


def _write_known_hosts(request: PollRepositoryRequest, directory: Path) -> Path:
    hosts = directory / "hosts"
    hosts.write_text(request.known_hosts)
    return hosts


@contextmanager
def _explaining_denied_access(request: PollRepositoryRequest) -> Iterator[None]:
    try:
        yield
    except InvalidArgument as error:
        if not is_access_denied(error.message):
            raise
        url = request.follow.url
        if secret := request.follow.secret:
            raise InvalidArgument(
                f"{url} rejected the credentials in secret {secret}, which may have expired: "
                f"replace them with `shoal secret rm {secret}` and `shoal secret create {secret} FILE`",
                field="Key",
            ) from None
        if request.key:
            message = f"{url} rejected the credentials: check that they are current and can read the repository"
            raise InvalidArgument(message, field="Key") from None
        raise InvalidArgument(
            f"{url} requires credentials, or does not exist: store a token with `shoal secret create`, "
            "and name it with `shoal stack follow --secret`",
            field="Key",
        ) from None


@contextmanager
def _git_environment(source: GitSource, request: PollRepositoryRequest, hosts: Path) -> Iterator[Mapping[str, str]]:
    """Yield the environment in which git can authenticate to the source. An SSH key is kept in a memfd, never on disk."""
    key = request.key
    if not uses_ssh(source):
        has_credentials = key or request.login
        yield isolated_git_environment() | (git_auth_token_env(source, key, request.login) if has_credentials else {})
        return
    if not key:
        raise InvalidArgument(
            f"{source.url} requires an SSH key: store one in a cluster secret and specify that secret", field="Key"
        )
    fd = os.memfd_create("key")
    try:
        os.fchmod(fd, 0o600)
        os.write(fd, key.strip() + b"\n")
        options = (
            *("BatchMode=yes", "IdentitiesOnly=yes", f"IdentityFile=/proc/{os.getpid()}/fd/{fd}"),
            *("StrictHostKeyChecking=accept-new", f"UserKnownHostsFile={hosts}", "LogLevel=ERROR"),
        )
        ssh = shlex.join(["ssh", "-F", "/dev/null", *(word for option in options for word in ("-o", option))])
        yield isolated_git_environment() | {"GIT_SSH_COMMAND": ssh, "GIT_ALLOW_PROTOCOL": "ssh"}
    except InvalidArgument as error:
        if "Host key verification failed" not in error.message:
            raise
        raise InvalidArgument(f"the SSH host key of {source.url} has changed: {CHANGED_HOST_KEY_ADVICE}") from None
    finally:
        os.close(fd)
