"""A mirror of a client's folder, brought up to date by a transfer (common/listing.py). Runs in child processes.

    files/   what the client has
    items    how the client described each of them
    state    the digest of that listing, and what else a transfer of the same one needs

An unchanged folder costs one digest of its listing, and a changed one no system call for a file that is the same: `items` says what
is in `files`, which nobody else writes. `state` is removed before the first change and written after the last, and a mirror without it
begins anew, so one that was broken off is never believed.
"""

from __future__ import annotations

import hashlib
import marshal
import os
import struct
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from common.errors import InvalidArgument, TooLarge
from common.listing import CHUNK_HEADER, MAX_LISTING, is_timestamp_reliable
from worker.build.files.items import FileMetadata, read_listing
from worker.build.files.mirrored import ContentWriter, finalize_tree, update_tree
from worker.images.differences import disk_usage
from worker.images.tar.tarread import TarSource

# Times before 2000 are not those of a change: Nix, and archives that are to be reproducible, give all files the same one.
_MIN_REAL_MTIME = 946_684_800 * 10**9
_MAX_RECHECKED, _MAX_RECHECK_SIZE = 1000, 256 << 10  # the most files that `_movable` names, and bytes of each

FilesByNumber = dict[int, FileMetadata]


class _MirrorState(NamedTuple):
    """`identity` changes with the files. `doubted`: those whose descriptions might stay when they change; `on_top`: see `_movable`."""

    listing: bytes = b""
    identity: str = ""
    size: int = 0
    doubted: FilesByNumber = {}
    on_top: FilesByNumber = {}


class _UpdatePlan(NamedTuple):
    """`new`: files that are written, `again`: those that are compared. `before` and `after` are None where the listing is the last one."""

    new: FilesByNumber
    again: FilesByNumber
    before: dict[str, FileMetadata] | None = None
    after: dict[bytes, FileMetadata] | None = None


def update(job: dict[str, Any], chunks: Iterator[bytes]) -> dict[str, Any]:
    """{"files", "identity"} of the mirror in job["folder"]; {"wanted": numbers}, and no change, where the transfer lacks contents.

    job["now"]: nanoseconds, of before the client was asked for any.
    """
    folder, source, now = Path(job["folder"]), TarSource(chunks), job["now"]
    listing, offered = _read_record(source), _unpack_numbers(_read_record(source))
    digest, state = hashlib.sha256(job["client"].encode() + listing).digest(), _load_state(folder)
    if digest == state.listing:
        plan = _UpdatePlan({}, state.doubted | state.on_top)
    else:
        known = _load_items(folder) if state.listing else {}
        plan = _plan_update(known, read_listing(listing, job["client"], known), state)
    wanted = plan.new.keys() | plan.again.keys()
    if not wanted <= offered:
        return {"wanted": sorted(wanted)}
    if wanted or plan.after is not None:
        try:
            state = _apply_plan(folder, plan, state, _read_chunks(source, offered), now)._replace(listing=digest)
            _save_state(folder, state)
        except BaseException:
            _clear(folder)  # of no use any more, and it may be what fills the disk
            raise
    return {"files": str(folder / "files"), "identity": state.identity}


def size(job: dict[str, Any]) -> int:
    """Bytes of the mirror in job["folder"]."""
    folder = Path(job["folder"])
    return _load_state(folder).size or disk_usage(folder)


def _plan_update(
    known: Mapping[bytes, FileMetadata], after: dict[bytes, FileMetadata], state: _MirrorState
) -> _UpdatePlan:
    before = {item.path: item for item in known.values()}
    doubted = {item.path for item in state.doubted.values()}
    changed, new, same = {""}, {}, {}
    for number, item in enumerate(after.values()):
        if before.get(item.path) != item:
            changed.add(item.path)
            if item.has_content:
                new[number] = item
        elif item.has_content and not item.stamp:
            same[number] = item
    again = {number: item for number, item in same.items() if item.path in doubted}
    return _UpdatePlan(new, again | _possibly_replaced(same, changed), before, after)


def _possibly_replaced(files: FilesByNumber, folders: set[str]) -> FilesByNumber:
    """Small files directly in these folders. BuildKit's clients tell of a file that took another's place, with its size and time, only
    by the time of the folder, and nothing of the topmost one. Files of one checkout or archive often have the same time."""
    small = (
        one for one in files.items() if one[1].size <= _MAX_RECHECK_SIZE and one[1].path.rpartition("/")[0] in folders
    )
    return dict(islice(small, _MAX_RECHECKED))


