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
from common.version import VERSION
from manager.controllers.certificates.account import AcmeAccount, AcmeError, TxtRecord

VALIDATION_TIMEOUT = timedelta(minutes=3)  # for all hostnames of an order
REQUEST_TIMEOUT = 30  # seconds
MAX_NONCE_RETRIES = 5
_RETRY_AFTER_PATTERN = re.compile(r"retry after (\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d) UTC", re.IGNORECASE)


def generate_key() -> bytes:
    """Generate a PEM private key for an account or a certificate."""
    return private_key_to_pem(ec.generate_private_key(ec.SECP256R1())).encode()


def thumbprint(key: bytes) -> str:
    """Return the account key's thumbprint. The response to an HTTP-01 challenge is TOKEN.THUMBPRINT (RFC 8555, 8.3)."""
    return b64encode(_load_jwk(key).thumbprint()).decode()


def _load_jwk(key: bytes) -> JWKEC:
    found = JWKEC.load(key)
    assert isinstance(found, JWKEC)
    return found


class _NonceRetryingNetwork(client.ClientNetwork):
    """Retries badNonce errors more than the library's single time, because a load-balanced CA may reject several nonces in a row."""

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
    known = messages.RegistrationResource(uri=account.url, body=messages.Registration()) if account.url else None
    net = _NonceRetryingNetwork(
        _load_jwk(account.key), known, ES256, user_agent=f"shoal/{VERSION}", timeout=REQUEST_TIMEOUT
    )
    with TemporaryDirectory(prefix="shoal-acme-") as folder:
        if account.roots:
            roots = Path(folder) / "roots.pem"
            roots.write_text(account.roots)
            net.verify_ssl = str(roots)  # type: ignore[assignment]  # it goes to requests, which takes a file, too
        try:
            yield client.ClientV2(client.ClientV2.get_directory(account.directory, net), net)
        except errors.ValidationError as error:
            raise _convert_validation_error(error) from None
        except messages.Error as error:
            raise _convert_problem(error) from None
        except errors.TimeoutError:
            raise AcmeError("the authority did not look at all names in time") from None
        except (errors.Error, requests.RequestException, ValueError) as error:
            raise AcmeError(f"the authority does not answer as it should: {error or type(error).__name__}") from None


def _convert_problem(error: messages.Error) -> AcmeError:
    said = str(error.detail or error.description or error)
    names = [one.identifier.value for one in error.subproblems or () if one.identifier]
    match = _RETRY_AFTER_PATTERN.search(said)
    until = datetime.fromisoformat(f"{match[1]}T{match[2]}+00:00") if match else None
    return AcmeError(f"the authority refuses: {said}", names, until)


def _convert_validation_error(error: errors.ValidationError) -> AcmeError:
    said = {
        authorization.body.identifier.value: str(challenge.error.detail or challenge.error)
        for authorization in error.failed_authzrs
        for challenge in authorization.body.challenges
        if challenge.error is not None
    }
    return AcmeError("; ".join(f"{name} could not be proved: {why}" for name, why in said.items()), [*said])


def register_account(account: AcmeAccount, email: str, binding: str, binding_key: str) -> str:
    """Register the account, or look it up by its key, and return its URL. `binding` is the key ID of an external account binding."""
    with _open_client(account) as acme:
        bound: dict[str, Any] = {}
        if binding:
            public = _load_jwk(account.key).public_key()
            bound["external_account_binding"] = messages.ExternalAccountBinding.from_data(
                public, binding, binding_key, acme.directory
            )
        wish = messages.NewRegistration.from_data(email=email or None, terms_of_service_agreed=True, **bound)
        try:
            return str(acme.new_account(wish).uri)
        except errors.ConflictError as known:
            return str(known.location)


def create_order(account: AcmeAccount, names: Sequence[str], key: bytes, profile: str) -> str:
    """Place an order and return it as JSON. `key` is the certificate's private key."""
    private = serialization.load_pem_private_key(key, None)
    assert isinstance(private, ec.EllipticCurvePrivateKey)
    alternatives = x509.SubjectAlternativeName([x509.DNSName(name) for name in names])
    request = x509.CertificateSigningRequestBuilder(x509.Name([])).add_extension(alternatives, critical=False)
    asked = request.sign(private, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    with _open_client(account) as acme:
        return str(acme.new_order(asked, profile or None).json_dumps())


def complete_order(account: AcmeAccount, order: str, publish: Callable[[Sequence[TxtRecord]], None] | None) -> str:
    """Complete the order's challenges and return the certificate chain.

    Use DNS-01 if `publish` is given to create the TXT records. Otherwise use HTTP-01, which every node answers automatically.
    """
    with _open_client(account) as acme:
        given = messages.OrderResource.json_loads(order)
        open_ones = [
            one for one in map(acme.poll, given.authorizations) if one[0].body.status == messages.STATUS_PENDING
        ]
        asked = [(one, _select_challenge(one, dns=publish is not None)) for one, _ in open_ones]
        if publish is not None and asked:
            publish([_dns01_record(one, challenge, acme.net.key) for one, challenge in asked])
        for _, challenge in asked:
            acme.answer_challenge(challenge, challenge.response(acme.net.key))
        deadline = datetime.now() + VALIDATION_TIMEOUT
        return str(acme.poll_and_finalize(given, deadline).fullchain_pem)


def _select_challenge(one: messages.AuthorizationResource, *, dns: bool) -> messages.ChallengeBody:
    kind = challenges.DNS01 if dns else challenges.HTTP01
    found = next((challenge for challenge in one.body.challenges if isinstance(challenge.chall, kind)), None)
    if found is None:
        name = f"{'*.' if one.body.wildcard else ''}{one.body.identifier.value}"
        raise AcmeError(f"{name} can be proved by DNS alone: `shoal web update --dns` says how", [name])
    return found


def _dns01_record(one: messages.AuthorizationResource, challenge: messages.ChallengeBody, key: Any) -> TxtRecord:
    return challenge.chall.validation_domain_name(one.body.identifier.value), challenge.chall.validation(key)


def validity_period(chain: str) -> tuple[datetime, datetime]:
    """Return the certificate's notBefore and notAfter times. Raises AcmeError."""
    try:
        found = load_certificate(chain)
    except InvalidArgument:
        raise AcmeError("the authority does not answer as it should: what it gave is no certificate") from None
    return found.not_valid_before_utc, found.not_valid_after_utc


def suggested_renewal_time(account: AcmeAccount, chain: str) -> datetime | None:
    """Return the renewal time that the CA suggests (ARI), or None if there is none."""
    with _open_client(account) as acme:
        at, _ = acme.renewal_time(chain.encode())
        return None if at is None else at if at.tzinfo else at.replace(tzinfo=UTC)
