"""Secrets at rest: what nobody may read in the log is sealed before it is proposed, and opened only where it is used.

The key is the cluster's, which each manager's identity holds; neither the log, nor snapshots, nor answers hold clear data.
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

NONCE_SIZE = 12  # bytes before the sealed data


class Vault:
    """Seals with AES-256-GCM, bound to the id of an object: sealed data of one does not open as another's.

    It opens by every key that the cluster has had, as far as this manager knows them, and seals by the present one, of which `present`
    tells the digest; empty: the first.
    """

    def __init__(
        self,
        key: bytes,
        others: Iterable[bytes] = (),
        present: Callable[[], str] = str,
        known: dict[str, bytes] | None = None,
    ) -> None:
        self._keys = {} if known is None else known
        self._ciphers: dict[bytes, AESGCM] = {}
        self._current_digest = present
        self.add_keys(key, *others)

    def with_key_selector(self, present: Callable[[], str]) -> Vault:
        """Another one that shares all keys with this one, also those that either learns later."""
        return Vault(b"", present=present, known=self._keys)

    def add_keys(self, *keys: bytes) -> None:
        self._keys |= {
            cluster_key_digest(key): key for key in keys if key and cluster_key_digest(key) not in self._keys
        }

    def find_key(self, digest: str) -> bytes | None:
        return self._keys.get(digest)

    @property
    def key(self) -> bytes:
        return self._keys.get(self._current_digest()) or next(iter(self._keys.values()), b"")

    @property
    def other_keys(self) -> list[bytes]:
        return [key for key in self._keys.values() if key != self.key]

    def seal(self, id: str, data: bytes, key: bytes = b"") -> bytes:
        nonce = os.urandom(NONCE_SIZE)
        return nonce + self._cipher(key or self.key).encrypt(nonce, data, id.encode())

    def unseal(self, id: str, sealed: bytes) -> bytes:
        """Raises Unavailable where none of this manager's keys of the cluster is the one it was sealed with."""
        for key in (self.key, *self.other_keys):
            if (data := self._try_decrypt(key, id, sealed)) is not None:
                return data
        raise Unavailable(f"what is sealed for {id} cannot be opened with this node's cluster key")

    def reseal(self, id: str, sealed: bytes, key: bytes) -> bytes:
        """The same by `key`; `sealed` itself where it is so already, is empty, or does not open here: who uses that hears of it."""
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
        """`secret` with its data in the clear. Raises Unavailable."""
        try:
            data = self.unseal(secret.id, secret.spec.data)
        except Unavailable:
            raise Unavailable(
                f"secret {secret.spec.name} cannot be opened with this node's cluster key", ("secret", secret.id)
            ) from None
        return msgspec.structs.replace(secret, spec=msgspec.structs.replace(secret.spec, data=data))

    def unlock_key(self, cluster: Cluster) -> str | None:
        """The key that locks the cluster's managers, None where none does."""
        return self.unseal(cluster.id, cluster.unlock_key).decode() if cluster.unlock_key else None

    def _cipher(self, key: bytes) -> AESGCM:
        # Imported with the first use: a cluster at rest does without.
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        return self._ciphers.setdefault(key, AESGCM(key))
