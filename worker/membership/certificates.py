"""Requests node certificates from any reachable manager, and merges them into the node's identity."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.errors import Unavailable
from common.identity import Identity, Keys, requests
from common.identity.client import first_available
from common.identity.identity import new_key
from common.identity.requests import CertificateResponse, JoinRequest
from worker.membership.addresses import NodeAddresses


async def renew_identity(identity: Identity, managers: Iterable[str], cluster_key: str = "") -> Identity:
    """Return the identity with a new certificate, for the role that the managers have assigned. Raises ShoalError.

    `cluster_key` is the digest of a key that a manager node must receive with it. Some managers may not have that key yet.
    """

    async def renew(address: str) -> Identity:
        answer, key = await requests.renew_node_certificate(address, identity)
        taken = with_certificate(identity, answer, key)
        if cluster_key and taken.role == "manager" and cluster_key not in taken.known_keys:
            raise Unavailable("no manager that answers has the cluster's new key")
        return taken

    return await first_available(managers, renew)


async def join_cluster(
    remotes: Iterable[str], token: str, wish: JoinRequest, key: str, where: NodeAddresses
) -> tuple[Identity, str | None]:
    """Join the cluster through one of `remotes`. Return the new identity and the unlock key, if any. Raises ShoalError."""

    async def join(address: str) -> tuple[str, CertificateResponse]:
        root = await requests.fetch_root(address, token)
        return address, await requests.request_join(address, root, wish)

    remote, answer = await first_available(remotes, join)
    blank = Identity(node_id=answer.node_id, managers=[remote], keys=Keys())
    return with_certificate(with_addresses(blank, where), answer, key), answer.unlock_key


def with_addresses(identity: Identity, where: NodeAddresses) -> Identity:
    return replace(
        identity,
        listen=where.listen,
        advertise=where.advertise,
        address_kind=where.kind,
        data_path=where.data_path,
    )


def with_certificate(identity: Identity, answer: CertificateResponse, key: str) -> Identity:
    """Return `identity` updated from a manager's response. `key` is the certificate's private key."""
    known = identity.keys or Keys()
    manages = answer.role == "manager"
    cluster = (answer.cluster_key or known.cluster) if manages else b""
    others = dict.fromkeys((*answer.other_keys, *known.others, known.cluster)) if manages else {}
    keys = Keys(
        tls=key,
        cluster=cluster,
        others=[other for other in others if other not in (b"", cluster)],
        log=(known.log or new_key()) if manages else b"",
    )
    return replace(
        identity,
        node_id=answer.node_id,
        cluster_id=answer.cluster_id,
        role=answer.role,
        certificate=answer.certificate,
        roots=answer.roots,
        managers=[*answer.managers] or identity.managers,
        keys=keys,
    )
