"""Defines the targets of volume backups: restic repositories with their credentials and keys."""

from __future__ import annotations

import msgspec

from common.model.base import Object, Spec
from common.net.tunnel_api import NodeLocation

NODES_PREFIX = "nodes:"  # followed by the comma-separated nodes that host the repository


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a decrypted backup target, as nodes use it.

    - `repository`: a local directory or a restic repository URL. It is also the `name` of an unnamed target.
    - `key`: the repository's password. Only a request to a manager may have the whole key (common/backup_keys.py).
    - `initialized`: the repository is known to exist, so its absence is an error and it must not be created again.
    - `shared`: managers store the target, and its secrets are never written to a node's disk.
    - `nodes`: the cluster nodes that host the repository. The first one maintains it.
    - `keep`: the retention policy of each volume with scheduled backups (BackupSchedule), sent to the maintaining node.
    """

    name: str
    repository: str
    environment: dict[str, str] = {}
    key: str = ""
    initialized: bool = msgspec.field(name="begun", default=False)
    shared: bool = False
    nodes: list[NodeLocation] = msgspec.field(name="places", default_factory=list)
    keep: dict[str, dict[str, int]] = {}

    @property
    def directory(self) -> str:
        """Return the repository's path if it is a directory on the node, or else ""."""
        path = self.repository.removeprefix("local:")
        return path if path.startswith("/") else ""

    @property
    def location(self) -> str:
        """Return the repository as it is shown to users."""
        return NODES_PREFIX + ",".join(place.host for place in self.nodes) if self.nodes else self.repository


class SealedTarget(Target, frozen=True, kw_only=True):
    """Holds a target as managers encrypt it. Decoding it as a Target drops the passphrase, which no worker may receive."""

    cluster_passphrase: str = ""


def is_off_site(repository: str) -> bool:
    """Return whether the repository is known to outlive the nodes. A directory may be on a node's own disk."""
    return not repository.startswith(("/", "local:", NODES_PREFIX))


class BackupTargetSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Holds the displayable parts of a target: the repository without credentials, and the names of its environment variables."""

    name: str = ""
    repository: str = ""
    variables: list[str] = []

    @property
    def node_ids(self) -> list[str]:
        """Return the nodes that host the repository, including removed ones that have not been replaced."""
        if not self.repository.startswith(NODES_PREFIX):
            return []
        return self.repository.removeprefix(NODES_PREFIX).split(",")


class BackupTarget(Object, frozen=True, kw_only=True):
    """Stores a backup target. `sealed` is the encrypted SealedTarget (manager/state/backups/backup_targets.py).

    `holders` maps each HostedRepository digest that a node reports to all nodes that have reported it. It shows that the backups of
    a failed node were copied, even after the other nodes have received more.
    """

    spec: BackupTargetSpec
    sealed: bytes = b""
    holders: dict[str, list[str]] = {}
    has_passphrase: bool = False  # whether `sealed` has a `cluster_passphrase`
