"""Serves the endpoints for container files: archive (`docker cp`), export, changes (`docker diff`) and commit.

Path resolution and extraction inside a container's root are in worker/images.
"""

from __future__ import annotations

import asyncio
import base64
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

import msgspec
from aiohttp import web

from common.aio.shielded_thread import await_shielded, run_in_thread_shielded
from common.api import http
from common.errors import Conflict, InvalidArgument, NotFound
from common.ids import random_hex_id
from common.model.container import ContainerConfig
from common.protocol.synced_files import REPLICATED_VOLUMES_HEADER
from worker.api.transport.uploads import stream_request_body
from worker.builder.changes import merge_commit_config
from worker.engine.container.container import Container
from worker.engine.container.record import MountPoint
from worker.engine.containers import ContainerManager
from worker.engine.lifecycle.freezer import freeze_for_commit
from worker.engine.synced_mounts import SyncedMounts, SyncOptions, is_persistent_mount, list_archive_changes
from worker.host.events import EventBus
from worker.host.userns import user_namespace_path
from worker.images.job_types import ContainerRoot, GetArchiveJob, PutArchiveJob, RemovePathsJob, RootBind, StatPathJob
from worker.images.jobs import run_subprocess_job, stream_subprocess_job
from worker.images.layout import translate_disk_full
from worker.images.store import LocalImageStore
from worker.runtime.users import resolve_user
from worker.volumes.local import LocalVolumeStore
from worker.volumes.sync_journal import ABSENT


def routes(
    events: EventBus,
    images: LocalImageStore,
    volumes: LocalVolumeStore,
    containers: ContainerManager,
    synced_mounts: SyncedMounts,
) -> list[web.RouteDef]:
    files = _PathEndpoints(events, images, volumes, containers, synced_mounts)
    rootfs = _RootfsEndpoints(events, images, containers)
    return [
        web.head("/containers/{id}/archive", files.stat),
        web.get("/containers/{id}/archive", files.get, allow_head=False),
        web.put("/containers/{id}/archive", files.put),
        web.post("/containers/{id}/archive/remove", files.remove),
        web.get("/containers/{id}/export", rootfs.export),
        web.get("/containers/{id}/changes", rootfs.changes),
        web.post("/commit", rootfs.commit),
    ]


class _RemovePathsRequest(msgspec.Struct, frozen=True, rename="pascal"):
    paths: list[str]


