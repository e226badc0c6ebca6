"""Defines the file format of `shoal cluster backup`: a header, followed by the cluster state encrypted with a passphrase.

    MAGIC · header length (4 bytes, big-endian) · header (MessagePack) · body · SHA-256 of everything before

The CLI encrypts and decrypts backup files, so daemons never see their passphrase. Scheduled backups store the same format in a restic
repository. A backup is as sensitive as a manager's disk, because it contains the key to all of the cluster's secrets.
"""

from __future__ import annotations

import hashlib
import os
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING

import msgspec

from common.errors import InvalidArgument, Unauthorized
from common.model import Target

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

MAGIC = b"shoal cluster backup\n"
FORMAT = 1
SALT_SIZE, NONCE_SIZE = 16, 12  # bytes
SCRYPT_COST = 1 << 16  # scrypt's n; with r=8 and p=1, a guess costs 64 MiB and a fraction of a second
_MAX_SCRYPT_COST = 1 << 20  # highest cost accepted from a file
_DIGEST_SIZE = 32  # bytes
BACKUP_PATH = "/shoal/v1/cluster/backup"
RESTORE_PATH = "/shoal/v1/restore"  # manager only; clients call the daemon at /shoal/v1/cluster/restore

Bytes = bytes | memoryview
_encode = msgspec.msgpack.Encoder().encode


class EncryptionParams(msgspec.Struct, frozen=True):
    """Holds the scrypt parameters and the AES-256-GCM nonce."""

    salt: bytes
    nonce: bytes
    cost: int


class BackupHeader(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a backup. The header is plain text, but authenticated if the body is encrypted. `created_at` is ISO 8601."""

    format: int = FORMAT
    cluster_id: str
    created_at: str = msgspec.field(name="made")
    encryption: EncryptionParams | None = msgspec.field(name="sealing", default=None)


class ClusterBackupContent(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a snapshot of the store at `revision` and the Vault's encryption key (manager/state/vault.py)."""

    cluster_key: bytes
    revision: int
    state: bytes
    other_keys: list[bytes] = []  # previous and upcoming cluster keys


class StoreSnapshotOutline(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Decodes the leading fields of a store snapshot (manager/store/codec.py). Each object is a kind and a raw common.model value."""

    revision: int
    objects: list[tuple[str, msgspec.Raw]]


class RecoveredVolume(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a volume that was restored from a snapshot taken at `taken_at`, and now has `epoch`."""

    epoch: int
    taken_at: datetime


class RecoveredData(msgspec.Struct, frozen=True, kw_only=True):
    """Lists what a node restored from `source` after the loss of all nodes: volumes by name, and registry blobs by digest.

    `recreated_volumes` were not restored, because their tasks fill them with the project's files.
    """

    source: Target
    hostname: str
    volumes: dict[str, RecoveredVolume]
    blobs: set[str]
    stopped_services: set[str]
    point_in_time: datetime | None = None  # None if the newest snapshots were restored
    is_rehearsal: bool = False
    blocks_outbound: bool = False
    recreated_volumes: set[str] = set()


class PrepareRestoreRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Asks a daemon's own manager to prepare a restore. `address`, `csr` and `log_key` belong to the restoring node.

    With `recovered`, that node replaces all nodes of the cluster. Otherwise, they are expected to reconnect.
    """

    address: str
    csr: str
    log_key: bytes
    backup: bytes
    recovered: RecoveredData | None = None


def pack_backup(cluster_id: str, created_at: str, content: ClusterBackupContent) -> bytes:
    """Build an unencrypted backup."""
    return _assemble(BackupHeader(cluster_id=cluster_id, created_at=created_at), msgspec.msgpack.encode(content))


def read_backup_header(data: Bytes) -> BackupHeader:
    """Return the header. Raises InvalidArgument if the data is not a backup, is corrupt or has a newer format."""
    return _split(data)[0]


def encrypt_backup(data: bytes, passphrase: bytes) -> bytes:
    header, body = _split(data)
    params = EncryptionParams(os.urandom(SALT_SIZE), os.urandom(NONCE_SIZE), SCRYPT_COST)
    new_header = msgspec.structs.replace(header, encryption=params)
    return _assemble(new_header, _cipher(params, passphrase).encrypt(params.nonce, body, _encode(new_header)))


def decrypt_backup(data: bytes, passphrase: bytes) -> bytes:
    """Decrypt a backup. Raises Unauthorized if the passphrase is wrong."""
    from cryptography.exceptions import InvalidTag

    header, body = _split(data)
    if header.encryption is None:
        return data
    cost = header.encryption.cost
    if not 1 < cost <= _MAX_SCRYPT_COST or cost & (cost - 1) or len(header.encryption.nonce) != NONCE_SIZE:
        raise _corrupt_error()
    try:
        plain = _cipher(header.encryption, passphrase).decrypt(header.encryption.nonce, body, _encode(header))
    except InvalidTag:
        raise Unauthorized("cannot decrypt the backup: incorrect passphrase") from None
    return _assemble(msgspec.structs.replace(header, encryption=None), plain)


def decrypt_backup_with_any(data: bytes, passphrases: list[bytes]) -> bytes:
    """Decrypt a backup with the first passphrase that works. Raises Unauthorized."""
    for passphrase in passphrases[:-1]:
        with suppress(Unauthorized):
            return decrypt_backup(data, passphrase)
    return decrypt_backup(data, passphrases[-1])


def unpack_backup(data: bytes) -> ClusterBackupContent:
    """Return the content of an unencrypted backup. Raises InvalidArgument."""
    header, body = _split(data)
    if header.encryption is not None:
        raise InvalidArgument("the backup is encrypted: restore it with `shoal cluster restore` and its passphrase")
    try:
        return msgspec.msgpack.decode(body, type=ClusterBackupContent)
    except msgspec.DecodeError:
        raise _corrupt_error() from None


def _assemble(header: BackupHeader, body: Bytes) -> bytes:
    encoded = _encode(header)
    payload = b"".join((MAGIC, len(encoded).to_bytes(4, "big"), encoded, body))
    return payload + hashlib.sha256(payload).digest()


def _split(data: Bytes) -> tuple[BackupHeader, memoryview]:
    view = memoryview(data)
    if view[: len(MAGIC)] != MAGIC:
        raise InvalidArgument("not a cluster backup: create one with `shoal cluster backup`")
    payload, digest = view[:-_DIGEST_SIZE], view[-_DIGEST_SIZE:]
    if hashlib.sha256(payload).digest() != digest:
        raise _corrupt_error()
    start = len(MAGIC) + 4
    end = start + int.from_bytes(payload[len(MAGIC) : start], "big")
    _check_format(payload[start:end])
    try:
        return msgspec.msgpack.decode(payload[start:end], type=BackupHeader), payload[end:]
    except (msgspec.DecodeError, ValueError):
        raise _corrupt_error() from None


def _check_format(header: memoryview) -> None:
    """Check the format number first, because it is the only header field that newer versions must keep."""
    try:
        version = msgspec.msgpack.decode(header)["format"]
    except (msgspec.DecodeError, LookupError, TypeError, ValueError):
        raise _corrupt_error() from None
    if version != FORMAT:
        raise InvalidArgument(
            f"unsupported backup format {version} (this version supports {FORMAT}): restore it with a newer version of Shoal"
        )


def _corrupt_error() -> InvalidArgument:
    return InvalidArgument("the backup is corrupt: use another copy")


def _cipher(params: EncryptionParams, passphrase: bytes) -> AESGCM:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

    return AESGCM(Scrypt(salt=params.salt, length=32, n=params.cost, r=8, p=1).derive(passphrase))
