"""Describes a web route's settings and certificate for API responses."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from common.api.response_values import timestamp_json
from common.errors import InvalidArgument, Unavailable
from common.identity.certificate import Certificate, format_x509_name
from common.model import Config, Secret, WebCertificate, WebRoute
from common.protocol.checkup import ERROR, DoctorFinding, certificate_expiry_findings
from common.responses.web import CertificateJson
from common.web.service_routes import covers_hostname, route_hostnames, terminates_tls
from manager.dispatcher.proxy_config import parse_user_certificate
from manager.store.base import StoreView

PORT_CONFLICT_HINT = (
    "resolve the conflict (`ss -lntp` on that node lists the listeners), or point DNS only at other nodes"
)
_MAX_CACHED_CHAINS = 256
_chains_by_digest: dict[bytes, str | None] = {}


def route_settings_json(view: StoreView, route: WebRoute) -> dict[str, Any]:
    """Serialize the settings that differ from the defaults. Secrets and configs appear by name, and passwords are removed."""
    redacted = replace(
        route,
        host="",
        path="",
        port=0,
        certificate=_secret_or_config_name(view, route.certificate),
        client_ca=_secret_or_config_name(view, route.client_ca),
        basic_auth_secret=_secret_or_config_name(view, route.basic_auth_secret),
        users=[user.partition(":")[0] for user in route.users],
        errors={status: _secret_or_config_name(view, id) for status, id in route.errors.items()},
    )
    settings: dict[str, Any] = msgspec.to_builtins(redacted)
    return settings


def _secret_or_config_name(view: StoreView, id: str) -> str:
    obj = view.get(Secret, id) or view.get(Config, id)
    return obj.spec.name if obj else id


def parse_acme_certificate(acme: WebCertificate | None) -> Certificate | None:
    try:
        return Certificate.from_pem(acme.chain) if acme else None
    except InvalidArgument:
        return None


def certificate_json(certificate: Certificate, acme: WebCertificate | None) -> CertificateJson:
    return {
        "Issuer": format_x509_name(certificate.issuer),
        "Since": timestamp_json(datetime.fromtimestamp(certificate.not_before, UTC)),
        "Until": timestamp_json(datetime.fromtimestamp(certificate.not_after, UTC)),
        "Renewal": timestamp_json(max(acme.renew_at, acme.retry_at)) if acme else None,
    }


def custom_certificate_ids(routes: Iterable[WebRoute]) -> dict[str, str]:
    """Return the ID of the certificate secret for each hostname that has one. Nodes present it for all paths of the hostname."""
    custom = (route for route in routes if route.certificate and terminates_tls(route))
    return {host: route.certificate for route in custom for host in route_hostnames([route])}


class CustomCertificateStatus(NamedTuple):
    """Holds the leaf certificate that nodes receive from a secret, if any, and the reasons why clients would reject it."""

    certificate: Certificate | None
    findings: list[DoctorFinding]


def inspect_custom_certificate(
    view: StoreView, route: WebRoute, secret_id: str, unseal: Callable[[Secret], Secret]
) -> CustomCertificateStatus:
    """Check that the secret, if any, holds a certificate that is currently valid for the route's hostnames."""
    if not secret_id or not terminates_tls(route):
        return CustomCertificateStatus(None, [])
    subject = f"secret {_secret_or_config_name(view, secret_id)}"

    def error(text: str, hint: str) -> DoctorFinding:
        return DoctorFinding(level=ERROR, topic="certificates", text=text, next=hint)

    secret = view.get(Secret, secret_id)
    try:
        chain = _load_chain(unseal(secret).spec.data) if secret else None
    except Unavailable as failure:
        return CustomCertificateStatus(None, [error(failure.message, "create the secret again")])
    if chain is None:
        hint = "it must hold a PEM chain with subject alternative names, and the matching unencrypted key"
        return CustomCertificateStatus(None, [error(f"{subject} contains no valid certificate", hint)])
    leaf, now = Certificate.from_pem(chain), view.now.timestamp()
    findings = [*certificate_expiry_findings(subject, leaf, now, "use a secret with a renewed certificate")]
    names = _subject_alternative_names(chain)
    hosts = route_hostnames([route]) if route.certificate else {route.host}
    if uncovered := sorted(host for host in hosts if not covers_hostname(names, host)):
        text = f"the certificate of {subject} is not valid for {', '.join(uncovered)}"
        findings.append(error(text, "use a certificate that lists every hostname of the route"))
    return CustomCertificateStatus(leaf, findings)


def list_certified_names(data: bytes) -> set[str]:
    """Return the names of the certificate in a secret's data, or none if the data is invalid."""
    chain = _load_chain(data)
    return _subject_alternative_names(chain) if chain else set()


def _load_chain(data: bytes) -> str | None:
    """Return the chain in a secret's data, or None if the data is invalid.

    Validating an RSA key is slow, and the notifier checks an expiring certificate on every poll, so the result is cached.
    The cache holds only a digest of the data, which contains the private key.
    """
    digest = hashlib.sha256(data).digest()
    with suppress(KeyError):
        return _chains_by_digest[digest]

    parsed = parse_user_certificate(data)
    chain = parsed.chain if parsed else None
    if len(_chains_by_digest) >= _MAX_CACHED_CHAINS:
        _chains_by_digest.clear()
    _chains_by_digest[digest] = chain
    return chain


def _subject_alternative_names(chain: str) -> set[str]:
    from cryptography import x509  # imported lazily to save memory

    leaf = x509.load_pem_x509_certificate(chain.encode())
    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return {str(name.value).lower() for name in names if isinstance(name, x509.DNSName | x509.IPAddress)}
