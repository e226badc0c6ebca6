"""Creates the cluster's root CA, and issues certificates from the active root.

The CA's state is stored in the Cluster object, with the root key encrypted by the vault. manager/auth/ca/rotation.py replaces a root.
"""

from __future__ import annotations

import base64
from collections.abc import Sequence
from datetime import timedelta

from msgspec.structs import replace

from common.errors import InvalidArgument, Unavailable
from common.identity.certificate import Certificate, certificate_digest, parse_pem_bundle
from common.identity.csr import generate_key_and_csr
from common.identity.tls import PeerIdentity
from common.model import SECOND, Cluster
from common.model.node import CAConfig, ExternalCA, JoinSecrets, RootCA, TLSInfo
from manager.auth.ca.tokens import JOIN_ROLES, rotate_join_secrets
from manager.state.vault import Vault


def initialize_ca(cluster: Cluster, vault: Vault) -> Cluster:
    """Return `cluster` with join tokens and its first root, which the spec may supply. Raises InvalidArgument."""
    root = new_root_ca(cluster.spec.ca_config, vault)
    return replace(
        cluster,
        spec=replace(cluster.spec, ca_config=storable_ca_config(cluster.spec.ca_config, root)),
        root_ca=root,
        root_rotation=None,
        tls_info=build_tls_info(root.certificate, root),
        join_secrets=rotate_join_secrets(JoinSecrets(), vault, *JOIN_ROLES),
    )


def new_root_ca(config: CAConfig, vault: Vault) -> RootCA:
    """Return the root that the spec supplies, or generate one. Raises InvalidArgument.

    The spec's external CAs belong to the new root. An external CA without a root certificate is assumed to use the supplied one.
    """
    from manager.auth.ca.roots import generate_root_certificate, validate_root_certificate

    supplied = config.signing_ca_cert or next((ca.ca_cert for ca in config.external_cas if ca.ca_cert), "")
    if not supplied:
        if config.signing_ca_key or config.external_cas:
            raise InvalidArgument("root CA certificate is missing: pass it with --ca-cert or cacert=FILE")
        certificate, key = generate_root_certificate()
        return seal_root_ca(certificate, key, vault)
    certificate = validate_root_certificate(supplied, config.signing_ca_key)
    if config.signing_ca_key:
        return seal_root_ca(certificate, config.signing_ca_key, vault)
    if not external_cas_for_root(config, certificate):
        raise InvalidArgument(
            "a CA certificate requires its key (--ca-key) or an external CA that holds the key (--external-ca)"
        )
    return RootCA(certificate=certificate)


def seal_root_ca(certificate: str, key: str, vault: Vault) -> RootCA:
    return RootCA(certificate=certificate, sealed_key=vault.seal(root_key_seal_id(certificate), key.encode()))


def unseal_root_key(root: RootCA, vault: Vault) -> str:
    """Return the root's private key as PEM, or "" if only an external CA has it. Raises Unavailable."""
    return vault.unseal(root_key_seal_id(root.certificate), root.sealed_key).decode() if root.sealed_key else ""


def storable_ca_config(config: CAConfig, root: RootCA) -> CAConfig:
    """Return the CA config to store in the spec, without the signing certificate and key, which are stored separately.

    External CAs without a root certificate are assigned `root`.
    """
    external = [replace(ca, ca_cert=ca.ca_cert or root.certificate) for ca in config.external_cas]
    return replace(config, signing_ca_cert="", signing_ca_key="", external_cas=external)


def external_cas_for_root(config: CAConfig, root: str) -> list[ExternalCA]:
    return [ca for ca in config.external_cas if is_same_certificate(ca.ca_cert or root, root)]


def is_same_certificate(first: str, second: str) -> bool:
    """Return whether two PEM bundles start with the same certificate. Raises InvalidArgument."""
    return parse_pem_bundle(first)[0] == parse_pem_bundle(second)[0]


def issuing_root_ca(cluster: Cluster) -> RootCA:
    """Return the root that currently issues certificates. Raises Unavailable if the cluster has none yet."""
    rotation = cluster.root_rotation
    if rotation is not None and rotation.issuing:
        return rotation.root
    if cluster.root_ca is None:
        raise Unavailable("this node has no certificates yet: run `swarm init` first")
    return cluster.root_ca


def build_tls_info(trust: str, issuer: RootCA) -> TLSInfo:
    """Build the TLSInfo from the PEM roots that nodes must trust and the root that issues their certificates."""
    parsed = Certificate.from_pem(issuer.certificate)
    return TLSInfo(
        trust_root=trust,
        cert_issuer_subject=base64.b64encode(parsed.subject).decode(),
        cert_issuer_public_key=base64.b64encode(parsed.public_key).decode(),
    )


async def issue_certificate(
    cluster: Cluster,
    vault: Vault,
    csr: str,
    node: PeerIdentity,
    lifetime: timedelta | None = None,
    names: Sequence[str] = (),
) -> str:
    """Issue a certificate for `node` and return its PEM chain. Raises InvalidArgument or Unavailable.

    `lifetime` overrides the node certificate lifetime, but an external CA ignores it. `names` are additional subject alternative
    names.
    """
    root, config = issuing_root_ca(cluster), cluster.spec.ca_config
    if external := external_cas_for_root(config, root.certificate):
        from manager.auth.ca.external import sign_with_external_ca

        return await sign_with_external_ca(external, root.certificate, csr, node, names) + root.cross_signed
    if not root.sealed_key:
        raise Unavailable(
            "no external CA is configured for the cluster's root certificate: add one with `swarm update --external-ca`"
        )
    from manager.auth.ca.certificates import sign_csr

    default = timedelta(microseconds=(config.node_cert_expiry or CAConfig().node_cert_expiry) * 1_000_000 // SECOND)
    return (
        sign_csr(csr, node, lifetime or default, root.certificate, unseal_root_key(root, vault), names)
        + root.cross_signed
    )


async def probe_external_ca(cluster: Cluster, vault: Vault) -> None:
    """Verify that the external CA that the cluster is about to depend on can sign. Raises Unavailable."""
    root = cluster.root_rotation.root if cluster.root_rotation else issuing_root_ca(cluster)
    external = external_cas_for_root(cluster.spec.ca_config, root.certificate)
    if external:
        from manager.auth.ca.external import sign_with_external_ca

        await sign_with_external_ca(
            external, root.certificate, generate_key_and_csr()[1], PeerIdentity("probe", "worker", cluster.id)
        )


def root_key_seal_id(certificate: str) -> str:
    """Return the associated data that binds an encrypted key to its root certificate."""
    return f"root-ca/{certificate_digest(parse_pem_bundle(certificate)[0]).hex()}"
