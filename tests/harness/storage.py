"""Builds the storage components for tests that run without a daemon."""

import json
import shutil
from pathlib import Path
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


def erase_lineages(volumes: Path, *, keep_epochs: bool) -> None:
    """Rewrite a node's volume records as versions before 0.2.0 stored them, or without `keep_epochs`, as the first releases did."""
    if not keep_epochs:
        shutil.rmtree(volumes / ".copies", ignore_errors=True)
    for path in volumes.glob("*/history.json"):
        path.unlink()
    for path in (*volumes.glob("*/home.json"), *volumes.glob(".copies/*/copy.json")):
        record = {
            key: value
            for key, value in json.loads(path.read_text()).items()
            if key not in ("lineage", "restored_at", "history", "diverged")
        }
        path.write_text(json.dumps(record)) if keep_epochs and record["number"] else path.unlink()
