"""Grants: a manager's word to one node that another one may fetch a blob from it, or reach its tasks' containers.

The holder knows a grant by a key that managers make for each node from the cluster's key and its salt, and tell that node alone.
The salt is another one after each removal and demotion: who was a manager still knows the cluster's key. A grant
names who asks, the blob, whether the asker may have what is private, and when it was given: it is good for a short time.
"""

from __future__ import annotations

import hashlib
import hmac

GRANT_LIFETIME = 600.0  # seconds that a grant is good for, and that nodes' clocks may differ
_BLOB_CONTEXT = b"shoal: blobs between nodes: "
_CONTAINER_CONTEXT = b"shoal: containers of tasks"


def derive_grant_key(cluster_key: bytes, node_id: str, salt: bytes = b"") -> bytes:
    """The key by which the node knows grants to fetch from it."""
    return hmac.digest(cluster_key + salt, _BLOB_CONTEXT + node_id.encode(), "sha256")


def issue_container_grant(key: bytes, asker: str, *, now: float) -> str:
    """What a manager's node shows to reach the containers of the node whose key it is. No grant for a blob can pass for it."""
    return issue_grant(_container_key(key), asker, b"", proved=True, now=now)


def is_valid_container_grant(key: bytes, text: str, asker: str, *, now: float) -> bool:
    return bool(key) and verify_grant(_container_key(key), text, asker, b"", now=now) is True


def _container_key(key: bytes) -> bytes:
    return hmac.digest(key, _CONTAINER_CONTEXT, "sha256")


def issue_grant(key: bytes, asker: str, digest: bytes, *, proved: bool, now: float) -> str:
    """What `asker` shows to the holder whose key it is. `now` in Unix seconds."""
    stated = f"{int(now)}.{int(proved)}"
    return f"{stated}.{_signature(key, stated, asker, digest)}"


def verify_grant(key: bytes, text: str, asker: str, digest: bytes, *, now: float) -> bool | None:
    """None where the grant is not good for this; else whether it is good for private content too."""
    stated, _, seal = text.rpartition(".")
    if not key or not hmac.compare_digest(seal.encode(), _signature(key, stated, asker, digest).encode()):
        return None
    given, _, proved = stated.partition(".")
    return proved == "1" if abs(now - int(given)) <= GRANT_LIFETIME else None


def _signature(key: bytes, stated: str, asker: str, digest: bytes) -> str:
    said = f"{stated} {asker} {hashlib.sha256(digest).hexdigest()}"
    return hmac.digest(key, said.encode(), "sha256").hex()
