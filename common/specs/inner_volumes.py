"""Detects an image's VOLUME below a mount. Its data is in an anonymous volume, which the mount's replicas and backups miss."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from urllib.parse import quote, unquote

from common.model.shared import Mount
from common.specs.bind_mounts import is_within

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


def describe_missed_paths(tags: Iterable[str]) -> str:
    """Return what a snapshot with these tags misses, to follow a subject such as "the backup". Return "" if it is complete."""
    paths = [unquote(tag.removeprefix(_TAG_PREFIX)) for tag in tags if tag.startswith(_TAG_PREFIX)]
    if not paths:
        return ""
    return (
        f"does not contain {', '.join(paths)}, which the image declares as a separate VOLUME. "
        "To back up that data, mount a volume at that path"
    )
