"""Issues and verifies grants: short-lived tokens with which a manager lets one node fetch a blob from another or access its containers.

The serving node verifies a grant with a per-node key, which managers derive from the cluster key and a salt and send only to that
node. The salt changes after every removal and demotion, because a former manager still knows the cluster key. A grant covers the
requesting node, the blob, whether private content is allowed, and the time of issue.
"""

from __future__ import annotations

import hashlib
import hmac

GRANT_LIFETIME = 600.0  # seconds; also the tolerated clock skew between nodes
_BLOB_CONTEXT = b"shoal: blobs between nodes: "
_CONTAINER_CONTEXT = b"shoal: containers of tasks"


def derive_grant_key(cluster_key: bytes, node_id: str, salt: bytes = b"") -> bytes:
    """Derive the key with which a node verifies grants."""
    return hmac.digest(cluster_key + salt, _BLOB_CONTEXT + node_id.encode(), "sha256")


def issue_container_grant(key: bytes, asker: str, *, now: float) -> str:
    """Issue a grant for the containers of the node that owns `key`. A blob grant is never valid for this purpose."""
    return issue_grant(_container_key(key), asker, b"", proved=True, now=now)


def is_valid_container_grant(key: bytes, text: str, asker: str, *, now: float) -> bool:
    return bool(key) and verify_grant(_container_key(key), text, asker, b"", now=now) is True


def _container_key(key: bytes) -> bytes:
    return hmac.digest(key, _CONTAINER_CONTEXT, "sha256")


def issue_grant(key: bytes, asker: str, digest: bytes, *, proved: bool, now: float) -> str:
    """Issue a grant for `asker` to present to the node that owns `key`. `proved` allows private content. `now` is in Unix seconds."""
    stated = f"{int(now)}.{int(proved)}"
    return f"{stated}.{_signature(key, stated, asker, digest)}"


def verify_grant(key: bytes, text: str, asker: str, digest: bytes, *, now: float) -> bool | None:
    """Return None if the grant is invalid, otherwise whether it also allows private content."""
    stated, _, seal = text.rpartition(".")
    if not key or not hmac.compare_digest(seal.encode(), _signature(key, stated, asker, digest).encode()):
        return None
    given, _, proved = stated.partition(".")
    return proved == "1" if abs(now - int(given)) <= GRANT_LIFETIME else None


def _signature(key: bytes, stated: str, asker: str, digest: bytes) -> str:
    said = f"{stated} {asker} {hashlib.sha256(digest).hexdigest()}"
    return hmac.digest(key, said.encode(), "sha256").hex()
