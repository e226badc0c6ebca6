"""Finds the stored credentials and certificates that a user must replace before they expire.

Their alerts have subjects such as "client CA staff". Unlike the name of a node, such a subject has a space.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import timedelta

from common.errors import InvalidArgument, Unavailable
from common.identity.certificate import first_to_expire
from common.model import Cluster, Credential, Secret, Service, Token, User
from common.model.user import CERTIFICATE, TOKEN
from common.protocol.checkup import WARNING, DoctorFinding, certificate_expiry_findings, expiry_findings
from manager.auth.ca.user_certificates import certificate_state
from manager.findings.finding import Finding, Kind
from manager.state.access.user_credentials import iter_credentials
from manager.store.base import StoreView

MAX_TEMPORARY_LIFETIME = timedelta(hours=25)  # a credential for a day or less is meant to expire
EXPIRED_REPORT_PERIOD = timedelta(days=7)

UnsealSecret = Callable[[Secret], Secret]


def cluster_expiry_findings(view: StoreView) -> Iterator[Finding]:
    yield from _check_users(view)
    for cluster in view.all(Cluster):
        subject = "the ACME server's CA"
        for result in _check_ca_bundle(view, subject, cluster.web.roots, "replace it with `shoal web update`"):
            yield Finding.from_doctor_finding(Kind.EXPIRY, subject, result)

        if cluster.root_rotation is None:
            remedy = "rotate the root CA with `shoal swarm ca --rotate`"
            for result in _check_ca_bundle(view, "the cluster's root CA", cluster.tls_info.trust_root, remedy):
                yield Finding.from_doctor_finding(Kind.EXPIRY, "", result)


def _check_users(view: StoreView) -> Iterator[Finding]:
    for user in view.all(User):
        for kind, credential in iter_credentials(user):
            if kind in (TOKEN, CERTIFICATE):  # the other kinds are login sessions
                yield from _check_credential(view, user, kind, credential)


def _check_credential(view: StoreView, user: User, kind: str, credential: Credential) -> Iterator[Finding]:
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
        yield Finding(Kind.EXPIRY, WARNING, subject, finding.text, remedy)  # the cluster itself is not broken


def find_invalid_user_certificates(view: StoreView) -> Iterator[Finding]:
    for cluster in view.all(Cluster):
        for user in view.all(User):
            certificate = user.certificate
            if certificate is None or certificate.expires_at <= view.now:
                continue
            if certificate_state(cluster, user, certificate) == "invalid":
                name = user.spec.name
                text = f"the certificate of user {name} is invalid, because the root CA was rotated"
                revoke = f"`shoal user tokens {name} --revoke {certificate.id}`"
                remedy = f"run `shoal user renew {name}`, or {revoke} if it is no longer needed"
                yield Finding(Kind.USER_CERTIFICATE, WARNING, name, text, remedy)


def client_ca_findings(view: StoreView, service: Service, unseal: UnsealSecret) -> Iterator[Finding]:
    for route in service.spec.web:
        secret = view.get(Secret, route.client_ca)
        if secret is None:
            continue
        subject = f"client CA {secret.spec.name}"
        with suppress(Unavailable):
            bundle = unseal(secret).spec.data.decode(errors="replace")
            for result in _check_ca_bundle(view, subject, bundle, "use a secret with a renewed CA"):
                finding = Finding.from_doctor_finding(Kind.CERTIFICATE_SECRET, service.spec.name, result)
                yield finding._replace(alert_subject=subject)


def _check_ca_bundle(view: StoreView, subject: str, bundle: str, remedy: str) -> Iterator[DoctorFinding]:
    with suppress(InvalidArgument):  # the bundle is not set, or its user reports that it is invalid
        yield from certificate_expiry_findings(subject, first_to_expire(bundle), view.now.timestamp(), remedy)
