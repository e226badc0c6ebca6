"""Encodes a file tree as EROFS metadata: extended inodes, xattrs, directories, symlinks and the superblock. Performs no I/O.

Blocks are 512 bytes, as in tar. The 64-byte inodes come first, starting with the root; an inode's number is its offset in units
of 32 bytes. Short symlink targets are inlined after the inode, while long ones and directories get their own blocks.

A file with holes is chunk-based: a table after its inode maps each chunk to a block or to none. The kernel can then report the
holes, so neither `cp` nor an overlayfs copy-up has to read and write them.
"""

from __future__ import annotations

import math
import os
import stat
import struct
from collections.abc import Iterator

from common.errors import InvalidArgument
from worker.images.erofs.tree import DirectoryInode, Inode, walk_directories

BLOCK_SIZE = 512
PAGE_SIZE = 4096
_BLOCK_BITS = 9
_SUPERBLOCK_OFFSET = 1024
_MAGIC = 0xE0F5E1E2
_SUPERBLOCK = struct.Struct("<IIIBBHQQIIII16s16sIHHHBBIQ24x")
_INODE = struct.Struct("<HHHHQIIIIQII16x")
_DIRENT = struct.Struct("<QHBx")
_INODE_SLOT_SIZE = 32
_EXTENDED, _INLINE, _CHUNKED = 1, 2 << 1, 4 << 1
_FEATURE_CHUNKED_FILE = 4  # incompatible-feature flag in the superblock
_NO_BLOCK = b"\xff" * 4
_CHUNK_BITS = 16  # chunks are at least 64 KiB, with at most 65,536 per file
_DIRENT_TYPES = {
    stat.S_IFREG: 1,
    stat.S_IFDIR: 2,
    stat.S_IFCHR: 3,
    stat.S_IFBLK: 4,
    stat.S_IFIFO: 5,
    stat.S_IFSOCK: 6,
    stat.S_IFLNK: 7,
}
_XATTR_HEADER_SIZE = 12
_XATTR_PREFIX_INDEXES = {"user.": 1, "trusted.": 4, "security.": 6}
_XATTR_NAME_INDEXES = {"system.posix_acl_access": 2, "system.posix_acl_default": 3}


def encode_erofs_metadata(root: DirectoryInode, start: int) -> bytes:
    """Return the metadata to write at byte `start`. Both `start` and the result's length are multiples of PAGE_SIZE."""
    _check_size(start)
    order = _collect_inodes(root)
    attributes = [_encode_xattrs(node) for node in order]
    inodes = bytearray(_allocate_inode_table(order, attributes))
    blocks: list[bytes] = []
    next_block = (start + len(inodes)) // BLOCK_SIZE
    for directory, parent in walk_directories(root):
        data = _encode_directory(directory, parent)
        directory.size, directory.start_block = len(data), next_block
        blocks.append(_pad_to_block(data))
        next_block += len(blocks[-1]) // BLOCK_SIZE
    for node in order:
        if node.symlink_target and not _is_inline_symlink(node):
            node.start_block = next_block
            blocks.append(_pad_to_block(os.fsencode(node.symlink_target)))
            next_block += len(blocks[-1]) // BLOCK_SIZE
    for number, (node, xattrs) in enumerate(zip(order, attributes, strict=True), 1):
        inode = _encode_inode(node, number, xattrs)
        inodes[node.number * _INODE_SLOT_SIZE : node.number * _INODE_SLOT_SIZE + len(inode)] = inode
    packed = b"".join((inodes, *blocks))
    _check_size(start + len(packed))
    return packed + bytes(-len(packed) % PAGE_SIZE)


def _check_size(size: int) -> None:
    if size // BLOCK_SIZE >> 32:
        raise InvalidArgument("layer exceeds the EROFS image size limit of 2 TiB")


