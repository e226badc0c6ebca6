"""Defines the messages about development nodes that the setup, the daemon and the client share."""

from __future__ import annotations

DEVELOPMENT_NOTE = (
    "On a development node, `shoal up` follows Docker Compose. It gets no volume pool, opens no port in the firewall, and "
    "cannot be part of a larger cluster."
)


def describe_cluster_refusal(node: str) -> str:
    return (
        f"{node} is a development node, which cannot be part of a larger cluster: to make it a regular node, run "
        "`shoald setup --no-dev --yes` on it as root"
    )
