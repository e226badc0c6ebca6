"""Simulates an outside registry and the nodes' images. Whether a pull is authorized is decided by the real `ImagePullSource`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

from common.errors import NotFound, Unavailable
from common.protocol.registry_api import PutAcceptedImage, TaskImageRequest
from common.text.image_reference import ImageReference, parse_reference
from manager.api.images.accepted_images import find_accepted_digest, put_accepted_image
from manager.store.base import Store
from manager.store.retry import commit_with_retry
from tests.simulation.disturbances.application import SERVICES
from worker.host.registry_errors import RegistryError, pull_error
from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials
from worker.images.distribution.origin import ImagePullSource
from worker.images.distribution.repository import ManifestHead

PULL_TIME = 1.5  # seconds


class Registry:
    """`status` is the HTTP status of all responses. `holders` lists the hosts that have each digest."""

    def __init__(self) -> None:
        self.status = 200
        self.do_peers_share = True
        self.holders: dict[str, set[str]] = {}

    def has_image(self, host: str, image: str) -> bool:
        return host in self.holders.get(parse_reference(image).digest, ())

    def check_response(self) -> None:
        if self.status != 200:
            raise RegistryError(self.status, b"", "https://registry.test")

    async def head_manifest(self, digest: str) -> ManifestHead:
        self.check_response()
        return ManifestHead(digest)


class _PullSource(ImagePullSource):
    def __init__(
        self, registry: Registry, reference: ImageReference, credentials: RegistryCredentials, accepted_digest: str
    ) -> None:
        unused = cast(Any, None)
        super().__init__(unused, unused, reference, credentials, unused, accepted_digest=accepted_digest)
        self._registry = registry

    async def repository(self) -> Any:
        return self._registry


class NodeImages:
    """Stands in for a node's image store, its catalog and its registry operations. Every image is named by its digest."""

    def __init__(self, host: str, registry: Registry) -> None:
        self.components = SimpleNamespace(catalog=self)
        self._host = host
        self._registry = registry

    def find(self, name: str) -> Any:
        if not self._registry.has_image(self._host, name):
            raise NotFound(f"No such image: {name}")
        config = SimpleNamespace(os="", architecture="", variant="")
        return SimpleNamespace(id=name, config=config, record=SimpleNamespace(authorized_stacks=SERVICES))

    def repository_digests(self, reference: ImageReference) -> frozenset[str]:
        return frozenset([reference.digest] if self._registry.has_image(self._host, str(reference)) else [])

    def record_use(self, id: str, *, collectible: bool) -> None:
        pass

    def is_unpublished_tag(self, reference: ImageReference) -> bool:
        return False

    def is_pulled_tag(self, reference: ImageReference) -> bool:
        return False

    def is_cluster_registry(self, domain: str) -> bool:
        return False

    async def resolve_digest(self, reference: ImageReference, credentials: RegistryCredentials) -> str:
        try:
            return (await self._registry.head_manifest(reference.digest)).digest
        except RegistryError as error:
            raise pull_error(error, reference) from None

    async def pull_quietly(
        self,
        reference: ImageReference,
        credentials: RegistryCredentials = ANONYMOUS,
        *,
        collectible: bool = False,
        accepted_digest: str = "",
    ) -> None:
        registry = self._registry
        try:
            head = await _PullSource(registry, reference, credentials, accepted_digest).resolve()
            holders = registry.holders.setdefault(head.digest, set())
            if not (holders and registry.do_peers_share):
                registry.check_response()
        except RegistryError as error:
            raise pull_error(error, reference) from None
        await asyncio.sleep(PULL_TIME)
        holders.add(self._host)


class AcceptedImageClient:
    """Calls the handlers of the managers' records. `find_store` returns that of the manager to which the node is connected."""

    def __init__(self, node_id: str, find_store: Callable[[], Store | None]) -> None:
        self._node_id = node_id
        self._find_store = find_store

    async def find_accepted_digest(self, task_id: str, image: str) -> str:
        request = TaskImageRequest(node_id=self._node_id, task_id=task_id, image=image)
        return find_accepted_digest(self._require_store().view(), request).digest

    async def put_accepted_image(self, task_id: str, image: str, digest: str) -> None:
        request = PutAcceptedImage(node_id=self._node_id, task_id=task_id, image=image, digest=digest)
        await commit_with_retry(self._require_store(), lambda view: put_accepted_image(view, request)[0])

    def _require_store(self) -> Store:
        store = self._find_store()
        if store is None:
            raise Unavailable("no manager is reachable")
        return store
