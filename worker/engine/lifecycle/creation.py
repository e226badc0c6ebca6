"""Creates containers: validate the request, create the resources, then commit. A failure rolls everything back."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from common import ids
from common.aio.shielded_thread import run_in_thread_shielded
from common.errors import Conflict, InvalidArgument, NotFound
from common.model.container import ContainerConfig, HostConfig, NetworkingConfig
from common.model.shared import EXTERNAL_LABEL, Mount
from common.project_paths import DELIVERY_LABELS, PATH_KIND_LABEL
from worker.engine.bundle.mount_plan import with_default_propagation
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.container.record import ContainerRecord, ContainerState, MountPoint
from worker.engine.lifecycle.removal import destroy_container
from worker.engine.spec import links
from worker.engine.spec.inner_volumes import list_included_paths, without_included_volumes
from worker.engine.spec.merge import merge_image_config
from worker.engine.spec.mounts import (
    InheritedStorage,
    has_persistent_data,
    inherit_volume,
    parse_mounts,
    parse_secret_config_mounts,
    without_recursive_read_only,
)
from worker.engine.spec.namespaces import check_exposed_ports, pin_namespace_owner
from worker.engine.spec.networking import canonical_network_name
from worker.engine.spec.security import choose_selinux_labels
from worker.engine.spec.validate import complete_container_config, complete_host_config, requested_endpoints
from worker.host.gather import gather_pair
from worker.images.base import Image
from worker.images.layout import translate_disk_full
from worker.runtime.syscalls import makedirs_beneath, open_in_root
from worker.volumes.base import ANONYMOUS_LABEL

MountCheck = Callable[[Sequence[MountPoint]], Awaitable[list[str]]]  # returns warnings, or raises to reject the mounts


async def create_container(
    parts: ContainerDeps,
    name: str,
    config: ContainerConfig,
    host: HostConfig,
    networking: NetworkingConfig,
    files: Sequence[Mount] = (),
    *,
    inherited: InheritedStorage | None = None,
    id: str = "",
    non_recursive_read_only: bool = False,
    has_startup_probes: bool = False,
    check_mounts: MountCheck | None = None,
) -> tuple[Container, list[str]]:
    """Create a container and return it with warnings. Raises InvalidArgument, Unsupported, NotFound (image), Conflict (name)."""
    id = id or ids.random_hex_id()
    image = _resolve_image(parts, config.image)
    with parts.index.reserve_name(name or parts.index.generate_name(), id) as reserved:
        record, warnings = _build_record(parts, reserved, id, image, config, host, networking)
        if check_mounts:
            warnings += await check_mounts(record.mounts)
        if inherited and not config.hostname:
            record = _inherit_hostname(parts, record, inherited)
        process, mount = choose_selinux_labels(record.host, parts)
        mounts = tuple(map(without_recursive_read_only, record.mounts)) if non_recursive_read_only else record.mounts
        mounts = tuple(with_default_propagation(point, parts.settings.root) for point in mounts)
        record = msgspec.structs.replace(
            record,
            mounts=tuple(inherit_volume(point, inherited) for point in mounts) if inherited else mounts,
            files=parse_secret_config_mounts(files, record.mounts),
            process_label=process,
            mount_label=mount,
            has_startup_probes=has_startup_probes,
        )
        container = Container(record, ContainerState(), parts.store)
        try:
            with translate_disk_full("the container"):
                await _create_resources(parts, container, image)
            if inherited and inherited.root:  # last, so that an earlier failure leaves the files in place
                await parts.images.inherit_writable_layer(id, inherited.root)
        except BaseException:
            await asyncio.shield(destroy_container(parts, record, volumes=True))
            raise
        parts.index.add(container)
    parts.publish_event(container, "create")
    return container, warnings


def _inherit_hostname(deps: ContainerDeps, record: ContainerRecord, inherited: InheritedStorage) -> ContainerRecord:
    """Replace the default hostname, because applications may name their data after it."""
    if not record.config.hostname:  # it uses that of the host or of another container
        return record
    if inherited.hostname and has_persistent_data(record.mounts):
        hostname = inherited.hostname
    elif inherited.root:
        hostname = deps.index.get_referenced(inherited.root).config.hostname
    else:
        return record
    return msgspec.structs.replace(record, config=msgspec.structs.replace(record.config, hostname=hostname))


def _resolve_image(deps: ContainerDeps, reference: str) -> Image | None:
    """Resolve the image, or return None if the container starts from scratch."""
    return deps.images.resolve(reference) if reference else None


def _build_record(
    deps: ContainerDeps,
    name: str,
    id: str,
    image: Image | None,
    requested: ContainerConfig,
    host: HostConfig,
    networking: NetworkingConfig,
) -> tuple[ContainerRecord, list[str]]:
    host = msgspec.structs.replace(
        host,
        pid_mode=pin_namespace_owner(deps.index, host.pid_mode),
        ipc_mode=pin_namespace_owner(deps.index, host.ipc_mode),
    )
    check_exposed_ports(requested, host)
    config = merge_image_config(requested, image.config if image else ContainerConfig())
    completed, warnings = complete_host_config(config, host, deps.settings)
    config = complete_container_config(config, completed, id)
    completed, endpoints = links.resolve_container_links(
        completed, requested_endpoints(networking, config, completed), deps.index
    )
    points = parse_mounts(config, completed, lambda ref: deps.index.get_referenced(ref).record.mounts)
    points = without_included_volumes(points, requested, completed.binds or (), deps.volumes.includes_inner_volumes)
    record = ContainerRecord(
        id=id,
        name=name,
        created=datetime.now(UTC),
        image=requested.image,
        image_id=image.id if image else "",
        config=config,
        host=completed,
        endpoints={canonical_network_name(network, deps.networks): settings for network, settings in endpoints.items()},
        mounts=tuple(_pin_image_mount(deps, point) for point in points),
        has_default_log_limits=True,
    )
    return record, warnings


def _pin_image_mount(deps: ContainerDeps, point: MountPoint) -> MountPoint:
    """Pin an image mount to the image ID, so that moving the tag does not affect it."""
    if point.type != "image":
        return point
    try:
        return msgspec.structs.replace(point, source=deps.images.resolve(point.source or point.name).id)
    except NotFound as error:
        raise InvalidArgument(f"{error.message}: pull the image before mounting it") from None


async def _create_resources(deps: ContainerDeps, container: Container, image: Image | None) -> None:
    await run_in_thread_shielded(deps.store.save_draft, container.record)
    await gather_pair(
        deps.images.create_writable_layer(container.id, image, label=container.record.mount_label),
        _acquire_volumes(deps, container),
    )
    for root, point in container.record.image_mounts.items():
        mounted = deps.images.resolve(point.source)
        await deps.images.create_writable_layer(root, mounted, bare=True, label=container.record.mount_label)
    await _populate_volumes(deps, container)
    await deps.store.mark_created(container.id)


async def _acquire_volumes(deps: ContainerDeps, container: Container) -> None:
    for point in container.record.mounts:
        if point.type == "volume":
            await _ensure_volume(deps, point)
            deps.volumes.label_empty_volume(point.name)
            directory = await deps.volumes.acquire(point.name, container.id)
            is_project_path = PATH_KIND_LABEL in point.labels  # may be a file, which arrives before the start
            if point.subpath and point.rw and TASK_LABEL in container.labels and not is_project_path:
                await _create_subpath(directory, point)


async def _create_subpath(directory: Path, point: MountPoint) -> None:
    """Create a volume subpath, which may not exist yet for a task on a new node or in a new slot."""
    try:
        await asyncio.to_thread(makedirs_beneath, directory, point.subpath)
    except OSError as error:
        reason = f"failed to create path {point.subpath!r} in volume {point.name}: {error.strerror}"
        raise InvalidArgument(reason, ("volume", point.name)) from None


async def _ensure_volume(deps: ContainerDeps, point: MountPoint) -> None:
    """Create the volume if it is missing. If the mount has driver options, they must match those of an existing volume."""
    labels = {name: value for name, value in point.labels.items() if name not in DELIVERY_LABELS}
    if not point.anonymous and EXTERNAL_LABEL not in point.labels:
        deps.volumes.label_restored_volume(point.name, labels)
    if not point.anonymous and not point.driver_options:
        with suppress(NotFound):
            deps.volumes.get(point.name)
            return
    if EXTERNAL_LABEL in point.labels:
        raise InvalidArgument(
            f'external volume "{point.name}" not found on this node: create it, or constrain the service to a node that has it',
            ("volume", point.name),
        )
    if point.anonymous:
        labels[ANONYMOUS_LABEL] = ""
    await deps.volumes.create(point.name, options=point.driver_options, labels=labels)


async def _populate_volumes(deps: ContainerDeps, container: Container) -> None:
    """Populate empty volumes with the image's files at their mount points, and likewise each VOLUME that they include."""
    mounted = [point for point in container.record.mounts if point.type == "volume" and point.copy]
    included = [*list_included_paths(container.record.config, container.record.mounts)]
    if not mounted and not included:
        return

    root = await deps.images.mount_rootfs(container.id)
    try:
        for point in (*mounted, *included):
            if point in included:
                await _create_subpath(Path(deps.volumes.get(point.name).mountpoint), point)
            if (source := _resolve_image_dir(root, point.destination)) is not None:
                await deps.volumes.populate_from_image(point.name, source, point.subpath)
    finally:
        await deps.images.unmount_rootfs(container.id)


def _resolve_image_dir(root: Path, destination: str) -> Path | None:
    """Return the image's directory at `destination`, resolving symlinks inside the image, or None if there is none."""
    root_fd = os.open(root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fd = open_in_root(root_fd, destination, os.O_PATH | os.O_DIRECTORY)
    except OSError:
        return None
    finally:
        os.close(root_fd)
    try:
        return Path(os.readlink(f"/proc/self/fd/{fd}"))
    finally:
        os.close(fd)


def rename_container(deps: ContainerDeps, container: Container, name: str) -> None:
    """Rename a container. Raises InvalidArgument, Conflict."""
    name = name.removeprefix("/")
    if name == container.name:
        raise Conflict("Renaming a container with the same name as its current name", ("container", name))
    old = container.name
    with deps.index.reserve_name(name, container.id):
        container.set_record(name=name)
    deps.index.release_name(old)
    deps.networks.rename_container(container.id, name)
    deps.publish_event(container, "rename", {"oldName": f"/{old}"})
