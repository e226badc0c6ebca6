"""Cluster CA endpoints: fetch the root certificates, join with a token, and renew node certificates.

The client is common/identity/requests.py. Requests on the UNIX socket come from the local node and need no certificate. Requests
on the TLS port have been checked by manager/auth/ca/authorizer.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

import structlog
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth import caller
from common.auth.caller import Caller
from common.errors import Conflict, Forbidden, InvalidArgument, NotFound, Unavailable
from common.identity.certificate import Certificate
from common.identity.requests import (
    JOIN_PATH,
    LOCKED_CERTIFICATE_PATH,
    RENEW_EXPIRED_PATH,
    RENEW_PATH,
    ROOTS_PATH,
    CertificateResponse,
    JoinRequest,
    RenewCertificateRequest,
    StoreCheckResponse,
)
from common.identity.tls import LOCKED_ROLE, PeerIdentity
from common.ids import random_object_id
from common.model import Cluster, Node, NodeDescription, NodeSpec
from common.model.node_features import FEATURES_FOR_0_8_MANAGERS
from common.version import describe_unsupported_release, is_unsupported_version
from manager.api.base import Endpoints
from manager.auth.ca.authority import issue_certificate, issuing_root_ca
from manager.auth.ca.authorizer import PEER_KEY
from manager.auth.ca.removal import effective_role
from manager.auth.ca.tokens import build_join_tokens, role_for_join_token
from manager.context import Context
from manager.scheduling.allocator.networks import subnets_with_networks
from manager.state.access import audit
from manager.state.lookup import manager_addresses
from manager.store.base import Change, PutObject, StoreView

RENEWAL_GRACE_PERIOD = timedelta(days=30)  # after this, a connected node must itself hold the expired certificate
RENEWAL_COMMIT_TIMEOUT = 3.0  # seconds a renewal waits for its commit

log = structlog.get_logger()


class NodeCertificateApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(ROOTS_PATH, self.get_roots),
            web.post(JOIN_PATH, self.join),
            web.post(RENEW_PATH, self.renew),
            web.post(RENEW_EXPIRED_PATH, self.renew_expired),
            web.post(LOCKED_CERTIFICATE_PATH, self.issue_stand_in_certificate),
        ]

    async def get_roots(self, _: web.Request) -> web.Response:
        cluster = _cluster_with_ca(self._context.view)
        return web.Response(text=cluster.tls_info.trust_root, content_type="application/x-pem-file")

    async def join(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, JoinRequest)
        cluster = await self._latest_cluster()
        role = role_for_join_token(body.token, build_join_tokens(cluster, self._context.vault))
        if role is None:
            raise Forbidden(
                "A valid join token is necessary to join this cluster: run `shoal swarm join-token` on a manager"
            )
        if body.availability not in ("active", "pause", "drain"):
            raise InvalidArgument(f"invalid Availability: {body.availability!r}: use active, pause or drain")
        _check_joining_release(body)
        if cluster.data_path_encryption and body.encryption_error:
            raise Conflict(
                f"this node did not join: the cluster encrypts its overlay traffic, but {body.encryption_error}. To go "
                "without encryption, run `shoal swarm update --data-path-encryption=off` on a manager"
            )
        if role == "manager" and body.wants_store_check and self._context.store_location.is_etcd:
            return http.json_response(StoreCheckResponse(self._context.store_location))
        spec = NodeSpec(role=role, availability=body.availability)
        description = NodeDescription(hostname=body.hostname)
        node = Node(id=random_object_id(), spec=spec, description=description, was_manager=role == "manager")
        response = await self._issue_certificate(cluster, node, body.csr)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            if role_for_join_token(body.token, build_join_tokens(_cluster_with_ca(view), self._context.vault)) != role:
                raise Forbidden("the join token has been rotated: get the new one with `shoal swarm join-token`")
            return [PutObject(replace(node, certified_until=_certificate_expiry(response)))], None

        audit.set_audit_action("join by a token")
        caller.set_caller(Caller(role="", address=request.remote or ""))
        await self._context.transact(build)
        subnets = {str(subnet): network.spec.name for network, subnet in subnets_with_networks(self._context.view)}
        return http.json_response(replace(response, overlay_subnets=subnets, is_encrypted=cluster.data_path_encryption))

    async def renew(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, RenewCertificateRequest)
        peer = request.get(PEER_KEY)
        if peer is None and request.secure:
            raise Forbidden("a client certificate is required")
        node_id = self._context.node_id if peer is None else peer.node_id
        return await self._renew_certificate(_cluster_with_ca(self._context.view), self._get_node(node_id), body.csr)

    async def renew_expired(self, request: web.Request) -> web.Response:
        """Renew a certificate that has expired or is not valid yet. The node authenticates with that certificate's key."""
        from manager.auth.ca.certificates import certificate_identity, matches_csr, verify_certificate_chain

        body = await http.read_json(request, RenewCertificateRequest)
        cluster = await self._latest_cluster()
        peer = certificate_identity(body.expired)
        if peer.role == LOCKED_ROLE:
            raise Forbidden(f"node {peer.node_id} is locked: unlock it with `shoal swarm unlock`")
        if peer.role not in ("manager", "worker"):
            raise Forbidden(f"the certificate of {peer.node_id} is an Engine API certificate, not a node certificate")
        verify_certificate_chain(body.expired, cluster.tls_info.trust_root)
        if not matches_csr(body.expired, body.csr):
            raise Forbidden("the certificate signing request is not signed with the key of the expired certificate")
        if peer.cluster_id != cluster.id:
            raise Forbidden(f"node {peer.node_id} belongs to another cluster")
        node = self._get_node(peer.node_id)
        old = Certificate.from_pem(body.expired)
        now = datetime.now(UTC).timestamp()
        lifetime = None
        if now < old.not_before:
            # If it is this clock that is wrong, a regular lifetime could be over once the clock is corrected.
            lifetime = timedelta(seconds=old.not_after - now)
        else:
            _check_grace_period(node, peer.role, old.not_after)
        return await self._renew_certificate(cluster, node, body.csr, lifetime=lifetime)

    async def issue_stand_in_certificate(self, request: web.Request) -> web.Response:
        """Issue the certificate that the local node uses while its manager is locked. Remote requests are refused."""
        body = await http.read_json(request, RenewCertificateRequest)
        if request.secure:
            raise Forbidden("only the manager's local node can request a locked-node certificate")
        return await self._renew_certificate(
            _cluster_with_ca(self._context.view), self._get_node(self._context.node_id), body.csr, LOCKED_ROLE
        )

    async def _latest_cluster(self) -> Cluster:
        """Return the cluster after a read barrier, because a token or node may just have been revoked on another manager."""
        await self._context.store.barrier()
        return _cluster_with_ca(self._context.view)

    def _get_node(self, id: str) -> Node:
        node = self._context.view.get(Node, id)
        if node is None:
            raise _node_removed_error(id)
        return node

    async def _renew_certificate(
        self, cluster: Cluster, node: Node, csr: str, role: str = "", lifetime: timedelta | None = None
    ) -> web.Response:
        """Issue a new certificate, even without quorum: managers may need new certificates to reach each other again."""
        response = await self._issue_certificate(cluster, node, csr, role, lifetime)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            current = view.get(Node, node.id)
            if current is None:
                raise _node_removed_error(node.id)
            return [
                PutObject(replace(current, certified_until=max(current.certified_until, _certificate_expiry(response))))
            ], None

        try:
            async with asyncio.timeout(RENEWAL_COMMIT_TIMEOUT):
                await self._context.transact(build)
        except (Unavailable, TimeoutError):
            log.warning("failed to record certificate expiry: no quorum", node=node.id)
        return http.json_response(response)

    async def _issue_certificate(
        self, cluster: Cluster, node: Node, csr: str, role: str = "", lifetime: timedelta | None = None
    ) -> CertificateResponse:
        peer = PeerIdentity(node.id, role or effective_role(node), cluster.id)
        certificate = await issue_certificate(cluster, self._context.vault, csr, peer, lifetime)
        return certificate_response(self._context, cluster, peer, certificate)


