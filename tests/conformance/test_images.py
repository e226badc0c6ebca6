"""Tests the image store (worker/images/store.py) through its public interface only."""

import io
import tarfile
from collections.abc import AsyncIterator

import pytest

from common.errors import NotFound
from common.model.container import ContainerConfig
from tests.harness.image_store import image_store, join_chunks, load
from tests.harness.images import archive, layer
from worker.images.base import FileChange
from worker.images.store import LocalImageStore


@pytest.fixture
async def store() -> AsyncIterator[LocalImageStore]:
    async with image_store() as images:
        await load(images, archive([layer({"etc": None, "etc/file": b"abc"})], ["app:1"], {"User": "web"}))
        yield images


async def test_resolve(store: LocalImageStore) -> None:
    image = store.resolve("app:1")
    assert image.config.user == "web"
    assert image.size == 3
    assert store.resolve(image.id) == store.resolve(image.id[7:17]) == image
    with pytest.raises(NotFound):
        store.resolve("app:2")


async def test_rootfs_lifecycle_is_idempotent(store: LocalImageStore) -> None:
    image = store.resolve("app:1")
    rootfs = await store.create_writable_layer("c", image)
    assert await store.create_writable_layer("c", image) == rootfs
    assert await store.mount_rootfs("c") == await store.mount_rootfs("c") == rootfs
    assert (rootfs / "etc/file").read_text() == "abc"
    await store.unmount_rootfs("c")
    await store.unmount_rootfs("c")
    assert not (rootfs / "etc/file").exists()
    await store.remove_writable_layer("c")
    await store.remove_writable_layer("c")
    with pytest.raises(NotFound):
        await store.mount_rootfs("c")


async def test_rootfs_writes_persist_until_release(store: LocalImageStore) -> None:
    image = store.resolve("app:1")
    rootfs = await store.create_writable_layer("c", image)
    await store.mount_rootfs("c")
    (rootfs / "mine").write_text("12")
    await store.unmount_rootfs("c")
    await store.mount_rootfs("c")
    assert (rootfs / "mine").read_text() == "12"
    assert await store.container_changes("c") == [FileChange("/mine", 1)]
    assert await store.container_sizes("c") == (2, 5)
    await store.remove_writable_layer("c")
    await store.create_writable_layer("c", image)
    assert not (await store.mount_rootfs("c") / "mine").exists()


async def test_container_writes_are_isolated(store: LocalImageStore) -> None:
    image = store.resolve("app:1")
    for name in ("a", "b"):
        await store.create_writable_layer(name, image)
    first, second = await store.mount_rootfs("a"), await store.mount_rootfs("b")
    (first / "etc/file").write_text("changed")
    assert (second / "etc/file").read_text() == "abc"


async def test_rootfs_without_image_is_writable(store: LocalImageStore) -> None:
    await store.create_writable_layer("c", None)
    rootfs = await store.mount_rootfs("c")
    (rootfs / "x").write_text("x")
    assert await store.container_changes("c") == [FileChange("/x", 1)]


async def test_commit_and_export(store: LocalImageStore) -> None:
    await store.create_writable_layer("c", store.resolve("app:1"))
    (await store.mount_rootfs("c") / "new").write_text("n")
    image = await store.commit("c", ContainerConfig(env=["A=b"]), tag="app:2", comment="x", author="y")
    assert store.resolve("app:2") == image
    assert image.config.env == ["A=b"]
    assert image.layers[:-1] == store.resolve("app:1").layers
    with tarfile.open(fileobj=io.BytesIO(await join_chunks(store.export_rootfs("c")))) as tar:
        assert {"etc/file", "new"} <= set(tar.getnames())


async def test_image_is_in_use_until_rootfs_is_released(store: LocalImageStore) -> None:
    image = store.resolve("app:1")
    await store.create_writable_layer("c", image)
    assert store.containers_by_image()[image.id] == ["c"]
    await store.remove_writable_layer("c")
    assert image.id not in store.containers_by_image()
