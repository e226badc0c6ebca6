"""Tests what the registry claims after the last holder of a layer has left the cluster."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from common.model import Node, NodeStatus, RegistryBlob, RegistryContent, RegistryManifest, RegistryTag
from common.protocol.registry_api import (
    Blob,
    FindBlob,
    FindManifest,
    Manifest,
    MountBlob,
    PutBlob,
    PutManifest,
    StoredBlobsReport,
)
from manager.loops.driver import build_next_batch
from manager.loops.images.blob_replication import BlobReplicationLoop
from manager.loops.workqueue import ReconcileQueue
from manager.registry import mutations, queries
from manager.registry.lost_content import SALVAGE_PERIOD
from manager.store.base import DeleteObject, PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store

BASE = Blob(digest="sha256:base", size=1)
CODE = Blob(digest="sha256:code", size=1)
TAGS = {"image", "index", "other"}


class Registry:
    """Has the tags of TAGS. Only the node "lost" holds BASE, which `image` and its `index` need."""

    store: StateStore
    now = datetime(2026, 1, 1, tzinfo=UTC)

    async def set_up(self) -> None:
        await self.store.commit([PutObject(Node(id=id, status=NodeStatus(state="ready"))) for id in ("lost", "kept")])
        await self.push_blob("lost", BASE)
        await self.push_blob("kept", CODE)
        await self.push_manifest("image", blobs=[BASE, CODE])
        await self.push_manifest("index", children=["sha256:image"])
        await self.push_manifest("other", blobs=[CODE])

    async def push_blob(self, node_id: str, blob: Blob) -> None:
        request = PutBlob(node_id=node_id, repository="app", blob=blob)
        await self.store.commit(mutations.put_blob(self.store.view(), request))

    async def push_manifest(self, tag: str, repository: str = "app", **fields: object) -> list[str]:
        manifest = Manifest(digest=f"sha256:{tag}", size=1, media_type="")
        request = PutManifest(node_id="kept", repository=repository, tags=[tag], manifest=manifest, **fields)
        changes, missing = mutations.put_manifest(self.store.view(), request)
        await self.store.commit(changes)
        return missing.digests

    async def remove_holder(self) -> None:
        await self.store.commit([DeleteObject(self.store.view().get(Node, "lost"))])

    async def reconcile(self, after: timedelta = timedelta()) -> None:
        """Run the loop as a new leader does."""
        self.now += after
        queue = ReconcileQueue([BlobReplicationLoop()])
        events = self.store.watch()
        queue.start(self.store.view())
        while batch := await build_next_batch(queue, self.store.view()):
            await self.store.commit(batch.changes)
            queue.observe(await anext(events))

    def claimed_tags(self) -> set[str]:
        view = self.store.view()
        return {
            tag for tag in TAGS if queries.find_manifest(view, FindManifest(repository="app", reference=tag)).manifest
        }

    def claims_base(self, repository: str = "app") -> bool:
        return (
            queries.find_blob(self.store.view(), FindBlob(repository=repository, digest=BASE.digest)).blob is not None
        )

    def can_mount_base(self) -> bool:
        request = MountBlob(repository="copy", source="", digest=BASE.digest)
        return mutations.mount_blob(self.store.view(), request)[1] is not None


@pytest.fixture
async def registry() -> AsyncIterator[Registry]:
    registry = Registry()
    async with open_store(InMemoryConsensusLog(), lambda: registry.now) as registry.store:
        await registry.set_up()
        yield registry


async def test_holder_that_is_down_changes_nothing(registry: Registry) -> None:
    node = registry.store.view().get(Node, "lost")
    await registry.store.commit([PutObject(replace(node, status=NodeStatus(state="down")))])
    await registry.reconcile()
    await registry.reconcile(after=timedelta(days=30))
    assert (registry.claimed_tags(), registry.claims_base(), registry.can_mount_base()) == (TAGS, True, True)


async def test_claims_end_with_the_removal_and_return_with_a_push(registry: Registry) -> None:
    await registry.remove_holder()
    assert (registry.claimed_tags(), registry.claims_base(), registry.can_mount_base()) == ({"other"}, False, False)
    assert await registry.push_manifest("new", blobs=[BASE, CODE]) == [BASE.digest]

    await registry.reconcile()
    await registry.push_blob("kept", BASE)
    await registry.reconcile(after=SALVAGE_PERIOD)
    assert registry.claimed_tags() == TAGS


async def test_node_that_finds_the_layer_in_an_image_restores_the_claims(registry: Registry) -> None:
    await registry.remove_holder()
    await registry.reconcile()
    report = StoredBlobsReport(node_id="kept", digests=[BASE.digest])
    await registry.store.commit(mutations.record_fetched_blobs(registry.store.view(), report))
    await registry.reconcile(after=SALVAGE_PERIOD)
    assert registry.claimed_tags() == TAGS


async def test_records_are_deleted_if_nothing_restores_the_layer(registry: Registry) -> None:
    await registry.remove_holder()
    await registry.reconcile()
    await registry.reconcile(after=SALVAGE_PERIOD)
    view = registry.store.view()
    assert [tag.tag for tag in view.all(RegistryTag)] == ["other"]
    assert [manifest.digest for manifest in view.all(RegistryManifest)] == ["sha256:other"]
    assert [blob.digest for blob in view.all(RegistryBlob)] == [CODE.digest]
    assert {content.id for content in view.all(RegistryContent)} == {CODE.digest, "sha256:other"}


async def test_pull_through_cache_keeps_the_blobs_that_it_can_fetch_again(registry: Registry) -> None:
    await registry.push_manifest("cached", "docker.io/base", blobs=[BASE], allow_missing=True)
    await registry.remove_holder()
    for delay in (timedelta(), SALVAGE_PERIOD):
        await registry.reconcile(after=delay)
        assert (registry.claims_base("docker.io/base"), registry.can_mount_base()) == (True, False)
