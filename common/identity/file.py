"""Persists the identity in `<root>/swarm/identity.json`, which is readable only by root and replaced atomically.

If an unlock key is set, the keys in the file are encrypted. The legacy files `<root>/node-id` and `<root>/cluster.key` are
migrated.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from common.errors import Unavailable
from common.fs.durable import fsync_directory, write_file_atomically
from common.identity.autolock import decrypt_node_keys, encrypt_node_keys
from common.identity.identity import NodeIdentity, standalone_identity

IDENTITY_PATH = "swarm/identity.json"
_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder(NodeIdentity).decode


def is_in_cluster(root: Path) -> bool:
    """Return whether the node with data directory `root` has joined a cluster or run `swarm init`."""
    identity = read_stored_identity(root)
    return identity is not None and bool(identity.cluster_id)


def read_stored_identity(root: Path) -> NodeIdentity | None:
    """Return the identity without creating one, or None if it is missing or unreadable."""
    with suppress(OSError, msgspec.DecodeError):
        return _decode((root / IDENTITY_PATH).read_bytes())
    return None


class NodeIdentityFile:
    """Reads and writes the identity file. `unlock_key` is held only in memory, and is None if the keys are not encrypted."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self.path = root / IDENTITY_PATH
        self.unlock_key: str | None = None

    def load(self) -> NodeIdentity:
        """Load the identity, creating and saving one on first start. Raises Unavailable if the file is unreadable."""
        try:
            return _decode(self.path.read_bytes())
        except FileNotFoundError:
            return self._create()
        except (msgspec.DecodeError, OSError) as error:
            raise Unavailable(
                f"cannot read the node identity from {self.path} ({error}): check its permissions and its disk, or restore it "
                "from a backup. Keep the file: it holds the key to this node's cluster state"
            ) from None

    def save(self, identity: NodeIdentity) -> None:
        """Save the identity durably, encrypting its keys if an unlock key is set."""
        if identity.keys is not None:
            sealed = encrypt_node_keys(identity.keys, self.unlock_key) if self.unlock_key else b""
            identity = replace(identity, keys=None if sealed else identity.keys, sealed=sealed)
        write_file_atomically(self.path, _encode(identity))

    def save_with_unlock_key(self, identity: NodeIdentity, unlock_key: str | None) -> None:
        """Set or clear the unlock key, and save the identity with it."""
        self.unlock_key = unlock_key or None
        self.save(identity)

    def unlock(self, identity: NodeIdentity, unlock_key: str) -> NodeIdentity:
        """Return `identity` with its keys decrypted. The file stays encrypted. Raises Unauthorized."""
        keys = decrypt_node_keys(identity.sealed, unlock_key)
        self.unlock_key = unlock_key
        return replace(identity, keys=keys, sealed=b"")

    def _create(self) -> NodeIdentity:
        legacy_files = (self._root / "node-id", self._root / "cluster.key")
        node_id, key = (path.read_bytes() if path.exists() else b"" for path in legacy_files)
        identity = standalone_identity(node_id.decode().strip(), key)
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        fsync_directory(self._root)
        self.save(identity)
        for path in legacy_files:
            path.unlink(missing_ok=True)
        return identity
