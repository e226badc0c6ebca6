"""Fetches a branch of a git repository and loads the project that its compose file describes."""

from __future__ import annotations

import os
import shlex
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.fs.gitsource import GitSource, isolated_git_environment, uses_ssh
from common.model import Deployment
from common.protocol.gitops_api import FetchGitProjectRequest, FetchGitProjectResponse
from worker.api.projects.cluster_images import ClusterImageLookup
from worker.api.projects.compose_file import load_compose_file_with_paths
from worker.api.projects.files import ProjectFileStore
from worker.api.projects.images import pin_deployment_images
from worker.api.projects.repository_files import send_checkout_paths
from worker.builder.builder import LocalImageBuilder
from worker.builder.gitclone import fetch_git_repository, git_auth_token_env, resolve_remote_commit
from worker.images.distribution.credentials import CONFIG_HEADER
from worker.images.distribution.distribution import RegistryOperations

ProjectLoader = Callable[[Path, str, str], Awaitable[Deployment]]  # takes the checkout, the compose file and the stack


async def fetch_git_deployment(
    distribution: RegistryOperations,
    builder: LocalImageBuilder,
    request: FetchGitProjectRequest,
    lookup: ClusterImageLookup,
    files: ProjectFileStore,
) -> FetchGitProjectResponse:
    """Fetch the project, send the paths that it mounts, and pin its images. Raises InvalidArgument, Unsupported."""
    async with builder.workspace() as directory:
        response = await checkout_git_project(request, directory, partial(_load_checkout, files, request.variables))
    if response.deployment is None:
        return response
    return replace(
        response,
        deployment=await pin_deployment_images(
            distribution, response.deployment, {CONFIG_HEADER: request.credentials}, request.cluster_credentials, lookup
        ),
    )


async def _load_checkout(
    files: ProjectFileStore, stored: Mapping[str, str], checkout: Path, path: str, stack: str
) -> Deployment:
    deployment, paths = await load_compose_file_with_paths(checkout, path, stack, stored)
    return await send_checkout_paths(files, stack, checkout, deployment, paths)


async def checkout_git_project(
    request: FetchGitProjectRequest, directory: Path, load: ProjectLoader
) -> FetchGitProjectResponse:
    """Fetch the project into the empty `directory`, without pinning images. The result has no deployment if the commit is unchanged."""
    follow = request.follow
    source = GitSource(follow.url, f"refs/heads/{follow.branch}" if follow.branch else "", submodules=False)
    hosts = directory / "hosts"
    hosts.write_text(request.known_hosts)
    with _git_environment(source, request.key, hosts) as environment:
        if (commit := await resolve_remote_commit(source, directory, environment)) == request.known_commit:
            return FetchGitProjectResponse(commit=commit, known_hosts=hosts.read_text())
        checkout = await fetch_git_repository(source, directory, environment)
    commit = (checkout / ".git" / "HEAD").read_text().strip()  # the branch may have advanced since the check
    return FetchGitProjectResponse(
        commit=commit,
        deployment=await load(checkout, follow.path, request.stack),
        known_hosts=hosts.read_text(),
    )


@contextmanager
def _git_environment(source: GitSource, key: bytes, hosts: Path) -> Iterator[Mapping[str, str]]:
    """Yield the environment in which git can authenticate to the source. An SSH key is kept in a memfd, never on disk."""
    if not uses_ssh(source):
        yield isolated_git_environment() | (git_auth_token_env(source, key) if key else {})
        return
    if not key:
        raise InvalidArgument(
            f"{source.url} requires an SSH key: store one in a cluster secret and specify that secret"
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
        raise InvalidArgument(
            f"the SSH host key of {source.url} has changed: if this is expected, run `shoal stack follow` again"
        ) from None
    finally:
        os.close(fd)
