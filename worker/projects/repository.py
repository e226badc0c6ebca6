"""From a branch of a git repository to the project that its compose file describes."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.gitsource import GitSource, isolated_git_environment, uses_ssh
from common.repository import FetchProjectRequest, FetchProjectResponse
from worker.build.gitclone import auth_token_env, fetch_repository, resolve_remote_commit
from worker.distribution.credentials import CONFIG_HEADER
from worker.node.node import Engine
from worker.projects.file import load_compose_file
from worker.projects.images import pin_deployment_images


async def fetch_deployment(engine: Engine, wanted: FetchProjectRequest) -> FetchProjectResponse:
    """Raises InvalidArgument, Unsupported."""
    async with engine.builder.workspace() as folder:
        found = await fetch_project(wanted, folder)
    if found.deployment is None:
        return found
    return replace(
        found,
        deployment=await pin_deployment_images(
            engine, found.deployment, {CONFIG_HEADER: wanted.accounts}, wanted.cluster
        ),
    )


async def fetch_project(wanted: FetchProjectRequest, folder: Path) -> FetchProjectResponse:
    """The same without the images' digests. `folder` is an empty one."""
    follow = wanted.follow
    source = GitSource(follow.url, f"refs/heads/{follow.branch}" if follow.branch else "", submodules=False)
    hosts = folder / "hosts"
    hosts.write_text(wanted.hosts)
    with _git_environment(source, wanted.key, hosts) as environment:
        if (commit := await resolve_remote_commit(source, folder, environment)) == wanted.known:
            return FetchProjectResponse(commit=commit, hosts=hosts.read_text())
        place = await fetch_repository(source, folder, environment)
    commit = (place / ".git" / "HEAD").read_text().strip()  # there may be a newer one by now
    return FetchProjectResponse(
        commit=commit, deployment=await load_compose_file(place, follow.path, wanted.stack), hosts=hosts.read_text()
    )


@contextmanager
def _git_environment(source: GitSource, key: bytes, hosts: Path) -> Iterator[Mapping[str, str]]:
    """The environment in which git may fetch the source. An SSH key is a file in memory, without a name."""
    if not uses_ssh(source):
        yield isolated_git_environment() | (auth_token_env(source, key) if key else {})
        return
    if not key:
        raise InvalidArgument(f"{source.url} needs an SSH key: keep one in a secret of the cluster, and name that")
    file = os.memfd_create("key")
    try:
        os.fchmod(file, 0o600)
        os.write(file, key.strip() + b"\n")
        options = (
            *("BatchMode=yes", "IdentitiesOnly=yes", f"IdentityFile=/proc/{os.getpid()}/fd/{file}"),
            *("StrictHostKeyChecking=accept-new", f"UserKnownHostsFile={hosts}", "LogLevel=ERROR"),
        )
        ssh = shlex.join(["ssh", "-F", "/dev/null", *(word for option in options for word in ("-o", option))])
        yield isolated_git_environment() | {"GIT_SSH_COMMAND": ssh, "GIT_ALLOW_PROTOCOL": "ssh"}
    except InvalidArgument as error:
        if "Host key verification failed" not in error.message:
            raise
        raise InvalidArgument(
            f"the host of {source.url} shows another SSH key than at first: if that is right, run `shoal stack follow` again"
        ) from None
    finally:
        os.close(file)