def encode_superblock(start: int, end: int, inodes: int, *, chunked: bool = False) -> tuple[int, bytes]:
    """Return the superblock's offset and bytes, for metadata at byte `start` and an image that ends at byte `end`."""
    values = (_MAGIC, 0, 0, _BLOCK_BITS, 0, 0, inodes, 0, 0, end // BLOCK_SIZE, start // BLOCK_SIZE, 0)
    return _SUPERBLOCK_OFFSET, _SUPERBLOCK.pack(
        *values, bytes(16), b"", _FEATURE_CHUNKED_FILE if chunked else 0, 0, 0, 0, 0, 0, 0, 0
    )


def _collect_inodes(root: DirectoryInode) -> list[Inode]:
    """Return each inode once, root first, and compute the link counts."""
    order: list[Inode] = []
    for directory, _ in walk_directories(root):
        order.append(directory)
        directory.link_count += 2
        for child in directory.children.values():
            if isinstance(child, DirectoryInode):
                directory.link_count += 1
                continue
            if not child.link_count:
                order.append(child)
            child.link_count += 1
    return order


def _allocate_inode_table(order: list[Inode], attributes: list[bytes]) -> bytes:
    """Number the inodes and return a zeroed table of the required size. No inode or inline symlink crosses a block boundary."""
    position = 0
    for node, xattrs in zip(order, attributes, strict=True):
        size = _INODE.size + (len(xattrs) + node.size if _is_inline_symlink(node) else 0)
        if position % BLOCK_SIZE + size > BLOCK_SIZE:
            position += -position % BLOCK_SIZE
        node.number = position // _INODE_SLOT_SIZE
        position += max(size, _INODE.size + len(xattrs) + 4 * _chunk_count(node))
        position += -position % _INODE_SLOT_SIZE
    return bytes(position + -position % BLOCK_SIZE)


def _is_inline_symlink(node: Inode) -> bool:
    return bool(node.symlink_target) and _INODE.size + node.size <= BLOCK_SIZE


def _encode_inode(node: Inode, number: int, xattrs: bytes) -> bytes:
    seconds = math.floor(node.mtime)
    count = (len(xattrs) - _XATTR_HEADER_SIZE) // 4 + 1 if xattrs else 0
    inline = _is_inline_symlink(node)
    address = node.device if stat.S_ISCHR(node.mode) or stat.S_ISBLK(node.mode) else node.start_block
    layout, tail = (_INLINE, os.fsencode(node.symlink_target)) if inline else (0, b"")
    if node.segments is not None:
        layout, tail, address = _CHUNKED, _encode_chunk_table(node, node.segments), _chunk_bits(node) - _BLOCK_BITS
    head = _INODE.pack(
        _EXTENDED | layout, count, node.mode, 0, node.size, 0 if inline or not node.size + node.device
        else address, number, node.uid, node.gid, seconds & (1 << 64) - 1, int((node.mtime - seconds) * 1e9), node.link_count,
    )  # fmt: skip
    return head + xattrs + tail


def _chunk_bits(node: Inode) -> int:
    return max(_CHUNK_BITS, node.size.bit_length() - _CHUNK_BITS)


def _chunk_count(node: Inode) -> int:
    return 0 if node.segments is None else -(-node.size >> _chunk_bits(node))


def _encode_chunk_table(node: Inode, segments: list[tuple[int, int]]) -> bytes:
    """Encode the chunk table of a file stored contiguously from its start block. Chunks without data are holes."""
    bits, table = _chunk_bits(node), bytearray(_NO_BLOCK * _chunk_count(node))
    for offset, length in segments:
        for chunk in range(offset >> bits, ((offset + length - 1) >> bits) + 1):
            struct.pack_into("<I", table, 4 * chunk, node.start_block + (chunk << bits - _BLOCK_BITS))
    return bytes(table)


def _encode_directory(directory: DirectoryInode, parent: DirectoryInode) -> bytes:
    """Encode a directory sorted by name bytes. Each block holds its dirents followed by their names."""
    names = [(os.fsencode(name), child) for name, child in directory.children.items()]
    entries = sorted([(b".", directory), (b"..", parent), *names], key=lambda entry: entry[0])
    packed = [_encode_dirent_block(block) for block in _split_into_blocks(entries)]
    return b"".join([_pad_to_block(block) for block in packed[:-1]] + packed[-1:])


def _split_into_blocks(entries: list[tuple[bytes, Inode]]) -> Iterator[list[tuple[bytes, Inode]]]:
    block: list[tuple[bytes, Inode]] = []
    used = 0
    for entry in entries:
        size = _DIRENT.size + len(entry[0])
        if used + size > BLOCK_SIZE:
            yield block
            block, used = [], 0
        block.append(entry)
        used += size
    yield block


def _encode_dirent_block(block: list[tuple[bytes, Inode]]) -> bytes:
    position = _DIRENT.size * len(block)
    heads = []
    for name, node in block:
        heads.append(_DIRENT.pack(node.number, position, _DIRENT_TYPES[stat.S_IFMT(node.mode)]))
        position += len(name)
    return b"".join(heads) + b"".join(name for name, _ in block)


def _encode_xattrs(node: Inode) -> bytes:
    """Encode extended attributes, omitting namespaces that other file systems would not store either."""
    entries = []
    for name, value in (node.xattrs or {}).items():
        prefix = next((namespace for namespace in _XATTR_PREFIX_INDEXES if name.startswith(namespace)), "")
        index = _XATTR_PREFIX_INDEXES.get(prefix) or _XATTR_NAME_INDEXES.get(name)
        if index is None:
            continue
        rest = os.fsencode(name[len(prefix) :]) if prefix else b""
        if len(rest) > 255 or len(value) > 65_535:
            raise InvalidArgument(f"invalid archive: extended attribute {name[:60]!r} is too large")
        entry = struct.pack("<BBH", len(rest), index, len(value)) + rest + value
        entries.append(entry + bytes(-len(entry) % 4))
    packed = bytes(_XATTR_HEADER_SIZE) + b"".join(entries) if entries else b""
    if len(packed) > 4 * 65_000:
        raise InvalidArgument("invalid archive: a file has more than 254 KiB of extended attributes")
    return packed


def _pad_to_block(data: bytes) -> bytes:
    return data + bytes(-len(data) % BLOCK_SIZE)