class _PathEndpoints:
    def __init__(
        self,
        events: EventBus,
        images: LocalImageStore,
        volumes: LocalVolumeStore,
        containers: ContainerManager,
        synced_mounts: SyncedMounts,
    ) -> None:
        self._events = events
        self._images = images
        self._volumes = volumes
        self._containers = containers
        self._synced_mounts = synced_mounts

    async def stat(self, request: web.Request) -> web.Response:
        container, path = self._container_and_path(request)
        with _annotate_not_found(request, container):
            async with _container_root(self._images, self._volumes, container) as view:
                status = await run_subprocess_job(StatPathJob(do="stat", path=path, **view))
        return web.Response(headers=_path_stat_header(status))

    async def get(self, request: web.Request) -> web.StreamResponse:
        container, path = self._container_and_path(request)
        with _annotate_not_found(request, container):
            async with (
                _container_root(self._images, self._volumes, container) as view,
                stream_subprocess_job(
                    GetArchiveJob(do="get", frames=True, path=path, sparse=http.query_bool(request, "sparse"), **view)
                ) as (
                    status,
                    chunks,
                ),
            ):
                return await http.stream_archive(request, chunks, _path_stat_header(status))

    async def put(self, request: web.Request) -> web.Response:
        container, path = self._container_and_path(request)
        sync = _read_sync_options(request, container)
        replicated: set[str] = set()

        async def chunks() -> AsyncIterator[bytes]:
            async for chunk in stream_request_body(request):
                container.uploaded_bytes += len(chunk)
                yield chunk

        async with _container_root(self._images, self._volumes, container) as view:
            owner = None
            if http.query_bool(request, "copyUIDGID") and container.config.user:
                user = await asyncio.to_thread(resolve_user, Path(view["root"]), container.config.user)
                owner = (user.uid, user.gid)
            job = PutArchiveJob(
                do="put",
                frames=sync is None,
                path=path,
                owner=owner,
                keep_kind=http.query_bool(request, "noOverwriteDirNonDir"),
                keep_links=http.query_bool(request, "keepLinks"),
                **view,
            )
            with _annotate_not_found(request, container):
                if sync is None:
                    await run_subprocess_job(job, chunks())
                else:
                    replicated = await self._record_and_put(container, job, chunks(), sync)
        self._events.publish("container", "extract-to-dir", container.id, {**container.event_attributes, "path": path})
        return _report_replicated_volumes(http.empty_response(200), replicated)

    async def _record_and_put(
        self, container: Container, job: PutArchiveJob, chunks: AsyncIterator[bytes], sync: SyncOptions
    ) -> set[str]:
        """Receive the whole archive first, so that a client that is killed leaves no half-written file."""
        with translate_disk_full("the synced files"), self._synced_mounts.create_upload_file() as archive:
            async for chunk in chunks:
                await run_in_thread_shielded(archive.write, chunk)
            await run_in_thread_shielded(archive.flush)

            changes = await run_in_thread_shielded(list_archive_changes, archive, job["path"])
            async with self._synced_mounts.recording(container, job["root"], changes, sync) as replicated:
                await await_shielded(run_subprocess_job(job, Path(f"/proc/self/fd/{archive.fileno()}")))
        return replicated

    async def remove(self, request: web.Request) -> web.Response:
        """Remove paths from a container. This is a Shoal extension: Docker has to run a command in the container."""
        container = self._containers.get(request.match_info["id"])
        sync = _read_sync_options(request, container)
        replicated: set[str] = set()
        body = await http.read_json(request, _RemovePathsRequest)

        async def paths() -> AsyncIterator[bytes]:
            yield msgspec.json.encode(body.paths)

        async with _container_root(self._images, self._volumes, container) as view, AsyncExitStack() as stack:
            if sync is not None:
                changes = dict.fromkeys(body.paths, ABSENT)
                replicated = await stack.enter_async_context(
                    self._synced_mounts.recording(container, view["root"], changes, sync)
                )
            await run_subprocess_job(RemovePathsJob(do="remove", **view), paths())
        return _report_replicated_volumes(http.empty_response(), replicated)

    def _container_and_path(self, request: web.Request) -> tuple[Container, str]:
        container = self._containers.get(request.match_info["id"])
        path = request.query.get("path", "")
        if not path or "\0" in path:
            raise InvalidArgument("missing required parameter 'path'")
        return container, path


def _read_sync_options(request: web.Request, container: Container) -> SyncOptions | None:
    """Return how a remote `watch` wants its changes to mounts recorded, if there can be any."""
    text = request.query.get("syncedVersion")
    if text is None or not any(map(is_persistent_mount, container.record.mounts)):
        return None
    if not (text.isascii() and text.isdigit() and len(text) < 20):
        raise InvalidArgument(f"invalid syncedVersion {text!r}: must be a number")
    return SyncOptions(int(text), http.query_bool(request, "syncReplicated"))


def _report_replicated_volumes(response: web.Response, volumes: set[str]) -> web.Response:
    if volumes:
        response.headers[REPLICATED_VOLUMES_HEADER] = " ".join(sorted(volumes))
    return response


