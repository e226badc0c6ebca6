"""Lists the items that a task expects on its node, and that Shoal cannot bring there: images, devices and host paths."""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum
from typing import NamedTuple

from common.model import ContainerSpec, TaskSpec
from common.project_paths import is_files_image
from common.specs.bind_mounts import (
    is_within,
    mount_host_path,
    normalize_host_path,
    reported_host_paths,
    writable_host_paths,
)
from common.specs.project_mounts import mounted_images

IMAGE_KEY_PREFIX = "image:"

# Every node has its own, and their content says nothing about its hardware.
_NON_DEVICES = (
    "/dev/shm", "/dev/mqueue", "/dev/hugepages", "/dev/pts", "/dev/log", "/dev/fd", "/dev/stdin", "/dev/stdout", "/dev/stderr",
)  # fmt: skip


class ItemKind(IntEnum):
    """Orders the kinds by importance. Data comes first, because a task that cannot start does less harm than one that starts empty."""

    WRITABLE_PATH = 0
    IMAGE = 1
    DEVICE = 2
    READ_ONLY_PATH = 3


_NOUNS = {
    ItemKind.IMAGE: "image",
    ItemKind.DEVICE: "device",
    ItemKind.WRITABLE_PATH: "host path",
    ItemKind.READ_ONLY_PATH: "read-only host path",
}


class HostItem(NamedTuple):
    kind: ItemKind
    name: str

    @property
    def key(self) -> str:
        """The key in `Assignments.host_paths` and `NodeDescription.host_paths`."""
        return IMAGE_KEY_PREFIX + self.name if self.kind is ItemKind.IMAGE else self.name

    def __str__(self) -> str:
        return f"{_NOUNS[self.kind]} {self.name}"


def list_host_items(template: TaskSpec, *, has_one_replica: bool) -> list[HostItem]:
    """Return the task's items. A templated path differs for each task, and is skipped."""
    container = template.container_spec or ContainerSpec()
    items = list_container_items(container)
    items += _never_pulled_images(container, mounted_images(container.mounts))
    items += _mounted_devices(container)
    if has_one_replica:
        items += [HostItem(ItemKind.WRITABLE_PATH, path) for path in writable_host_paths(template).values()]
    items += [HostItem(ItemKind.READ_ONLY_PATH, path) for path in reported_host_paths(template)]
    return [item for item in dict.fromkeys(items) if "{{" not in item.name]


def list_container_items(container: ContainerSpec) -> list[HostItem]:
    """Return the image and the devices, without reading the mounts."""
    paths = (normalize_host_path(device.path_on_host) for device in container.devices)
    devices = [HostItem(ItemKind.DEVICE, path) for path in paths if _can_be_device(path)]
    return [*_never_pulled_images(container, (container.image,)), *devices]


def _never_pulled_images(container: ContainerSpec, images: Iterable[str]) -> list[HostItem]:
    if container.pull_policy != "never":
        return []
    local = (image for image in images if not is_files_image(image) and not _is_deployed_build(image))
    return [HostItem(ItemKind.IMAGE, image) for image in local]


def _is_deployed_build(image: str) -> bool:
    """Return whether the name is one that a deploy gives to its builds. Nodes pull those under any policy."""
    return image.startswith("localhost:") and "@" in image


def _mounted_devices(container: ContainerSpec) -> list[HostItem]:
    """Return the devices that are bind-mounted, as is common for privileged containers."""
    paths = map(mount_host_path, container.mounts)
    return [HostItem(ItemKind.DEVICE, path) for path in paths if path.startswith("/dev/") and _can_be_device(path)]


def _can_be_device(path: str) -> bool:
    return path.startswith("/") and not is_within(path, _NON_DEVICES)
