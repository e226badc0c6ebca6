"""ACME client built on the `acme` library. Requests block, so make them in a thread.

Orders are serialized as JSON between steps, so that another manager can resume them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import requests
from acme import challenges, client, errors, messages
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from josepy.b64 import b64encode
from josepy.jwa import ES256
from josepy.jwk import JWKEC

from common.errors import InvalidArgument
from common.identity.x509_utils import load_certificate, private_key_to_pem
from common.net.error_messages import describe_request_error
from common.version import VERSION
from manager.controllers.certificates.account import AcmeAccount, AcmeError, TxtRecord

VALIDATION_TIMEOUT = timedelta(minutes=3)  # for all hostnames of an order
REQUEST_TIMEOUT = 30  # seconds
MAX_NONCE_RETRIES = 5
_RETRY_AFTER_PATTERN = re.compile(r"retry after (\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d) UTC", re.IGNORECASE)


def generate_pem_private_key() -> bytes:
    """Generate a PEM private key for an account or a certificate."""
    return private_key_to_pem(ec.generate_private_key(ec.SECP256R1())).encode()


def acme_key_thumbprint(key: bytes) -> str:
    """Return the account key's thumbprint. The response to an HTTP-01 challenge is TOKEN.THUMBPRINT (RFC 8555, 8.3)."""
    return b64encode(_load_jwk(key).thumbprint()).decode()


def _load_jwk(key: bytes) -> JWKEC:
    jwk = JWKEC.load(key)
    assert isinstance(jwk, JWKEC)
    return jwk


class _NonceRetryingNetwork(client.ClientNetwork):
    """Retries badNonce errors several times. The library retries once, but a load-balanced CA may reject several nonces."""

    def post(self, *args: Any, **options: Any) -> requests.Response:
        for _ in range(MAX_NONCE_RETRIES):
            try:
                return super().post(*args, **options)
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
        return super().post(*args, **options)


@contextmanager
def _open_client(account: AcmeAccount) -> Iterator[client.ClientV2]:
    """Yield an ACME client, and convert errors raised in the block to AcmeError."""
    registration = messages.RegistrationResource(uri=account.url, body=messages.Registration()) if account.url else None
    net = _NonceRetryingNetwork(
        _load_jwk(account.key), registration, ES256, user_agent=f"shoal/{VERSION}", timeout=REQUEST_TIMEOUT
    )
    with TemporaryDirectory(prefix="shoal-acme-") as directory:
        if account.roots:
            roots = Path(directory) / "roots.pem"
            roots.write_text(account.roots)
            net.verify_ssl = str(roots)  # type: ignore[assignment]  # it goes to requests, which takes a file, too
        try:
            yield client.ClientV2(client.ClientV2.get_directory(account.directory, net), net)
        except errors.ValidationError as error:
            raise _convert_validation_error(error) from None
        except messages.Error as error:
            raise _convert_problem(error) from None
        except errors.TimeoutError:
            raise AcmeError("ACME validation timed out") from None
        except (errors.Error, requests.RequestException, ValueError) as error:
            raise AcmeError(f"ACME request failed: {describe_request_error(error)}") from None


def _convert_problem(error: messages.Error) -> AcmeError:
    detail = str(error.detail or error.description or error)
    names = [problem.identifier.value for problem in error.subproblems or () if problem.identifier]
    match = _RETRY_AFTER_PATTERN.search(detail)
    retry_after = datetime.fromisoformat(f"{match[1]}T{match[2]}+00:00") if match else None
    return AcmeError(f"the CA rejected the request: {detail}", names, retry_after)


def _convert_validation_error(error: errors.ValidationError) -> AcmeError:
    failures = {
        authorization.body.identifier.value: str(challenge.error.detail or challenge.error)
        for authorization in error.failed_authzrs
        for challenge in authorization.body.challenges
        if challenge.error is not None
    }
    return AcmeError(
        "; ".join(f"ACME challenge failed for {name}: {reason}" for name, reason in failures.items()), [*failures]
    )