class _RootfsEndpoints:
    def __init__(self, events: EventBus, images: LocalImageStore, containers: ContainerManager) -> None:
        self._events = events
        self._images = images
        self._containers = containers

    async def export(self, request: web.Request) -> web.StreamResponse:
        container = self._containers.get(request.match_info["id"])
        self._events.publish("container", "export", container.id, container.event_attributes)
        async with aclosing(self._images.export_rootfs(container.id)) as chunks:
            return await http.stream_archive(request, chunks)

    async def changes(self, request: web.Request) -> web.Response:
        container = self._containers.get(request.match_info["id"])
        changes = await self._images.container_changes(container.id)
        return http.json_response([{"Path": change.path, "Kind": change.kind} for change in changes] or None)

    async def commit(self, request: web.Request) -> web.Response:
        override = await _optional_config(request)
        container = self._containers.get(request.query.get("container", ""))
        repository, tag = request.query.get("repo", ""), request.query.get("tag", "")
        config = merge_commit_config(container.config, request.query.getall("changes", []), override)
        should_pause = http.query_bool(request, "pause", True)
        async with freeze_for_commit(container) if should_pause else nullcontext():
            image = await self._images.commit(
                container.id,
                config,
                tag=f"{repository}:{tag}" if repository and tag else repository,
                comment=request.query.get("comment", ""),
                author=request.query.get("author", ""),
            )
        attributes = {**container.event_attributes, "comment": request.query.get("comment", ""), "imageID": image.id}
        self._events.publish("container", "commit", container.id, attributes)
        return http.json_response({"Id": image.id}, 201)


async def _optional_config(request: web.Request) -> ContainerConfig | None:
    return None if (await request.read()).strip() in (b"", b"null") else await http.read_json(request, ContainerConfig)


@asynccontextmanager
async def _container_root(
    images: LocalImageStore, volumes: LocalVolumeStore, container: Container
) -> AsyncIterator[ContainerRoot]:
    """Yield the job arguments for accessing a container's files: through its init process, or mounted with its volumes.

    The files remain available during the block even if the container is removed.
    """
    user = f"files-of-{container.id}-{random_hex_id()[:8]}"  # unique for each concurrent reader
    binds: list[RootBind] = []
    acquired: list[MountPoint] = []
    try:
        async with images.components.roots.temporary_mount(container.id) as root:
            for point in container.record.mounts:
                if point.type in ("tmpfs", "image"):
                    continue
                source = point.source
                if point.type == "volume":
                    acquired.append(point)
                    source = str(await volumes.acquire(point.name, user))
                binds.append(
                    RootBind(source=source, inside=point.subpath, target=point.destination, read_only=not point.rw)
                )
            userns = user_namespace_path(images.components.roots.mounted_user_namespace(container.id))
            with _process_root(container) as proc_root:
                if proc_root:
                    yield {"root": proc_root, "users": userns}
                else:
                    read_only = container.host_config.readonly_rootfs
                    yield {"root": str(root), "users": userns, "binds": binds, "read_only": read_only}
    finally:
        for point in acquired:
            await volumes.release(point.name, user)
            if point.anonymous and container.removed_with_volumes:
                with suppress(Conflict, NotFound):
                    await volumes.remove(point.name)


@contextmanager
def _process_root(container: Container) -> Iterator[str]:
    """Yield a path to the container's root that stays valid even after init exits, or "" if init is not running."""
    try:
        root = os.open(f"/proc/{container.pid}/root", os.O_PATH | os.O_CLOEXEC) if container.running else -1
    except OSError:
        root = -1
    try:
        yield f"/proc/{os.getpid()}/fd/{root}" if root >= 0 else ""
    finally:
        if root >= 0:
            os.close(root)


@contextmanager
def _annotate_not_found(request: web.Request, container: Container) -> Iterator[None]:
    """Add the container's name, as the client gave it, to NotFound errors."""
    try:
        yield
    except NotFound as error:
        raise NotFound(
            f"{error.message} in container {request.match_info['id']}", ("container", container.id)
        ) from None


def _path_stat_header(status: dict[str, Any]) -> dict[str, str]:
    return {"X-Docker-Container-Path-Stat": base64.b64encode(msgspec.json.encode(status)).decode()}
