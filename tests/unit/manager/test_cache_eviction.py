"""Tests which images the pull-through cache drops for a node under disk pressure."""

from collections.abc import AsyncIterator, Sequence
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from common.model import ContainerSpec, Node, NodeStatus, RegistryManifest, Service, ServiceSpec, TaskSpec
from common.protocol.registry_api import Blob, CacheUseReport, EvictCachedImages, Manifest, PutBlob, PutManifest
from manager.registry import mutations
from manager.registry.cache_eviction import PULL_PROTECTION, evict_cached_images, record_cache_use
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store

CACHE = "docker.io/library/app"
SIZE = 100


def digest(name: str) -> str:
    return "sha256:" + name.encode().hex().ljust(64, "0")


def layer(name: str) -> Blob:
    return Blob(digest=digest(f"layer {name}"), size=SIZE)


def spec(image: str) -> ServiceSpec:
    return ServiceSpec(name="web", task_template=TaskSpec(container_spec=ContainerSpec(image=image)))


class Registry:
    store: StateStore
    now = datetime(2026, 1, 1, tzinfo=UTC)

    async def add(
        self,
        name: str,
        layers: str = "",
        children: Sequence[str] = (),
        *,
        repository: str = CACHE,
        is_pushed: bool = False,
        is_tagged: bool = True,
    ) -> None:
        """Store an image with one layer per letter, and let its pull end."""
        for blob in map(layer, layers):
            upload = PutBlob(node_id="node", repository=repository, blob=blob)
            await self.store.commit(mutations.put_blob(self.store.view(), upload))
        request = PutManifest(
            node_id="node",
            repository=repository,
            manifest=Manifest(digest=digest(name), size=1, media_type=name),
            tags=[name] if is_tagged else [],
            blobs=[*map(layer, layers)],
            children=[*map(digest, children)],
            allow_missing=not is_pushed,
        )
        await self.store.commit(mutations.put_manifest(self.store.view(), request)[0])
        self.now += PULL_PROTECTION

    async def report_use(self, *digests: str) -> int:
        """Return the number of writes."""
        changes, _ = record_cache_use(self.store.view(), CacheUseReport(repository=CACHE, digests=[*digests]))
        if changes:
            await self.store.commit(changes)
        return len(changes)

    async def evict(self, held: str, missing_bytes: int = 100 * SIZE) -> set[str]:
        """Evict for a node that stores the layers `held`, and return the names of the remaining images."""
        request = EvictCachedImages(candidates=[*map(layer, held)], missing_bytes=missing_bytes)
        changes, _ = evict_cached_images(self.store.view(), request)
        if changes:
            await self.store.commit(changes)
        return {manifest.media_type for manifest in self.store.view().all(RegistryManifest)}

    async def forget_origins(self) -> None:
        """Leave the manifests as 0.7.0 stored them."""
        manifests = self.store.view().all(RegistryManifest)
        await self.store.commit([PutObject(replace(manifest, is_cached=None)) for manifest in manifests])
        self.now += PULL_PROTECTION


@pytest.fixture
async def registry() -> AsyncIterator[Registry]:
    registry = Registry()
    async with open_store(InMemoryConsensusLog(), clock=lambda: registry.now) as registry.store:
        await registry.store.commit([PutObject(Node(id="node", status=NodeStatus(state="ready")))])
        yield registry


async def test_least_recently_used_images_go_until_the_node_has_space(registry: Registry) -> None:
    for name in "abcd":
        await registry.add(name, name)
    await registry.report_use(digest("a"))
    registry.now += PULL_PROTECTION

    assert await registry.evict("abcd", SIZE + 1) == {"a", "d"}
    assert await registry.evict("ad", 1) == {"a"}


async def test_repeated_request_counts_what_the_node_has_not_released_yet(registry: Registry) -> None:
    await registry.add("old", "a")
    await registry.add("new", "b")
    assert await registry.evict("ab", SIZE) == {"new"}
    assert await registry.evict("ab", SIZE) == {"new"}


async def test_image_stays_if_dropping_it_frees_nothing_on_the_node(registry: Registry) -> None:
    await registry.add("elsewhere", "a")
    await registry.add("shares with a push", "bc")
    await registry.add("pushed", "b", repository="app", is_pushed=True)
    assert len(await registry.evict("b")) == 3


async def test_images_that_share_the_nodes_layer_go_together(registry: Registry) -> None:
    await registry.add("first", "ab")
    await registry.add("second", "ac")
    assert await registry.evict("a", 1) == set()


@pytest.mark.parametrize("order", [(True, False), (False, True)])
async def test_pushed_image_stays_although_the_cache_has_stored_it_too(
    registry: Registry, order: Sequence[bool]
) -> None:
    for is_pushed in order:
        await registry.add("image", "a", is_pushed=is_pushed, is_tagged=not is_pushed)
    assert await registry.evict("a") == {"image"}


async def test_layer_of_a_push_in_progress_keeps_the_cached_image(registry: Registry) -> None:
    await registry.add("image", "a")
    upload = PutBlob(node_id="node", repository="app", blob=layer("a"))
    await registry.store.commit(mutations.put_blob(registry.store.view(), upload))
    assert await registry.evict("a") == {"image"}


@pytest.mark.parametrize("field", ["spec", "previous_spec"])
@pytest.mark.parametrize(
    "image",
    [f"localhost:5000/{CACHE}:index", "app:index", f"app@{digest('index')}", f"app@{digest('amd64')}"],
)
async def test_image_of_a_service_or_its_rollback_stays(registry: Registry, field: str, image: str) -> None:
    await registry.add("amd64", "a", is_tagged=False)
    await registry.add("index", children=["amd64"])
    service = replace(Service(id="web", spec=spec("other")), **{field: spec(image)})
    await registry.store.commit([PutObject(service)])
    assert await registry.evict("a") == {"amd64", "index"}


async def test_index_goes_with_the_platforms_that_nothing_else_lists(registry: Registry) -> None:
    for name in "abc":
        await registry.add(name, name, is_tagged=False)
    await registry.add("index", children="abc")
    await registry.add("other", children="c")
    assert await registry.evict("a") == {"c", "other"}


@pytest.mark.parametrize("used", [digest("index"), digest("image"), layer("b").digest])
async def test_image_stays_while_a_pull_reads_any_part_of_it(registry: Registry, used: str) -> None:
    await registry.add("image", "ab", is_tagged=False)
    await registry.add("index", children=["image"])

    writes = 0
    for _ in range(40):
        writes += await registry.report_use(used)
        registry.now += timedelta(seconds=15)
        assert await registry.evict("a") == {"image", "index"}
    assert writes == 10

    registry.now += PULL_PROTECTION
    assert await registry.evict("a") == set()


async def test_images_of_earlier_releases_go_only_if_a_tag_proves_their_origin(registry: Registry) -> None:
    await registry.add("child", "a", is_tagged=False)
    await registry.add("index", children=["child"])
    await registry.add("untagged", "b", is_tagged=False)
    await registry.add("pushed", "c", is_pushed=True)
    await registry.add("pushed, then cached", "d", is_pushed=True)
    await registry.forget_origins()
    await registry.add("pushed, then cached", "d")
    assert await registry.evict("abcd") == {"untagged", "pushed", "pushed, then cached"}
