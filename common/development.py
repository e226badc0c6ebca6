"""Defines the paths and messages about development nodes that the setup, the daemon and the client share."""

from __future__ import annotations

OLD_BUILDS_PATH = "/shoal/v1/cluster/old-builds"
PRUNE_BY_DIGEST_PATH = "/shoal/v1/images/prune"
OLD_BUILDS_COMMAND = "shoal system prune --old-builds"
# For the errors of builds and image stores, some of which arise in processes that do not know the node's settings.
FREE_SPACE_HINT = f"see `shoal system df`; on a development node, run `{OLD_BUILDS_COMMAND}`"

DEVELOPMENT_NOTE = (
    "On a development node, `shoal up` follows Docker Compose. It gets no volume pool, opens no port in the firewall, and "
    "cannot be part of a larger cluster."
)


def describe_cluster_refusal(node: str) -> str:
    return (
        f"{node} is a development node, which cannot be part of a larger cluster: to make it a regular node, run "
        "`shoald setup --no-dev --yes` on it as root"
    )
