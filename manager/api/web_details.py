"""Describes a web route's settings and certificate for API responses."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Any

import msgspec
from msgspec.structs import replace

from common.errors import InvalidArgument, Unavailable
from common.identity.certificate import Certificate, format_x509_name
from common.model import Config, Secret, WebCertificate, WebRoute
from common.protocol.checkup import certificate_expiry_findings
from manager.dispatcher.proxy_config import parse_user_certificate
from manager.store.base import StoreView

PORT_CONFLICT_HINT = (
    "resolve the conflict (`ss -lntp` on that node lists the listeners), or point DNS only at other nodes"
)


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


def route_certificate(
    view: StoreView, route: WebRoute, acme: WebCertificate | None, unseal: Callable[[Secret], Secret]
) -> Certificate | None:
    """Return the ACME certificate `acme`, or else the route's custom certificate, or None if there is none yet."""
    try:
        return Certificate.from_pem(acme.chain if acme else _custom_certificate_pem(view, route, unseal))
    except (InvalidArgument, Unavailable):
        return None


def _custom_certificate_pem(view: StoreView, route: WebRoute, unseal: Callable[[Secret], Secret]) -> str:
    """Return the chain that nodes receive, or "" if the secret is unusable."""
    secret = view.get(Secret, route.certificate)
    parsed = parse_user_certificate(unseal(secret).spec.data) if secret else None
    return parsed.chain if parsed else ""


def certificate_json(certificate: Certificate, acme: WebCertificate | None) -> dict[str, Any]:
    return {
        "Issuer": format_x509_name(certificate.issuer),
        "Since": datetime.fromtimestamp(certificate.not_before, UTC),
        "Until": datetime.fromtimestamp(certificate.not_after, UTC),
        "Renewal": max(acme.renew_at, acme.retry_at) if acme else None,
    }


def custom_certificate_errors(view: StoreView, route: WebRoute, certificate: Certificate | None) -> Iterator[str]:
    """Yield errors if the route's custom certificate is invalid or expiring. Custom certificates are not auto-renewed."""
    if not route.certificate:
        return
    secret = f"secret {_secret_or_config_name(view, route.certificate)}"
    if certificate is None:
        yield f"{secret} contains no valid certificate: it must hold a PEM chain with subject alternative names, and its key"
    else:
        hint = "use a secret with a renewed certificate"
        yield from (
            f"{finding.text}: {finding.next}"
            for finding in certificate_expiry_findings(secret, certificate, view.now.timestamp(), hint)
        )
