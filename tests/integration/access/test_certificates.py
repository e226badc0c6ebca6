"""Tests joining, certificate renewal and authorization over real TLS on loopback."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
import pytest
from msgspec.structs import replace

from common.api import anonymous_connection, unauthenticated
from common.errors import Conflict, Forbidden, InvalidArgument, ShoalError, TooLarge, Unauthorized, Unavailable
from common.identity import NodeIdentity, requests
from common.identity.certificate import Certificate
from common.identity.requests import JoinRequest
from common.identity.tls import LOCKED_ROLE, SERVER_NAME, NodeTlsContexts, PeerIdentity, pinned_roots_tls_context
from common.identity.token import make_join_token
from common.identity.trust import read_certificate_expiry, tls_info
from common.ids import random_object_id
from common.model import Node, NodeDescription, NodeSpec
from common.model.node import CAConfig, ManagerStatus, NodeStatus
from common.model.node_features import FEATURES_FOR_0_8_MANAGERS
from common.protocol import attachment_api
from common.protocol.users_api import SERVER_OU
from common.version import VERSION
from examples.lab.processes import load_factor
from manager.api.cluster import ca
from manager.api.cluster.ca import NodeCertificateApi
from manager.api.server import create_local_app, serve
from manager.auth.ca import removal
from manager.auth.ca.authorizer import RAFT_STREAM_PATH, SESSION_PATH
from manager.auth.ca.rotation import apply_cluster_spec
from manager.auth.ca.tokens import rotate_join_secrets
from manager.loops.cluster.roles import NodeRoleChangeLoop
from tests.harness.identities import RootIssuer
from tests.harness.manager import CLUSTER, MANAGER_ID, Manager, identity_of, issue_identity, manager
from tests.harness.ports import free_port
from tests.harness.root_certificates import make_root_ca

STATUS = "/shoal/v1/status"


@pytest.fixture
async def server() -> AsyncIterator[Manager]:
    async with manager() as instance:
        yield instance


async def get_as(server: Manager, identity: NodeIdentity, path: str) -> Any:
    """GET `path` as the given node and return the decoded response. Raises the server's error."""
    return msgspec.json.decode(
        await requests.call_manager_once("GET", server.address, path, NodeTlsContexts(identity).client)
    )


async def renew(server: Manager, identity: NodeIdentity) -> NodeIdentity:
    key, csr = requests.generate_key_and_csr()
    return identity_of(
        await requests.request_certificate_renewal(server.address, NodeTlsContexts(identity).client, csr), key
    )


def forged_token(root: str) -> str:
    return make_join_token(root, random_object_id())


# -- joining


@pytest.mark.parametrize("role", ["worker", "manager"])
async def test_node_joins_with_the_role_of_its_token(server: Manager, role: str) -> None:
    identity = await server.join(role, hostname="host1", availability="drain")
    node = server.node(identity.node_id)
    assert (node.spec, node.description.hostname) == (NodeSpec(role=role, availability="drain"), "host1")
    assert (identity.cluster_id, identity.role, identity.managers) == (CLUSTER, role, [server.address])
    assert identity.keys is not None
    assert identity.keys.cluster == (bytes(32) if role == "manager" else b"")
    peer = PeerIdentity(node.id, role, CLUSTER)
    assert msgspec.convert(await get_as(server, identity, attachment_api.ATTACHMENTS_PATH), PeerIdentity) == peer


async def test_a_wrong_token_is_refused(server: Manager) -> None:
    token, before = forged_token(server.identity.roots), server.store.view().revision
    root = await requests.fetch_root_certificate(server.address, token)
    with pytest.raises(Forbidden, match="A valid join token is necessary"):
        await requests.request_join(
            server.address, root, JoinRequest(token=token, csr=requests.generate_key_and_csr()[1])
        )
    assert server.store.view().revision == before


