"""Records which root signed each user's certificate, and decides whether the cluster still trusts that root.

Versions before 0.8.0 record no root. Such a certificate gets its record when it is used, or when the next rotation starts. Until then:

1. It is invalid if its user has not changed since before the current root existed.
2. It is valid if the cluster generated the current root before the user was created.
3. Otherwise, its state is unknown.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import lru_cache

from msgspec.structs import replace

from common.identity.certificate import (
    ROOT_LIFETIME_SECONDS,
    ROOT_NAME_PREFIX,
    Certificate,
    certificate_digest,
    parse_pem_bundle,
)
from common.model import Cluster, Credential, User
from common.model.user import CERTIFICATE, LOGIN
from common.responses.users import CertificateState
from manager.auth.ca.authority import issuing_root_ca
from manager.state.access.user_credentials import iter_credentials
from manager.store.base import StoreView

_FORMER_ROOT = "former"  # stands for a root that was dropped before roots were recorded


def record_issuing_root(user: User, certificate: Credential, cluster: Cluster) -> User:
    """Return `user` with the root of its new `certificate`. `cluster` must be the version that has issued it."""
    return _record_root(user, certificate, _root_digests(issuing_root_ca(cluster).certificate)[0])


def record_root_of_used(user: User, digests: Collection[bytes], cluster: Cluster) -> User:
    """Record the root of certificates that have just passed a TLS handshake, if the cluster trusts only one root."""
    if cluster.root_rotation is not None:
        return user
    for certificate in _list_unrecorded(user):
        if certificate.digest in digests:
            user = record_issuing_root(user, certificate, cluster)
    return user


def complete_root_records(view: StoreView, cluster: Cluster) -> Iterator[User]:
    """Yield the users that lacked a record, with that record. The next root must not have issued a certificate yet."""
    for user in view.all(User):
        recorded = user
        for certificate in _list_unrecorded(user):
            if certificate_state(cluster, user, certificate) == "invalid":
                recorded = _record_root(recorded, certificate, _FORMER_ROOT)
            else:
                recorded = record_issuing_root(recorded, certificate, cluster)
        if recorded is not user:
            yield recorded


def has_dropped_root(cluster: Cluster, user: User, credential: Credential) -> bool:
    """Return whether the credential is a certificate whose recorded root is no longer trusted."""
    root = user.certificate_roots.get(credential.id)
    return root is not None and root not in _root_digests(cluster.tls_info.trust_root)


def certificate_state(cluster: Cluster, user: User, certificate: Credential) -> CertificateState:
    """Return whether the cluster trusts the certificate's root. Expiry is not considered."""
    if certificate.id in user.certificate_roots:
        return "invalid" if has_dropped_root(cluster, user, certificate) else "valid"
    if cluster.root_ca is None:
        return "invalid"

    root = Certificate.from_pem(cluster.root_ca.certificate)
    is_generated = ROOT_NAME_PREFIX.encode() in root.subject
    root_created_at = root.not_after - ROOT_LIFETIME_SECONDS if is_generated else root.not_before
    if user.updated_at.timestamp() < root_created_at:
        return "invalid"
    if is_generated and user.created_at.timestamp() >= root_created_at:
        return "valid"
    return "unknown"


def _list_certificates(user: User) -> list[Credential]:
    return [credential for kind, credential in iter_credentials(user) if kind in (CERTIFICATE, LOGIN)]


def _list_unrecorded(user: User) -> list[Credential]:
    return [certificate for certificate in _list_certificates(user) if certificate.id not in user.certificate_roots]


def _record_root(user: User, certificate: Credential, root: str) -> User:
    """Add a record, and drop those of revoked certificates."""
    ids = {each.id for each in _list_certificates(user)}
    kept = {id: digest for id, digest in user.certificate_roots.items() if id in ids}
    return replace(user, certificate_roots={**kept, certificate.id: root})


@lru_cache(4)
def _root_digests(bundle: str) -> tuple[str, ...]:
    return tuple(certificate_digest(der).hex() for der in parse_pem_bundle(bundle)) if bundle else ()
