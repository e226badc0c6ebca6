"""Parses a container's mounts from -v, --mount, --volumes-from, --tmpfs and VOLUME.

The only I/O is checking that a bind source exists. worker/engine/lifecycle/creation.py creates the volumes, and
worker/engine/bundle/mount_plan.py mounts them.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from posixpath import normpath
from typing import NamedTuple

import msgspec

from common import ids
from common.errors import InvalidArgument, Unsupported
from common.model.container import ContainerConfig, HostConfig
from common.model.shared import Mount
from common.project_paths import CONFIG_FILE, PATH_KIND_LABEL
from common.specs.bind_mounts import can_hold_data
from common.specs.docker_socket import DOCKER_SOCKET_PATHS
from worker.engine.container.record import MountPoint
from worker.engine.spec.tmpfs import parse_tmpfs_options, tmpfs_mount_options
from worker.volumes.base import ANONYMOUS_LABEL, check_volume_driver

_PROPAGATIONS = ("private", "rprivate", "shared", "rshared", "slave", "rslave")
_CONSISTENCIES = ("", "default", "consistent", "cached", "delegated")
# SELinux relabeling, and hints for other operating systems
_IGNORED_MODES = (
    "z",
    "Z",
    "consistent",
    "cached",
    "delegated",
    "default",
)
MOUNT_PATH_LABEL = "shoal.path"  # mount destination of an anonymous volume that outlives its container


class InheritedStorage(NamedTuple):
    """Describes what a new container inherits from its predecessor.

    `labels` are set on anonymous volumes that outlive their container, and `names` maps mount destinations to the predecessor's
    volumes. `root` is the exited container from which the new container takes its writable layer and hostname.
    `hostname` replaces the default hostname if the container has persistent data.
    """

    labels: Mapping[str, str]
    names: Mapping[str, str] = {}
    root: str = ""
    hostname: str = ""


def has_persistent_data(points: Sequence[MountPoint]) -> bool:
    """Return whether a container writes to a volume or a host directory. Sockets and a project's config files do not count."""
    writable = (point for point in points if point.rw and point.labels.get(PATH_KIND_LABEL) != CONFIG_FILE)
    return any(point.type == "volume" or (point.type == "bind" and can_hold_data(point.source)) for point in writable)


def parse_mounts(
    config: ContainerConfig,
    host: HostConfig,
    mounts_of: Callable[[str], Sequence[MountPoint]],
) -> tuple[MountPoint, ...]:
    """Return all mount points of a new container, sorted by destination. `mounts_of` returns those of another container by name.

    Explicit mounts override implicit ones (an image's VOLUME, --volumes-from). Raises InvalidArgument if two explicit mounts have
    the same destination.
    """
    binds = [_parse_bind(text) for text in host.binds or ()]
    explicit = [
        *binds,
        *(_parse_mount(mount) for mount in host.mounts),
        *(_parse_tmpfs(destination, options) for destination, options in host.tmpfs.items()),
    ]
    _check_unique_destinations(explicit)
    anonymous = [*_anonymous_volumes(config.volumes or {})]
    implicit = [*_volumes_from(host.volumes_from or (), mounts_of), *anonymous]
    points = {point.destination: point for point in [*reversed(implicit), *explicit]}
    _check_volume_driver(
        host.volume_driver, (point for point in (*binds, *anonymous) if points[point.destination] is point)
    )
    return tuple(sorted(points.values(), key=lambda p: p.destination))


def _check_volume_driver(driver: str, points: Iterable[MountPoint]) -> None:
    """Validate --volume-driver. As in Docker, any name is accepted if the container has no -v or VOLUME volumes."""
    if any(point.type == "volume" for point in points):
        check_volume_driver(driver)


def parse_secret_config_mounts(files: Iterable[Mount], mounts: Sequence[MountPoint]) -> tuple[MountPoint, ...]:
    """Parse the mounts of a task's secrets and configs. Raises InvalidArgument if one has the same destination as one of `mounts`."""
    points = tuple(_parse_mount(file) for file in files)
    _check_unique_destinations([*mounts, *points])
    return points


def without_recursive_read_only(point: MountPoint) -> MountPoint:
    """Leave the submounts of a read-only bind writable, unless recursive read-only was forced."""
    applies = point.type == "bind" and not point.rw and point.recursive_read_only != "force"
    return msgspec.structs.replace(point, recursive_read_only="off") if applies else point


def inherit_volume(point: MountPoint, inherited: InheritedStorage) -> MountPoint:
    """Turn an anonymous volume into one that outlives the container, reusing the predecessor's volume if there is one."""
    if not point.anonymous or point.driver_options:
        return point
    labels = {**point.labels, **inherited.labels, MOUNT_PATH_LABEL: point.destination, ANONYMOUS_LABEL: ""}
    name = inherited.names.get(point.destination, point.name)
    return msgspec.structs.replace(point, name=name, labels=labels, anonymous=False)


