"""Builds join tokens from a per-role secret, which is stored encrypted, and the digest of the root certificate.

Read access to the store or to etcd is not enough to join.
"""

from __future__ import annotations

import hmac

from msgspec.structs import replace

from common.identity.token import make_join_token
from common.ids import random_secret
from common.model import Cluster
from common.model.node import JoinSecrets, JoinTokens
from manager.state.vault import Vault

JOIN_ROLES = ("worker", "manager")


def rotate_join_secrets(secrets: JoinSecrets, vault: Vault, *roles: str) -> JoinSecrets:
    return replace(secrets, **{role: vault.seal(join_secret_seal_id(role), random_secret().encode()) for role in roles})


def build_join_tokens(cluster: Cluster, vault: Vault) -> JoinTokens:
    """Return the plaintext tokens, which are empty until the cluster has a root. Raises Unavailable if decryption fails."""
    if cluster.root_ca is None:
        return JoinTokens()
    root, secrets = cluster.root_ca.certificate, cluster.join_secrets
    sealed = {"worker": secrets.worker, "manager": secrets.manager}
    return JoinTokens(
        **{
            role: make_join_token(root, vault.unseal(join_secret_seal_id(role), sealed[role]).decode())
            for role in JOIN_ROLES
        }
    )


def role_for_join_token(token: str, tokens: JoinTokens) -> str | None:
    """Return the role that a token grants, or None if it is invalid. The comparison takes constant time."""
    candidate = token.strip().encode()
    worker = hmac.compare_digest(candidate, tokens.worker.encode())
    manager = hmac.compare_digest(candidate, tokens.manager.encode())
    if not candidate:
        return None
    return "manager" if manager else "worker" if worker else None


def join_secret_seal_id(role: str) -> str:
    """Return the associated data that binds an encrypted join secret to its role."""
    return f"join-token/{role}"
