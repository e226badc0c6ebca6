"""Encrypts a manager's keys with the unlock key, for storage on disk when autolock is enabled."""

from __future__ import annotations

import base64
import binascii
import os

import msgspec

from common.errors import Unauthorized
from common.identity.identity import KEY_SIZE, NodeSecretKeys

UNLOCK_KEY_PREFIX = "SWMKEY-1-"
NONCE_SIZE = 12  # bytes, stored before the ciphertext
_ASSOCIATED_DATA = b"shoal keys"


def make_unlock_key() -> str:
    """Generate an unlock key in Docker's format."""
    return UNLOCK_KEY_PREFIX + base64.b64encode(os.urandom(KEY_SIZE)).decode().rstrip("=")


def encrypt_node_keys(keys: NodeSecretKeys, unlock_key: str) -> bytes:
    """Encrypt the keys. Raises Unauthorized if `unlock_key` is malformed."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    nonce = os.urandom(NONCE_SIZE)
    return nonce + AESGCM(_decode_unlock_key(unlock_key)).encrypt(nonce, msgspec.json.encode(keys), _ASSOCIATED_DATA)


def decrypt_node_keys(encrypted: bytes, unlock_key: str) -> NodeSecretKeys:
    """Decrypt the keys. Raises Unauthorized if `unlock_key` is wrong."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    try:
        data = AESGCM(_decode_unlock_key(unlock_key)).decrypt(
            encrypted[:NONCE_SIZE], encrypted[NONCE_SIZE:], _ASSOCIATED_DATA
        )
    except InvalidTag:
        raise _invalid_key_error() from None
    return msgspec.json.decode(data, type=NodeSecretKeys)


def _decode_unlock_key(text: str) -> bytes:
    body = text.removeprefix(UNLOCK_KEY_PREFIX)
    try:
        key = base64.b64decode(body + "=" * (-len(body) % 4), validate=True)
    except (binascii.Error, ValueError):
        raise _invalid_key_error() from None
    if not text.startswith(UNLOCK_KEY_PREFIX) or len(key) != KEY_SIZE:
        raise _invalid_key_error()
    return key


def _invalid_key_error() -> Unauthorized:
    return Unauthorized("swarm could not be unlocked: invalid key provided")
