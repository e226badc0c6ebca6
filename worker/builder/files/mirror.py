"""Updates the mirror of a client's directory from a transfer (common/protocol/context_transfer.py). Runs in helper processes.

    files/   the client's files
    items    the client's description of each file
    state    the digest of that listing, and what is needed to handle the same listing again

An unchanged directory costs one hash of its listing. In a changed one, unchanged files need no system calls, because `items`
describes `files` and nothing else writes there. `state` is removed before the first change and written after the last. A mirror
without it is rebuilt from scratch, so an interrupted update is never trusted.
"""

from __future__ import annotations

import hashlib
import marshal
import os
import struct
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from common.errors import InvalidArgument, TooLarge
from common.fs.local_files import is_mtime_reliable
from common.protocol.context_transfer import CHUNK_HEADER, MAX_LISTING
from worker.builder.files.file_metadata import FileMetadata, parse_context_file_listing
from worker.builder.files.job_types import MeasureSizeJob, UpdateMirrorJob
from worker.builder.files.mirror_writer import MirrorFileWriter, finalize_mirror_tree, update_mirror_tree
from worker.images.diff import disk_usage
from worker.images.tar.tarread import TarByteReader

# Mtimes before 2000 are synthetic: Nix and reproducible archives give all files the same one.
_MIN_REAL_MTIME = 946_684_800 * 10**9
_MAX_RECHECKED, _MAX_RECHECK_SIZE = 1000, 256 << 10  # `_possibly_replaced` limits: file count, bytes per file

FilesByNumber = dict[int, FileMetadata]
# Returns the (file number, data) chunks of at least the given files, or None if it lacks one.
FileReader = Callable[[set[int]], Iterator[tuple[int, bytes]] | None]


class _MirrorState(NamedTuple):
    """The contents of the state file. `identity` changes whenever the files do.

    `unreliable` holds files whose content could change without a metadata change. `top_level` holds the result of `_possibly_replaced`
    for the root directory.
    """

    listing: bytes = b""
    identity: str = ""
    size: int = 0
    unreliable: FilesByNumber = {}
    top_level: FilesByNumber = {}


class _UpdatePlan(NamedTuple):
    """The files to write (`new`) and to compare (`recheck`). Both listings are None if the listing is unchanged."""

    new: FilesByNumber
    recheck: FilesByNumber
    old_listing: dict[str, FileMetadata] | None = None
    new_listing: dict[bytes, FileMetadata] | None = None


def update(job: UpdateMirrorJob, chunks: Iterator[bytes]) -> dict[str, Any]:
    """Update the mirror in job["folder"] and return {"files", "identity"}.

    If the transfer lacks needed contents, change nothing and return {"wanted": file numbers}. job["now"] is a time in nanoseconds
    from before any content was requested.
    """
    source = TarByteReader(chunks)
    listing = _read_record(source)
    offered = _unpack_numbers(_read_record(source))
    return update_from_listing(
        job, listing, lambda needed: _read_chunks(source, offered) if needed <= offered else None
    )


def update_from_listing(job: UpdateMirrorJob, listing: bytes, read_files: FileReader) -> dict[str, Any]:
    """Do the work of `update`, with contents from any source."""
    directory = Path(job["folder"])
    digest, state = hashlib.sha256(job["client"].encode() + listing).digest(), _load_state(directory)
    if digest == state.listing:
        plan = _UpdatePlan({}, state.unreliable | state.top_level)
    else:
        cached = _load_items(directory) if state.listing else {}
        plan = _plan_update(cached, parse_context_file_listing(listing, job["client"], cached), state)
    needed = plan.new.keys() | plan.recheck.keys()
    chunks = read_files(needed)
    if chunks is None:
        return {"wanted": sorted(needed)}
    if needed or plan.new_listing is not None:
        try:
            state = _apply_plan(directory, plan, state, chunks, job["now"])._replace(listing=digest)
            _save_state(directory, state)
        except BaseException:
            _clear(directory)  # the mirror is now unusable, and may have filled the disk
            raise
    return {"files": str(directory / "files"), "identity": state.identity}


def size(job: MeasureSizeJob) -> int:
    """Return the size in bytes of the mirror in job["folder"]."""
    directory = Path(job["folder"])
    return _load_state(directory).size or disk_usage(directory)


def _plan_update(
    cached: Mapping[bytes, FileMetadata], after: dict[bytes, FileMetadata], state: _MirrorState
) -> _UpdatePlan:
    before = {item.path: item for item in cached.values()}
    unreliable = {item.path for item in state.unreliable.values()}
    changed, new, same = {""}, {}, {}
    for number, item in enumerate(after.values()):
        if before.get(item.path) != item:
            changed.add(item.path)
            if item.has_content:
                new[number] = item
        elif item.has_content and not item.stamp:
            same[number] = item
    recheck = {number: item for number, item in same.items() if item.path in unreliable}
    return _UpdatePlan(new, recheck | _possibly_replaced(same, changed), before, after)


