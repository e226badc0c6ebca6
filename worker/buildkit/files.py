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
from common.listing import MAX_LISTING, opening, piece, record, records
from worker.build.base import BuildContext
from worker.build.helpers import Helpers
from worker.build.mirrors import Lacking, update
from worker.buildkit.grpc import Caller, Pipe
from worker.buildkit.http2 import StreamLost
from worker.buildkit.protobuf import decode
from worker.buildkit.session_messages import DATA, FAILURE, FINISH, REQUEST, STAT, Packet

_PATH = "/moby.filesync.v1.FileSync/DiffCopy"
_DESCRIPTION = b"\x12"  # how a packet begins that has nothing before its `stat`
_AT_ONCE = 500  # requests that are encoded before others have their turn
_SHORT, _SMALL = 512, 16 << 10  # bytes of a listing, and of a file
_INCOMPLETE = "the client ended the transfer of its files before they were complete"
Advance = Callable[[int], None]
Packets = Pipe[Packet, Packet]


async def fetch(
    caller: Caller,
    name: str,
    folder: Path,
    helpers: Helpers,
    *,
    only: Sequence[str] = (),
    exclude: Sequence[str] = (),
    advance: Advance = lambda _: None,
) -> BuildContext:
    """Make `folder` a mirror of the client's directory `name`. `only`: just these paths; `exclude`: lines of a .dockerignore.

    `advance` hears of each piece's bytes. Raises CallFailed, StreamLost, InvalidArgument, TooLarge, NoSpace.
    """
    metadata = [("dir-name", name), *_listed("followpaths", only), *_listed("exclude-patterns", exclude)]
    async with caller.open(_PATH, Packet, metadata) as pipe:
        listing = await _listing(pipe)

        async def send(numbers: Sequence[int]) -> BuildContext:
            asking = asyncio.create_task(_ask(pipe, numbers))  # a client takes requests only as fast as it is read
            try:
                return await update(helpers, folder, "buildkit", _transfer(pipe, listing, numbers, advance))
            finally:
                asking.cancel()
                await asyncio.wait([asking])

        try:
            # Most folders have no .dockerignore: no process has to be asked to put nothing into an empty folder.
            context = (
                await send(_surely_wanted(listing)) if listing or os.listdir(folder) else BuildContext(folder=folder)
            )
        except Lacking as lacking:
            context = await send(lacking.numbers)
        await _finish(pipe)
    return context


async def _listing(pipe: Packets) -> bytes:
    listing = bytearray()
    while packets := await pipe.receive_encoded():
        for packet in packets:
            if not packet.startswith(_DESCRIPTION) and _expected(decode(packet, Packet), STAT).stat is None:
                return bytes(listing)
            listing += record(packet)
        if len(listing) > MAX_LISTING:
            raise TooLarge("the build context has too many files: leave some out by a .dockerignore")
    raise InvalidArgument(_INCOMPLETE)


def _surely_wanted(listing: bytes) -> Sequence[int]:
    """Where there are a few small files and nothing else, as a Dockerfile's are, a mirror wants them each time and need not be asked.

    All or none: a client sends each file only once.
    """
    described = [decode(packet, Packet).stat for packet in records(listing)] if len(listing) <= _SHORT else []
    small = all(one and one.mode <= 0o777 and not one.linkname and 0 < one.size <= _SMALL for one in described)
    return range(len(described)) if small else ()


async def _ask(pipe: Packets, numbers: Sequence[int]) -> None:
    with suppress(StreamLost, ConnectionError):  # who waits for the answers hears of it, too
        for start in range(0, len(numbers), _AT_ONCE):
            await pipe.send(*(Packet(type=REQUEST, id=number) for number in numbers[start : start + _AT_ONCE]))
            await asyncio.sleep(0)


async def _transfer(pipe: Packets, listing: bytes, numbers: Sequence[int], advance: Advance) -> AsyncIterator[bytes]:
    yield opening(listing, numbers)
    left = len(numbers)
    while left > 0:
        if not (packets := [_expected(packet, DATA) for packet in await pipe.receive()]):
            raise InvalidArgument(_INCOMPLETE)
        left -= sum(not packet.data for packet in packets)
        advance(sum(len(packet.data) for packet in packets))
        yield b"".join(piece(packet.id & 0xFFFFFFFF, packet.data) for packet in packets)


async def _finish(pipe: Packets) -> None:
    """All is here, so the client's answer, the same word, is not waited for."""
    await pipe.send(Packet(type=FINISH))
    await pipe.end()
    pipe.stream.leave()


def _expected(packet: Packet, kind: int) -> Packet:
    if packet.type == FAILURE:
        raise InvalidArgument(f"the client failed to send its files: {packet.data.decode(errors='replace')}")
    if packet.type != kind:
        raise InvalidArgument(_INCOMPLETE if packet.type == FINISH else "the client sent what it was not asked for")
    return packet


def _listed(name: str, values: Sequence[str]) -> list[tuple[str, str]]:
    """A list as metadata; values that are not ASCII are quoted, all of them, which a further key says."""
    if all(value.isascii() for value in values):
        return [(name, value) for value in values]
    return [*((name, quote_plus(value)) for value in values), (f"{name}-encoded", "1")]
