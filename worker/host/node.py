"""Bundles the worker's components. worker/daemon.py builds the bundle once and passes it to all request handlers."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from common.settings import Settings
from worker.host.events import EventBus

if TYPE_CHECKING:
    from worker.builder.builder import LocalBuilder
    from worker.engine.containers import Containers
    from worker.engine.lifecycle.execs import ExecManager
    from worker.images.distribution.distribution import Distribution
    from worker.images.p2p.sharing import BlobSharing
    from worker.images.registry.registry import Registry
    from worker.images.store import LocalImages
    from worker.network.assembly.networks import LocalNetworks
    from worker.proxy.proxy import WebProxy
    from worker.runtime.conmon import ConmonRuntime
    from worker.volumes.local import LocalVolumes


@dataclass(frozen=True)
class Engine:
    """Holds one node's engine components. Each implements the interface in its package's base.py."""

    settings: Settings
    events: EventBus
    runtime: ConmonRuntime
    images: LocalImages
    volumes: LocalVolumes
    networks: LocalNetworks
    proxy: WebProxy
    containers: Containers
    execs: ExecManager
    sharing: BlobSharing
    registry: Registry
    builder: LocalBuilder
    create_distribution: Callable[[], Distribution]

    @cached_property
    def distribution(self) -> Distribution:
        """Return the registry client. It is created on first use, to save memory on nodes that already have their images."""
        return self.create_distribution()