def _apply_plan(
    folder: Path, plan: _UpdatePlan, state: _MirrorState, pieces: Iterator[tuple[int, bytes]], now: int
) -> _MirrorState:
    (folder / "state").unlink(missing_ok=True)
    if not state.listing:
        _clear(folder)
        (folder / "files").mkdir(mode=0o755)
    with ExitStack() as stack:
        root = os.open(folder / "files", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        stack.callback(os.close, root)
        contents = stack.enter_context(ContentWriter(root, plan.new, plan.again))
        if plan.before is None or plan.after is None:
            contents.write_chunks(pieces)
        else:
            update_tree(root, plan.before, plan.after.values())
            contents.write_chunks(pieces)
            finalize_tree(root, plan.after.values())
            state = _save_items(folder, plan.after)
    fetched = (plan.new | plan.again).items()
    doubted = {
        number: item
        for number, item in fetched
        if number in contents.size_mismatches or _has_unreliable_metadata(item, now)
    }
    identity = state.identity if state.identity and not contents.content_changed else os.urandom(16).hex()
    return state._replace(identity=identity, doubted=doubted)


def _save_items(folder: Path, items: dict[bytes, FileMetadata]) -> _MirrorState:
    (folder / "items").write_bytes(marshal.dumps(_to_tuples(items)))
    files = {number: item for number, item in enumerate(items.values()) if item.has_content}
    unstamped = {number: item for number, item in files.items() if not item.stamp}
    return _MirrorState(size=sum(item.size for item in files.values()), on_top=_possibly_replaced(unstamped, {""}))


def _has_unreliable_metadata(item: FileMetadata, now: int) -> bool:
    """`now`: of before its content was read."""
    return not item.stamp and (item.mtime < _MIN_REAL_MTIME or not is_timestamp_reliable(item.mtime, now))


def _clear(folder: Path) -> None:
    for name in ("state", "items"):
        (folder / name).unlink(missing_ok=True)
    if (folder / "files").exists():
        from shutil import rmtree  # rare, and slow to import

        rmtree(folder / "files")


def _read_exactly(source: TarSource, count: int) -> bytes:
    if count > MAX_LISTING:
        raise TooLarge("the build context has too many files: leave some out by a .dockerignore")
    data = source.read(count)
    if len(data) < count:
        raise InvalidArgument("the client ended the transfer of its files before they were complete")
    return data


def _read_record(source: TarSource) -> bytes:
    return _read_exactly(source, int.from_bytes(_read_exactly(source, 4), "big"))


def _unpack_numbers(data: bytes) -> set[int]:
    return set(struct.unpack_from(f">{len(data) // 4}I", data))


def _read_chunks(source: TarSource, numbers: set[int]) -> Iterator[tuple[int, bytes]]:
    """Until all these files have ended."""
    left = set(numbers)
    while left:
        number, length = CHUNK_HEADER.unpack(_read_exactly(source, CHUNK_HEADER.size))
        if number not in left:
            raise InvalidArgument("the client sent the content of a file that it was not asked for")
        if not length:
            left.remove(number)
        yield number, _read_exactly(source, length) if length else b""


def _to_tuples(items: Mapping[Any, FileMetadata]) -> dict[Any, tuple[Any, ...]]:
    """As marshal takes them, which reads them much faster than their descriptions are read."""
    return {key: tuple(item) for key, item in items.items()}


def _from_tuples(plain: dict[Any, tuple[Any, ...]]) -> dict[Any, FileMetadata]:
    return dict(zip(plain, map(FileMetadata._make, plain.values()), strict=True))


def _load_items(folder: Path) -> dict[bytes, FileMetadata]:
    return _from_tuples(marshal.loads((folder / "items").read_bytes()))


def _load_state(folder: Path) -> _MirrorState:
    try:
        listing, identity, size, doubted, on_top = marshal.loads((folder / "state").read_bytes())
        return _MirrorState(listing, identity, size, _from_tuples(doubted), _from_tuples(on_top))
    except (FileNotFoundError, EOFError, ValueError, TypeError):  # none, or a part of one
        return _MirrorState()


def _save_state(folder: Path, state: _MirrorState) -> None:
    (folder / "state").write_bytes(marshal.dumps((*state[:3], _to_tuples(state.doubted), _to_tuples(state.on_top))))
