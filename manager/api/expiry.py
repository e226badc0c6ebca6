"""Finds the stored credentials and certificates that a user must replace before they expire, for `doctor` and for notifications."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import timedelta
from typing import NamedTuple

from msgspec.structs import replace

from common.errors import InvalidArgument, Unavailable
from common.identity.certificate import first_to_expire
from common.model import Cluster, Credential, Secret, Token, User
from common.model.user import CERTIFICATE, TOKEN
from common.protocol.checkup import WARNING, DoctorFinding, certificate_expiry_findings, expiry_findings
from manager.dispatcher.proxy_config import services_with_routes
from manager.findings.web_details import inspect_custom_certificate
from manager.state.user_credentials import iter_credentials
from manager.store.base import StoreView

MAX_TEMPORARY_LIFETIME = timedelta(hours=25)  # a credential for a day or less is meant to expire
EXPIRED_REPORT_PERIOD = timedelta(days=7)

UnsealSecret = Callable[[Secret], Secret]


class ExpiryFinding(NamedTuple):
    """Pairs a finding with a stable name of its subject, such as "secret shop_tls". Unlike a hostname, the name has a space."""

    subject: str
    finding: DoctorFinding


def find_expiring(view: StoreView, unseal: UnsealSecret) -> list[ExpiryFinding]:
    found = (*_check_users(view), *_check_route_secrets(view, unseal), *_check_acme_roots(view))
    return [*dict.fromkeys(found)]


def _check_users(view: StoreView) -> Iterator[ExpiryFinding]:
    for user in view.all(User):
        for kind, credential in iter_credentials(user):
            if kind in (TOKEN, CERTIFICATE):  # the other kinds are login sessions
                yield from _check_credential(view, user, kind, credential)


def _check_credential(view: StoreView, user: User, kind: str, credential: Credential) -> Iterator[ExpiryFinding]:
    name = user.spec.name
    revoke = f"`shoal user tokens {name} --revoke {credential.id}`"
    if isinstance(credential, Token):
        issued_at = credential.created_at
        remedy = f"create another token, then run {revoke}"
    else:
        issued_at = user.created_at  # the time of a renewal is not recorded, so the warning may come early
        flag = " --token" if kind == TOKEN else ""
        remedy = f"run `shoal user renew {name}{flag}`, or {revoke} if it is no longer needed"

    expires_at = credential.expires_at
    if expires_at - issued_at <= MAX_TEMPORARY_LIFETIME or view.now - expires_at > EXPIRED_REPORT_PERIOD:
        return
    subject = f"{kind} {credential.id} of user {name}"
    for finding in expiry_findings(
        subject, issued_at.timestamp(), expires_at.timestamp(), view.now.timestamp(), remedy
    ):
        yield ExpiryFinding(subject, replace(finding, level=WARNING))  # the cluster itself is not broken


def _check_route_secrets(view: StoreView, unseal: UnsealSecret) -> Iterator[ExpiryFinding]:
    routes = (route for service in services_with_routes(view) for route in service.spec.web)
    for route in routes:
        secret = view.get(Secret, route.certificate)
        for finding in inspect_custom_certificate(view, route, route.certificate, unseal).findings:
            yield ExpiryFinding(f"secret {secret.spec.name if secret else route.certificate}", finding)

        if client_ca := view.get(Secret, route.client_ca):
            with suppress(Unavailable):
                bundle = unseal(client_ca).spec.data.decode(errors="replace")
                yield from _check_ca_bundle(
                    view, f"client CA {client_ca.spec.name}", bundle, "use a secret with a renewed CA"
                )


def _check_acme_roots(view: StoreView) -> Iterator[ExpiryFinding]:
    for cluster in view.all(Cluster):
        yield from _check_ca_bundle(
            view, "the ACME server's CA", cluster.web.roots, "replace it with `shoal web update`"
        )


def _check_ca_bundle(view: StoreView, subject: str, bundle: str, remedy: str) -> Iterator[ExpiryFinding]:
    with suppress(InvalidArgument):  # the bundle is not set, or its user reports that it is invalid
        for finding in certificate_expiry_findings(subject, first_to_expire(bundle), view.now.timestamp(), remedy):
            yield ExpiryFinding(subject, finding)
