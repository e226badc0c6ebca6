"""Runs one manager without its daemon, with an in-memory store and its TLS port on loopback."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from typing import Any

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.identity import NodeIdentity, NodeSecretKeys, requests
from common.identity.requests import CertificateResponse, JoinRequest
from common.identity.tls import NodeTlsContexts, PeerIdentity
from common.model import Cluster, Node, NodeSpec
from common.model.node import CAConfig, JoinTokens, ManagerStatus
from common.protocol import attachment_api
from common.version import VERSION
from manager.api.networks.attachments import NetworkAttachmentsApi
from manager.api.server import add_daemon_token, create_peer_app, serve_peers
from manager.auth.ca.authority import initialize_ca, issue_certificate, unseal_root_key
from manager.auth.ca.authorizer import PEER_KEY, RAFT_STREAM_PATH, SESSION_PATH
from manager.auth.ca.certificates import sign_csr
from manager.auth.ca.tokens import build_join_tokens
from manager.context import Context
from manager.controllers.members import StandaloneConsensusGroup
from manager.dispatcher.dispatcher import Dispatcher
from manager.loops.base import ControlLoop
from manager.loops.cluster.root_rotation import RootCARotationLoop
from manager.state.vault import Vault
from manager.store.base import PutObject, StoredObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.harness.ports import free_port

CLUSTER, MANAGER_ID = "cluster0", "manager0"


class Manager:
    """Gives access to the manager's store and identity. `address` is that of its TLS port."""

    def __init__(self, store: StateStore, context: Context, identity: NodeIdentity) -> None:
        self.store = store
        self.context = context
        self.identity = identity
        self.address = identity.listen
        self.tls = NodeTlsContexts(identity)

    @property
    def cluster(self) -> Cluster:
        return next(iter(self.store.view().all(Cluster)))

    @property
    def tokens(self) -> JoinTokens:
        return build_join_tokens(self.cluster, self.context.vault)

    def node(self, id: str) -> Node:
        node = self.store.view().get(Node, id)
        assert node is not None
        return node

    async def put(self, *objects: StoredObject) -> None:
        await self.store.commit([PutObject(object) for object in objects])

    async def join(self, role: str = "worker", **fields: Any) -> NodeIdentity:
        """Join a new node through the regular join protocol and return its identity."""
        token = getattr(self.tokens, role)
        key, csr = requests.generate_key_and_csr()
        root = await requests.fetch_root_certificate(self.address, token)
        response = await requests.request_join(
            self.address, root, JoinRequest(token=token, csr=csr, **{"version": VERSION, **fields})
        )
        return identity_of(response, key)

    async def renew(self) -> None:
        """Renew the manager's certificate with the current CA and reload the trusted roots."""
        key, csr = requests.generate_key_and_csr()
        chain = await issue_certificate(
            self.cluster, self.context.vault, csr, PeerIdentity(MANAGER_ID, "manager", CLUSTER)
        )
        keys = NodeSecretKeys(tls=key, cluster=self.context.vault.active_cluster_key)
        self.identity = replace(self.identity, certificate=chain, keys=keys, roots=self.cluster.tls_info.trust_root)
        self.tls.reload(self.identity)

    async def step(self, loop: ControlLoop | None = None) -> None:
        """Run one pass of `loop`, or of the root rotation loop by default."""
        loop, view = loop or RootCARotationLoop(self.context.vault), self.store.view()
        for key in loop.start(view):
            await self.store.commit(loop.reconcile(view, key))  # type: ignore[arg-type]


def identity_of(response: CertificateResponse, key: str) -> NodeIdentity:
    return NodeIdentity(
        node_id=response.node_id,
        cluster_id=response.cluster_id,
        role=response.role,
        certificate=response.certificate,
        roots=response.roots,
        managers=response.managers,
        keys=NodeSecretKeys(tls=key, cluster=response.cluster_key),
    )


def issue_identity(server: Manager, peer: PeerIdentity, life: timedelta) -> NodeIdentity:
    """Return an identity whose certificate is signed by the cluster's real root."""
    key, csr = requests.generate_key_and_csr()
    root = server.cluster.root_ca
    assert root is not None
    certificate = sign_csr(csr, peer, life, root.certificate, unseal_root_key(root, server.context.vault))
    return NodeIdentity(
        node_id=peer.node_id,
        cluster_id=CLUSTER,
        certificate=certificate,
        roots=root.certificate,
        keys=NodeSecretKeys(tls=key),
    )


@asynccontextmanager
async def manager(config: CAConfig | None = None, daemon_token: str = "") -> AsyncIterator[Manager]:
    """Create a cluster and serve its TLS port.

    Stubs for the Raft, attachment and status paths return the caller's identity, and the session stub never completes.
    """
    vault = Vault(bytes(32))
    async with open_store(InMemoryConsensusLog()) as store:
        bare = Cluster(id=CLUSTER)
        spec = replace(bare.spec, ca_config=config or CAConfig())
        address = f"127.0.0.1:{free_port()}"
        status = ManagerStatus(leader=True, reachability="reachable", addr=address)
        node = Node(id=MANAGER_ID, spec=NodeSpec(role="manager"), manager_status=status)
        await store.commit([PutObject(initialize_ca(replace(bare, spec=spec), vault)), PutObject(node)])
        key, csr = requests.generate_key_and_csr()
        cluster = next(iter(store.view().all(Cluster)))
        chain = await issue_certificate(cluster, vault, csr, PeerIdentity(MANAGER_ID, "manager", CLUSTER))
        keys = NodeSecretKeys(tls=key, cluster=vault.active_cluster_key)
        identity = NodeIdentity(
            node_id=MANAGER_ID,
            cluster_id=CLUSTER,
            listen=address,
            certificate=chain,
            roots=cluster.tls_info.trust_root,
            keys=keys,
        )
        server = Manager(
            store,
            Context(store, Dispatcher(store), vault, StandaloneConsensusGroup(MANAGER_ID), MANAGER_ID, []),
            identity,
        )
        app = create_peer_app(_routes(server.context), server.context, CLUSTER)
        if daemon_token:
            add_daemon_token(app, daemon_token)
        async with serve_peers(app, address, server.tls):
            yield server


def _routes(context: Context) -> list[web.RouteDef]:
    paths = (RAFT_STREAM_PATH, attachment_api.ATTACHMENTS_PATH, "/shoal/v1/status")
    return [
        web.get(SESSION_PATH, endless_response),
        *(web.get(path, _echo_peer) for path in paths),
        *NetworkAttachmentsApi(context).routes(),
    ]


async def _echo_peer(request: web.Request) -> web.Response:
    """Return the caller's identity, with its source port in X-Port so that tests can detect connection reuse."""
    assert request.transport is not None
    response = http.json_response(replace(request[PEER_KEY], not_before=0.0))
    response.headers["X-Port"] = str(request.transport.get_extra_info("peername")[1])
    return response


async def endless_response(request: web.Request) -> web.StreamResponse:
    """Start a response that never completes, like a session."""
    response = web.StreamResponse()
    await response.prepare(request)
    await response.write(b"begun")
    await asyncio.get_running_loop().create_future()
    return response
