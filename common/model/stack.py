"""Stacks: compose projects as the cluster keeps them, and what a client sends to deploy one."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from common.model.base import EPOCH, Object, Spec
from common.model.shared import Platform

MAX_REVISIONS = 10  # revisions of a stack
MAX_REVISIONS_SIZE = 4 << 20  # bytes that they take together; the present one may take more
Project = dict[
    str, dict[str, dict[str, Any]]
]  # section ("services", "networks", …) → name → what the normalized file says


class PinnedImage(Spec, frozen=True, kw_only=True):
    """What the name of a service's image meant when it was deployed."""

    digest: str = ""
    platforms: list[Platform] = []


class Deployment(Spec, frozen=True, kw_only=True):
    """The body of POST /shoal/v1/cluster/stacks/{name}.

    `images` and `accounts` (headers as X-Registry-Auth) are by service, `contents` by "secrets.NAME" and "configs.NAME"; `by` is who
    deploys, USER@HOST. `only`: the services to deploy; what they do not use stays as it is, and so do all others. `keep_networks`: one
    that is there stays as it is, too, where the project has other settings for it. `before`: the services as earlier releases read them
    from the same files, by which those are known whose files have not changed since. `inactive`: services that the files have, but that no
    profile wants now: those that are there stay as they are. `notes`: what the plan shall say of the files. `renew_volumes`: tasks that
    this deploy replaces leave their anonymous volumes behind, and have new ones. `volumes`: those of this stack that the asked node has.
    """

    project: Project = {}
    images: dict[str, PinnedImage] = {}
    contents: dict[str, bytes] = {}
    accounts: dict[str, str] = {}
    by: str = ""
    only: list[str] = []
    keep_networks: bool = False
    before: dict[str, dict[str, Any]] = {}
    inactive: list[str] = []
    notes: list[str] = []
    renew_volumes: bool = False
    volumes: list[str] = []


class Revision(Spec, frozen=True, kw_only=True):
    """One deploy. `contents` names what the stack keeps of its secrets and configs; `note` says where it came from, if not from a file."""

    number: int
    project: Project = {}
    images: dict[str, PinnedImage] = {}
    contents: dict[str, str] = {}
    by: str = ""
    at: datetime = EPOCH
    note: str = ""


class GitOpsSource(Spec, frozen=True, kw_only=True):
    """The git repository whose compose file at `path` a stack is to be like: at the tip of `branch`, or of the default one. `every`:
    nanoseconds between two looks; `secret`: the name of the cluster's secret that opens the repository, a token or an SSH key."""

    url: str = ""
    branch: str = ""
    path: str = "compose.yaml"
    every: int = 60 * 10**9
    secret: str = ""


class StackSpec(Spec, frozen=True, kw_only=True):
    name: str
    labels: dict[str, str] = {}


class Stack(Object, frozen=True, kw_only=True):
    """`revisions`: the last KEPT that have room, the present one last. `contents`: what their secrets and configs hold, sealed by the
    Vault. Of a stack with `follow`: the last `commit` that was deployed, why there is none newer (`trouble`, "" where all is well), and
    the keys by which the repository's host is known (`hosts`, over SSH). `accounts`: for registries of its images, sealed by the Vault."""

    spec: StackSpec
    revisions: list[Revision] = []
    contents: dict[str, bytes] = {}
    follow: GitOpsSource | None = None
    commit: str = ""
    trouble: str = ""
    hosts: str = ""
    accounts: bytes = b""

    @property
    def current_revision(self) -> Revision:
        return self.revisions[-1] if self.revisions else Revision(number=0)
