"""Refuses the `dev` setting on a member of a larger cluster, which would lose this node."""

from __future__ import annotations

from common.errors import Conflict
from common.identity.file import read_stored_identity
from common.settings import DaemonSettings


def check_can_be_development_node(settings: DaemonSettings) -> None:
    """Raise Conflict if `dev` is set, unless the node is standalone or known to be alone in its cluster. This changes nothing."""
    identity = read_stored_identity(settings.root) if settings.dev else None
    if identity is None or not identity.cluster_id or identity.is_only_node:
        return
    if identity.is_only_node is None and identity.role == "manager":
        raise Conflict(
            "cannot tell whether this node's cluster has other nodes, which a development node must not have: "
            "run `shoald setup --no-dev --yes` to start this version, wait until `shoal node ls` responds, and try again"
        )
    raise Conflict(
        "this node shares a cluster with other nodes, so it cannot be a development node: omit --dev, or first remove "
        "it or the others with `shoal cluster remove`"
    )