@pytest.mark.parametrize("role", ["worker", "manager"])
async def test_unsupported_release_cannot_join(server: Manager, role: str) -> None:
    for release in ({"version": "0.7.0"}, {"version": "", "features": FEATURES_FOR_0_8_MANAGERS[:-1]}):
        with pytest.raises(Conflict, match=r"node old is older than Shoal 0\.8\.0: upgrade it"):
            await server.join(role, hostname="old", **release)
    assert server.store.view().count(Node) == 1
    assert (await server.join(role, version="", features=FEATURES_FOR_0_8_MANAGERS)).role == role


async def test_token_for_another_root_fails_fingerprint_check(server: Manager) -> None:
    with pytest.raises(InvalidArgument, match="does not match fingerprint"):
        await requests.fetch_root_certificate(server.address, forged_token(RootIssuer().pem))


async def test_impostor_serving_the_real_root_fails_tls_verification(server: Manager) -> None:
    real = server.identity.roots
    impostor = RootIssuer().identity(MANAGER_ID, cluster_id=CLUSTER)
    server.tls.reload(impostor)
    root = await requests.fetch_root_certificate(server.address, server.tokens.worker)
    assert root == real
    with pytest.raises(Unavailable, match=r"is unreachable.*certificate"):
        await requests.request_join(server.address, root, JoinRequest(token="secret", csr=""))


async def test_rotated_join_token_is_rejected(server: Manager) -> None:
    old = server.tokens.worker
    fresh = rotate_join_secrets(server.cluster.join_secrets, server.context.vault, "worker")
    await server.put(replace(server.cluster, join_secrets=fresh))
    with pytest.raises(Forbidden):
        await requests.request_join(
            server.address, server.identity.roots, JoinRequest(token=old, csr=requests.generate_key_and_csr()[1])
        )
    assert (await server.join()).role == "worker"


@pytest.mark.parametrize(
    ("fields", "kind"),
    [
        ({"csr": "x"}, InvalidArgument),
        ({"csr": "x" * 70_000}, TooLarge),
        ({"csr": requests.generate_key_and_csr()[1], "availability": "lazy"}, InvalidArgument),
    ],
)
async def test_invalid_join_request_creates_no_node(
    server: Manager, fields: dict[str, str], kind: type[ShoalError]
) -> None:
    before = server.store.view().count(Node)
    request = JoinRequest(token=server.tokens.worker, version=VERSION, **fields)
    with pytest.raises(kind):
        await requests.request_join(server.address, server.identity.roots, request)
    assert server.store.view().count(Node) == before


async def test_unreachable_manager_raises_unavailable(server: Manager) -> None:
    address = f"127.0.0.1:{free_port()}"
    with pytest.raises(Unavailable, match=f"the manager at {address} is unreachable"):
        await requests.fetch_root_certificate(address, server.tokens.worker)


async def test_renewal_keeps_existing_connections_open(server: Manager) -> None:
    worker = await server.join()
    client, url = NodeTlsContexts(worker), f"https://{server.address}"
    ports = []
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=client.client)) as session:
        for _ in range(2):
            async with session.get(f"{url}{attachment_api.ATTACHMENTS_PATH}", server_hostname=SERVER_NAME) as response:
                await response.read()
                ports.append(response.headers["X-Port"])
            await server.renew()
            client.reload(await renew(server, worker))
    assert ports[0] == ports[1]


# -- authorization


async def test_requests_without_certificate_are_unauthorized(server: Manager) -> None:
    for path in (attachment_api.ATTACHMENTS_PATH, STATUS, RAFT_STREAM_PATH, "/nowhere"):
        with pytest.raises(Unauthorized, match="node certificate required"):
            await requests.call_manager_once(
                "GET", server.address, path, pinned_roots_tls_context(server.identity.roots)
            )
    with pytest.raises(Unauthorized):
        await requests.request_certificate_renewal(
            server.address, pinned_roots_tls_context(server.identity.roots), requests.generate_key_and_csr()[1]
        )


