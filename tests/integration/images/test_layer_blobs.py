"""Tests the blob and both digests of layers that are loaded, imported or committed."""

import gzip
import json
import lzma
import random
from collections.abc import AsyncIterator, Callable, Sequence

import pytest
import zstandard

from common.errors import InvalidArgument
from common.model.container import ContainerConfig
from tests.harness.image_store import image_store, leftover_temp_files, load, requires_erofs, stream_chunks
from tests.harness.images import layer
from worker.images.config import digest_of
from worker.images.layers import Layer
from worker.images.store import LocalImageStore

FILES = {"a": b"text\n" * 200_000, "b": random.Random(0).randbytes(2 << 20), "c": b"more text\n" * 100_000}
TAR = layer(FILES)
COMPRESSORS: dict[str, Callable[[bytes], bytes]] = {
    "plain": bytes,
    "gzip": lambda data: gzip.compress(data, 1, mtime=0),
    "zstd": zstandard.compress,
    "xz": lambda data: lzma.compress(data, preset=0),
}


@pytest.fixture(params=["files", pytest.param("erofs", marks=requires_erofs)])
async def store(request: pytest.FixtureRequest) -> AsyncIterator[LocalImageStore]:
    async with image_store(form=request.param) as images:
        yield images
        assert not leftover_temp_files(images)


def archive_with_member(member: bytes, diff_ids: Sequence[str]) -> bytes:
    """Return an archive of the image `app`, in which every layer is `member`."""
    config = {"rootfs": {"diff_ids": diff_ids}}
    manifest = [{"Config": "c", "RepoTags": ["app"], "Layers": ["l"] * len(diff_ids)}]
    return layer({"c": json.dumps(config).encode(), "l": member, "manifest.json": json.dumps(manifest).encode()})


def read_verified_blob(store: LocalImageStore, stored: Layer) -> bytes:
    blob = store.components.blobs.read(stored.digest)
    assert (digest_of(blob), len(blob)) == (stored.digest, stored.blob_size)
    decompress = zstandard.decompress if stored.media_type.endswith("+zstd") else gzip.decompress
    assert digest_of(decompress(blob)) == stored.diff_id
    return blob


@pytest.mark.parametrize("operation", ["load", "import"])
@pytest.mark.parametrize("compression", COMPRESSORS)
async def test_blob_matches_its_digests(store: LocalImageStore, operation: str, compression: str) -> None:
    member = COMPRESSORS[compression](TAR)
    if operation == "load":
        (image,) = await load(store, archive_with_member(member, [digest_of(TAR)]))
    else:
        image = await store.import_tar(stream_chunks(member), reference=None)

    (stored,) = store.components.layers.all()
    blob = read_verified_blob(store, stored)
    assert stored.diff_id == digest_of(TAR)
    assert (blob == member) == (compression in ("gzip", "zstd"))
    assert len(blob) < len(FILES["b"]) * 1.2

    await store.create_writable_layer("c", image)
    root = await store.mount_rootfs("c")
    assert {name: (root / name).read_bytes() for name in FILES} == FILES


async def test_committed_blob_matches_its_digests(store: LocalImageStore) -> None:
    image = await store.import_tar(stream_chunks(layer({"base": b"x"})), reference=None)
    await store.create_writable_layer("c", image)
    root = await store.mount_rootfs("c")
    for name, content in FILES.items():
        (root / name).write_bytes(content)

    await store.commit("c", ContainerConfig(), tag="app")

    blob = read_verified_blob(store, store.components.layers.get(store.find("app").chains[-1]))
    assert all(content in gzip.decompress(blob) for content in FILES.values())


async def test_repeated_layer_leaves_one_link_to_its_blob(store: LocalImageStore) -> None:
    member = COMPRESSORS["gzip"](TAR)

    await load(store, archive_with_member(member, [digest_of(TAR)] * 2))

    assert len(store.components.layers.all()) == 2
    assert store.components.blobs.path(digest_of(member)).stat().st_nlink == 1


@pytest.mark.parametrize("compression", ["gzip", "zstd", "xz"])
async def test_digest_of_a_compressed_member_is_no_diff_id(store: LocalImageStore, compression: str) -> None:
    member = COMPRESSORS[compression](TAR)

    with pytest.raises(InvalidArgument, match="layer diff ID mismatch"):
        await load(store, archive_with_member(member, [digest_of(member)]))

    assert not list(store.components.layout.all_blobs())


@pytest.mark.parametrize("compression", COMPRESSORS)
async def test_damaged_layer_is_rejected(store: LocalImageStore, compression: str) -> None:
    member = COMPRESSORS[compression](TAR)
    middle = len(member) // 2
    corrupt = member[:middle] + bytes([member[middle] ^ 1]) + member[middle + 1 :]

    for damaged in (member[:middle], corrupt):
        with pytest.raises(InvalidArgument):
            await load(store, archive_with_member(damaged, [digest_of(TAR)]))
    with pytest.raises(InvalidArgument, match="truncated"):
        await store.import_tar(stream_chunks(member[:middle]), reference=None)

    assert not list(store.components.layout.all_blobs())
