"""Reports the anonymous volumes of `shoal up` tasks, so that the managers keep a slot on the node that has its data."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from common.model import NodeDescription
from common.model.slot_pin import AnonymousVolume
from worker.agent.volumes.anonymous_volumes import SLOT_LABEL, VERSION_LABEL, last_run_key, recency_key
from worker.engine.container.container import SERVICE_NAME_LABEL, Container
from worker.engine.spec.mounts import MOUNT_PATH_LABEL
from worker.volumes.base import VolumeInfo
from worker.volumes.content import has_only_directories
from worker.volumes.local import LocalVolumeStore

MAX_REPORT_SIZE = 64 << 10  # bytes; managers refuse a node whose description is too large
_ENTRY_SIZE = 40  # bytes, apart from the name and the path


class AnonymousVolumeReporter:
    def __init__(self, volumes: LocalVolumeStore, find_writers: Callable[[str], Sequence[Container]]) -> None:
        self._volumes = volumes
        self._find_writers = find_writers
        self._listing: Sequence[VolumeInfo] = ()  # cache key for `_by_name`
        self._by_name: dict[str, AnonymousVolume] = {}
        self._with_files: set[str] = set()  # these are not scanned again

    def refresh(self) -> bool:
        """Return whether a volume was created or removed since the last call."""
        listing = self._volumes.list()
        if listing is self._listing:
            return False
        before = self._by_name
        self._listing = listing
        newest_first = sorted(listing, key=recency_key, reverse=True)
        self._by_name = {info.name: volume for info in newest_first if (volume := _parse_labels(info))}
        self._with_files.intersection_update(self._by_name)
        return self._by_name != before

    def describe(self, node: NodeDescription) -> NodeDescription:
        """Add the volumes. If they do not all fit, those with data come first, and among them the newest. Names come last."""
        self.refresh()
        volumes = {name: replace(volume, has_data=self._has_data(name)) for name, volume in self._by_name.items()}
        reported, size = [], 0
        for volume in sorted(dict.fromkeys(volumes.values()), key=lambda volume: not volume.has_data):
            size += _encoded_size(volume)
            if size > MAX_REPORT_SIZE:
                break
            reported.append(volume)

        names = {volumes[name]: name for name in self._current_names()}
        current = {}
        for volume in reported:
            if volume not in names:
                continue
            size += len(names[volume]) + _encoded_size(volume)
            if size > MAX_REPORT_SIZE:
                break
            current[names[volume]] = volume
        pinning = [volume for volume in reported if volume.slot]  # a global service's task never changes its node
        return replace(node, anonymous_volumes=pinning, current_anonymous_volumes=current)

    def _has_data(self, name: str) -> bool:
        """Return whether the volume has a file. Directories are not data: a mount below the volume's path creates some."""
        if name not in self._with_files and not self._volumes.is_empty(name):
            volume = self._volumes.get(name)
            if volume.options or not has_only_directories(volume.mountpoint):
                self._with_files.add(name)
        return name in self._with_files

    def _current_names(self) -> list[str]:
        """Return the volume that each slot last used at each path, or else its newest one."""
        by_mount: dict[tuple[str, int, str], list[str]] = {}
        for name, volume in self._by_name.items():
            by_mount.setdefault((volume.service_id, volume.slot, volume.path), []).append(name)
        return [max(names, key=self._last_use) if len(names) > 1 else names[0] for names in by_mount.values()]

    def _last_use(self, name: str) -> tuple[bool, float]:
        return max(map(last_run_key, self._find_writers(name)), default=(False, 0.0))


def _encoded_size(volume: AnonymousVolume) -> int:
    return _ENTRY_SIZE + len(volume.service_name) + len(volume.path.encode())


def _parse_labels(info: VolumeInfo) -> AnonymousVolume | None:
    """Return None unless a slot owns the volume. Users can put any labels on their own volumes."""
    labels = info.labels or {}
    service_id, _, slot = labels.get(SLOT_LABEL, "").partition(".")
    version = labels.get(VERSION_LABEL, "")
    if slot and not slot.isdecimal():
        slot = "0"  # the label of a global service has the node's ID
    if MOUNT_PATH_LABEL not in labels or not _is_counter(slot) or not _is_counter(version):
        return None
    name = labels.get(SERVICE_NAME_LABEL, "")
    return AnonymousVolume(service_id, name, int(slot), int(version), labels[MOUNT_PATH_LABEL], has_data=False)


def _is_counter(text: str) -> bool:
    return text.isdecimal() and len(text) < 16