def anonymous_volume(destination: str, **changes: object) -> MountPoint:
    """Return the mount of a new volume with a random name, which `docker rm -v` removes."""
    values = {
        "type": "volume",
        "destination": destination,
        "driver": "local",
        "anonymous": True,
        "name": ids.random_hex_id(),
    }
    return MountPoint(**{**values, **changes})  # type: ignore[arg-type]


def _parse_bind(text: str) -> MountPoint:
    """Parse SOURCE:DESTINATION[:MODE] from `docker run -v`. DESTINATION alone is an anonymous volume."""
    parts = text.split(":")
    if len(parts) > 3 or not all(parts):
        raise InvalidArgument(f"invalid volume specification: '{text}'")
    if len(parts) == 1:
        return anonymous_volume(normalize_mount_destination(parts[0]))
    source, destination = parts[0], normalize_mount_destination(parts[1])
    mode = parts[2] if len(parts) == 3 else ""
    options = _parse_mode(mode)
    if source.startswith("/"):
        return _host_bind(source, destination, mode, options)
    if _propagation(options):
        raise InvalidArgument(f"invalid volume specification: '{text}': propagation modes apply only to bind mounts")
    return MountPoint(
        type="volume",
        name=_check_volume_name(source),
        destination=destination,
        driver="local",
        mode=mode or "z",
        rw="ro" not in options,
        copy="nocopy" not in options,
    )


def _host_bind(source: str, destination: str, mode: str, options: list[str]) -> MountPoint:
    return MountPoint(
        type="bind",
        source=normpath(source),
        destination=destination,
        mode=mode,
        rw="ro" not in options,
        propagation=_propagation(options),
        create_source=True,
    )


def _check_volume_name(source: str) -> str:
    try:
        return ids.check_name("volume", source)
    except InvalidArgument:
        raise InvalidArgument(
            f'"{source}" includes invalid characters for a local volume name, only "[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. '
            "If you intended to pass a host directory, use absolute path",
            ("volume", source),
        ) from None


def _parse_mode(mode: str) -> list[str]:
    options = mode.split(",") if mode else []
    for option in options:
        if option not in ("ro", "rw", "nocopy", *_PROPAGATIONS, *_IGNORED_MODES):
            raise InvalidArgument(f"invalid mode: {mode}")
    if {"ro", "rw"} <= set(options) or sum(option in _PROPAGATIONS for option in options) > 1:
        raise InvalidArgument(f"invalid mode: {mode}")
    return options


def _propagation(options: Iterable[str]) -> str:
    return next((option for option in options if option in _PROPAGATIONS), "")


def normalize_mount_destination(path: str) -> str:
    """Return the normalized absolute container path. Raises InvalidArgument."""
    if not path.startswith("/") or "\0" in path:
        raise InvalidArgument(f"invalid mount path: '{path}' mount path must be absolute")
    clean = "/" + normpath(path).lstrip("/")
    if clean == "/":
        raise InvalidArgument("invalid specification: destination can't be '/'")
    return clean


def _parse_mount(mount: Mount) -> MountPoint:
    parsers = {
        "bind": _parse_bind_mount, "volume": _parse_volume_mount, "tmpfs": _parse_tmpfs_mount, "image": _parse_image_mount,
    }  # fmt: skip
    kind = mount.type or "volume"
    if kind in ("npipe", "cluster"):
        raise Unsupported(f"mounts of type {kind} are not supported: use bind, volume, tmpfs or image")
    if kind not in parsers:
        raise _invalid_mount_error(mount, f'mount type unknown: "{kind}"')
    if not mount.target:
        raise _invalid_mount_error(mount, "field Target must not be empty")
    if mount.consistency not in _CONSISTENCIES:
        raise _invalid_mount_error(mount, f'invalid consistency "{mount.consistency}"')
    allowed = f"{kind}_options"
    for field in ("bind_options", "volume_options", "tmpfs_options", "image_options", "cluster_options"):
        if field != allowed and getattr(mount, field) is not None:
            raise _invalid_mount_error(mount, f"field {field.title().replace('_', '')} must not be specified")
    return parsers[kind](mount)


def _invalid_mount_error(mount: Mount, reason: str) -> InvalidArgument:
    return InvalidArgument(f'invalid mount config for type "{mount.type or "volume"}": {reason}')


def missing_bind_source_message(source: str) -> str:
    message = f"bind source path does not exist: {source}"
    if source not in DOCKER_SOCKET_PATHS:
        return message
    return (
        f"{message}. Shoal listens on a different socket: use /run/shoal/shoal.sock as the mount source, or start "
        f"the daemon with --hosts unix:///run/shoal/shoal.sock --hosts unix://{source}"
    )


