"""Tests mutual TLS between nodes in memory: authentication, peer identity and reloading roots in a running server."""

import ssl
from datetime import timedelta

import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.identity import NodeIdentity
from common.identity.tls import (
    SERVER_NAME,
    NodeTlsContexts,
    PeerIdentity,
    peer_from_certificate,
    pinned_roots_tls_context,
)
from common.protocol.users_api import SERVER_OU, USER_OU
from tests.harness.identities import RootIssuer
from tests.harness.manager import CLUSTER, issue_identity, manager


class HandshakeFailed(Exception):
    """Raised if either side aborts the handshake."""


def perform_handshake(server: ssl.SSLContext, client: ssl.SSLContext, name: str = SERVER_NAME) -> PeerIdentity | None:
    """Perform a handshake in memory and return the peer as the server sees it. Raises HandshakeFailed."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client_side = client.wrap_bio(down, up, server_hostname=name)
    server_side = server.wrap_bio(up, down, server_side=True)
    completed = set()
    for _ in range(6):
        for side in (client_side, server_side):
            try:
                side.do_handshake()
                completed.add(side)
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLError as error:
                raise HandshakeFailed(str(error)) from error
    assert len(completed) == 2
    certificate = server_side.getpeercert()
    peer = peer_from_certificate(certificate) if certificate else None
    return peer and replace(peer, not_before=0.0)


def test_peer_is_identified_by_its_certificate() -> None:
    root = RootIssuer()
    server = NodeTlsContexts(root.identity("node0"))
    assert perform_handshake(server.server, NodeTlsContexts(root.identity("node1", "worker")).client) == PeerIdentity(
        "node1", "worker", "cluster0"
    )
    assert perform_handshake(server.server, server.client) == PeerIdentity("node0", "manager", "cluster0")
    assert perform_handshake(server.server, pinned_roots_tls_context(root.pem)) is None


@pytest.mark.parametrize(
    ("identity", "message"),
    [
        (RootIssuer("stranger").identity("node1"), "unknown ca|verify failed"),
        (RootIssuer().identity("node1", life=timedelta(seconds=-5)), "verify failed|expired"),
    ],
)
def test_untrusted_client_fails_the_handshake(identity: NodeIdentity, message: str) -> None:
    root = RootIssuer()
    with pytest.raises(HandshakeFailed, match=message):
        perform_handshake(
            NodeTlsContexts(root.identity("node0")).server, NodeTlsContexts(replace(identity, roots=root.pem)).client
        )


def test_an_expired_certificate_is_refused() -> None:
    root = RootIssuer()
    with pytest.raises(HandshakeFailed, match="expired"):
        perform_handshake(
            NodeTlsContexts(root.identity("node0")).server,
            NodeTlsContexts(root.identity("node1", life=timedelta(seconds=-5))).client,
        )


def test_worker_certificate_cannot_authenticate_as_manager_server() -> None:
    root = RootIssuer()
    with pytest.raises(HandshakeFailed, match="mismatch"):
        perform_handshake(
            NodeTlsContexts(root.identity("node0", "worker")).server, NodeTlsContexts(root.identity("node1")).client
        )


def test_a_server_with_another_root_is_refused() -> None:
    with pytest.raises(HandshakeFailed, match="verify failed"):
        perform_handshake(
            NodeTlsContexts(RootIssuer().identity("node0")).server, pinned_roots_tls_context(RootIssuer().pem)
        )


def test_reloading_changes_the_roots_of_a_running_server() -> None:
    old, new = RootIssuer("old"), RootIssuer("new")
    tls = NodeTlsContexts(old.identity("node0"))
    listening = tls.server  # the context from before the reload
    late, early = (
        NodeTlsContexts(old.identity("late", roots=[new.pem])),
        NodeTlsContexts(new.identity("early", roots=[old.pem])),
    )
    with pytest.raises(HandshakeFailed):
        perform_handshake(listening, early.client)
    tls.reload(old.identity("node0", roots=[new.pem]))
    assert perform_handshake(listening, early.client) == PeerIdentity("early", "manager", "cluster0")
    assert perform_handshake(listening, late.client) == PeerIdentity("late", "manager", "cluster0")
    tls.reload(new.identity("node0"))
    assert perform_handshake(listening, early.client) is not None
    assert perform_handshake(listening, pinned_roots_tls_context(new.pem)) is None
    with pytest.raises(HandshakeFailed):
        perform_handshake(listening, late.client)
    with pytest.raises(HandshakeFailed):
        perform_handshake(listening, pinned_roots_tls_context(old.pem))


def test_tls_requires_a_certificate_with_matching_key() -> None:
    with pytest.raises(Unavailable, match="no certificate"):
        NodeTlsContexts(NodeIdentity(node_id="a"))
    first, other = RootIssuer().identity("a"), RootIssuer().identity("b")
    with pytest.raises(Unavailable, match="failed to load this node's certificate and key"):
        NodeTlsContexts(replace(first, keys=other.keys))


async def test_user_and_api_certificates_cannot_impersonate_a_node() -> None:
    """User and API server certificates come from the same CA as node certificates."""
    async with manager() as leader:
        server, client = leader.tls.server, leader.tls.client
        user = issue_identity(leader, PeerIdentity("manager0", USER_OU, CLUSTER), timedelta(days=1))
        api = issue_identity(leader, PeerIdentity("manager0", SERVER_OU, CLUSTER), timedelta(days=1))
        assert perform_handshake(server, NodeTlsContexts(user).client) is None
        for identity in (user, api):
            with pytest.raises(HandshakeFailed, match=r"Hostname mismatch|purpose"):
                perform_handshake(NodeTlsContexts(identity).server, client)
        with pytest.raises(HandshakeFailed, match="purpose"):
            perform_handshake(NodeTlsContexts(user).server, leader.tls.node_client_context)
        with pytest.raises(HandshakeFailed, match="purpose"):
            perform_handshake(server, NodeTlsContexts(api).client)
