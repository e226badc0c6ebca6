"""Unpacks a layer stream, writes its blob and computes both digests. Runs in child processes."""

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
from worker.images.tar.compression import CHUNK_SIZE, decompress, detect_compression
from worker.images.tar.extractor import TarExtractOptions, TarExtractor
from worker.images.tar.tarread import TarByteReader
from worker.runtime.syscalls import syncfs

if TYPE_CHECKING:
    from worker.images.erofs.tree import InodeTree

GZIP_LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"
PLAIN_LAYER = "application/vnd.oci.image.layer.v1.tar"
ZSTD_LAYER = "application/vnd.oci.image.layer.v1.tar+zstd"
_MAGIC_LENGTH = 16  # bytes
_MAX_PENDING_CHUNKS = 4


class UnpackedLayer(NamedTuple):
    """Describes an unpacked layer.

    `digest`, `blob_size` and `media_type` refer to the blob; `diff_id` and `size` to the uncompressed tar and its files.
    """

    diff_id: str
    digest: str
    media_type: str
    blob_size: int
    size: int
    entries: int


class BlobWriter:
    """Writes a new blob file and computes its digest and size. The caller renames or removes the file."""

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
    chunks: Iterator[bytes], directory: Path, blob: Path, options: TarExtractOptions, layer_format: str
) -> UnpackedLayer:
    """Unpack a layer with any supported compression (see `unpack_tar_as_layer`) and store its archive in the new file `blob`.

    gzip and zstd streams are stored unchanged; others are compressed with gzip. The layer and the blob are synced before this
    returns.
    """
    magic = read_magic(chunks)
    media_type = {"gzip": GZIP_LAYER, "zstd": ZSTD_LAYER}.get(detect_compression(magic))
    writer = BlobWriter(blob)
    digest = hashlib.sha256()
    raw = _tee(chunks, writer.write)
    if media_type:
        plain = decompress(magic, raw)
        writer.write(magic)
    else:
        compress = _gzip_writer(writer)
        plain = _tee(decompress(magic, chunks), compress)
    unpacked = unpack_tar_as_layer(_tee(plain, digest.update), directory, options, layer_format)
    if media_type:
        deque(raw, maxlen=0)  # trailing bytes after the compressed stream are part of the blob
    else:
        compress(b"")
    blob_digest = writer.finish()
    return UnpackedLayer(
        "sha256:" + digest.hexdigest(),
        blob_digest,
        media_type or GZIP_LAYER,
        writer.size,
        unpacked.size,
        unpacked.entries,
    )


def unpack_layer(
    chunks: Iterator[bytes], directory: Path, options: TarExtractOptions, layer_format: str
) -> UnpackedLayer:
    """Unpack a layer whose blob is stored by the caller."""
    magic = read_magic(chunks)
    counter = _DigestCounter()
    counter.write(magic)
    raw = _tee(chunks, counter.write)
    digest = hashlib.sha256()
    unpacked = unpack_tar_as_layer(_tee(decompress(magic, raw), digest.update), directory, options, layer_format)
    deque(raw, maxlen=0)  # trailing bytes after the compressed stream are part of the blob
    kind = {"gzip": GZIP_LAYER, "zstd": ZSTD_LAYER}.get(detect_compression(magic), PLAIN_LAYER)
    diff_id = "sha256:" + digest.hexdigest()
    return UnpackedLayer(diff_id, counter.digest, kind, counter.size, unpacked.size, unpacked.entries)