async def test_unauthenticated_connections_time_out(server: Manager, monkeypatch: pytest.MonkeyPatch) -> None:
    node = NodeTlsContexts(await server.join())
    # The authenticated connection must complete its handshake within this timeout, even on a busy machine.
    timeout = 0.5 * load_factor()
    monkeypatch.setattr(anonymous_connection, "UNAUTHENTICATED_TIMEOUT", timeout)
    monkeypatch.setattr(unauthenticated, "BODY_TIMEOUT", timeout)
    host, _, port = server.address.rpartition(":")

    def connect(context: ssl.SSLContext) -> Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
        return asyncio.open_connection(host, int(port), ssl=context, server_hostname=SERVER_NAME)

    node_reader, writer = await connect(node.client)
    anonymous = pinned_roots_tls_context(server.identity.roots)
    for data in (b"", b"GET "):
        reader, idle = await connect(anonymous)
        idle.write(data)
        async with asyncio.timeout(timeout + 30):
            with suppress(ConnectionResetError):
                assert await reader.read() == b""
        idle.close()
    reader, slow = await connect(anonymous)
    slow.write(f"POST {requests.JOIN_PATH} HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n{{".encode())
    async with asyncio.timeout(timeout + 30):
        await reader.readuntil(b"timed out reading the request body")
    slow.close()
    writer.write(f"GET {attachment_api.ATTACHMENTS_PATH} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    assert b"200 OK" in await node_reader.readline()
    writer.close()


async def test_worker_cannot_use_manager_routes(server: Manager) -> None:
    worker, other = await server.join(), await server.join("manager")
    for path in (STATUS, RAFT_STREAM_PATH, "/nowhere"):
        with pytest.raises(Forbidden, match=f"node {worker.node_id} is not a manager"):
            await get_as(server, worker, path)
    assert (await get_as(server, other, STATUS))["node_id"] == other.node_id


async def test_locked_manager_has_worker_access_and_gets_no_keys(server: Manager) -> None:
    node_id = (await server.join("manager")).node_id
    locked, expired = (
        issue_identity(server, PeerIdentity(node_id, LOCKED_ROLE, CLUSTER), timedelta(seconds=lifetime))
        for lifetime in (3600, -2)
    )
    assert (await get_as(server, locked, attachment_api.ATTACHMENTS_PATH))["node_id"] == node_id
    for path in (STATUS, RAFT_STREAM_PATH):
        with pytest.raises(Forbidden, match=f"node {node_id} is not a manager"):
            await get_as(server, locked, path)
    with pytest.raises(Forbidden, match="is locked"):
        await renew(server, locked)
    assert expired.keys is not None
    with pytest.raises(Forbidden, match="is locked"):
        await requests.renew_expired_certificate(server.address, expired.roots, expired.certificate, expired.keys.tls)
    with pytest.raises(Forbidden, match="only the manager's local node"):
        await requests.call_manager_once(
            "POST",
            server.address,
            requests.LOCKED_CERTIFICATE_PATH,
            NodeTlsContexts(server.identity).client,
            requests.RenewCertificateRequest(csr=""),
        )


async def test_node_cannot_act_for_another_node(server: Manager) -> None:
    worker = await server.join()
    for node_id, message in (
        (MANAGER_ID, f"is not allowed to act on behalf of node {MANAGER_ID}"),
        (worker.node_id, "network net not found"),
    ):
        body = attachment_api.NetworkAttachRequest(node_id=node_id, container_id="c", network="net")
        with pytest.raises(ShoalError, match=message):
            await requests.call_manager_once(
                "POST", server.address, attachment_api.ATTACHMENTS_PATH, NodeTlsContexts(worker).client, body
            )


async def test_foreign_certificate_fails_the_handshake(server: Manager) -> None:
    stranger = replace(RootIssuer().identity(MANAGER_ID, cluster_id=CLUSTER), roots=server.identity.roots)
    with pytest.raises(Unavailable, match="is unreachable"):
        await get_as(server, stranger, STATUS)


async def test_a_node_of_another_cluster_of_the_same_root_is_refused(server: Manager) -> None:
    other = issue_identity(server, PeerIdentity(MANAGER_ID, "manager", "cluster9"), timedelta(days=1))
    with pytest.raises(Forbidden, match="another cluster"):
        await get_as(server, other, RAFT_STREAM_PATH)


async def test_removed_node_loses_access_immediately(server: Manager) -> None:
    worker, other = await server.join(), await server.join("manager")
    url = f"https://{server.address}{SESSION_PATH}"
    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=NodeTlsContexts(worker).client)) as session,
        session.get(url, server_hostname=SERVER_NAME) as response,
    ):
        assert await response.content.readexactly(5) == b"begun"
        nodes = [server.node(worker.node_id), server.node(other.node_id)]
        await server.store.commit(removal.node_removal_changes(server.store.view(), *nodes))
        with pytest.raises(aiohttp.ClientPayloadError):
            await response.content.read()
    for identity in (worker, other):
        for path in (attachment_api.ATTACHMENTS_PATH, RAFT_STREAM_PATH):
            with pytest.raises(Forbidden, match="removed from this cluster"):
                await get_as(server, identity, path)
        with pytest.raises(Forbidden, match="removed from this cluster"):
            await renew(server, identity)
    assert set(server.cluster.removed_nodes) == {worker.node_id, other.node_id}


