"""Keeps the intermediate containers of RUN commands, as Docker's classic builder does, so users can inspect or commit them.

Layers that no image refers to are removed together with the intermediate container that uses them.
"""

from __future__ import annotations

from common.ids import random_hex_id
from worker.engine.containers import ContainerManager


class IntermediateContainers:
    """The intermediate containers of one build. `keep_succeeded` and `keep_failed` select which ones are kept."""

    def __init__(self, containers: ContainerManager, *, keep_succeeded: bool, keep_failed: bool) -> None:
        self.containers = containers
        self.keep_succeeded = keep_succeeded
        self.keep_failed = keep_failed
        self._ids: dict[str, str] = {}

    def container_id(self, step_id: str) -> str:
        """Return the step's container id, which is assigned even if the container is not kept."""
        return self._ids.setdefault(step_id, random_hex_id())
