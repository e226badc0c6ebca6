"""Issues and verifies grants: short-lived tokens from a manager that let one node access another's blobs or containers.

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
    return hmac.digest(cluster_key + salt, _BLOB_CONTEXT + node_id.encode(), "sha256")


def issue_container_grant(key: bytes, requester: str, *, now: float) -> str:
    """Issue a grant for the containers of the node that owns `key`. A blob grant is never valid for this purpose."""
    return issue_blob_grant(_container_key(key), requester, b"", allow_private=True, now=now)


def is_valid_container_grant(key: bytes, grant: str, requester: str, *, now: float) -> bool:
    return bool(key) and verify_blob_grant(_container_key(key), grant, requester, b"", now=now) is True


def _container_key(key: bytes) -> bytes:
    return hmac.digest(key, _CONTAINER_CONTEXT, "sha256")


def issue_blob_grant(key: bytes, requester: str, digest: bytes, *, allow_private: bool, now: float) -> str:
    """Issue a grant for `requester` to present to the node that owns `key`. `now` is in Unix seconds."""
    claims = f"{int(now)}.{int(allow_private)}"
    return f"{claims}.{_signature(key, claims, requester, digest)}"


def verify_blob_grant(key: bytes, grant: str, requester: str, digest: bytes, *, now: float) -> bool | None:
    """Return None if the grant is invalid, otherwise whether it also allows private content."""
    claims, _, signature = grant.rpartition(".")
    if not key or not hmac.compare_digest(signature.encode(), _signature(key, claims, requester, digest).encode()):
        return None
    issued_at, _, allow_private = claims.partition(".")
    return allow_private == "1" if abs(now - int(issued_at)) <= GRANT_LIFETIME else None


def _signature(key: bytes, claims: str, requester: str, digest: bytes) -> str:
    message = f"{claims} {requester} {hashlib.sha256(digest).hexdigest()}"
    return hmac.digest(key, message.encode(), "sha256").hex()
