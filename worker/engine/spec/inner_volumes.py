"""Finds the VOLUMEs of a container's image that are part of a volume mounted above them (common/specs/inner_volumes.py)."""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Iterable, Iterator, Sequence

from msgspec.structs import replace

from common.model.container import ContainerConfig
from common.specs.bind_mounts import is_within
from worker.engine.container.record import MountPoint
from worker.engine.spec.mounts import normalize_mount_destination


def without_included_volumes(
    points: Sequence[MountPoint],
    requested: ContainerConfig,
    binds: Iterable[str],
    includes_inner_volumes: Callable[[str], bool],
) -> tuple[MountPoint, ...]:
    """Drop the anonymous volumes that only the image declares, if the nearest other mount above them includes them."""
    declared = {*(requested.volumes or ()), *(bind for bind in binds if ":" not in bind)}
    declared = {normalize_mount_destination(path) for path in declared}
    undeclared = [
        each for each in points if each.anonymous and not each.from_mounts and each.destination not in declared
    ]
    others = [point for point in points if point not in undeclared]

    def is_included(point: MountPoint) -> bool:
        outer = _find_outer_point(others, point.destination)
        return outer is not None and outer.type == "volume" and includes_inner_volumes(outer.name)

    return tuple(point for point in points if point not in undeclared or not is_included(point))


def list_included_paths(config: ContainerConfig, points: Sequence[MountPoint]) -> Iterator[MountPoint]:
    """Yield each VOLUME that has no mount of its own as a subpath of the volume that includes it, outermost first."""
    for path in sorted(map(normalize_mount_destination, config.volumes or ())):
        outer = _find_outer_point(points, path)
        if outer is not None and outer.type == "volume" and outer.destination != path:
            subpath = posixpath.join(outer.subpath, posixpath.relpath(path, outer.destination))
            yield replace(outer, destination=path, subpath=subpath, copy=True)


def _find_outer_point(points: Iterable[MountPoint], path: str) -> MountPoint | None:
    outer_points = (point for point in points if is_within(path, (point.destination,)))
    return max(outer_points, key=lambda point: len(point.destination), default=None)