def pack_layer(plain: Iterator[bytes], blob: Path) -> tuple[str, str, int]:
    """Compress a tar into the new gzip file `blob` and sync it. Return (diff id, digest, blob size)."""
    from concurrent.futures import Future, ThreadPoolExecutor

    writer, digest = BlobWriter(blob), hashlib.sha256()
    compress = _gzip_writer(writer)

    def store(chunk: bytes) -> None:
        digest.update(chunk)
        compress(chunk)

    # Hashing and compression release the GIL, so they overlap with reading the next files.
    with ThreadPoolExecutor(1) as thread:
        pending: deque[Future[None]] = deque()
        for chunk in plain:
            pending.append(thread.submit(store, chunk))
            if len(pending) > _MAX_PENDING_CHUNKS:
                pending.popleft().result()
        for future in pending:
            future.result()
    compress(b"")
    blob_digest = writer.finish()
    return "sha256:" + digest.hexdigest(), blob_digest, writer.size


class _DigestCounter:
    def __init__(self) -> None:
        self._hash = hashlib.sha256()
        self.size = 0

    def write(self, data: bytes) -> None:
        self._hash.update(data)
        self.size += len(data)

    @property
    def digest(self) -> str:
        return "sha256:" + self._hash.hexdigest()


def read_growing_file(path: Path, sizes_fd: int) -> Iterator[bytes]:
    """Yield the bytes of a file that is still being written.

    Each line on `sizes_fd` is the number of bytes available so far. EOF on `sizes_fd` means that the file is complete.
    """
    with open(path, "rb", buffering=0) as file, open(sizes_fd, "rb", buffering=0, closefd=False) as lines:
        position, text = 0, b""
        while update := lines.read(4096):
            text = (text + update)[-64:]
            available = text.rpartition(b"\n")[0].rpartition(b"\n")[2]
            while position < int(available or 0):
                if not (data := file.read(min(CHUNK_SIZE, int(available) - position))):
                    raise InvalidArgument("blob is shorter than its reported size")
                position += len(data)
                yield data
        os.fsync(file.fileno())


def unpack_tar_as_layer(
    plain: Iterator[bytes], directory: Path, options: TarExtractOptions, layer_format: str
) -> TarExtractor | InodeTree:
    """Unpack a tar as files in the new `directory`, or as a sibling EROFS image with `directory` as its mount point."""
    if layer_format == FORMAT_FILES:
        return extract_tar(plain, directory, options)
    from worker.images.erofs.image import write_erofs_image

    tree = write_erofs_image(plain, directory.with_name(EROFS_FILENAME), options)
    directory.mkdir()
    os.chown(directory, tree.root.uid, tree.root.gid)
    directory.chmod(stat.S_IMODE(tree.root.mode))  # match the image's root while unmounted
    return tree


def extract_tar(
    plain: Iterator[bytes], directory: Path, options: TarExtractOptions, *, create: bool = True
) -> TarExtractor:
    """Extract an uncompressed tar into `directory` and sync it to disk."""
    if create:
        directory.mkdir(mode=0o755)
    root = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        with TarExtractor(root, options) as extractor:
            extractor.extract(TarByteReader(plain))
        syncfs(root)
    finally:
        os.close(root)
    return extractor


def read_chunks(file: int) -> Iterator[bytes]:
    while data := os.read(file, CHUNK_SIZE):
        yield data


def read_magic(chunks: Iterator[bytes]) -> bytes:
    """Return enough bytes to detect the compression, or b"" for an empty archive."""
    magic = b""
    while len(magic) < _MAGIC_LENGTH and (chunk := next(chunks, b"")):
        magic += chunk
    return magic


def _tee(chunks: Iterator[bytes], sink: Callable[[bytes], Any]) -> Iterator[bytes]:
    for chunk in chunks:
        sink(chunk)
        yield chunk


def _gzip_writer(writer: BlobWriter) -> Callable[[bytes], None]:
    """Return a function that compresses its input into `writer`. Passing b"" finishes the stream."""
    from isal import isal_zlib

    codec = isal_zlib.compressobj(1, isal_zlib.DEFLATED, 16 + zlib.MAX_WBITS)

    def write(data: bytes) -> None:
        packed = codec.compress(data) if data else codec.flush()
        if packed:
            writer.write(packed)

    return write