async def test_lagging_manager_accepts_raft_from_unknown_manager(server: Manager) -> None:
    unknown = issue_identity(server, PeerIdentity("later", "manager", CLUSTER), timedelta(days=1))
    assert (await get_as(server, unknown, RAFT_STREAM_PATH))["node_id"] == "later"
    with pytest.raises(Forbidden):
        await get_as(server, unknown, STATUS)
    with pytest.raises(Forbidden):
        await get_as(
            server,
            issue_identity(server, PeerIdentity("later", "worker", CLUSTER), timedelta(days=1)),
            RAFT_STREAM_PATH,
        )


async def test_lagging_manager_accepts_raft_from_newly_promoted_node(server: Manager) -> None:
    promoted = issue_identity(server, PeerIdentity("b", "manager", CLUSTER), timedelta(days=1))
    await server.put(Node(id="b"))
    assert (await get_as(server, promoted, RAFT_STREAM_PATH))["node_id"] == "b"
    with pytest.raises(Forbidden, match="is not a manager"):
        await get_as(server, promoted, STATUS)
    await server.put(replace(server.node("b"), demoted_at=datetime.now(UTC)))
    with pytest.raises(Forbidden, match="is not a manager"):  # its certificate predates the demotion
        await get_as(server, promoted, RAFT_STREAM_PATH)
    await server.put(replace(server.node("b"), demoted_at=datetime.now(UTC) - timedelta(hours=2)))
    await get_as(server, promoted, RAFT_STREAM_PATH)


async def test_demoted_manager_keeps_its_role_until_it_leaves_raft(server: Manager) -> None:
    identity = await server.join("manager")
    node = server.node(identity.node_id)
    await server.put(replace(node, spec=NodeSpec(role="worker"), manager_status=ManagerStatus()))
    assert (await renew(server, identity)).role == "manager"
    await get_as(server, identity, RAFT_STREAM_PATH)
    await server.put(replace(server.node(identity.node_id), manager_status=None))
    await server.step(NodeRoleChangeLoop())
    with pytest.raises(Forbidden, match="is not a manager"):
        await get_as(server, identity, RAFT_STREAM_PATH)
    worker = await renew(server, identity)
    assert worker.role == "worker"
    assert worker.keys is not None
    assert not worker.keys.cluster


# -- renewing


async def test_renewal_issues_certificate_for_desired_role(server: Manager) -> None:
    identity = await server.join()
    node = server.node(identity.node_id)
    await server.put(replace(node, spec=replace(node.spec, role="manager")))
    with pytest.raises(Forbidden):  # it still holds a worker certificate
        await get_as(server, identity, STATUS)
    promoted = await renew(server, identity)
    assert promoted.node_id == identity.node_id
    assert promoted.keys is not None
    assert promoted.keys.cluster == bytes(32)
    await get_as(server, promoted, STATUS)