def _node_removed_error(id: str) -> Forbidden:
    return Forbidden(f"node {id} was removed from this cluster: run `shoal swarm leave` on it and join again")


def _certificate_expiry(response: CertificateResponse) -> datetime:
    return datetime.fromtimestamp(Certificate.from_pem(response.certificate).not_after, UTC)


def certificate_response(
    context: Context, cluster: Cluster, peer: PeerIdentity, certificate: str
) -> CertificateResponse:
    return CertificateResponse(
        node_id=peer.node_id,
        cluster_id=cluster.id,
        backup_id=cluster.backup_id,
        is_rehearsal=cluster.is_rehearsal,
        blocks_outbound=cluster.blocks_outbound,
        role=peer.role,
        certificate=certificate,
        roots=cluster.tls_info.trust_root,
        managers=manager_addresses(context.view),
        cluster_key=context.vault.active_cluster_key if peer.role == "manager" else b"",
        other_keys=context.vault.inactive_cluster_keys if peer.role == "manager" else [],
        unlock_key=context.vault.get_unlock_key(cluster) if peer.role == "manager" else None,
    )


def _cluster_with_ca(view: StoreView) -> Cluster:
    """Return the cluster. Raises Unavailable if it has no root CA."""
    cluster = next(iter(view.all(Cluster)), None)
    if cluster is None:
        raise NotFound("this manager has not loaded the cluster state yet: try again or use another manager")
    issuing_root_ca(cluster)
    return cluster


def _check_grace_period(node: Node, certified_role: str, not_after: float) -> None:
    now = datetime.now(UTC)
    overdue = now - datetime.fromtimestamp(not_after, UTC)
    if overdue < timedelta():
        raise InvalidArgument("the certificate has not expired: use it to authenticate a regular renewal")
    if overdue <= RENEWAL_GRACE_PERIOD:
        return
    # If the clock has jumped, the connected node itself holds the expired certificate.
    is_current_certificate = node.description.certificate_expiry == not_after
    if node.status.state == "ready" and not is_current_certificate:
        raise Unavailable(
            f"the certificate expired {overdue.days} days ago, and node {node.id} is connected with a newer one: if this "
            "host is a copy of it, leave the cluster and join again"
        )
    if certified_role == "worker" and effective_role(node) == "manager":
        # Otherwise any old copy of a worker's disk would give access to the cluster's keys.
        raise Forbidden(
            f"node {node.id} has been promoted, but its worker certificate expired {overdue.days} days ago: run "
            f"`shoal node demote {node.id}` on a manager, and promote the node again once it is ready"
        )


def _check_joining_release(body: JoinRequest) -> None:
    """Raise Conflict if the node is too old. Of the releases that send no version, only 0.8.0 has all of the features."""
    lacks_features = not body.version and not {*FEATURES_FOR_0_8_MANAGERS} <= {*body.features}
    if lacks_features or is_unsupported_version(body.version):
        raise Conflict(describe_unsupported_release(f"node {body.hostname}"))
