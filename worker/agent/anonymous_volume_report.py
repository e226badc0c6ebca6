"""Reports the anonymous volumes of `shoal up` tasks, so that the managers keep a slot on the node that has its data."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from common.model import NodeDescription
from common.model.slot_pin import AnonymousVolume
from worker.agent.anonymous_volumes import SLOT_LABEL, VERSION_LABEL
from worker.engine.container.container import SERVICE_NAME_LABEL
from worker.engine.spec.mounts import MOUNT_PATH_LABEL
from worker.volumes.base import VolumeInfo
from worker.volumes.local import LocalVolumeStore

MAX_REPORT_SIZE = 64 << 10  # bytes; managers refuse a node whose description is too large
_ENTRY_SIZE = 40  # bytes, apart from the name and the path


class AnonymousVolumeReporter:
    def __init__(self, volumes: LocalVolumeStore) -> None:
        self._volumes = volumes
        self._listing: Sequence[VolumeInfo] = ()  # cache key for `_by_name`
        self._by_name: dict[str, AnonymousVolume] = {}

    def refresh(self) -> bool:
        """Return whether a volume was created or removed since the last call."""
        listing = self._volumes.list()
        if listing is self._listing:
            return False
        before = self._by_name
        self._listing = listing
        newest_first = sorted(listing, key=lambda info: info.created_at, reverse=True)
        self._by_name = {info.name: volume for info in newest_first if (volume := _parse_labels(info))}
        return self._by_name != before

    def describe(self, node: NodeDescription) -> NodeDescription:
        """Add the volumes. If they do not all fit, those with data come first, and among them the newest."""
        self.refresh()
        volumes = [replace(volume, has_data=not self._volumes.is_empty(name)) for name, volume in self._by_name.items()]
        reported, size = [], 0
        for volume in sorted(dict.fromkeys(volumes), key=lambda volume: not volume.has_data):
            size += _ENTRY_SIZE + len(volume.service_name) + len(volume.path.encode())
            if size > MAX_REPORT_SIZE:
                break
            reported.append(volume)
        return replace(node, anonymous_volumes=reported)


def _parse_labels(info: VolumeInfo) -> AnonymousVolume | None:
    """Return None unless a slot of a replicated service owns the volume. Users can put any labels on their own volumes."""
    labels = info.labels or {}
    service_id, _, slot = labels.get(SLOT_LABEL, "").partition(".")
    version = labels.get(VERSION_LABEL, "")
    if MOUNT_PATH_LABEL not in labels or not _is_counter(slot) or not _is_counter(version):
        return None
    name = labels.get(SERVICE_NAME_LABEL, "")
    return AnonymousVolume(service_id, name, int(slot), int(version), labels[MOUNT_PATH_LABEL], has_data=False)


def _is_counter(text: str) -> bool:
    return text.isdecimal() and len(text) < 16
