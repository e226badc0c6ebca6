"""Encrypts a member's Raft files at rest with AES-256-GCM.

Each file's key is derived with HKDF-SHA-256 from the member's key and a random salt, and each record has a random 96-bit nonce.
Nonces therefore do not repeat under one key, even after truncation, rewriting or a restore from backup. A record is authenticated
together with its position in the file. Lengths and CRCs are not encrypted, so a torn write can be distinguished from corruption
without the key.
"""

from __future__ import annotations

import hashlib
import os
import struct
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from common.errors import ShoalError
from manager.store.raft.damage import DAMAGED_STATE_HINT

_MAGIC = b"SHK1"
_HEADER = struct.Struct("<4s8s16sI")  # magic, key ID, salt, CRC-32 of the preceding fields
_NONCE_SIZE = 12
CIPHER_HEADER_SIZE = _HEADER.size


class FileCipher(Protocol):
    """Encrypts the records of one file. `header` is written at the start of the file, and `key_id` identifies the member's key."""

    header: bytes
    key_id: bytes

    def encrypt(self, position: int, data: bytes) -> bytes:
        """Encrypt `data`, binding it to its position in the file."""

    def decrypt(self, position: int, data: bytes | memoryview) -> bytes | memoryview:
        """Decrypt the record at the given position. Raises DecryptionError."""


class DecryptionError(Exception):
    """Raised when encrypted data differs from what was written at its position."""


class NullCipher:
    """Passes data through unchanged, for unencrypted files."""

    header = b""
    key_id = b""

    def encrypt(self, position: int, data: bytes) -> bytes:
        return data

    def decrypt(self, position: int, data: bytes | memoryview) -> bytes | memoryview:
        return data


class AesFileCipher:
    def __init__(self, key: bytes, salt: bytes) -> None:
        # Imported lazily: a standalone node does not encrypt its log, and saves 7 MB.
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM
        from cryptography.hazmat.primitives.hashes import SHA256
        from cryptography.hazmat.primitives.kdf.hkdf import HKDF

        self.key_id = key_id(key)
        start = _HEADER.pack(_MAGIC, self.key_id, salt, 0)[:-4]
        self.header = start + zlib.crc32(start).to_bytes(4, "little")
        self._cipher = AESGCM(HKDF(SHA256(), 32, salt, b"shoal raft file").derive(key))

    def encrypt(self, position: int, data: bytes) -> bytes:
        nonce = os.urandom(_NONCE_SIZE)
        return nonce + self._cipher.encrypt(nonce, data, position.to_bytes(8, "little"))

    def decrypt(self, position: int, data: bytes | memoryview) -> bytes:
        from cryptography.exceptions import InvalidTag

        try:
            return self._cipher.decrypt(data[:_NONCE_SIZE], data[_NONCE_SIZE:], position.to_bytes(8, "little"))
        except (InvalidTag, ValueError):
            raise DecryptionError from None


class RaftLogKeyring:
    """Holds a member's 32-byte keys. The first encrypts new files, and the rest decrypt older ones. Without keys, files are plaintext."""

    def __init__(self, keys: Sequence[bytes] = ()) -> None:
        self._keys = {key_id(key): key for key in keys}
        self.current_key_id = key_id(keys[0]) if keys else b""

    def new_cipher(self) -> FileCipher:
        return AesFileCipher(self._keys[self.current_key_id], os.urandom(16)) if self.current_key_id else NullCipher()

    def cipher_from_header(self, start: bytes | memoryview, path: Path) -> FileCipher | None:
        """Return the cipher for a file that begins with `start`, or None for a torn header. Raises ShoalError on an unknown key."""
        if not _MAGIC.startswith(start[: len(_MAGIC)]):
            return NullCipher()
        if (
            len(start) < CIPHER_HEADER_SIZE
            or zlib.crc32(start[: CIPHER_HEADER_SIZE - 4]).to_bytes(4, "little")
            != start[CIPHER_HEADER_SIZE - 4 : CIPHER_HEADER_SIZE]
        ):
            return None if start else NullCipher()
        _, file_key_id, salt, _ = _HEADER.unpack_from(start)
        if file_key_id not in self._keys:
            raise ShoalError(
                f"{path} is encrypted with a key that this manager does not have: restore the key, or {DAMAGED_STATE_HINT}"
            )
        return AesFileCipher(self._keys[file_key_id], salt)


def key_id(key: bytes) -> bytes:
    """Return an identifier that reveals nothing about the key."""
    return hashlib.sha256(b"shoal raft key" + key).digest()[:8]
