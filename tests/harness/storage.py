"""Builds the storage components for tests that run without a daemon."""

from types import SimpleNamespace
from typing import Any, cast

from common.settings import DaemonSettings
from worker.engine.container.index import ContainerIndex
from worker.host.events import EventBus
from worker.peers.client import PeerClient
from worker.storage.backups.operations import BackupOperations
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.volumes.local import LocalVolumeStore


def create_quiescer(volumes: LocalVolumeStore) -> VolumeQuiescer:
    """Return a quiescer for a node that has no containers."""
    containers: Any = SimpleNamespace(list=list, get=ContainerIndex().get)
    return VolumeQuiescer(volumes, containers, cast(Any, None))


def create_backup_operations(
    settings: DaemonSettings, volumes: LocalVolumeStore, peers: PeerClient, node_id: str, **callbacks: Any
) -> BackupOperations:
    quiescer = create_quiescer(volumes)
    return BackupOperations(settings, EventBus(), volumes, quiescer, peers, lambda: node_id, lambda: "1", **callbacks)
