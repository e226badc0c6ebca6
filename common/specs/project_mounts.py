"""Recognizes the mounts that stand in for project paths (common/project_paths.py) in a container spec."""

from __future__ import annotations

from collections.abc import Iterable

from common.model.service import TaskSpec
from common.model.shared import Mount
from common.project_paths import CONFIG_FILE, FILES_IMAGE_LABEL, PATH_KIND_LABEL


def is_unpinned_project_file(mount: Mount) -> bool:
    """Return whether the mount is a writable config file. Each node has its own copy, until the application changes one of them."""
    return _label(mount, PATH_KIND_LABEL) == CONFIG_FILE


def mounted_image(mount: Mount) -> str:
    """Return the image that an image mount shows, or whose files a project volume receives. Return "" if there is none."""
    return mount.source if mount.type == "image" else _label(mount, FILES_IMAGE_LABEL)


def mounted_images(mounts: Iterable[Mount]) -> list[str]:
    return [*dict.fromkeys(filter(None, map(mounted_image, mounts)))]


def project_volume_mounts(spec: TaskSpec | None) -> dict[str, Mount]:
    """Return a mount of each project volume, by the volume's name."""
    mounts = spec.container_spec.mounts if spec and spec.container_spec else ()
    return {mount.source: mount for mount in mounts if _label(mount, PATH_KIND_LABEL)}


def project_volume_images(spec: TaskSpec | None) -> dict[str, str]:
    return {volume: mounted_image(mount) for volume, mount in project_volume_mounts(spec).items()}


def _label(mount: Mount, name: str) -> str:
    return mount.volume_options.labels.get(name, "") if mount.volume_options else ""
