"""Encrypts secrets at rest. Sensitive data is sealed before it is proposed to the log, and unsealed only where it is used.

The cluster key is part of each manager's identity. The log, snapshots and responses never contain the plaintext.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

import msgspec

from common.errors import Unavailable
from common.identity.identity import cluster_key_digest
from common.model import Cluster, Secret

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

NONCE_SIZE = 12  # bytes that precede the ciphertext


class Vault:
    """Encrypts with AES-256-GCM, using an object's ID as associated data so that ciphertext cannot be moved to another object.
    Decryption tries every cluster key that this manager knows. Encryption uses the key that `current_digest` identifies, or the first
    key if that digest is empty.
    """

    def __init__(
        self,
        key: bytes,
        other_keys: Iterable[bytes] = (),
        current_digest: Callable[[], str] = str,
        shared_keys: dict[str, bytes] | None = None,
    ) -> None:
        self._keys = {} if shared_keys is None else shared_keys
        self._ciphers: dict[bytes, AESGCM] = {}
        self._current_digest = current_digest
        self.add_keys(key, *other_keys)

    def with_key_selector(self, selector: Callable[[], str]) -> Vault:
        """Return a vault that selects its current key with `selector` and shares all keys, including future ones, with this vault."""
        return Vault(b"", current_digest=selector, shared_keys=self._keys)

    def add_keys(self, *keys: bytes) -> None:
        self._keys |= {
            cluster_key_digest(key): key for key in keys if key and cluster_key_digest(key) not in self._keys
        }

    def find_key(self, digest: str) -> bytes | None:
        return self._keys.get(digest)

    @property
    def active_cluster_key(self) -> bytes:
        keys = self._keys.copy()  # a deploy is planned in another thread, while the event loop may add keys
        return keys.get(self._current_digest()) or next(iter(keys.values()), b"")

    @property
    def inactive_cluster_keys(self) -> list[bytes]:
        return [key for key in self._keys.copy().values() if key != self.active_cluster_key]

    def seal(self, id: str, data: bytes, key: bytes = b"") -> bytes:
        nonce = os.urandom(NONCE_SIZE)
        return nonce + self._cipher(key or self.active_cluster_key).encrypt(nonce, data, id.encode())

    def unseal(self, id: str, sealed: bytes) -> bytes:
        """Decrypt `sealed`. Raises Unavailable if none of this manager's cluster keys matches."""
        for key in (self.active_cluster_key, *self.inactive_cluster_keys):
            if (data := self._try_decrypt(key, id, sealed)) is not None:
                return data
        raise Unavailable(f"failed to decrypt the data of {id} with this node's cluster key")

    def reseal(self, id: str, sealed: bytes, key: bytes) -> bytes:
        """Re-encrypt `sealed` with `key`.

        Data that is empty or already uses `key` is returned unchanged. So is data that cannot be decrypted, which fails later
        when it is used.
        """
        if not sealed or self._try_decrypt(key, id, sealed) is not None:
            return sealed
        try:
            return self.seal(id, self.unseal(id, sealed), key)
        except Unavailable:
            return sealed

    def _try_decrypt(self, key: bytes, id: str, sealed: bytes) -> bytes | None:
        from cryptography.exceptions import InvalidTag

        try:
            return self._cipher(key).decrypt(sealed[:NONCE_SIZE], sealed[NONCE_SIZE:], id.encode())
        except InvalidTag:
            return None

    def unseal_secret(self, secret: Secret) -> Secret:
        """Return `secret` with its data decrypted. Raises Unavailable."""
        try:
            data = self.unseal(secret.id, secret.spec.data)
        except Unavailable:
            raise Unavailable(
                f"failed to decrypt secret {secret.spec.name} with this node's cluster key", ("secret", secret.id)
            ) from None
        return msgspec.structs.replace(secret, spec=msgspec.structs.replace(secret.spec, data=data))

    def get_unlock_key(self, cluster: Cluster) -> str | None:
        """Return the managers' unlock key, or None if autolock is disabled."""
        return self.unseal(cluster.id, cluster.unlock_key).decode() if cluster.unlock_key else None

    def _cipher(self, key: bytes) -> AESGCM:
        # Imported lazily, because an idle cluster does not need it.
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        return self._ciphers.get(key) or self._ciphers.setdefault(key, AESGCM(key))
