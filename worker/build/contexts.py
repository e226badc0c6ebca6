"""Build contexts as they come to the classic endpoint: an archive or a lone Dockerfile, sent or fetched; and further ones by name."""

from __future__ import annotations

import os
import stat
from collections.abc import AsyncIterator, Mapping
from pathlib import Path

from common.dockerignore import Ignore, decoded, read_lines
from common.errors import InvalidArgument, Unsupported
from common.gitsource import is_web, parse_git
from common.textfiles import decode
from worker.build.base import BuildClient, BuildContext
from worker.build.gitclone import clone
from worker.build.helpers import Helpers
from worker.images.tar.compression import detect
from worker.images.tar.tarformat import BLOCK
from worker.node.web import fetch
from worker.runtime.syscalls import open_in_root

_CHUNK = 1 << 18
_MAX_FILE = 4 << 20  # bytes of a Dockerfile or a .dockerignore
IMAGE, FOLDER = "docker-image://", "folder:"


async def take(body: AsyncIterator[bytes], folder: Path, name: str, helpers: Helpers, room: int) -> str:
    """Put the context into the empty `folder`; the Dockerfile's text. Raises InvalidArgument.

    Clients apply .dockerignore themselves, but send the Dockerfile and .dockerignore in any case: if excluded they go here.
    """
    lone = await unpack(body, folder, helpers, room)
    if lone is not None:
        return lone
    text = read_dockerfile(folder, name)
    _drop_excluded(folder, name)
    return text


async def unpack(body: AsyncIterator[bytes], folder: Path, helpers: Helpers, room: int) -> str | None:
    """Unpack an archive into the empty `folder`; the text where it is no archive but a Dockerfile. Raises InvalidArgument."""
    start = b""
    async for chunk in body:
        start += chunk
        if len(start) >= BLOCK:
            break
    if not start:
        raise InvalidArgument("the build context is empty: send a tar archive with a Dockerfile in it")
    if not detect(start) and not _is_tar(start):
        return await _lone(start, body)
    await helpers.run("unpack", chained(start, body), folder=str(folder), max_bytes=room)
    return None


def read_dockerfile(folder: Path, name: str) -> str:
    """Its text. Raises InvalidArgument where there is none."""
    data = _read(folder, name)
    if data is None and name == "Dockerfile":
        data = _read(folder, "dockerfile")
    if data is None:
        raise InvalidArgument(f"Cannot locate specified Dockerfile: {name}")
    return _text(data, name)


async def leading_dockerfile(body: AsyncIterator[bytes], name: str) -> tuple[str, AsyncIterator[bytes]]:
    """The text of the record (common/listing.py) that the body begins with, and what follows it. Raises InvalidArgument."""
    start = b""
    async for chunk in body:
        start += chunk
        size = int.from_bytes(start[:4], "big")
        if size > _MAX_FILE:
            raise InvalidArgument(f"{name} is larger than {_MAX_FILE} bytes")
        if len(start) >= 4 + size:
            return _text(start[4 : 4 + size], name), chained(start[4 + size :], body)
    raise InvalidArgument(f"the request ends before {name} does")


def _text(data: bytes, name: str) -> str:
    try:
        return decode(data, "replace")
    except ValueError as error:
        raise InvalidArgument(f"{name} cannot be read: {error}") from None


def read_ignore(folder: Path, name: str = ".dockerignore") -> str | None:
    """The text of a .dockerignore; None where there is none. Raises InvalidArgument."""
    data = _read(folder, name)
    return None if data is None else decoded(data)


def _is_tar(start: bytes) -> bool:
    header = start[:BLOCK]
    if len(header) < BLOCK or header.count(0) == BLOCK:
        return len(header) == BLOCK
    digits = header[148:156].strip(b" \0")
    return digits.isdigit() and int(digits, 8) == sum(header) - sum(header[148:156]) + 8 * 32


