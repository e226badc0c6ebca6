"""Tests join tokens and the roles that they grant."""

import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.model import EPOCH, Cluster
from common.model.node import JoinTokens
from manager.auth.ca.authority import initialize_ca
from manager.auth.ca.tokens import build_join_tokens, role_for_join_token, rotate_join_secrets
from manager.state.vault import Vault
from manager.store.base import PutObject
from manager.store.codec import encode_transaction
from manager.store.unknown_fields import PreservedUnknownFields

VAULT = Vault(bytes(32))
CLUSTER = initialize_ca(Cluster(id="cluster0"), VAULT)
TOKENS = build_join_tokens(CLUSTER, VAULT)


@pytest.mark.parametrize(
    ("token", "role"),
    [
        (TOKENS.worker, "worker"),
        (f" {TOKENS.manager}\n", "manager"),
        (TOKENS.worker[:-1], None),
        (TOKENS.worker + "x", None),
        ("é", None),
        ("", None),
    ],
    ids=["worker's", "manager's", "short", "long", "no token", "empty"],
)
def test_token_determines_role(token: str, role: str | None) -> None:
    assert role_for_join_token(token, TOKENS) == role


def test_empty_token_is_rejected_if_cluster_has_no_tokens() -> None:
    assert role_for_join_token("", JoinTokens()) is None


def test_tokens_are_encrypted_in_the_store() -> None:
    written = encode_transaction([PutObject(CLUSTER)], EPOCH, PreservedUnknownFields())
    for token in (TOKENS.worker, TOKENS.manager):
        assert token.rpartition("-")[2].encode() not in written
    with pytest.raises(Unavailable):
        build_join_tokens(CLUSTER, Vault(b"x" * 32))


def test_rotating_worker_token_keeps_manager_token() -> None:
    fresh = build_join_tokens(
        replace(CLUSTER, join_secrets=rotate_join_secrets(CLUSTER.join_secrets, VAULT, "worker")), VAULT
    )
    assert fresh.worker != TOKENS.worker
    assert fresh.manager == TOKENS.manager


def test_cluster_without_root_ca_has_no_tokens() -> None:
    assert build_join_tokens(Cluster(id="c"), VAULT) == JoinTokens()
