"""Unpacks a layer stream, writes its blob and computes both digests. Runs in child processes."""

from __future__ import annotations

import os
import stat
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from common.errors import InvalidArgument
from worker.images.chunk_sinks import ChunkSink, StreamDigest, run_in_background, tee, write_blob
from worker.images.erofs import EROFS_FILENAME, FORMAT_FILES
from worker.images.tar.compression import CHUNK_SIZE, decompress, detect_compression, read_magic
from worker.images.tar.extractor import TarExtractOptions, TarExtractor
from worker.images.tar.tarread import TarByteReader
from worker.runtime.syscalls import syncfs

if TYPE_CHECKING:
    from worker.images.erofs.tree import InodeTree
    from worker.images.job_types import HashedFile

GZIP_LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"
PLAIN_LAYER = "application/vnd.oci.image.layer.v1.tar"
ZSTD_LAYER = "application/vnd.oci.image.layer.v1.tar+zstd"
_MEDIA_TYPES = {"gzip": GZIP_LAYER, "zstd": ZSTD_LAYER}  # the compressions that a blob keeps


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


def unpack_and_store_layer(
    chunks: Iterator[bytes],
    directory: Path,
    blob: Path,
    options: TarExtractOptions,
    layer_format: str,
    source: HashedFile | None = None,
) -> UnpackedLayer:
    """Unpack a layer with any supported compression (see `unpack_tar_as_layer`) and store its archive in the new file `blob`.

    gzip and zstd streams are stored unchanged; others are compressed with gzip. The layer and the blob are synced before this
    returns. If `chunks` are the content of `source`, they are neither hashed nor stored a second time.
    """
    compression, chunks = _peek_compression(chunks)
    stored = StreamDigest()
    with ExitStack() as stack:
        if compression not in _MEDIA_TYPES:
            compress = stack.enter_context(_write_gzip_blob(blob, stored))
            plain = tee(_decompress_all(chunks), compress)
        elif source:
            os.link(source["path"], blob)
            plain = _decompress_all(chunks)
        else:
            write = stack.enter_context(write_blob(blob, stored))
            plain = _decompress_all(tee(chunks, write))

        if source and not compression:
            diff_id = source["digest"]
            unpacked = unpack_tar_as_layer(plain, directory, options, layer_format)
        else:
            diff_id, unpacked = _unpack_and_hash(plain, directory, options, layer_format)

    digest = source["digest"] if source and compression in _MEDIA_TYPES else stored.digest
    media_type = _MEDIA_TYPES.get(compression, GZIP_LAYER)
    return UnpackedLayer(diff_id, digest, media_type, blob.stat().st_size, unpacked.size, unpacked.entries)


def unpack_layer(
    chunks: Iterator[bytes], directory: Path, options: TarExtractOptions, layer_format: str
) -> UnpackedLayer:
    """Unpack a layer whose blob is stored by the caller."""
    compression, chunks = _peek_compression(chunks)
    stored = StreamDigest()
    with run_in_background(stored.update) as hash_chunk:
        plain = _decompress_all(tee(chunks, hash_chunk))
        diff_id, unpacked = _unpack_and_hash(plain, directory, options, layer_format)
    media_type = _MEDIA_TYPES.get(compression, PLAIN_LAYER)
    return UnpackedLayer(diff_id, stored.digest, media_type, stored.size, unpacked.size, unpacked.entries)


def pack_layer(plain: Iterator[bytes], blob: Path) -> tuple[str, str, int]:
    """Compress a tar into the new gzip file `blob` and sync it. Return (diff id, digest, blob size)."""
    content = StreamDigest()
    stored = StreamDigest()
    with _write_gzip_blob(blob, stored) as write, run_in_background(content.update) as hash_chunk:
        for chunk in plain:
            hash_chunk(chunk)
            write(chunk)
    return content.digest, stored.digest, stored.size


def _unpack_and_hash(
    plain: Iterator[bytes], directory: Path, options: TarExtractOptions, layer_format: str
) -> tuple[str, TarExtractor | InodeTree]:
    content = StreamDigest()
    with run_in_background(content.update) as hash_chunk:
        unpacked = unpack_tar_as_layer(tee(plain, hash_chunk), directory, options, layer_format)
    return content.digest, unpacked


@contextmanager
def _write_gzip_blob(blob: Path, stored: StreamDigest) -> Iterator[ChunkSink]:
    from worker.images.tar.gzip_writer import GzipWriter  # most jobs do not need its codec

    with write_blob(blob, stored) as write:
        gzip = GzipWriter(write)
        with run_in_background(gzip.write) as compress:
            yield compress
        gzip.finish()


def _peek_compression(chunks: Iterator[bytes]) -> tuple[str, Iterator[bytes]]:
    """Return the name of the stream's compression, and the whole stream."""
    magic = read_magic(chunks)
    return detect_compression(magic), chain([magic], chunks)


def _decompress_all(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Decompress the stream and consume whatever follows it, which is part of the blob."""
    yield from decompress(read_magic(chunks), chunks)
    deque(chunks, maxlen=0)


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
