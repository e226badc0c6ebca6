"""The file that `shoal cluster backup` writes: a head that says what it is, and the cluster's state, sealed by a passphrase.

    MAGIC · length of the head (4 bytes, big-endian) · head (MessagePack) · body · SHA-256 of all that

The command line seals and opens, so that no passphrase reaches a daemon; between the two a backup travels unsealed. What is
in it is as secret as a manager's disk: the key that opens all of the cluster's secrets.
"""

from __future__ import annotations

import hashlib
import os
from typing import TYPE_CHECKING

import msgspec

from common.errors import InvalidArgument, Unauthorized

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

MAGIC = b"shoal cluster backup\n"
FORMAT = 1
SALT_SIZE, NONCE_SIZE = 16, 12  # bytes
SCRYPT_COST = 1 << 16  # scrypt's n, with r=8 and p=1: 64 MiB of memory and a fraction of a second for each guess
_MAX_SCRYPT_COST = 1 << 20  # what a file may ask for
_DIGEST_SIZE = 32  # bytes of a SHA-256
BACKUP_PATH = "/shoal/v1/cluster/backup"
RESTORE_PATH = "/shoal/v1/restore"  # of the manager alone: clients ask the daemon, at /shoal/v1/cluster/restore

Bytes = bytes | memoryview
_encode = msgspec.msgpack.Encoder().encode


class EncryptionParams(msgspec.Struct, frozen=True):
    """scrypt's parameters, and AES-256-GCM's nonce."""

    salt: bytes
    nonce: bytes
    cost: int


class BackupHeader(msgspec.Struct, frozen=True, kw_only=True):
    """`made` in ISO 8601. Nothing here is secret; where the body is sealed, the head is sealed with it."""

    format: int = FORMAT
    cluster_id: str
    made: str
    sealing: EncryptionParams | None = None


class BackupContent(msgspec.Struct, frozen=True, kw_only=True):
    """The body: a snapshot of the store at `revision`, and the key that the Vault seals with (manager/state/vault.py)."""

    cluster_key: bytes
    revision: int
    state: bytes
    other_keys: list[bytes] = []  # that it had, or was about to have


class SnapshotOutline(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """How a snapshot of the store begins (manager/store/codec.py): each object's kind, and the object as it is in common.model."""

    revision: int
    objects: list[tuple[str, msgspec.Raw]]


class PrepareRestoreRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What a daemon asks its manager to make ready: `address` is where it will be reached, `csr` and `log_key` its own."""

    address: str
    csr: str
    log_key: bytes
    backup: bytes


def pack_backup(cluster_id: str, made: str, content: BackupContent) -> bytes:
    """An unsealed backup."""
    return _assemble(BackupHeader(cluster_id=cluster_id, made=made), msgspec.msgpack.encode(content))


def read_backup_header(data: Bytes) -> BackupHeader:
    """Raises InvalidArgument where it is no backup, a damaged one, or one of a later version."""
    return _split(data)[0]


def encrypt_backup(data: bytes, passphrase: bytes) -> bytes:
    """A backup that only the passphrase opens, of an unsealed one."""
    head, body = _split(data)
    sealing = EncryptionParams(os.urandom(SALT_SIZE), os.urandom(NONCE_SIZE), SCRYPT_COST)
    sealed_head = msgspec.structs.replace(head, sealing=sealing)
    return _assemble(sealed_head, _cipher(sealing, passphrase).encrypt(sealing.nonce, body, _encode(sealed_head)))


def decrypt_backup(data: bytes, passphrase: bytes) -> bytes:
    """The reverse. Raises Unauthorized where it is another passphrase."""
    from cryptography.exceptions import InvalidTag

    head, body = _split(data)
    if head.sealing is None:
        return data
    cost = head.sealing.cost
    if not 1 < cost <= _MAX_SCRYPT_COST or cost & (cost - 1) or len(head.sealing.nonce) != NONCE_SIZE:
        raise _corrupt_error()
    try:
        plain = _cipher(head.sealing, passphrase).decrypt(head.sealing.nonce, body, _encode(head))
    except InvalidTag:
        raise Unauthorized("this passphrase does not open the backup") from None
    return _assemble(msgspec.structs.replace(head, sealing=None), plain)


def unpack_backup(data: bytes) -> BackupContent:
    """What is in an unsealed backup. Raises InvalidArgument."""
    head, body = _split(data)
    if head.sealing is not None:
        raise InvalidArgument("the backup is sealed: open it with its passphrase (`shoal cluster restore`)")
    try:
        return msgspec.msgpack.decode(body, type=BackupContent)
    except msgspec.DecodeError:
        raise _corrupt_error() from None


def _assemble(head: BackupHeader, body: Bytes) -> bytes:
    encoded = _encode(head)
    whole = b"".join((MAGIC, len(encoded).to_bytes(4, "big"), encoded, body))
    return whole + hashlib.sha256(whole).digest()


def _split(data: Bytes) -> tuple[BackupHeader, memoryview]:
    view = memoryview(data)
    if view[: len(MAGIC)] != MAGIC:
        raise InvalidArgument("this is no backup of a cluster: `shoal cluster backup` writes one")
    whole, digest = view[:-_DIGEST_SIZE], view[-_DIGEST_SIZE:]
    if hashlib.sha256(whole).digest() != digest:
        raise _corrupt_error()
    start = len(MAGIC) + 4
    end = start + int.from_bytes(whole[len(MAGIC) : start], "big")
    _check_format(whole[start:end])
    try:
        return msgspec.msgpack.decode(whole[start:end], type=BackupHeader), whole[end:]
    except (msgspec.DecodeError, ValueError):
        raise _corrupt_error() from None


def _check_format(head: memoryview) -> None:
    """A later version's head may differ in all but this."""
    try:
        found = msgspec.msgpack.decode(head)["format"]
    except (msgspec.DecodeError, LookupError, TypeError, ValueError):
        raise _corrupt_error() from None
    if found != FORMAT:
        raise InvalidArgument(
            f"the backup is of format {found}, this version knows {FORMAT}: restore it by a newer Shoal"
        )


def _corrupt_error() -> InvalidArgument:
    return InvalidArgument("the backup is damaged: its checksum is wrong. Use another copy of it")


def _cipher(sealing: EncryptionParams, passphrase: bytes) -> AESGCM:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

    return AESGCM(Scrypt(salt=sealing.salt, length=32, n=sealing.cost, r=8, p=1).derive(passphrase))
