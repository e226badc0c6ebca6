"""Tests streaming a blob to a client while it downloads. The last chunk is withheld until the blob is verified."""

import asyncio
from contextlib import aclosing
from pathlib import Path

import pytest

from common.errors import Unavailable
from tests.harness.registry import digest_of
from worker.images.p2p.partial_blob import PartialBlob
from worker.images.registry.content import DownloadReader

DATA = bytes(range(256)) * 40
DIGEST = digest_of(DATA)


class FakeDownload:
    """A blob download whose progress the test controls."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "blob"
        self.part: PartialBlob | None = PartialBlob(folder / "part", DIGEST, len(DATA))
        self.done: asyncio.Future[Path] = asyncio.get_running_loop().create_future()
        self.arrival = DownloadReader(DIGEST, self, self.done)  # type: ignore[arg-type]

    def active_download(self, digest: str) -> PartialBlob | None:
        assert digest == DIGEST
        return self.part

    async def come(self, until: int) -> None:
        assert self.part is not None
        await self.part._write(DATA[self.part.bytes_done : until], lambda done: None)

    def finish(self) -> None:
        self.path.write_bytes(DATA)
        self.done.set_result(self.path)


@pytest.fixture
async def fetching(tmp_path: Path) -> FakeDownload:
    return FakeDownload(tmp_path)


async def test_received_data_is_streamed_and_last_chunk_awaits_verification(fetching: FakeDownload) -> None:
    await fetching.come(4000)
    async with aclosing(fetching.arrival.read_range(range(len(DATA)))) as pieces:
        second = asyncio.ensure_future(anext(pieces))
        await asyncio.sleep(0)
        await fetching.come(8000)
        got = await second
        assert got == DATA[:4000]
        rest = asyncio.ensure_future(_read_all(pieces))
        await fetching.come(len(DATA))
        await asyncio.wait([rest], timeout=0.05)
        assert not rest.done()
        fetching.finish()
        assert got + await rest == DATA


async def test_blob_that_fails_verification_is_never_sent_in_full(fetching: FakeDownload) -> None:
    await fetching.come(len(DATA))
    fetching.done.set_exception(Unavailable("digest mismatch"))
    got = list[bytes]()

    async def follow() -> None:
        async with aclosing(fetching.arrival.read_range(range(len(DATA)))) as pieces:
            async for piece in pieces:
                got.append(piece)

    with pytest.raises(Unavailable):
        await follow()
    assert len(b"".join(got)) < len(DATA)


@pytest.mark.parametrize("wanted", [range(len(DATA)), range(100, len(DATA)), range(5, 6)])
async def test_blob_that_finished_downloading_is_read_from_disk(fetching: FakeDownload, wanted: range) -> None:
    fetching.part = None
    fetching.finish()
    async with aclosing(fetching.arrival.read_range(wanted)) as pieces:
        assert await _read_all(pieces) == DATA[wanted.start : wanted.stop]


async def test_byte_range_of_a_downloading_blob_is_served(fetching: FakeDownload) -> None:
    await fetching.come(len(DATA))
    fetching.finish()
    async with aclosing(fetching.arrival.read_range(range(10, 5000))) as pieces:
        assert await _read_all(pieces) == DATA[10:5000]


async def _read_all(pieces: object) -> bytes:
    return b"".join([piece async for piece in pieces])  # type: ignore[attr-defined]
