"""Tests which images a node deletes automatically, with a real image store, a fake manager and a fake clock."""

import json
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from datetime import UTC, datetime, timedelta

import pytest

from common.errors import NoSpace, Unavailable
from common.model.image_collection import ImageRetentionPolicy
from common.text.image_reference import parse_reference
from tests.harness.image_store import image_store
from worker.disk.image_collector import UnusedImageCollector
from worker.images import catalog
from worker.images.catalog import StoredImage
from worker.images.store import LocalImageStore

POLICY = ImageRetentionPolicy.from_retention(timedelta(hours=24))
MINUTE, DAY = 60, 24 * 3600


class Node:
    """Runs a collector, and plays the manager and the build cache for it."""

    def __init__(self, images: LocalImageStore) -> None:
        self.images = images
        self.now = datetime(2026, 1, 1, tzinfo=UTC)
        self.needed: set[str] | Unavailable = set()
        self.during_query: Callable[[], Awaitable[object]] | None = None
        self.collector = UnusedImageCollector(images, self, self.find_needed, POLICY, lambda: self.now)

    async def find_needed(self, images: Sequence[StoredImage]) -> set[str]:
        if self.during_query:
            await self.during_query()
        if isinstance(self.needed, Unavailable):
            raise self.needed
        return {i.id for i in images if i.config.comment in self.needed}

    def base_image_chains(self) -> Collection[tuple[str, ...]]:
        return ()

    async def release_layers(self, chains: Collection[str]) -> None: ...

    async def add(self, name: str, *references: str, collectible: bool = True) -> StoredImage:
        """Store an image as a pull or a build does."""
        config = json.dumps({"comment": name, "rootfs": {"type": "layers", "diff_ids": []}}).encode()
        with self.images.components.pins.pin_scope() as pins:
            stored = await self.images.components.add_image(pins, config, [], collectible=collectible)
        for reference in references:
            self.images.tag(stored, parse_reference(reference), collectible=collectible)
        return stored

    async def deploy(self, name: str, tag: str = "latest") -> StoredImage:
        """Pull an image for a service, and make it the only needed one."""
        stored = await self.add(name, f"app:{tag}", f"app@sha256:{name.encode().hex():0<64}")
        self.needed = {name}
        await self.collector.collect(POLICY)
        return stored

    async def images_after(self, seconds: float) -> set[str]:
        await self.collector.collect(POLICY)
        self.now += timedelta(seconds=seconds)
        await self.collector.collect(POLICY)
        return {stored.config.comment for stored in self.images.components.catalog}


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    async with image_store() as images:
        yield Node(images)


@pytest.mark.parametrize("tags", [("latest", "latest"), ("1", "2")])
async def test_replaced_image_is_deleted_after_a_minute(node: Node, tags: tuple[str, str]) -> None:
    old = await node.deploy("old", tags[0])
    await node.deploy("new", tags[1])
    assert await node.images_after(MINUTE - 1) == {"old", "new"}
    assert await node.images_after(1) == {"new"}
    assert old.id not in node.images.components.blobs
    assert await node.images_after(30 * DAY) == {"new"}


async def test_image_of_a_removed_service_is_deleted_after_a_day_despite_a_restart(node: Node) -> None:
    await node.deploy("app")
    node.needed = set()
    assert await node.images_after(DAY - 1) == {"app"}
    async with image_store(node.images.components.layout.root) as images:
        restarted = Node(images)
        restarted.now = node.now
        assert await restarted.images_after(1) == set()


async def test_undeployed_build_is_kept_while_it_has_its_tag(node: Node) -> None:
    await node.add("first", "app:latest")
    await node.add("second", "app:latest")
    assert await node.images_after(DAY - 1) == {"first", "second"}
    assert await node.images_after(30 * DAY) == {"second"}


@pytest.mark.parametrize("action", ["stored before", "stored again", "tagged", "same tag"])
async def test_image_that_a_user_touched_is_kept(node: Node, action: str) -> None:
    if action == "stored before":
        await node.add("own", collectible=False)
    stored = await node.deploy("own")
    if action == "stored again":
        await node.add("own", collectible=False)
    elif action != "stored before":
        node.images.tag(stored, parse_reference("mine:1" if action == "tagged" else "app:latest"))
    await node.deploy("own")
    await node.deploy("new")
    await node.collector.reclaim_space(0)
    assert await node.images_after(30 * DAY) == {"own", "new"}


async def test_nothing_is_deleted_without_confirmation(node: Node) -> None:
    await node.deploy("old")
    await node.deploy("new")
    node.needed = Unavailable("no manager")
    await node.collector.reclaim_space(0)
    assert await node.images_after(30 * DAY) == {"old", "new"}


async def test_image_that_is_used_while_the_manager_responds_is_kept(node: Node) -> None:
    await node.deploy("old")
    await node.deploy("new")
    node.now += timedelta(days=30)
    node.during_query = lambda: node.add("old")
    assert await node.images_after(60 * MINUTE) == {"old", "new"}


async def test_image_of_a_container_or_a_running_push_is_kept(node: Node) -> None:
    stopped, pushed = await node.deploy("stopped"), await node.deploy("pushed")
    await node.images.create_writable_layer("container", node.images.resolve(stopped.id))
    await node.deploy("new")
    with node.images.components.pins.pin_scope() as pins:
        pins.add(pushed.id)
        assert await node.images_after(30 * DAY) == {"stopped", "pushed", "new"}
    await node.images.remove_writable_layer("container")
    assert await node.images_after(MINUTE) == {"new"}


async def test_full_disk_is_freed_without_delay(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_write(*_: object) -> None:
        raise NoSpace("no space left on device")

    await node.deploy("removed")
    await node.add("deploying")
    node.needed = set()
    monkeypatch.setattr(catalog, "write_file_atomically", fail_write)
    for _ in range(2):
        await node.collector.reclaim_space(0)
    assert await node.images_after(0) == {"deploying"}