def register_acme_account(account: AcmeAccount, email: str, binding: str, binding_key: str) -> str:
    """Register the account, or look it up by its key, and return its URL. `binding` is the key ID of an external account binding."""
    with _open_client(account) as acme:
        extra: dict[str, Any] = {}
        if binding:
            public = _load_jwk(account.key).public_key()
            extra["external_account_binding"] = messages.ExternalAccountBinding.from_data(
                public, binding, binding_key, acme.directory
            )
        registration = messages.NewRegistration.from_data(email=email or None, terms_of_service_agreed=True, **extra)
        try:
            return str(acme.new_account(registration).uri)
        except errors.ConflictError as conflict:
            return str(conflict.location)


def create_acme_order(account: AcmeAccount, names: Sequence[str], key: bytes, profile: str) -> str:
    """Place an order and return it as JSON. `key` is the certificate's private key."""
    private = serialization.load_pem_private_key(key, None)
    assert isinstance(private, ec.EllipticCurvePrivateKey)
    alt_names = x509.SubjectAlternativeName([x509.DNSName(name) for name in names])
    request = x509.CertificateSigningRequestBuilder(x509.Name([])).add_extension(alt_names, critical=False)
    csr = request.sign(private, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    with _open_client(account) as acme:
        return str(acme.new_order(csr, profile or None).json_dumps())


def complete_acme_order(account: AcmeAccount, order: str, publish: Callable[[Sequence[TxtRecord]], None] | None) -> str:
    """Complete the order's challenges and return the certificate chain.

    Use DNS-01 if `publish` is given to create the TXT records. Otherwise use HTTP-01, which every node answers automatically.
    """
    with _open_client(account) as acme:
        resource = messages.OrderResource.json_loads(order)
        pending = [
            authz
            for authz in map(acme.poll, resource.authorizations)
            if authz[0].body.status == messages.STATUS_PENDING
        ]
        selected = [(authz, _select_challenge(authz, dns=publish is not None)) for authz, _ in pending]
        if publish is not None and selected:
            publish([_dns01_record(authz, challenge, acme.net.key) for authz, challenge in selected])
        for _, challenge in selected:
            acme.answer_challenge(challenge, challenge.response(acme.net.key))
        deadline = datetime.now() + VALIDATION_TIMEOUT
        return str(acme.poll_and_finalize(resource, deadline).fullchain_pem)


def _select_challenge(authz: messages.AuthorizationResource, *, dns: bool) -> messages.ChallengeBody:
    kind = challenges.DNS01 if dns else challenges.HTTP01
    selected = next((challenge for challenge in authz.body.challenges if isinstance(challenge.chall, kind)), None)
    if selected is None:
        name = f"{'*.' if authz.body.wildcard else ''}{authz.body.identifier.value}"
        raise AcmeError(
            f"the CA offers no {'DNS-01' if dns else 'HTTP-01'} challenge for {name}: check the DNS provider "
            "setting (`shoal web update --dns`)",
            [name],
        )
    return selected


def _dns01_record(authz: messages.AuthorizationResource, challenge: messages.ChallengeBody, key: Any) -> TxtRecord:
    return challenge.chall.validation_domain_name(authz.body.identifier.value), challenge.chall.validation(key)


def validity_period(chain: str) -> tuple[datetime, datetime]:
    """Return the certificate's notBefore and notAfter times. Raises AcmeError."""
    try:
        leaf = load_certificate(chain)
    except InvalidArgument:
        raise AcmeError("the CA returned an invalid certificate") from None
    return leaf.not_valid_before_utc, leaf.not_valid_after_utc


def suggested_renewal_time(account: AcmeAccount, chain: str) -> datetime | None:
    """Return the renewal time that the CA suggests (ARI), or None if there is none."""
    with _open_client(account) as acme:
        at, _ = acme.renewal_time(chain.encode())
        return None if at is None else at if at.tzinfo else at.replace(tzinfo=UTC)