async def test_certificate_lifetime_follows_cluster_setting() -> None:
    async with manager(CAConfig(node_cert_expiry=7200 * 10**9)) as server:
        identity = await server.join()
        certificate = Certificate.from_pem(identity.certificate)
        assert certificate.not_after - certificate.not_before == pytest.approx(3 * 3600, abs=5)
        assert server.node(identity.node_id).certified_until.timestamp() == certificate.not_after
        longer = replace(server.cluster.spec, ca_config=CAConfig())
        await server.put(replace(server.cluster, spec=longer))
        certificate = Certificate.from_pem((await renew(server, identity)).certificate)
        assert server.node(identity.node_id).certified_until.timestamp() == certificate.not_after


async def test_expired_certificate_is_reissued_with_proof_of_key(server: Manager) -> None:
    await server.put(Node(id="late"))
    expired = issue_identity(server, PeerIdentity("late", "worker", CLUSTER), timedelta(seconds=-2))
    assert expired.keys is not None
    with pytest.raises(Unavailable):  # the TLS handshake rejects it
        await renew(server, expired)
    response = await requests.renew_expired_certificate(
        server.address, expired.roots, expired.certificate, expired.keys.tls
    )
    renewed = identity_of(response, expired.keys.tls)
    assert (await get_as(server, renewed, attachment_api.ATTACHMENTS_PATH))["node_id"] == "late"
    with pytest.raises(Forbidden, match="not signed with the key"):
        await requests.renew_expired_certificate(
            server.address, expired.roots, expired.certificate, requests.generate_key_and_csr()[0]
        )
    with pytest.raises(InvalidArgument, match="has not expired"):
        await requests.renew_expired_certificate(server.address, expired.roots, renewed.certificate, expired.keys.tls)


async def test_renewal_handles_valid_expired_and_local_socket_cases(server: Manager, tmp_path: Path) -> None:
    worker = await server.join()
    response, key = await requests.renew_node_certificate(server.address, worker)
    assert (response.node_id, key == (worker.keys and worker.keys.tls)) == (worker.node_id, False)
    expired = replace(
        issue_identity(server, PeerIdentity(worker.node_id, "worker", CLUSTER), timedelta(seconds=-2)), role="worker"
    )
    response, key = await requests.renew_node_certificate(server.address, expired)
    assert await get_as(server, identity_of(response, key), attachment_api.ATTACHMENTS_PATH)
    manager_identity = issue_identity(server, PeerIdentity(MANAGER_ID, "manager", CLUSTER), timedelta(seconds=-2))
    async with serve(
        create_local_app(NodeCertificateApi(server.context).routes(), server.context.store), tmp_path / "manager.sock"
    ):
        response, key = await requests.renew_node_certificate(f"unix://{tmp_path}/manager.sock", manager_identity)
    assert await get_as(server, identity_of(response, key), STATUS)
    with pytest.raises(Unavailable, match="the local manager is unreachable"):
        await requests.renew_node_certificate(f"unix://{tmp_path}/manager.sock", manager_identity)


async def test_long_expired_certificate_is_renewed_only_for_a_disconnected_member(
    server: Manager, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ca, "RENEWAL_GRACE_PERIOD", timedelta(seconds=1))

    async def renew(node_id: str) -> str:
        expired = issue_identity(server, PeerIdentity(node_id, "worker", CLUSTER), timedelta(seconds=-5))
        response, _ = await requests.renew_node_certificate(server.address, expired)
        return response.node_id

    await server.put(Node(id="late", status=NodeStatus(state="down")))
    await server.put(Node(id="copied", status=NodeStatus(state="ready")))
    assert await renew("late") == "late"
    with pytest.raises(Unavailable, match="is connected with a newer one"):
        await renew("copied")
    with pytest.raises(Forbidden, match="was removed from this cluster"):
        await renew("removed")

    await server.put(Node(id="promoted", spec=NodeSpec(role="manager"), status=NodeStatus(state="down")))
    with pytest.raises(Forbidden, match="shoal node demote promoted"):
        await renew("promoted")


