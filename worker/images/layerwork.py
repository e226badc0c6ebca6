"""The work on one layer's bytes, from a stream to a folder and a blob, with both digests. Runs in child processes."""

from __future__ import annotations

import hashlib
import os
import stat
import zlib
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from common.errors import InvalidArgument
from worker.images.erofs import EROFS_FILENAME, FORMAT_FILES
from worker.images.tar.applier import ExtractOptions, TarExtractor
from worker.images.tar.compression import CHUNK_SIZE, decompress, detect_compression
from worker.images.tar.tarread import TarSource
from worker.runtime.syscalls import syncfs

if TYPE_CHECKING:
    from worker.images.erofs.tree import InodeTree

GZIP_LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"
PLAIN_LAYER = "application/vnd.oci.image.layer.v1.tar"
ZSTD_LAYER = "application/vnd.oci.image.layer.v1.tar+zstd"
_MAGIC_LENGTH = 16  # bytes


class LayerResult(NamedTuple):
    """What a layer turned out to be. `digest`, `blob_size`, `media_type` are of the blob, `diff_id` and `size` of the plain tar's files."""

    diff_id: str
    digest: str
    media_type: str
    blob_size: int
    size: int
    entries: int


class BlobWriter:
    """A new file for a blob, with its digest and size; the caller renames or removes it."""

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        self._hash = hashlib.sha256()
        self.size = 0

    def write(self, data: bytes) -> None:
        view = memoryview(data)
        while view:
            view = view[os.write(self._file, view) :]
        self._hash.update(data)
        self.size += len(data)

    def finish(self) -> str:
        os.fsync(self._file)
        os.close(self._file)
        return "sha256:" + self._hash.hexdigest()


def unpack_and_store_layer(
    chunks: Iterator[bytes], folder: Path, blob: Path, options: ExtractOptions, form: str
) -> LayerResult:
    """Lay a layer (of any compression) down in the new `folder`, or beside it, and keep its bytes as the new file `blob`.

    gzip and zstd bytes are kept as they come; others are kept as gzip. Both are on the disk when this returns.
    """
    start = read_magic(chunks)
    kept = {"gzip": GZIP_LAYER, "zstd": ZSTD_LAYER}.get(detect_compression(start))
    writer = BlobWriter(blob)
    digest = hashlib.sha256()
    raw = _tee(chunks, writer.write)
    if kept:
        plain = decompress(start, raw)
        writer.write(start)
    else:
        squeeze = _gzip_writer(writer)
        plain = _tee(decompress(start, chunks), squeeze)
    made = unpack_tar(_tee(plain, digest.update), folder, options, form)
    if kept:
        deque(raw, maxlen=0)  # bytes behind the compressed stream's end belong to the blob
    else:
        squeeze(b"")
    blob_digest = writer.finish()
    return LayerResult(
        "sha256:" + digest.hexdigest(), blob_digest, kept or GZIP_LAYER, writer.size, made.size, made.entries
    )


def unpack_layer(chunks: Iterator[bytes], folder: Path, options: ExtractOptions, form: str) -> LayerResult:
    """The same for a layer whose blob is kept by somebody else."""
    start = read_magic(chunks)
    tally = _DigestCounter()
    tally.write(start)
    raw = _tee(chunks, tally.write)
    digest = hashlib.sha256()
    made = unpack_tar(_tee(decompress(start, raw), digest.update), folder, options, form)
    deque(raw, maxlen=0)  # bytes behind the compressed stream's end belong to the blob
    kind = {"gzip": GZIP_LAYER, "zstd": ZSTD_LAYER}.get(detect_compression(start), PLAIN_LAYER)
    diff_id = "sha256:" + digest.hexdigest()
    return LayerResult(diff_id, tally.digest, kind, tally.size, made.size, made.entries)


def pack_layer(plain: Iterator[bytes], blob: Path) -> tuple[str, str, int]:
    """Keep a plain tar as the new gzip file `blob`, which is on the disk when this returns: (diff id, digest, bytes of the blob)."""
    writer, digest = BlobWriter(blob), hashlib.sha256()
    squeeze = _gzip_writer(writer)
    deque(_tee(_tee(plain, digest.update), squeeze), maxlen=0)
    squeeze(b"")
    blob_digest = writer.finish()
    return "sha256:" + digest.hexdigest(), blob_digest, writer.size


class _DigestCounter:
    """Digest and size of what passes."""

    def __init__(self) -> None:
        self._hash = hashlib.sha256()
        self.size = 0

    def write(self, data: bytes) -> None:
        self._hash.update(data)
        self.size += len(data)

    @property
    def digest(self) -> str:
        return "sha256:" + self._hash.hexdigest()


def read_growing_file(path: Path, announcements: int) -> Iterator[bytes]:
    """The bytes of a file that still grows: lines on the descriptor `announcements` say how many there are, its end that these are all."""
    with open(path, "rb", buffering=0) as file, open(announcements, "rb", buffering=0, closefd=False) as lines:
        position, text = 0, b""
        while told := lines.read(4096):
            text = (text + told)[-64:]
            whole = text.rpartition(b"\n")[0].rpartition(b"\n")[2]
            while position < int(whole or 0):
                if not (data := file.read(min(CHUNK_SIZE, int(whole) - position))):
                    raise InvalidArgument("the blob is shorter than announced")
                position += len(data)
                yield data
        os.fsync(file.fileno())


def unpack_tar(plain: Iterator[bytes], folder: Path, options: ExtractOptions, form: str) -> TarExtractor | InodeTree:
    """A layer's plain tar, as files in the new `folder` or as an image beside it, for which it is the mount point."""
    if form == FORMAT_FILES:
        return extract_tar(plain, folder, options)
    from worker.images.erofs.image import write_erofs_image

    tree = write_erofs_image(plain, folder.with_name(EROFS_FILENAME), options)
    folder.mkdir()
    os.chown(folder, tree.root.uid, tree.root.gid)
    folder.chmod(stat.S_IMODE(tree.root.mode))  # as it shows when nothing is mounted
    return tree


def extract_tar(plain: Iterator[bytes], folder: Path, options: ExtractOptions, *, new: bool = True) -> TarExtractor:
    """Extract a plain tar into the (new) `folder`, which is on the disk when this returns."""
    if new:
        folder.mkdir(mode=0o755)
    root = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        with TarExtractor(root, options) as applier:
            applier.extract(TarSource(plain))
        syncfs(root)
    finally:
        os.close(root)
    return applier


def read_chunks(file: int) -> Iterator[bytes]:
    while data := os.read(file, CHUNK_SIZE):
        yield data


def read_magic(chunks: Iterator[bytes]) -> bytes:
    """Enough bytes to tell a compression by; none of an empty archive, which has no entries."""
    start = b""
    while len(start) < _MAGIC_LENGTH and (more := next(chunks, b"")):
        start += more
    return start


def _tee(chunks: Iterator[bytes], sink: Callable[[bytes], Any]) -> Iterator[bytes]:
    for chunk in chunks:
        sink(chunk)
        yield chunk


def _gzip_writer(writer: BlobWriter) -> Callable[[bytes], None]:
    """A function that compresses what it is given into `writer`; b"" ends the stream."""
    from isal import isal_zlib

    codec = isal_zlib.compressobj(1, isal_zlib.DEFLATED, 16 + zlib.MAX_WBITS)

    def write(data: bytes) -> None:
        packed = codec.compress(data) if data else codec.flush()
        if packed:
            writer.write(packed)

    return write
