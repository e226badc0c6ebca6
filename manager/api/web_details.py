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
from common.protocol.checkup import expiry_findings
from manager.store.base import View

PORT_CONFLICT_HINT = "free what it names, or let DNS name other nodes alone; `ss -lntp` there shows who listens"


def route_settings_json(view: View, address: WebRoute) -> dict[str, Any]:
    """Serialize the settings that differ from the defaults. Secrets and configs appear by name, and passwords are removed."""
    shown = replace(
        address,
        host="",
        path="",
        port=0,
        certificate=_secret_or_config_name(view, address.certificate),
        accounts=_secret_or_config_name(view, address.accounts),
        users=[user.partition(":")[0] for user in address.users],
        errors={status: _secret_or_config_name(view, id) for status, id in address.errors.items()},
    )
    found: dict[str, Any] = msgspec.to_builtins(shown)
    return found


def _secret_or_config_name(view: View, id: str) -> str:
    found = view.get(Secret, id) or view.get(Config, id)
    return found.spec.name if found else id


def route_certificate(
    view: View, address: WebRoute, known: WebCertificate | None, reveal: Callable[[Secret], Secret]
) -> Certificate | None:
    """Return the ACME certificate `known`, or else the route's custom certificate, or None if there is none yet."""
    try:
        return Certificate.from_pem(known.chain if known else _custom_certificate_pem(view, address, reveal))
    except (InvalidArgument, Unavailable):
        return None


def _custom_certificate_pem(view: View, address: WebRoute, reveal: Callable[[Secret], Secret]) -> str:
    secret = view.get(Secret, address.certificate)
    return reveal(secret).spec.data.decode(errors="replace") if secret else ""


def certificate_json(found: Certificate, known: WebCertificate | None) -> dict[str, Any]:
    """Serialize a certificate's issuer, validity period and next renewal time."""
    return {
        "Issuer": format_x509_name(found.issuer),
        "Since": datetime.fromtimestamp(found.not_before, UTC),
        "Until": datetime.fromtimestamp(found.not_after, UTC),
        "Renewal": max(known.renew_at, known.next_try) if known else None,
    }


def custom_certificate_errors(view: View, address: WebRoute, found: Certificate | None) -> Iterator[str]:
    """Yield errors if the route's custom certificate is invalid or expiring. The cluster does not renew it."""
    if not address.certificate:
        return
    secret = f"secret {_secret_or_config_name(view, address.certificate)}"
    if found is None:
        yield f"{secret} has no certificate: its chain and its key are needed, in PEM"
    else:
        step = "name a secret with a new one"
        yield from (f"{one.text}: {one.next}" for one in expiry_findings(secret, found, view.now.timestamp(), step))