async def test_connected_node_renews_its_long_expired_certificate_but_an_older_copy_does_not(
    server: Manager, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ca, "RENEWAL_GRACE_PERIOD", timedelta(seconds=1))
    peer = PeerIdentity("jumped", "worker", CLUSTER)
    older = issue_identity(server, peer, timedelta(seconds=-60))
    current = issue_identity(server, peer, timedelta(seconds=-5))
    description = NodeDescription(certificate_expiry=read_certificate_expiry(current.certificate))
    await server.put(Node(id="jumped", description=description, status=NodeStatus(state="ready")))

    with pytest.raises(Unavailable, match="is connected with a newer one"):
        await requests.renew_node_certificate(server.address, older)
    response, _ = await requests.renew_node_certificate(server.address, current)
    assert response.node_id == "jumped"


async def test_ineligible_expired_certificates_are_not_reissued(server: Manager) -> None:
    await server.put(Node(id="late"))
    root = server.cluster.root_ca
    assert root is not None
    removed = issue_identity(server, PeerIdentity("gone", "worker", CLUSTER), timedelta(seconds=-2))
    foreign = RootIssuer().identity("late", "worker", CLUSTER, life=timedelta(seconds=-2))
    other = issue_identity(server, PeerIdentity("late", "worker", "cluster9"), timedelta(seconds=-2))
    api = issue_identity(server, PeerIdentity("late", SERVER_OU, CLUSTER), timedelta(seconds=-2))
    cases = {
        "removed from this cluster": removed,
        "was not issued by": foreign,
        "another cluster": other,
        "not a node certificate": api,
    }
    for message, identity in cases.items():
        assert identity.keys is not None
        with pytest.raises(Forbidden, match=message):
            await requests.renew_expired_certificate(
                server.address, root.certificate, identity.certificate, identity.keys.tls
            )


# -- root rotation


@pytest.mark.parametrize("kind", ["", "ec", "rsa", "ed25519"])
async def test_root_rotation_completes_while_nodes_join(server: Manager, kind: str) -> None:
    """Rotate to a generated root, and to a user-supplied root of each key type."""
    worker, token = await server.join(), server.tokens.worker
    pair = make_root_ca(kind) if kind else None
    config = CAConfig(signing_ca_cert=pair.certificate, signing_ca_key=pair.key) if pair else CAConfig(force_rotate=1)
    spec = replace(server.cluster.spec, ca_config=config)
    await server.put(apply_cluster_spec(server.cluster, spec, server.context.vault))
    missed, pinned_to = await server.join(), server.identity.roots  # it will trust only the old root
    missed = replace(missed, roots=pinned_to)

    await report_tls_info(server, worker, missed)
    await server.step()
    assert server.cluster.root_rotation is not None
    assert server.cluster.root_rotation.issuing
    await server.renew()
    assert await get_as(server, missed, attachment_api.ATTACHMENTS_PATH)
    joined = await server.join()  # with the old root's token
    assert server.tokens.worker == token

    worker, missed = await renew(server, worker), await renew(server, missed)
    await report_tls_info(server, worker, missed, joined, server.identity)
    await server.step()
    assert server.cluster.root_rotation is None
    await server.renew()
    for identity in (worker, missed, joined, await server.join()):
        assert await get_as(server, identity, attachment_api.ATTACHMENTS_PATH)
    with pytest.raises(InvalidArgument, match="does not match fingerprint"):
        await requests.fetch_root_certificate(server.address, token)
    if pair:
        assert server.identity.roots == pair.certificate


async def test_certificate_from_retired_root_is_rejected(server: Manager) -> None:
    worker = await server.join()
    await server.put(
        apply_cluster_spec(
            server.cluster, replace(server.cluster.spec, ca_config=CAConfig(force_rotate=1)), server.context.vault
        )
    )
    rotation = server.cluster.root_rotation
    assert rotation is not None
    await server.renew()
    server.tls.reload(replace(server.identity, roots=rotation.root.certificate))
    with pytest.raises(Unavailable, match="is unreachable"):
        await renew(server, worker)


async def report_tls_info(server: Manager, *identities: NodeIdentity) -> None:
    """Report each node's TLS info with the cluster's current trust root, as its session would."""
    for identity in (*identities, server.identity):
        info = tls_info(replace(identity, roots=server.cluster.tls_info.trust_root))
        await server.put(replace(server.node(identity.node_id), description=NodeDescription(tls_info=info)))
