"""The node whose daemon a deploy goes to, as it describes itself: asked once, and only where somebody wants to know."""

from __future__ import annotations

from functools import cached_property
from typing import Any

from cli.api.client import Client
from common.composefile.normalize import LocalNode


class DeployNode:
    """For one deploy: the cluster may look different at the next."""

    def __init__(self, client: Client) -> None:
        self.client = client

    @cached_property
    def _info(self) -> dict[str, Any]:
        found: dict[str, Any] = self.client.get("/info")
        return found

    @property
    def registry(self) -> str:
        """The cluster's own, as this node serves it; "" where it is off."""
        return (self._info.get("RegistryConfig") or {}).get("Own") or ""

    @property
    def resolves_digests(self) -> bool:
        """Whether the daemon finds out what a stack's images mean; one of the last release leaves it to its clients."""
        return bool((self._info.get("RegistryConfig") or {}).get("Asks"))

    @property
    def is_only_node(self) -> bool:
        """Whether there is no other node."""
        return ((self._info.get("Swarm") or {}).get("Nodes") or 1) <= 1

    @property
    def local_node(self) -> LocalNode | None:
        """This machine as a node, where it is this one."""
        return LocalNode(self._info["Swarm"]["NodeID"], self._info["Name"]) if self.client.is_local else None
