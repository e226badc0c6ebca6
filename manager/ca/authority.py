"""The cluster's roots: which one a cluster begins with, which one issues, and the certificates that it issues.

The state lies in the Cluster object; a root's key is in it sealed by the Vault. How one root takes over from another is
rotation.py's work.
"""

from __future__ import annotations

import base64
from collections.abc import Sequence
from datetime import timedelta

from msgspec.structs import replace

from common.errors import InvalidArgument, Unavailable
from common.identity.certificate import Certificate, certificate_digest, parse_pem_bundle
from common.identity.csr import generate_key_and_csr
from common.identity.tls import Peer
from common.model import SECOND, Cluster
from common.model.node import CAConfig, ExternalCA, JoinSecrets, RootCA, TLSInfo
from manager.ca.tokens import JOIN_ROLES, rotate_join_secrets
from manager.state.vault import Vault


def initialize_ca(cluster: Cluster, vault: Vault) -> Cluster:
    """`cluster` with its first root, which its spec may bring, and with join tokens. Raises InvalidArgument."""
    root = new_root(cluster.spec.ca_config, vault)
    return replace(
        cluster,
        spec=replace(cluster.spec, ca_config=storable_ca_config(cluster.spec.ca_config, root)),
        root_ca=root,
        root_rotation=None,
        tls_info=build_tls_info(root.certificate, root),
        join_secrets=rotate_join_secrets(JoinSecrets(), vault, *JOIN_ROLES),
    )


def new_root(config: CAConfig, vault: Vault) -> RootCA:
    """The root that the spec brings, else one of the cluster's own. Raises InvalidArgument.

    The spec's external CAs are those of the new root; one that does not tell its root has the one that is brought.
    """
    from manager.ca.roots import generate_root, validate_root

    brought = config.signing_ca_cert or next((ca.ca_cert for ca in config.external_cas if ca.ca_cert), "")
    if not brought:
        if config.signing_ca_key or config.external_cas:
            raise InvalidArgument("the root's certificate is missing: give it too, by --ca-cert or cacert=FILE")
        certificate, key = generate_root()
        return seal_root(certificate, key, vault)
    certificate = validate_root(brought, config.signing_ca_key)
    if config.signing_ca_key:
        return seal_root(certificate, config.signing_ca_key, vault)
    if not external_cas_for_root(config, certificate):
        raise InvalidArgument(
            "a CA certificate needs its key (--ca-key), or an external CA that has it (--external-ca)"
        )
    return RootCA(certificate=certificate)


def seal_root(certificate: str, key: str, vault: Vault) -> RootCA:
    return RootCA(certificate=certificate, sealed_key=vault.seal(root_key_seal_id(certificate), key.encode()))


def unseal_root_key(root: RootCA, vault: Vault) -> str:
    """The root's key, PEM; empty where only an external CA has it. Raises Unavailable."""
    return vault.unseal(root_key_seal_id(root.certificate), root.sealed_key).decode() if root.sealed_key else ""


def storable_ca_config(config: CAConfig, root: RootCA) -> CAConfig:
    """The part of a spec that stays one: the root that it brings is kept elsewhere, with its key sealed.

    External CAs that do not tell their root have `root`.
    """
    told = [replace(ca, ca_cert=ca.ca_cert or root.certificate) for ca in config.external_cas]
    return replace(config, signing_ca_cert="", signing_ca_key="", external_cas=told)


def external_cas_for_root(config: CAConfig, root: str) -> list[ExternalCA]:
    """External CAs that sign for the root (PEM)."""
    return [ca for ca in config.external_cas if is_same_certificate(ca.ca_cert or root, root)]


def is_same_certificate(one: str, other: str) -> bool:
    """Whether two PEM texts begin with the same certificate. Raises InvalidArgument."""
    return parse_pem_bundle(one)[0] == parse_pem_bundle(other)[0]


def issuing_root(cluster: Cluster) -> RootCA:
    """The root that issues now. Raises Unavailable where the cluster has none yet."""
    rotation = cluster.root_rotation
    if rotation is not None and rotation.issuing:
        return rotation.root
    if cluster.root_ca is None:
        raise Unavailable("this node has no certificates yet: run `swarm init` first")
    return cluster.root_ca


def build_tls_info(trust: str, issuer: RootCA) -> TLSInfo:
    """What nodes have to trust (PEM), and the root that issues their certificates."""
    read = Certificate.from_pem(issuer.certificate)
    return TLSInfo(
        trust_root=trust,
        cert_issuer_subject=base64.b64encode(read.subject).decode(),
        cert_issuer_public_key=base64.b64encode(read.public_key).decode(),
    )


async def issue_certificate(
    cluster: Cluster, vault: Vault, csr: str, node: Peer, life: timedelta | None = None, names: Sequence[str] = ()
) -> str:
    """A node's certificate with what leads to a root, PEM. Raises InvalidArgument, Unavailable.

    `life`: of one that is not a node's. An external CA has its own mind about it. `names`: see issue().
    """
    root, config = issuing_root(cluster), cluster.spec.ca_config
    if remote := external_cas_for_root(config, root.certificate):
        from manager.ca.external import sign_with_external_ca

        return await sign_with_external_ca(remote, root.certificate, csr, node, names) + root.cross_signed
    if not root.sealed_key:
        raise Unavailable(
            "no external CA signs by this cluster's root certificate: give one by `swarm update --external-ca`"
        )
    from manager.ca.certificates import sign_csr

    usual = timedelta(microseconds=(config.node_cert_expiry or CAConfig().node_cert_expiry) * 1_000_000 // SECOND)
    return sign_csr(csr, node, life or usual, root.certificate, unseal_root_key(root, vault), names) + root.cross_signed


async def probe_external_ca(cluster: Cluster, vault: Vault) -> None:
    """That an external CA on which the cluster is going to depend signs. Raises Unavailable."""
    root = cluster.root_rotation.root if cluster.root_rotation else issuing_root(cluster)
    remote = external_cas_for_root(cluster.spec.ca_config, root.certificate)
    if remote:
        from manager.ca.external import sign_with_external_ca

        await sign_with_external_ca(
            remote, root.certificate, generate_key_and_csr()[1], Peer("probe", "worker", cluster.id)
        )


def root_key_seal_id(certificate: str) -> str:
    """What a root's sealed key is bound to."""
    return f"root-ca/{certificate_digest(parse_pem_bundle(certificate)[0]).hex()}"
