"""Detects an image's VOLUME below a mount. Docker gives it an anonymous volume, which the mount's replicas and backups miss.

A volume that *includes inner volumes* holds that data itself. Whether it does is a property of its data, and travels with it:

1. The managers decide it for a new volume, in its placement (manager/state/volumes/inner_volumes.py).
2. The primary labels the volume while it is still empty. Replicas keep the label, and snapshots record it as a tag.
3. The engine follows the label for every container (worker/engine/spec/inner_volumes.py).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote

from common.specs.bind_mounts import is_within

if TYPE_CHECKING:
    from common.model.shared import Mount

_TAG_PREFIX = "misses-"


def find_outer_mount(mounts: Sequence[Mount], path: str) -> Mount | None:
    """Return the mount that seems to contain the anonymous volume at `path`. A mount at that path excludes it deliberately."""
    if any(mount.target.rstrip("/") == path for mount in mounts):
        return None
    outer_mounts = (mount for mount in mounts if is_within(path, (mount.target,)))
    return max(outer_mounts, key=lambda mount: len(mount.target), default=None)


def format_missed_path_tags(paths: Iterable[str]) -> list[str]:
    """Return the tags of a snapshot that misses these paths. They are encoded, because commas separate tags."""
    return [_TAG_PREFIX + quote(path) for path in paths]


def parse_missed_paths(tags: Iterable[str]) -> list[str]:
    return [unquote(tag.removeprefix(_TAG_PREFIX)) for tag in tags if tag.startswith(_TAG_PREFIX)]


def describe_missed_paths(tags: Iterable[str]) -> str:
    """Return what a snapshot with these tags misses, to follow a subject such as "the backup". Return "" if it is complete."""
    paths = parse_missed_paths(tags)
    if not paths:
        return ""
    return (
        f"is incomplete: it does not contain {', '.join(paths)}, which the image declares as a separate VOLUME. "
        "If the service still writes there, `shoal status` names the steps that correct it"
    )
