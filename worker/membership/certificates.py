"""Requests node certificates from any reachable manager, and merges them into the node's identity."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.errors import Unavailable
from common.identity import NodeIdentity, NodeSecretKeys, requests
from common.identity.client import call_first_available
from common.identity.identity import new_encryption_key
from common.identity.requests import CertificateResponse, JoinRequest
from worker.membership.addresses import NodeAddresses


async def renew_identity(identity: NodeIdentity, managers: Iterable[str], cluster_key: str = "") -> NodeIdentity:
    """Return the identity with a new certificate, for the role that the managers have assigned. Raises ShoalError.

    `cluster_key` is the digest of a key that a manager node must receive along with the certificate. Managers that do not have that
    key yet are skipped.
    """

    async def renew(address: str) -> NodeIdentity:
        response, key = await requests.renew_node_certificate(address, identity)
        renewed = with_certificate(identity, response, key)
        if cluster_key and renewed.role == "manager" and cluster_key not in renewed.cluster_key_digests:
            raise Unavailable("no reachable manager has the new cluster key")
        return renewed

    return await call_first_available(managers, renew)


async def join_cluster(
    remotes: Iterable[str], token: str, request: JoinRequest, key: str, addrs: NodeAddresses
) -> tuple[NodeIdentity, CertificateResponse]:
    """Join the cluster through one of `remotes`. Return the new identity and the manager's response. Raises ShoalError."""

    async def join(address: str) -> tuple[str, CertificateResponse]:
        root = await requests.fetch_root_certificate(address, token)
        return address, await requests.request_join(address, root, request)

    remote, response = await call_first_available(remotes, join)
    blank = NodeIdentity(node_id=response.node_id, managers=[remote], keys=NodeSecretKeys())
    return with_certificate(with_addresses(blank, addrs), response, key), response


def with_addresses(identity: NodeIdentity, addrs: NodeAddresses) -> NodeIdentity:
    return replace(
        identity,
        listen=addrs.listen,
        advertise=addrs.advertise,
        address_kind=addrs.kind,
        data_path=addrs.data_path,
    )


def with_certificate(identity: NodeIdentity, response: CertificateResponse, key: str) -> NodeIdentity:
    """Return `identity` updated from a manager's response. `key` is the certificate's private key."""
    current = identity.keys or NodeSecretKeys()
    is_manager = response.role == "manager"
    cluster = (response.cluster_key or current.cluster) if is_manager else b""
    others = dict.fromkeys((*response.other_keys, *current.other_cluster_keys, current.cluster)) if is_manager else {}
    keys = NodeSecretKeys(
        tls=key,
        cluster=cluster,
        other_cluster_keys=[other for other in others if other not in (b"", cluster)],
        log=(current.log or new_encryption_key()) if is_manager else b"",
    )
    return replace(
        identity,
        node_id=response.node_id,
        cluster_id=response.cluster_id,
        backup_id=response.backup_id,
        is_rehearsal=response.is_rehearsal,
        blocks_outbound=response.blocks_outbound,
        role=response.role,
        certificate=response.certificate,
        roots=response.roots,
        managers=[*response.managers] or identity.managers,
        keys=keys,
    )
