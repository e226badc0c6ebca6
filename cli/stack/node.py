"""Describes the node that receives a deployment. Its info is fetched lazily, and only once."""

from __future__ import annotations

from functools import cached_property
from typing import Any

from cli.api.client import DaemonClient
from common.composefile.normalize import LocalNode


class DeployTargetNode:
    """Caches a node's info. Create a new instance for each deployment, because the cluster may have changed."""

    def __init__(self, client: DaemonClient) -> None:
        self.client = client

    @cached_property
    def _info(self) -> dict[str, Any]:
        info: dict[str, Any] = self.client.get("/info")
        return info

    @property
    def registry(self) -> str:
        """The address at which this node serves the cluster's registry, or "" if it is disabled."""
        return (self._info.get("RegistryConfig") or {}).get("Own") or ""

    @property
    def resolves_digests(self) -> bool:
        """Whether the daemon resolves a stack's image digests. The previous release leaves that to the client."""
        return bool((self._info.get("RegistryConfig") or {}).get("Asks"))

    @property
    def is_only_node(self) -> bool:
        return ((self._info.get("Swarm") or {}).get("Nodes") or 1) <= 1

    @property
    def is_standalone(self) -> bool:
        """Whether the node has neither created nor joined a cluster. Only then does its own cluster have no CA."""
        cluster = (self._info.get("Swarm") or {}).get("Cluster")
        return cluster is not None and not (cluster.get("TLSInfo") or {}).get("TrustRoot")

    @property
    def local_node(self) -> LocalNode | None:
        """The node's ID and name if it runs on this machine, otherwise None."""
        return LocalNode(self._info["Swarm"]["NodeID"], self._info["Name"]) if self.client.is_local else None
