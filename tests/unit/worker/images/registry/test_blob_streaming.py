"""Tests streaming a blob to a client while it downloads. The last chunk is withheld until the blob is verified."""

import asyncio
from contextlib import aclosing
from pathlib import Path

import pytest

from common.errors import Unavailable
from tests.harness.registry import digest_of
from worker.images.p2p.partial_blob import PartialBlob
from worker.images.registry.content import BlobDownloadReader, _read_file_range

DATA = bytes(range(256)) * 40
DIGEST = digest_of(DATA)


class FakeDownload:
    """A blob download whose progress the test controls."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "blob"
        self.part: PartialBlob | None = PartialBlob(folder / "part", DIGEST, len(DATA))
        self.done: asyncio.Future[Path] = asyncio.get_running_loop().create_future()
        self.reader = BlobDownloadReader(DIGEST, self, self.done)  # type: ignore[arg-type]

    def active_download(self, digest: str) -> PartialBlob | None:
        assert digest == DIGEST
        return self.part

    async def receive_until(self, offset: int) -> None:
        assert self.part is not None
        await self.part._write(DATA[self.part.bytes_done : offset], lambda done: None)

    def finish(self) -> None:
        self.path.write_bytes(DATA)
        self.done.set_result(self.path)


@pytest.fixture
async def download(tmp_path: Path) -> FakeDownload:
    return FakeDownload(tmp_path)


async def test_received_data_is_streamed_and_last_chunk_awaits_verification(download: FakeDownload) -> None:
    await download.receive_until(4000)
    async with aclosing(download.reader.read_range(range(len(DATA)))) as chunks:
        second = asyncio.ensure_future(anext(chunks))
        await asyncio.sleep(0)
        await download.receive_until(8000)
        received = await second
        assert received == DATA[:4000]
        rest = asyncio.ensure_future(_read_all(chunks))
        await download.receive_until(len(DATA))
        await asyncio.wait([rest], timeout=0.05)
        assert not rest.done()
        download.finish()
        assert received + await rest == DATA


async def test_blob_that_fails_verification_is_never_sent_in_full(download: FakeDownload) -> None:
    await download.receive_until(len(DATA))
    download.done.set_exception(Unavailable("digest mismatch"))
    received = list[bytes]()

    async def follow() -> None:
        async with aclosing(download.reader.read_range(range(len(DATA)))) as chunks:
            async for chunk in chunks:
                received.append(chunk)

    with pytest.raises(Unavailable):
        await follow()
    assert len(b"".join(received)) < len(DATA)


@pytest.mark.parametrize("byte_range", [range(len(DATA)), range(100, len(DATA)), range(5, 6)])
async def test_blob_that_finished_downloading_is_read_from_disk(download: FakeDownload, byte_range: range) -> None:
    download.part = None
    download.finish()
    async with aclosing(download.reader.read_range(byte_range)) as chunks:
        assert await _read_all(chunks) == DATA[byte_range.start : byte_range.stop]


async def test_byte_range_of_a_downloading_blob_is_served(download: FakeDownload) -> None:
    await download.receive_until(len(DATA))
    download.finish()
    async with aclosing(download.reader.read_range(range(10, 5000))) as chunks:
        assert await _read_all(chunks) == DATA[10:5000]


async def _read_all(chunks: object) -> bytes:
    return b"".join([chunk async for chunk in chunks])  # type: ignore[attr-defined]


async def test_file_that_is_shorter_than_the_range_fails(tmp_path: Path) -> None:
    (tmp_path / "blob").write_bytes(b"abc")
    async with aclosing(_read_file_range(tmp_path / "blob", range(5))) as chunks:
        assert await anext(chunks) == b"abc"
        with pytest.raises(Unavailable, match="truncated"):
            await anext(chunks)