def _possibly_replaced(files: FilesByNumber, directories: set[str]) -> FilesByNumber:
    """Return the small files directly in `directories`. Such files may have been replaced without a metadata change.

    Files from one checkout or archive often share an mtime. If a replacement has the same size and mtime, BuildKit clients reveal the
    change only through the parent directory's mtime, which they do not report for the root.
    """
    small = (
        pair
        for pair in files.items()
        if pair[1].size <= _MAX_RECHECK_SIZE and pair[1].path.rpartition("/")[0] in directories
    )
    return dict(islice(small, _MAX_RECHECKED))


def _apply_plan(
    directory: Path, plan: _UpdatePlan, state: _MirrorState, chunks: Iterator[tuple[int, bytes]], now: int
) -> _MirrorState:
    (directory / "state").unlink(missing_ok=True)
    if not state.listing:
        _clear(directory)
        (directory / "files").mkdir(mode=0o755)
    with ExitStack() as stack:
        root = os.open(directory / "files", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        stack.callback(os.close, root)
        writer = stack.enter_context(MirrorFileWriter(root, plan.new, plan.recheck))
        if plan.old_listing is None or plan.new_listing is None:
            writer.write_chunks(chunks)
        else:
            update_mirror_tree(root, plan.old_listing, plan.new_listing.values())
            writer.write_chunks(chunks)
            finalize_mirror_tree(root, plan.new_listing.values())
            state = _save_items(directory, plan.new_listing)
    fetched = (plan.new | plan.recheck).items()
    unreliable = {
        number: item
        for number, item in fetched
        if number in writer.size_mismatches or _has_unreliable_metadata(item, now)
    }
    identity = state.identity if state.identity and not writer.content_changed else os.urandom(16).hex()
    return state._replace(identity=identity, unreliable=unreliable)


def _save_items(directory: Path, items: dict[bytes, FileMetadata]) -> _MirrorState:
    (directory / "items").write_bytes(marshal.dumps(_to_tuples(items)))
    files = {number: item for number, item in enumerate(items.values()) if item.has_content}
    unstamped = {number: item for number, item in files.items() if not item.stamp}
    return _MirrorState(size=sum(item.size for item in files.values()), top_level=_possibly_replaced(unstamped, {""}))


def _has_unreliable_metadata(item: FileMetadata, now: int) -> bool:
    """Return whether the file could change without a metadata change. `now` is a time before its content was read."""
    return not item.stamp and (item.mtime < _MIN_REAL_MTIME or not is_mtime_reliable(item.mtime, now))


def _clear(directory: Path) -> None:
    for name in ("state", "items"):
        (directory / name).unlink(missing_ok=True)
    if (directory / "files").exists():
        from shutil import rmtree  # rarely needed and slow to import

        rmtree(directory / "files")


def read_exactly(source: TarByteReader, count: int) -> bytes:
    if count > MAX_LISTING:
        raise TooLarge("build context has too many files: exclude some with .dockerignore")
    data = source.read(count)
    if len(data) < count:
        raise InvalidArgument("the client closed the file transfer before it was complete")
    return data


def _read_record(source: TarByteReader) -> bytes:
    return read_exactly(source, int.from_bytes(read_exactly(source, 4), "big"))


def _unpack_numbers(data: bytes) -> set[int]:
    return set(struct.unpack_from(f">{len(data) // 4}I", data))


def _read_chunks(source: TarByteReader, numbers: set[int]) -> Iterator[tuple[int, bytes]]:
    """Yield (file number, data) until all these files are complete."""
    pending = set(numbers)
    while pending:
        number, length = CHUNK_HEADER.unpack(read_exactly(source, CHUNK_HEADER.size))
        if number not in pending:
            raise InvalidArgument("the client sent the contents of a file that was not requested")
        if not length:
            pending.remove(number)
        yield number, read_exactly(source, length) if length else b""


def _to_tuples(items: Mapping[Any, FileMetadata]) -> dict[Any, tuple[Any, ...]]:
    """Convert to plain tuples for marshal, which loads much faster than parsing the descriptions."""
    return {key: tuple(item) for key, item in items.items()}


def _from_tuples(plain: dict[Any, tuple[Any, ...]]) -> dict[Any, FileMetadata]:
    return dict(zip(plain, map(FileMetadata._make, plain.values()), strict=True))


def _load_items(directory: Path) -> dict[bytes, FileMetadata]:
    return _from_tuples(marshal.loads((directory / "items").read_bytes()))


def _load_state(directory: Path) -> _MirrorState:
    try:
        listing, identity, size, unreliable, top_level = marshal.loads((directory / "state").read_bytes())
        return _MirrorState(listing, identity, size, _from_tuples(unreliable), _from_tuples(top_level))
    except (FileNotFoundError, EOFError, ValueError, TypeError):  # missing or truncated
        return _MirrorState()


def _save_state(directory: Path, state: _MirrorState) -> None:
    (directory / "state").write_bytes(
        marshal.dumps((*state[:3], _to_tuples(state.unreliable), _to_tuples(state.top_level)))
    )
