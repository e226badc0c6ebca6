"""Looks up in-place restores. They are stored in the cluster object, which managers of every release can read."""

from __future__ import annotations

from common.model import Cluster, Service
from common.model.volume_restore import VolumeRestore
from manager.state.volumes.volumes import service_mounts_volume
from manager.store.base import StoreView


def list_restores(view: StoreView) -> list[VolumeRestore]:
    """Return the active and the recent restores, oldest first."""
    return [restore for cluster in view.all(Cluster) for restore in cluster.volume_restores]


def active_restores(view: StoreView) -> list[VolumeRestore]:
    return [restore for restore in list_restores(view) if restore.is_active]


def find_restore(view: StoreView, reference: str) -> VolumeRestore | None:
    """Return the restore with this ID, or the latest one of the volume with this name."""
    return next((each for each in reversed(list_restores(view)) if reference in (each.id, each.volume)), None)


def is_held_by_restore(service: Service, restore: VolumeRestore) -> bool:
    """Return whether the service must not start while `restore` is active."""
    return service.id in restore.services or service_mounts_volume(service, restore.volume)
