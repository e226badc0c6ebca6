"""Targets of volumes' backups: repositories of restic, with their accounts and keys."""

from __future__ import annotations

import msgspec

from common.model.base import Object, Spec
from common.reach import NodeLocation

NODES_PREFIX = (
    "nodes:"  # begins the repository of a target that nodes of the cluster keep: their names follow, with commas
)


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """In the clear, as nodes use it. `repository` is a folder of the node or an address as restic takes it; one that was used without a
    name is called by it.

    `begun`: a repository is known to be there, so that its absence is a fault and no reason to make another one. `shared`: managers keep
    it, and what is secret of it is never on a node's disk.

    `places`: nodes of the cluster that keep the repository. The first of them looks after it: it is told of which volumes there are backups
    by a plan, and what each has to `keep` (BackupPlan).
    """

    name: str
    repository: str
    environment: dict[str, str] = {}
    key: str = ""
    begun: bool = False
    shared: bool = False
    places: list[NodeLocation] = []
    keep: dict[str, dict[str, int]] = {}

    @property
    def location(self) -> str:
        """The repository as people are told of it."""
        return NODES_PREFIX + ",".join(place.host for place in self.places) if self.places else self.repository


class BackupTargetSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """What may be shown: the repository without accounts, and the names of its variables."""

    name: str = ""
    repository: str = ""
    variables: list[str] = []


class BackupTarget(Object, frozen=True, kw_only=True):
    """`sealed` has the Target (manager/state/targets.py)."""

    spec: BackupTargetSpec
    sealed: bytes = b""
