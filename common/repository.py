"""What a manager asks its node's daemon for: the compose project in a git repository (POST /shoal/v1/repository)."""

from __future__ import annotations

from common.model import Deployment, GitOpsSource
from common.model.base import Spec

REPOSITORY_PATH = "/shoal/v1/repository"


class FetchProjectRequest(Spec, frozen=True, kw_only=True):
    """`key`: what opens the repository, a token or an SSH key. `known`: the commit of which nothing has to be told; `hosts`: the keys
    by which the repository's host is known, as SSH's known_hosts has them. `accounts`: for registries of the project's images, as
    builds bring them (X-Registry-Config); `cluster`: those of the cluster, by registry (X-Registry-Auth)."""

    stack: str
    follow: GitOpsSource
    key: bytes = b""
    known: str = ""
    hosts: str = ""
    accounts: str = ""
    cluster: dict[str, str] = {}


class FetchProjectResponse(Spec, frozen=True, kw_only=True):
    """`deployment` is None where the branch is still at the commit that was known."""

    commit: str
    deployment: Deployment | None = None
    hosts: str = ""
