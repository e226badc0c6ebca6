"""Defines the request with which a manager has its local daemon load a compose project from git (POST /shoal/v1/repository)."""

from __future__ import annotations

import msgspec

from common.model import Deployment, GitOpsSource
from common.model.base import Spec

REPOSITORY_PATH = "/shoal/v1/repository"


class FetchGitProjectRequest(Spec, frozen=True, kw_only=True):
    """Requests the project in a repository.

    - `key`: the repository's token or SSH key. `known_hosts`: its SSH host keys.
    - `known_commit`: a commit for which no deployment needs to be returned.
    - `credentials`: registry credentials for the project's images (X-Registry-Config).
    - `cluster_credentials`: the cluster's registry credentials, by registry (X-Registry-Auth).
    - `variables`: the stack's stored variables.
    """

    stack: str
    follow: GitOpsSource
    key: bytes = b""
    known_commit: str = msgspec.field(name="Known", default="")
    known_hosts: str = msgspec.field(name="Hosts", default="")
    credentials: str = msgspec.field(name="Accounts", default="")
    cluster_credentials: dict[str, str] = msgspec.field(name="Cluster", default_factory=dict)
    variables: dict[str, str] = {}


class FetchGitProjectResponse(Spec, frozen=True, kw_only=True):
    """Holds the fetched commit. `deployment` is None if the branch is still at the known commit."""

    commit: str
    deployment: Deployment | None = None
    known_hosts: str = msgspec.field(name="Hosts", default="")
