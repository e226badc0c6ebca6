"""Reads and writes snapshot files, which are checksummed, written to a temporary file, synced and then renamed.

    file:   [magic, CRC-32 of the cipher header][cipher header][frames]
    frame:  [length, CRC-32 of length and payload][payload]

The first frame is the `RaftSnapshot` without data, as MessagePack. The data follows in chunks, and an empty frame ends the file.
Payloads are encrypted if the member has a key (manager/store/raft/encryption.py). A new file is durable before an older one is
removed.
"""

from __future__ import annotations

import os
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

import msgspec

from common.errors import NoSpace, ShoalError
from common.fs.durable import fsync_directory, translate_disk_full
from manager.store.raft.core import RaftSnapshot
from manager.store.raft.damage import DAMAGED_STATE_HINT
from manager.store.raft.encryption import CIPHER_HEADER_SIZE, DecryptionError, FileCipher, RaftLogKeyring

CHUNK_SIZE = 1 << 20  # bytes of data per frame
_MAGIC, _LEGACY_MAGIC = b"SHS2", b"SHS1"  # legacy format: [magic, CRC-32 of the rest][RaftSnapshot as MessagePack]
_FILE_HEADER = struct.Struct("<4sI")
_FRAME_HEADER = struct.Struct("<II")
_encode = msgspec.msgpack.Encoder(order="deterministic").encode
_decode = msgspec.msgpack.Decoder(RaftSnapshot).decode


class RaftSnapshotFiles:
    """Manages a directory of snapshots. All methods block."""

    def __init__(self, directory: Path, keyring: RaftLogKeyring) -> None:
        self._directory = directory
        self._keyring = keyring
        self._key_id = keyring.current_key_id  # of the newest snapshot
        self._rekeyed = False  # the key changed since the last prune
        self.retain_count = 0  # older snapshots to retain
        self.total_bytes = 0

    def prepare_directory(self) -> None:
        """Create the directory and remove partial files left by a crash."""
        self._directory.mkdir(parents=True, exist_ok=True)
        for temp in self._directory.glob("*.tmp"):
            temp.unlink()
        self._update_total_bytes()

    def load(self) -> RaftSnapshot | None:
        """Return the newest snapshot, or None if there is none. Raises ShoalError if it is corrupt."""
        if not any(self._directory.glob("*.snap")):
            return None
        snapshot, chunks = self.open()
        return msgspec.structs.replace(snapshot, data=b"".join(chunks))

    def open(self) -> tuple[RaftSnapshot, Iterator[bytes]]:
        """Return the newest snapshot's metadata and an iterator over its data. Both steps raise ShoalError if the file is corrupt."""
        while True:
            path = max(self._directory.glob("*.snap"))
            try:
                chunks = self._read_chunks(path.open("rb"), path)
            except FileNotFoundError:
                continue  # just replaced by a newer snapshot
            return _decode(next(chunks)), chunks

    def _read_chunks(self, file: BinaryIO, path: Path) -> Iterator[bytes]:
        """Yield the encoded metadata, then the data in chunks."""
        with file:
            magic, crc = _FILE_HEADER.unpack(file.read(_FILE_HEADER.size).ljust(_FILE_HEADER.size))
            if magic == _LEGACY_MAGIC:
                self._key_id = b""
                yield from _read_legacy_format(file.read(), crc, path)
                return
            # A plaintext file has no cipher header, so its header CRC is 0.
            cipher = self._keyring.cipher_from_header(file.read(CIPHER_HEADER_SIZE) if crc else b"", path)
            if magic != _MAGIC or cipher is None or crc != zlib.crc32(cipher.header):
                raise _corruption_error(path)
            self._key_id = cipher.key_id
            yield from _read_frames(file, cipher, path)

    def save(self, snapshot: RaftSnapshot) -> None:
        """Write `snapshot` durably. Raises NoSpace."""
        path = self._directory / f"{snapshot.index:016x}.snap"
        temp = path.with_suffix(".tmp")
        cipher = self._keyring.new_cipher()
        try:
            with translate_disk_full(self._directory), open(temp, "wb", opener=_open_private) as file:
                file.write(_FILE_HEADER.pack(_MAGIC, zlib.crc32(cipher.header)) + cipher.header)
                for position, payload in enumerate(_payloads(snapshot)):
                    _write_frame(file, cipher.encrypt(position, payload))
                file.flush()
                os.fsync(file.fileno())
        except NoSpace:
            temp.unlink()
            raise
        temp.rename(path)
        fsync_directory(self._directory)
        self._rekeyed |= self._key_id != cipher.key_id
        self._key_id = cipher.key_id
        self._update_total_bytes()

    @property
    def needs_rekey(self) -> bool:
        return self._key_id != self._keyring.current_key_id

    def prune(self, index: int) -> None:
        """Delete snapshots older than `index`, except for `retain_count` of them. After a key change, none is retained."""
        older = sorted(path for path in self._directory.glob("*.snap") if int(path.stem, 16) < index)
        retained = 0 if self._rekeyed else self.retain_count
        for path in older[: max(len(older) - retained, 0)]:
            path.unlink()
        self._rekeyed = False
        self._update_total_bytes()

    def _update_total_bytes(self) -> None:
        self.total_bytes = sum(path.stat().st_size for path in self._directory.glob("*.snap"))


def _open_private(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_CLOEXEC, 0o600)


def _payloads(snapshot: RaftSnapshot) -> Iterator[bytes]:
    yield _encode(msgspec.structs.replace(snapshot, data=b""))
    data = memoryview(snapshot.data)
    for offset in range(0, len(data), CHUNK_SIZE):
        yield bytes(data[offset : offset + CHUNK_SIZE])
    yield b""


def _write_frame(file: BinaryIO, payload: bytes) -> None:
    file.write(_FRAME_HEADER.pack(len(payload), _crc(payload)))
    file.write(payload)


def _read_frames(file: BinaryIO, cipher: FileCipher, path: Path) -> Iterator[bytes]:
    position = 0
    while payload := _read_frame(file, cipher, position, path):
        yield payload
        position += 1


def _crc(payload: bytes) -> int:
    return zlib.crc32(payload, zlib.crc32(len(payload).to_bytes(4, "little")))


def _read_frame(file: BinaryIO, cipher: FileCipher, position: int, path: Path) -> bytes:
    head = file.read(_FRAME_HEADER.size)
    if len(head) < _FRAME_HEADER.size:
        raise _corruption_error(path)
    length, crc = _FRAME_HEADER.unpack(head)
    payload = file.read(length)
    if len(payload) != length or _crc(payload) != crc:
        raise _corruption_error(path)
    try:
        return bytes(cipher.decrypt(position, payload))
    except DecryptionError:
        raise _corruption_error(path) from None


def _read_legacy_format(body: bytes, crc: int, path: Path) -> Iterator[bytes]:
    if zlib.crc32(body) != crc:
        raise _corruption_error(path)
    yield _encode(msgspec.structs.replace(_decode(body), data=b""))
    yield _decode(body).data


def _corruption_error(path: Path) -> ShoalError:
    return ShoalError(f"snapshot {path} is corrupt: {DAMAGED_STATE_HINT}")
