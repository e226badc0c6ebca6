"""Stores a project's files in the built-in registry, and compares them with the volumes that will receive them."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

import msgspec

from common.errors import InvalidArgument, NotFound, ShoalError, Unavailable
from common.net.registry_address import local_registry_domain
from common.net.tunnel_api import LOCATE_PATH, NodeLocation
from common.project_paths import files_repository, path_of_volume
from common.projectfiles.listing import has_any_file
from common.protocol.project_files_api import (
    CHECK_LOCAL_FILES_PATH,
    LOCAL_DIRECTORIES_PATH,
    VOLUME_PRIMARY_PATH,
    CheckFilesRequest,
    CheckFilesResponse,
)
from common.settings import DaemonSettings
from common.text.image_reference import ImageReference, parse_reference
from worker.api.tunnel.pool import NodeTunnelPool
from worker.api.tunnel.remote_post import post_to_node
from worker.builder.content import ReceivedTree, read_in_thread
from worker.images.distribution.credentials import ANONYMOUS
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore
from worker.membership.manager_api import LocalManagerClient
from worker.volumes.local import LocalVolumeStore
from worker.volumes.project_check import check_image, check_volume, stream_combined_image
from worker.volumes.project_index import CHANGES_NAME, INDEX_NAME, select_changed_entries, stream_indexed_layer

DIRECTORY_LOOKUP_TIMEOUT = 5.0  # seconds per node
USAGE_TIMEOUT = 30.0  # seconds


@dataclass(eq=False)
class ProjectFileStore:
    settings: DaemonSettings
    images: LocalImageStore
    distribution: RegistryOperations
    volumes: LocalVolumeStore
    manager: LocalManagerClient
    pool: NodeTunnelPool
    local_node_id: Callable[[], str]

    @property
    def registry(self) -> str:
        return local_registry_domain(self.settings.registry)

    def image_reference(self, stack: str, tag: str) -> ImageReference:
        """Return the name of an image with the stack's files. Raises InvalidArgument."""
        if not self.registry:
            raise InvalidArgument("project files need the built-in registry: start the daemon with --registry")
        reference = parse_reference(f"{self.registry}/{files_repository(stack)}:{tag}")
        if reference.path != files_repository(stack) or reference.digest:
            raise InvalidArgument(f"invalid tag {tag!r}")
        return reference

    async def store(self, reference: ImageReference, archive: AsyncIterator[bytes], base: Sequence[str] = ()) -> None:
        """Create an image from a tar archive and push it. Both copies are collected when no revision needs them."""
        await self.images.import_tar(archive, reference=reference, message="project files", collectible=True, base=base)
        async with aclosing(self.distribution.push(reference, ANONYMOUS, collectible=True)) as messages:
            async for _ in messages:
                pass

    async def store_tree(self, reference: ImageReference, tree: ReceivedTree, deployed: ImageReference | None) -> None:
        if deployed and await self._store_changes(reference, tree, deployed):
            return
        layer = stream_indexed_layer(tree.entries, tree.read_content, INDEX_NAME)
        await self.store(reference, read_in_thread(layer))

    async def _store_changes(self, reference: ImageReference, tree: ReceivedTree, deployed: ImageReference) -> bool:
        """Store the tree on top of the deployed image's first layer. Return False if this node lacks it, or it differs too much."""
        try:
            image = self.images.find(str(deployed))
        except NotFound:
            return False

        async with self.images.mount_image(
            image.id
        ) as image_root:  # the mount also keeps the layer from being collected
            changed = await asyncio.to_thread(select_changed_entries, image_root, tree.entries)
            if not changed:
                return False
            layer = stream_indexed_layer(changed, tree.read_content, CHANGES_NAME)
            await self.store(reference, read_in_thread(layer), base=image.chains[:1])
        return True

    async def combine(self, stack: str, *, tag: str, deployed: str, uploaded: str) -> None:
        """Store the image `uploaded` as `tag`, with the files that it keeps from `deployed`."""
        reference = self.image_reference(stack, tag)
        async with self._mounted(stack, deployed) as deployed_root, self._mounted(stack, uploaded) as uploaded_root:
            with _reporting_file_errors():
                await self.store(reference, read_in_thread(stream_combined_image(deployed_root, uploaded_root)))

    async def pull_if_missing(self, reference: ImageReference) -> None:
        try:
            self.images.find(str(reference))
        except NotFound:
            await self.distribution.pull_quietly(reference, ANONYMOUS, collectible=True)

    @asynccontextmanager
    async def _mounted(self, stack: str, tag: str) -> AsyncIterator[Path]:
        reference = self.image_reference(stack, tag)
        await self.pull_if_missing(reference)
        async with self.images.mount_image(str(reference)) as root:
            yield root

    async def check(self, stack: str, request: CheckFilesRequest) -> CheckFilesResponse:
        """Compare the files with the volume on its primary, or with the deployed image. Raises InvalidArgument and Unavailable."""
        if path_of_volume(stack, request.volume) is None:
            raise InvalidArgument(f"volume {request.volume} does not hold a project path of stack {stack}")
        if not request.has_volume:
            async with self._mounted(stack, request.image.rpartition(":")[2]) as image_root:
                with _reporting_file_errors():
                    return await asyncio.to_thread(check_image, image_root, request)

        answer = await self.manager.call("GET", VOLUME_PRIMARY_PATH, name=request.volume)
        node: NodeLocation | None = msgspec.json.decode(answer, type=NodeLocation | None)
        if node is None and request.usage_of is not None:
            return CheckFilesResponse()  # without a primary, other nodes may have other data
        if node is None or node.node_id == self.local_node_id():
            return await check_local_volume(self.volumes, request)
        return await self._check_on_node(node, request)

    async def _check_on_node(self, node: NodeLocation, request: CheckFilesRequest) -> CheckFilesResponse:
        if request.usage_of is None:
            return await self._forward_check(node, request)
        try:
            async with asyncio.timeout(USAGE_TIMEOUT):
                return await self._forward_check(node, request)
        except TimeoutError:
            return CheckFilesResponse()  # the usage is unknown

    async def _forward_check(self, node: NodeLocation, request: CheckFilesRequest) -> CheckFilesResponse:
        try:
            async with aclosing(post_to_node(self.pool, node, CHECK_LOCAL_FILES_PATH, request)) as lines:
                return msgspec.json.decode(b"".join([line async for line in lines]), type=CheckFilesResponse)
        except Unavailable as error:
            raise Unavailable(
                f"cannot compare the project's files with the data in volume {request.volume}: {error.message}"
            ) from None

    async def find_directories(self, paths: list[str]) -> dict[str, list[str]]:
        """Return the names of the nodes with files in each directory. Nodes that do not respond are skipped."""
        nodes = msgspec.json.decode(await self.manager.call("GET", LOCATE_PATH), type=list[NodeLocation])
        local_id = self.local_node_id()
        others = [node for node in nodes if node.address and node.node_id != local_id]
        target = f"{LOCAL_DIRECTORIES_PATH}?{urlencode({'directory': paths}, doseq=True)}"
        results = await self.pool.get_json_from_nodes(others, target, DIRECTORY_LOOKUP_TIMEOUT)
        local = await find_local_directories(paths)
        results += [(node, local) for node in nodes if node.node_id == local_id]

        answers = [(node.host, found) for node, found in results if not isinstance(found, ShoalError)]
        return {path: sorted(host for host, found in answers if path in found) for path in paths}


async def find_local_directories(paths: list[str]) -> list[str]:
    """Return the paths that are directories with files on this node."""
    return await asyncio.to_thread(lambda: [path for path in paths if os.path.isdir(path) and has_any_file(path)])


async def check_local_volume(volumes: LocalVolumeStore, request: CheckFilesRequest) -> CheckFilesResponse:
    if request.volume not in volumes.names():
        return CheckFilesResponse()
    directory = Path(volumes.get(request.volume).mountpoint)
    with _reporting_file_errors():
        return await asyncio.to_thread(check_volume, directory, request)


@contextmanager
def _reporting_file_errors() -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise InvalidArgument(f"cannot compare the project's files: {error}") from None
    except OSError as error:
        raise Unavailable(f"cannot read the deployed project files: {error}") from None
