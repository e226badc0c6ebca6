"""Files that a client sends (FileSync/DiffCopy): the receiving side of fsutil's protocol, into a mirror (worker/build/mirrors.py).

The client describes each file in the order of a walk, then sends the contents that are asked for by their place in it.
Descriptions pass through here as they came: the mirror reads only those that it does not know, in a process of its own.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote_plus

from common.errors import InvalidArgument, TooLarge
from common.listing import MAX_LISTING, decode_records, encode_chunk, encode_record, encode_transfer_header
from worker.build.base import BuildContext
from worker.build.helpers import HelperPool
from worker.build.mirrors import ContentsMissing, update_mirror
from worker.buildkit.grpc import GrpcClient, MessageStream
from worker.buildkit.http2 import StreamLost
from worker.buildkit.protobuf import decode
from worker.buildkit.session_messages import DATA, FAILURE, FINISH, REQUEST, STAT, Packet

_METHOD_PATH = "/moby.filesync.v1.FileSync/DiffCopy"
_STAT_FIELD_TAG = b"\x12"  # how a packet begins that has nothing before its `stat`
_REQUEST_BATCH_SIZE = 500  # requests that are encoded before others have their turn
_SMALL_LISTING_SIZE, _SMALL_FILE_SIZE = 512, 16 << 10  # bytes of a listing, and of a file
_INCOMPLETE = "the client ended the transfer of its files before they were complete"
BytesCallback = Callable[[int], None]
PacketStream = MessageStream[Packet, Packet]


async def sync_directory(
    caller: GrpcClient,
    name: str,
    folder: Path,
    helpers: HelperPool,
    *,
    only: Sequence[str] = (),
    exclude: Sequence[str] = (),
    advance: BytesCallback = lambda _: None,
) -> BuildContext:
    """Make `folder` a mirror of the client's directory `name`. `only`: just these paths; `exclude`: lines of a .dockerignore.

    `advance` hears of each piece's bytes. Raises CallFailed, StreamLost, InvalidArgument, TooLarge, NoSpace.
    """
    metadata = [("dir-name", name), *_list_metadata("followpaths", only), *_list_metadata("exclude-patterns", exclude)]
    async with caller.open(_METHOD_PATH, Packet, metadata) as pipe:
        listing = await _receive_listing(pipe)

        async def request_and_update(numbers: Sequence[int]) -> BuildContext:
            asking = asyncio.create_task(
                _request_contents(pipe, numbers)
            )  # a client takes requests only as fast as it is read
            try:
                return await update_mirror(
                    helpers, folder, "buildkit", _encode_transfer(pipe, listing, numbers, advance)
                )
            finally:
                asking.cancel()
                await asyncio.wait([asking])

        try:
            # Most folders have no .dockerignore: no process has to be asked to put nothing into an empty folder.
            context = (
                await request_and_update(_prefetch_indexes(listing))
                if listing or os.listdir(folder)
                else BuildContext(folder=folder)
            )
        except ContentsMissing as lacking:
            context = await request_and_update(lacking.file_indexes)
        await _finish(pipe)
    return context


async def _receive_listing(pipe: PacketStream) -> bytes:
    listing = bytearray()
    while packets := await pipe.receive_encoded():
        for packet in packets:
            if not packet.startswith(_STAT_FIELD_TAG) and _expect_type(decode(packet, Packet), STAT).stat is None:
                return bytes(listing)
            listing += encode_record(packet)
        if len(listing) > MAX_LISTING:
            raise TooLarge("the build context has too many files: leave some out by a .dockerignore")
    raise InvalidArgument(_INCOMPLETE)


def _prefetch_indexes(listing: bytes) -> Sequence[int]:
    """Where there are a few small files and nothing else, as a Dockerfile's are, a mirror wants them each time and need not be asked.

    All or none: a client sends each file only once.
    """
    described = (
        [decode(packet, Packet).stat for packet in decode_records(listing)]
        if len(listing) <= _SMALL_LISTING_SIZE
        else []
    )
    small = all(
        one and one.mode <= 0o777 and not one.linkname and 0 < one.size <= _SMALL_FILE_SIZE for one in described
    )
    return range(len(described)) if small else ()


async def _request_contents(pipe: PacketStream, numbers: Sequence[int]) -> None:
    with suppress(StreamLost, ConnectionError):  # who waits for the answers hears of it, too
        for start in range(0, len(numbers), _REQUEST_BATCH_SIZE):
            await pipe.send(
                *(Packet(type=REQUEST, id=number) for number in numbers[start : start + _REQUEST_BATCH_SIZE])
            )
            await asyncio.sleep(0)


async def _encode_transfer(
    pipe: PacketStream, listing: bytes, numbers: Sequence[int], advance: BytesCallback
) -> AsyncIterator[bytes]:
    yield encode_transfer_header(listing, numbers)
    left = len(numbers)
    while left > 0:
        if not (packets := [_expect_type(packet, DATA) for packet in await pipe.receive()]):
            raise InvalidArgument(_INCOMPLETE)
        left -= sum(not packet.data for packet in packets)
        advance(sum(len(packet.data) for packet in packets))
        yield b"".join(encode_chunk(packet.id & 0xFFFFFFFF, packet.data) for packet in packets)


async def _finish(pipe: PacketStream) -> None:
    """All is here, so the client's answer, the same word, is not waited for."""
    await pipe.send(Packet(type=FINISH))
    await pipe.end()
    pipe.stream.detach()


def _expect_type(packet: Packet, kind: int) -> Packet:
    if packet.type == FAILURE:
        raise InvalidArgument(f"the client failed to send its files: {packet.data.decode(errors='replace')}")
    if packet.type != kind:
        raise InvalidArgument(_INCOMPLETE if packet.type == FINISH else "the client sent what it was not asked for")
    return packet


def _list_metadata(name: str, values: Sequence[str]) -> list[tuple[str, str]]:
    """A list as metadata; values that are not ASCII are quoted, all of them, which a further key says."""
    if all(value.isascii() for value in values):
        return [(name, value) for value in values]
    return [*((name, quote_plus(value)) for value in values), (f"{name}-encoded", "1")]