async def _lone(start: bytes, rest: AsyncIterator[bytes]) -> str:
    """A body that is the Dockerfile itself."""
    data = start
    async for chunk in rest:
        data += chunk
        if len(data) > _MAX_FILE:
            raise InvalidArgument("the build context is neither a tar archive nor a Dockerfile")
    try:
        return decode(data, "replace")
    except ValueError:
        raise InvalidArgument("the build context is neither a tar archive nor a Dockerfile") from None


async def chained(start: bytes, rest: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    yield start
    async for chunk in rest:
        yield chunk


def _read(folder: Path, name: str) -> bytes | None:
    """A file of the context, links resolved inside of it; None where there is none. Raises InvalidArgument."""
    root = os.open(folder, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        file = open_in_root(root, name, os.O_RDONLY | os.O_NONBLOCK)
    except OSError:
        return None
    finally:
        os.close(root)
    with os.fdopen(file, "rb") as opened:
        try:
            data = opened.read(_MAX_FILE + 1)
        except IsADirectoryError:
            return None
    if len(data) > _MAX_FILE:
        raise InvalidArgument(f"{name} is larger than {_MAX_FILE} bytes")
    return data


def _drop_excluded(folder: Path, name: str) -> None:
    lines = read_ignore(folder)
    if lines is None:
        return
    ignore = Ignore(read_lines(lines))
    for path in (os.path.normpath(name), ".dockerignore"):
        if (
            ignore.excludes(path)
            and not path.startswith(("/", ".."))
            and (folder / path).resolve().is_relative_to(folder.resolve())
        ):
            (folder / path).unlink(missing_ok=True)


async def fetch_remote(url: str) -> AsyncIterator[bytes]:
    """The archive or the Dockerfile behind a web address. Raises InvalidArgument."""
    if not is_web(url):
        raise InvalidArgument(
            f"cannot build from {url!r}: give a folder, a git repository, or the http address of an archive"
        )
    async with fetch(url, f"failed to download remote context: {url}") as response:
        async for chunk in response.content.iter_chunked(_CHUNK):
            yield chunk


async def further(
    given: Mapping[str, str], sent: Path, apart: Path, client: BuildClient, helpers: Helpers, room: int
) -> dict[str, BuildContext | str]:
    """Further contexts by name: images, folders of the archive, repositories, archives elsewhere.

    `sent`: the unpacked archive, whose folders that are contexts of their own go to the empty folder `apart`.

    Raises InvalidArgument, Unsupported.
    """
    found: dict[str, BuildContext | str] = {}
    for number, (name, source) in enumerate(given.items()):
        place = apart / str(number)
        if source.startswith(IMAGE):
            found[name] = source.removeprefix(IMAGE)
        elif source.startswith(FOLDER):
            _take_out(sent, source.removeprefix(FOLDER), place)
            found[name] = BuildContext(folder=place)
        elif repository := parse_git(source):
            place.mkdir()
            found[name] = BuildContext(folder=await clone(repository, place, client))
        elif is_web(source):
            place.mkdir()
            if await unpack(fetch_remote(source), place, helpers, room) is not None:
                raise InvalidArgument(f"the build context {name!r} at {source} is no tar archive")
            found[name] = BuildContext(folder=place)
        else:
            raise Unsupported(
                f"the build context {name!r} at {source!r} is not supported: give a folder, a git repository, the http address of an "
                f"archive, or {IMAGE}NAME"
            )
    return found


def _take_out(sent: Path, name: str, place: Path) -> None:
    """Only a folder at the archive's top: a path could lead through a link to the outside."""
    path = sent / name
    try:
        if "/" in name or name in ("", ".", "..") or not stat.S_ISDIR(path.lstat().st_mode):
            raise FileNotFoundError
        os.rename(path, place)
    except FileNotFoundError:
        raise InvalidArgument(f"the build context's archive has no folder {name!r} at its top") from None
