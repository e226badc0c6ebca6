"""Receives a client's files into a mirror (worker/builder/mirrors.py) with fsutil's protocol (FileSync/DiffCopy).

The client lists each file's metadata in walk order, and the daemon then requests contents by index. The listing is passed to the
mirror undecoded. The mirror parses only the entries that it has not seen before, in a helper process.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote_plus

from common.errors import InvalidArgument, TooLarge
from common.protocol.context_transfer import (
    MAX_LISTING,
    decode_transfer_records,
    encode_transfer_chunk,
    encode_transfer_header,
    encode_transfer_record,
)
from worker.builder.base import BuildContext
from worker.builder.buildkit.grpc import GrpcClient, GrpcMessageStream
from worker.builder.buildkit.http2 import Http2StreamLost
from worker.builder.buildkit.protobuf import decode_protobuf
from worker.builder.buildkit.session_messages import DATA, FAILURE, FINISH, REQUEST, STAT, Packet
from worker.builder.file_workers import HelperProcessPool
from worker.builder.mirrors import ContextFilesMissing, update_context_mirror

_METHOD_PATH = "/moby.filesync.v1.FileSync/DiffCopy"
_STAT_FIELD_TAG = b"\x12"  # first byte of a packet whose first field is `stat`
_REQUEST_BATCH_SIZE = 500  # requests encoded before yielding to the event loop
_SMALL_LISTING_SIZE, _SMALL_FILE_SIZE = 512, 16 << 10  # bytes
_INCOMPLETE = "the client closed the file transfer before it was complete"
BytesCallback = Callable[[int], None]
PacketStream = GrpcMessageStream[Packet, Packet]


async def mirror_client_directory(
    caller: GrpcClient,
    name: str,
    folder: Path,
    helpers: HelperProcessPool,
    *,
    only: Sequence[str] = (),
    exclude: Sequence[str] = (),
    on_bytes: BytesCallback = lambda _: None,
) -> BuildContext:
    """Mirror the client's directory `name` into `folder`. `only` restricts the paths; `exclude` holds .dockerignore lines.

    Raises GrpcCallFailed, Http2StreamLost, InvalidArgument, TooLarge, NoSpace.
    """
    metadata = [("dir-name", name), *_list_metadata("followpaths", only), *_list_metadata("exclude-patterns", exclude)]
    async with caller.open_stream(_METHOD_PATH, Packet, metadata) as pipe:
        listing = await _receive_listing(pipe)

        async def request_and_update(indexes: Sequence[int]) -> BuildContext:
            # the client stops accepting requests unless its responses are read concurrently
            requester = asyncio.create_task(_request_contents(pipe, indexes))
            try:
                return await update_context_mirror(
                    helpers, folder, "buildkit", _encode_transfer(pipe, listing, indexes, on_bytes)
                )
            finally:
                requester.cancel()
                await asyncio.wait([requester])

        try:
            # Skip the helper if the listing and the mirror are both empty, as for a missing .dockerignore.
            context = (
                await request_and_update(_prefetch_indexes(listing))
                if listing or os.listdir(folder)
                else BuildContext(directory=folder)
            )
        except ContextFilesMissing as missing:
            context = await request_and_update(missing.file_indexes)
        await _finish(pipe)
    return context


async def _receive_listing(pipe: PacketStream) -> bytes:
    listing = bytearray()
    while packets := await pipe.receive_encoded():
        for packet in packets:
            if (
                not packet.startswith(_STAT_FIELD_TAG)
                and _expect_type(decode_protobuf(packet, Packet), STAT).stat is None
            ):
                return bytes(listing)
            listing += encode_transfer_record(packet)
        if len(listing) > MAX_LISTING:
            raise TooLarge("build context has too many files: exclude some with .dockerignore")
    raise InvalidArgument(_INCOMPLETE)


def _prefetch_indexes(listing: bytes) -> Sequence[int]:
    """Return all file indexes if the listing has only a few small files, such as a Dockerfile, and otherwise none.
    This saves a round trip to the mirror. It is all or none because a client sends each file only once.
    """
    stats = (
        [decode_protobuf(packet, Packet).stat for packet in decode_transfer_records(listing)]
        if len(listing) <= _SMALL_LISTING_SIZE
        else []
    )
    small = all(
        stat and stat.mode <= 0o777 and not stat.linkname and 0 < stat.size <= _SMALL_FILE_SIZE for stat in stats
    )
    return range(len(stats)) if small else ()


async def _request_contents(pipe: PacketStream, indexes: Sequence[int]) -> None:
    with suppress(Http2StreamLost, ConnectionError):  # the reader of the responses gets the same error
        for start in range(0, len(indexes), _REQUEST_BATCH_SIZE):
            await pipe.send(*(Packet(type=REQUEST, id=index) for index in indexes[start : start + _REQUEST_BATCH_SIZE]))
            await asyncio.sleep(0)


async def _encode_transfer(
    pipe: PacketStream, listing: bytes, indexes: Sequence[int], on_bytes: BytesCallback
) -> AsyncIterator[bytes]:
    yield encode_transfer_header(listing, indexes)
    remaining = len(indexes)
    while remaining > 0:
        if not (packets := [_expect_type(packet, DATA) for packet in await pipe.receive()]):
            raise InvalidArgument(_INCOMPLETE)
        remaining -= sum(not packet.data for packet in packets)
        on_bytes(sum(len(packet.data) for packet in packets))
        yield b"".join(encode_transfer_chunk(packet.id & 0xFFFFFFFF, packet.data) for packet in packets)


async def _finish(pipe: PacketStream) -> None:
    """End the transfer without waiting for the client to echo FINISH, since all data has arrived."""
    await pipe.send(Packet(type=FINISH))
    await pipe.end()
    pipe.stream.detach()


def _expect_type(packet: Packet, kind: int) -> Packet:
    if packet.type == FAILURE:
        raise InvalidArgument(f"the client failed to send its files: {packet.data.decode(errors='replace')}")
    if packet.type != kind:
        raise InvalidArgument(
            _INCOMPLETE if packet.type == FINISH else "unexpected packet type from the client during file transfer"
        )
    return packet


def _list_metadata(name: str, values: Sequence[str]) -> list[tuple[str, str]]:
    """Encode a list as gRPC metadata. If any value is not ASCII, all are percent-encoded and an extra key signals that."""
    if all(value.isascii() for value in values):
        return [(name, value) for value in values]
    return [*((name, quote_plus(value)) for value in values), (f"{name}-encoded", "1")]