def _parse_bind_mount(mount: Mount) -> MountPoint:
    options = mount.bind_options
    if not mount.source:
        raise _invalid_mount_error(mount, "field Source must not be empty")
    if not mount.source.startswith("/"):
        raise _invalid_mount_error(mount, f"invalid mount path: '{mount.source}' mount path must be absolute")
    create = options is not None and options.create_mountpoint
    if not create and not os.path.exists(mount.source):
        raise _invalid_mount_error(mount, missing_bind_source_message(mount.source))
    propagation = options.propagation if options else ""
    if propagation not in ("", *_PROPAGATIONS):
        raise _invalid_mount_error(mount, f"invalid propagation mode: {propagation}")
    return MountPoint(
        type="bind",
        source=normpath(mount.source),
        destination=normalize_mount_destination(mount.target),
        rw=not mount.read_only,
        propagation=propagation,
        recursive=not (options and options.non_recursive),
        recursive_read_only=_recursive_read_only(mount),
        create_source=create,
        from_mounts=True,
    )


def _recursive_read_only(mount: Mount) -> str:
    options = mount.bind_options
    if options is None:
        return ""
    if options.read_only_force_recursive and (not mount.read_only or options.read_only_non_recursive):
        raise _invalid_mount_error(
            mount, "ReadOnlyForceRecursive requires a read-only mount and conflicts with ReadOnlyNonRecursive"
        )
    return "force" if options.read_only_force_recursive else "off" if options.read_only_non_recursive else ""


def _parse_volume_mount(mount: Mount) -> MountPoint:
    options = mount.volume_options
    driver = options.driver_config if options and options.driver_config else None
    if driver:
        check_volume_driver(driver.name)
    subpath = _check_subpath(mount, options.subpath if options else "")
    values = {
        "rw": not mount.read_only,
        "mode": "z",
        "copy": not (options and options.no_copy),
        "subpath": subpath,
        "labels": options.labels if options else {},
        "driver_options": driver.options if driver else {},
        "from_mounts": True,
    }
    destination = normalize_mount_destination(mount.target)
    if not mount.source:
        if subpath:
            raise _invalid_mount_error(mount, "must not set Subpath when using anonymous volumes")
        return anonymous_volume(destination, **values)
    return MountPoint(
        type="volume", name=_check_volume_name(mount.source), destination=destination, driver="local", **values  # type: ignore[arg-type]
    )  # fmt: skip


def _check_subpath(mount: Mount, subpath: str) -> str:
    if subpath.startswith("/") or ".." in subpath.split("/"):
        raise _invalid_mount_error(
            mount, f"subpath must be a relative path within the {mount.type or 'volume'}: {subpath!r}"
        )
    return subpath


def _parse_image_mount(mount: Mount) -> MountPoint:
    if not mount.source:
        raise _invalid_mount_error(mount, "field Source must not be empty")
    return MountPoint(
        type="image",
        name=mount.source,
        destination=normalize_mount_destination(mount.target),
        rw=False,
        subpath=_check_subpath(mount, mount.image_options.subpath if mount.image_options else ""),
        from_mounts=True,
    )


def _parse_tmpfs_mount(mount: Mount) -> MountPoint:
    if mount.source:
        raise _invalid_mount_error(mount, "field Source must not be specified")
    return MountPoint(
        type="tmpfs",
        destination=normalize_mount_destination(mount.target),
        rw=not mount.read_only,
        options=tmpfs_mount_options(mount.tmpfs_options, read_only=mount.read_only),
        from_mounts=True,
    )


def _parse_tmpfs(destination: str, text: str) -> MountPoint:
    options = parse_tmpfs_options(text)
    return MountPoint(
        type="tmpfs", destination=normalize_mount_destination(destination), options=options, rw="ro" not in options
    )


def _volumes_from(texts: Iterable[str], mounts_of: Callable[[str], Sequence[MountPoint]]) -> Iterator[MountPoint]:
    """Yield the non-tmpfs mounts of each CONTAINER[:MODE]. A mount is read-only if MODE is ro or the original is read-only.

    The labels stay with the original, because they make its container responsible for the volume.
    """
    for text in texts:
        container, _, mode = text.partition(":")
        if not container or mode not in ("", "ro", "rw", "z", "Z"):
            raise InvalidArgument(f"invalid volumes-from specification: '{text}'")
        for point in mounts_of(container):
            if point.type != "tmpfs":
                is_writable = point.rw and mode != "ro"
                yield msgspec.structs.replace(point, anonymous=False, copy=False, rw=is_writable, labels={})


def _anonymous_volumes(volumes: Iterable[str]) -> Iterator[MountPoint]:
    return (anonymous_volume(normalize_mount_destination(destination)) for destination in volumes)


def _check_unique_destinations(points: Iterable[MountPoint]) -> None:
    seen = set()
    for point in points:
        if point.destination in seen:
            raise InvalidArgument(f"Duplicate mount point: {point.destination}")
        seen.add(point.destination)
