"""EROFS's metadata of a tree: extended inodes with their attributes, folders, symbolic links, and the superblock. Pure.

Blocks have 512 bytes, as a tar's. Inodes have 64 bytes and lie at the metadata's start, the root's first; an inode's number is its
place there in units of 32 bytes. Short symbolic links lie behind their inode, long ones and folders in blocks of their own.

A file with holes is "chunk-based": behind its inode lies the block of each of its chunks, or none. So the kernel can tell its holes, and
neither `cp` nor overlayfs, which copies a file up when a container writes to it, has to read and write them.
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
_FEATURE_CHUNKED_FILE = 4  # among the superblock's incompatible features
_NO_BLOCK = b"\xff" * 4
_CHUNK_BITS = 16  # a chunk has at least 64 KiB, and a file at most 65,536 of them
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


def encode_metadata(root: DirectoryInode, start: int) -> bytes:
    """What belongs at byte `start` (a multiple of PAGE), and ends at one."""
    _check_size(start)
    order = _collect_inodes(root)
    attributes = [_encode_xattrs(node) for node in order]
    inodes = bytearray(_allocate_inode_table(order, attributes))
    blocks: list[bytes] = []
    free = (start + len(inodes)) // BLOCK_SIZE
    for folder, parent in walk_directories(root):
        data = _encode_directory(folder, parent)
        folder.size, folder.start_block = len(data), free
        blocks.append(_pad_to_block(data))
        free += len(blocks[-1]) // BLOCK_SIZE
    for node in order:
        if node.symlink_target and not _is_inline_symlink(node):
            node.start_block = free
            blocks.append(_pad_to_block(os.fsencode(node.symlink_target)))
            free += len(blocks[-1]) // BLOCK_SIZE
    for number, (node, xattrs) in enumerate(zip(order, attributes, strict=True), 1):
        inode = _encode_inode(node, number, xattrs)
        inodes[node.number * _INODE_SLOT_SIZE : node.number * _INODE_SLOT_SIZE + len(inode)] = inode
    packed = b"".join((inodes, *blocks))
    _check_size(start + len(packed))
    return packed + bytes(-len(packed) % PAGE_SIZE)


def _check_size(size: int) -> None:
    if size // BLOCK_SIZE >> 32:
        raise InvalidArgument("the layer has more than 2 TiB, which an EROFS image cannot hold")


def encode_superblock(start: int, end: int, inodes: int, *, chunked: bool = False) -> tuple[int, bytes]:
    """(place, content): the metadata lies at byte `start`, the image ends at byte `end`."""
    values = (_MAGIC, 0, 0, _BLOCK_BITS, 0, 0, inodes, 0, 0, end // BLOCK_SIZE, start // BLOCK_SIZE, 0)
    return _SUPERBLOCK_OFFSET, _SUPERBLOCK.pack(
        *values, bytes(16), b"", _FEATURE_CHUNKED_FILE if chunked else 0, 0, 0, 0, 0, 0, 0, 0
    )


def _collect_inodes(root: DirectoryInode) -> list[Inode]:
    """All inodes once, the root first; `links` counts the names of each."""
    order: list[Inode] = []
    for folder, _ in walk_directories(root):
        order.append(folder)
        folder.link_count += 2
        for child in folder.children.values():
            if isinstance(child, DirectoryInode):
                folder.link_count += 1
                continue
            if not child.link_count:
                order.append(child)
            child.link_count += 1
    return order


def _allocate_inode_table(order: list[Inode], attributes: list[bytes]) -> bytes:
    """Give each inode its number; the room that they take, empty. None of them, nor a link behind it, crosses a block's end."""
    position = 0
    for node, xattrs in zip(order, attributes, strict=True):
        whole = _INODE.size + (len(xattrs) + node.size if _is_inline_symlink(node) else 0)
        if position % BLOCK_SIZE + whole > BLOCK_SIZE:
            position += -position % BLOCK_SIZE
        node.number = position // _INODE_SLOT_SIZE
        position += max(whole, _INODE.size + len(xattrs) + 4 * _chunk_count(node))
        position += -position % _INODE_SLOT_SIZE
    return bytes(position + -position % BLOCK_SIZE)


def _is_inline_symlink(node: Inode) -> bool:
    return bool(node.symlink_target) and _INODE.size + node.size <= BLOCK_SIZE


def _encode_inode(node: Inode, number: int, xattrs: bytes) -> bytes:
    seconds = math.floor(node.mtime)
    count = (len(xattrs) - _XATTR_HEADER_SIZE) // 4 + 1 if xattrs else 0
    inline = _is_inline_symlink(node)
    address = node.device if stat.S_ISCHR(node.mode) or stat.S_ISBLK(node.mode) else node.start_block
    layout, behind = (_INLINE, os.fsencode(node.symlink_target)) if inline else (0, b"")
    if node.segments is not None:
        layout, behind, address = _CHUNKED, _encode_chunk_table(node, node.segments), _chunk_bits(node) - _BLOCK_BITS
    head = _INODE.pack(
        _EXTENDED | layout, count, node.mode, 0, node.size, 0 if inline or not node.size + node.device
        else address, number, node.uid, node.gid, seconds & (1 << 64) - 1, int((node.mtime - seconds) * 1e9), node.link_count,
    )  # fmt: skip
    return head + xattrs + behind


def _chunk_bits(node: Inode) -> int:
    return max(_CHUNK_BITS, node.size.bit_length() - _CHUNK_BITS)


def _chunk_count(node: Inode) -> int:
    return 0 if node.segments is None else -(-node.size >> _chunk_bits(node))


def _encode_chunk_table(node: Inode, segments: list[tuple[int, int]]) -> bytes:
    """The file lies in one piece from its place on; chunks without data are told as holes."""
    bits, table = _chunk_bits(node), bytearray(_NO_BLOCK * _chunk_count(node))
    for offset, length in segments:
        for chunk in range(offset >> bits, ((offset + length - 1) >> bits) + 1):
            struct.pack_into("<I", table, 4 * chunk, node.start_block + (chunk << bits - _BLOCK_BITS))
    return bytes(table)


def _encode_directory(folder: DirectoryInode, parent: DirectoryInode) -> bytes:
    """The folder's entries by their names' bytes, in blocks, of which each begins with its entries and ends with their names."""
    names = [(os.fsencode(name), child) for name, child in folder.children.items()]
    entries = sorted([(b".", folder), (b"..", parent), *names], key=lambda entry: entry[0])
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
    """Attributes of kinds that no other file system would hold either are left out."""
    entries = []
    for name, value in (node.xattrs or {}).items():
        prefix = next((known for known in _XATTR_PREFIX_INDEXES if name.startswith(known)), "")
        index = _XATTR_PREFIX_INDEXES.get(prefix) or _XATTR_NAME_INDEXES.get(name)
        if index is None:
            continue
        rest = os.fsencode(name[len(prefix) :]) if prefix else b""
        if len(rest) > 255 or len(value) > 65_535:
            raise InvalidArgument(f"the archive has an extended attribute that is too large: {name[:60]!r}")
        entry = struct.pack("<BBH", len(rest), index, len(value)) + rest + value
        entries.append(entry + bytes(-len(entry) % 4))
    packed = bytes(_XATTR_HEADER_SIZE) + b"".join(entries) if entries else b""
    if len(packed) > 4 * 65_000:
        raise InvalidArgument("the archive has a file with more than 254 KiB of extended attributes")
    return packed


def _pad_to_block(data: bytes) -> bytes:
    return data + bytes(-len(data) % BLOCK_SIZE)
