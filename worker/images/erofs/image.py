"""Converts an uncompressed tar stream to an EROFS image in a single pass."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from pathlib import Path

from common.fs import sparse_files
from worker.images.erofs.pack import BLOCK_SIZE, PAGE_SIZE, encode_erofs_metadata, encode_superblock
from worker.images.erofs.tree import DirectoryInode, Inode, InodeTree, walk_directories
from worker.images.tar.extractor import TarExtractOptions
from worker.images.tar.sparse import is_all_zeroes
from worker.images.tar.tarread import TarByteReader, read_tar_entries


def write_erofs_image(plain: Iterator[bytes], path: Path, options: TarExtractOptions) -> InodeTree:
    """Write and fsync the new image file `path`. Raises InvalidArgument, TooLarge and OSError."""
    file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        tree = InodeTree(options)
        os.lseek(file, PAGE_SIZE, os.SEEK_SET)
        source = TarByteReader(_tee_to_file(plain, file, options.max_bytes))
        for entry, _ in read_tar_entries(source):
            tree.add(entry, (PAGE_SIZE + source.position) // BLOCK_SIZE)
        end = os.lseek(file, 0, os.SEEK_CUR)
        os.ftruncate(file, end)  # extends the file over a trailing hole
        large = _hole_candidates(tree.root)
        for node in large:
            if node.segments is not None:
                end = _append_sparse_file(file, node, node.segments, end + -end % BLOCK_SIZE)
        os.ftruncate(file, end)
        for node in large:  # scan the image, since zeroes in non-sparse members also became holes
            node.segments = sparse_files.find_data_segments(file, node.size, node.start_block * BLOCK_SIZE)
        chunked = any(node.segments is not None for node in large)
        start = end + -end % PAGE_SIZE
        packed = encode_erofs_metadata(tree.root, start)
        _write_at(file, packed, start)
        offset, content = encode_superblock(start, start + len(packed), tree.entries, chunked=chunked)
        _write_at(file, content, offset)
        os.fsync(file)
    finally:
        os.close(file)
    return tree


def _tee_to_file(plain: Iterator[bytes], file: int, max_bytes: int) -> Iterator[bytes]:
    """Write each chunk to `file` and yield it. Headers, padding and trailing data also count toward `max_bytes`."""
    written = 0
    for chunk in plain:
        view = memoryview(chunk)
        if is_all_zeroes(view):
            os.lseek(file, len(view), os.SEEK_CUR)
            view = view[:0]
        written += len(view)
        if 0 <= max_bytes < written:
            raise OSError(errno.ENOSPC, "not enough free space to extract the archive")
        while view:
            view = view[os.write(file, view) :]
        yield chunk


def _hole_candidates(root: DirectoryInode) -> list[Inode]:
    """Return the files that may have holes, without duplicates."""
    nodes = (node for directory, _ in walk_directories(root) for node in directory.children.values())
    return list(
        dict.fromkeys(node for node in nodes if node.segments is not None or node.size >= sparse_files.MIN_SPARSE_SIZE)
    )


def _append_sparse_file(file: int, node: Inode, segments: list[tuple[int, int]], start: int) -> int:
    """Expand a sparse member at offset `start` after the archive, preserving holes. Return the new end of the image."""
    source = node.start_block * BLOCK_SIZE
    for offset, length in segments:
        _copy_range(file, source, start + offset, length)
        source += length
    node.start_block = start // BLOCK_SIZE
    return start + node.size


def _copy_range(file: int, source: int, target: int, length: int) -> None:
    while length:
        data = os.pread(file, min(length, 1 << 20), source)
        _write_at(file, data, target)
        source, target, length = source + len(data), target + len(data), length - len(data)


def _write_at(file: int, data: bytes, offset: int) -> None:
    view = memoryview(data)
    while view:
        written = os.pwrite(file, view, offset)
        view, offset = view[written:], offset + written
