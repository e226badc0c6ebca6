"""Signs and inspects node certificates. Only the public key of a CSR is used. Import this module lazily.

A node certificate has the node ID as CN, the role as OU and the cluster ID as O, and is valid for both server and client
authentication. User and API certificates have roles that no node has. User certificates are client-only, so that no server can present
them. API certificates are server-only.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from common.errors import Forbidden, InvalidArgument, Unavailable
from common.identity.tls import PeerIdentity
from common.identity.x509_utils import (
    BACKDATE,
    certificate_builder,
    is_ca,
    is_issued_by,
    load_certificate,
    load_certificates,
    load_private_key,
    public_key,
    public_key_to_der,
    sign_certificate,
)
from common.protocol.users_api import SERVER_OU, USER_OU

_SERVER, _CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH
_KEY_USAGE_BY_ROLE = {USER_OU: [_CLIENT], SERVER_OU: [_SERVER]}
_ROLE_PREFIX = "shoal-"  # precedes the role in the OU and in hostnames
_SUBJECT_OIDS = (NameOID.COMMON_NAME, NameOID.ORGANIZATIONAL_UNIT_NAME, NameOID.ORGANIZATION_NAME)


def sign_csr(csr: str, node: PeerIdentity, lifetime: timedelta, root: str, key: str, names: Sequence[str] = ()) -> str:
    """Sign a certificate for the CSR's key, valid for `lifetime` or until `root` expires. Raises InvalidArgument.

    `names` are additional DNS names or IP addresses.
    """
    ca, now = load_certificate(root), datetime.now(UTC)
    not_before = max(now - BACKDATE, ca.not_valid_before_utc)
    not_after = min(now + lifetime, ca.not_valid_after_utc)
    if not_after <= not_before:
        raise Unavailable(f"the root CA is not valid on {now:%Y-%m-%d}: check this manager's clock")
    usage = x509.ExtendedKeyUsage(_KEY_USAGE_BY_ROLE.get(node.role, [_SERVER, _CLIENT]))
    alt_names = x509.SubjectAlternativeName(
        [_general_name(name) for name in (*node_certificate_dns_names(node), *names)]
    )
    builder = certificate_builder(_subject(node), verified_csr_public_key(csr), (not_before, not_after), issuer=ca)
    return sign_certificate(
        builder.add_extension(usage, critical=False).add_extension(alt_names, critical=False), load_private_key(key)
    )


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def certificate_ou_for_role(role: str) -> str:
    """Return the OU for a role, which is also a DNS name in that role's certificates."""
    return _ROLE_PREFIX + role


def node_certificate_dns_names(node: PeerIdentity) -> list[str]:
    return [certificate_ou_for_role(node.role), node.node_id]


def verified_csr_public_key(csr: str) -> ec.EllipticCurvePublicKey:
    """Verify the CSR's signature and return its public key. Raises InvalidArgument."""
    try:
        request = x509.load_pem_x509_csr(csr.encode())
        valid, key = request.is_signature_valid, request.public_key()
    except ValueError:
        raise InvalidArgument("invalid certificate request: expected a PEM block of type CERTIFICATE REQUEST") from None
    if not valid:
        raise InvalidArgument("invalid certificate request: the signature does not match its public key")
    if not isinstance(key, ec.EllipticCurvePublicKey) or key.key_size < 256:
        raise InvalidArgument("invalid certificate request: an ECDSA key of at least 256 bits is required")
    return key


def matches_csr(chain: str, csr: str) -> bool:
    return public_key_to_der(public_key(load_certificate(chain))) == public_key_to_der(verified_csr_public_key(csr))


def allows_server_auth(chain: str) -> bool:
    """Return whether the leaf certificate permits server authentication, which includes having no extended key usage."""
    try:
        return _SERVER in load_certificate(chain).extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound:
        return True


def has_exact_alt_names(chain: str, names: Iterable[str]) -> bool:
    """Return whether the leaf certificate's subject alternative names are exactly `names`."""
    try:
        alt_names = load_certificate(chain).extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return False
    return {str(name.value).lower() for name in alt_names} == {str(_general_name(name).value).lower() for name in names}


def is_usable_leaf_certificate(chain: str) -> bool:
    leaf = load_certificate(chain)
    return leaf.not_valid_after_utc > datetime.now(UTC) and not is_ca(leaf)


def certificate_identity(chain: str) -> PeerIdentity:
    """Return the identity in the leaf certificate's subject, without verifying the certificate. Raises InvalidArgument."""
    subject = load_certificate(chain).subject
    values = [[str(part.value) for part in subject.get_attributes_for_oid(oid)] or [""] for oid in _SUBJECT_OIDS]
    return PeerIdentity(values[0][-1], values[1][-1].removeprefix(_ROLE_PREFIX), values[2][-1])


def verify_certificate_chain(chain: str, roots: str) -> None:
    """Verify that the leaf certificate chains to one of `roots`, ignoring validity periods. Raises Forbidden or InvalidArgument."""
    current, *intermediates = load_certificates(chain)
    trusted = load_certificates(roots)
    while not any(is_issued_by(current, root) for root in trusted):
        issuer = next((other for other in intermediates if is_issued_by(current, other)), None)
        if issuer is None:
            raise Forbidden("certificate was not issued by this cluster's root CA")
        intermediates.remove(issuer)
        current = issuer


def _subject(node: PeerIdentity) -> x509.Name:
    values = (node.node_id, certificate_ou_for_role(node.role), node.cluster_id)
    return x509.Name([x509.NameAttribute(oid, text) for oid, text in zip(_SUBJECT_OIDS, values, strict=True)])
