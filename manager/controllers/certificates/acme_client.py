"""ACME client built on the `acme` library. Requests block, so make them in a thread.

Orders are serialized as JSON between steps, so that another manager can resume them.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from typing import Any

import requests
from acme import challenges, client, errors, messages
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from josepy.b64 import b64encode
from josepy.json_util import field
from josepy.jwa import ES256
from josepy.jwk import JWKEC

from common.errors import InvalidArgument
from common.identity.x509_utils import load_certificate, private_key_to_pem
from common.model.web import DNS_01, HTTP_01
from common.net.error_messages import describe_request_error
from common.net.outbound_adapter import configure_requests_session
from common.net.retry_after import parse_retry_after
from common.version import USER_AGENT
from manager.controllers.certificates.account import (
    AcmeAccount,
    AcmeError,
    AcmeProcessingError,
    AcmeUnreachableError,
    DnsChallenge,
)

VALIDATION_TIMEOUT = timedelta(minutes=3)  # for all hostnames of an order
ISSUANCE_TIMEOUT = timedelta(minutes=3)  # for one attempt
DEFAULT_ORDER_LIFETIME = timedelta(days=1)  # if the CA names no expiry
REQUEST_TIMEOUT = 30  # seconds
MAX_NONCE_RETRIES = 5
_HOSTNAME_PATTERN = re.compile(r"(?:\*\.)?[\w-]+(?:\.[\w-]+)+")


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


class _ReplacingOrder(messages.NewOrder):
    """Adds the ID of the certificate that an order renews (RFC 9773, 5), which the library lacks."""

    replaces: str | None = field("replaces", omitempty=True)


@contextmanager
def _open_client(account: AcmeAccount) -> Iterator[client.ClientV2]:
    """Yield an ACME client, and convert errors raised in the block to AcmeError."""
    registration = messages.RegistrationResource(uri=account.url, body=messages.Registration()) if account.url else None
    net = _NonceRetryingNetwork(
        _load_jwk(account.key), registration, ES256, user_agent=USER_AGENT, timeout=REQUEST_TIMEOUT
    )
    configure_requests_session(net.session, account.roots)
    last_response: deque[requests.Response] = deque(maxlen=1)  # the library's errors omit the headers
    net.session.hooks["response"].append(lambda response, **_: last_response.append(response))
    with net.session:
        try:
            yield client.ClientV2(client.ClientV2.get_directory(account.directory, net), net)
        except errors.IssuanceError as error:
            raise _convert_problem(error.error) from None
        except messages.Error as error:
            problem = _convert_problem(error, _read_retry_time(last_response[0]))
            raise AcmeUnreachableError(problem.message) if error.code == "serverInternal" else problem from None
        except (errors.ClientError, requests.RequestException, ValueError) as error:
            raise AcmeUnreachableError(f"ACME request failed: {describe_request_error(error)}") from None
        except errors.Error as error:
            raise AcmeError(f"ACME request failed: {describe_request_error(error)}") from None


def _read_retry_time(response: requests.Response) -> datetime | None:
    now = datetime.now(UTC)
    seconds = parse_retry_after(response.headers.get("Retry-After", ""), now)
    return now + timedelta(seconds=seconds) if seconds else None


def _convert_problem(error: messages.Error, retry_after: datetime | None = None) -> AcmeError:
    detail = str(error.detail or error.description or error)
    names = [problem.identifier.value for problem in error.subproblems or () if problem.identifier]
    names = names or _HOSTNAME_PATTERN.findall(detail)  # Let's Encrypt reports a single hostname only in the text
    is_rejected = error.code in ("rejectedIdentifier", "caa")
    text = f"the CA rejected the request: {detail}"
    return AcmeError(text, names, retry_after, is_hostname_rejected=is_rejected, problem_type=error.code or "")


def _post(acme: client.ClientV2, url: str, body: messages.ResourceBody | None) -> requests.Response:
    return acme.net.post(url, body, new_nonce_url=acme.directory["newNonce"])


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


def is_acme_account_deactivated(account: AcmeAccount) -> bool:
    """Return whether the CA no longer accepts the account's key (RFC 8555, 7.3.6)."""
    with _open_client(account) as acme:
        try:
            response = _post(acme, account.url, messages.UpdateRegistration())
        except messages.Error as error:
            return error.code == "unauthorized"
        return response.json().get("status") in ("deactivated", "revoked")


def update_acme_contact(account: AcmeAccount, email: str) -> None:
    with _open_client(account) as acme:
        contact = (f"mailto:{email}",) if email else ()
        _post(acme, account.url, messages.UpdateRegistration(contact=contact))


def create_acme_order(
    account: AcmeAccount, names: Sequence[str], key: bytes, profile: str, replaced_chain: str = ""
) -> str:
    """Place an order and return it as JSON. `key` is the certificate's private key, and `replaced_chain` its predecessor."""
    private = serialization.load_pem_private_key(key, None)
    assert isinstance(private, ec.EllipticCurvePrivateKey)
    alt_names = x509.SubjectAlternativeName([x509.DNSName(name) for name in names])
    request = x509.CertificateSigningRequestBuilder(x509.Name([])).add_extension(alt_names, critical=False)
    csr = request.sign(private, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)

    with _open_client(account) as acme:
        response = _post_order(acme, names, profile, replaced_chain)
        body = messages.Order.from_json(response.json())
        body = body.update(expires=body.expires or datetime.now(UTC) + DEFAULT_ORDER_LIFETIME)
        authorizations = [_fetch_authorization(acme, url) for url in body.authorizations]
        order = messages.OrderResource(
            body=body, uri=response.headers.get("Location"), authorizations=authorizations, csr_pem=csr
        )
        return str(order.json_dumps())


def _post_order(acme: client.ClientV2, names: Sequence[str], profile: str, replaced_chain: str) -> requests.Response:
    """Send the order, and again without `replaces` if that fails. RFC 9773 defines an error type for only one of the reasons."""
    identifiers = [messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=name) for name in names]
    url = acme.directory["newOrder"]
    if "renewalInfo" in acme.directory.to_partial_json() and (replaces := _renewal_info_id(replaced_chain)):
        with suppress(errors.Error):
            return _post(acme, url, _ReplacingOrder(identifiers=identifiers, profile=profile, replaces=replaces))
    return _post(acme, url, messages.NewOrder(identifiers=identifiers, profile=profile))


def _renewal_info_id(chain: str) -> str:
    """Return the certificate's ID (RFC 9773, 4.1), or "" if it has none."""
    try:
        leaf = load_certificate(chain)
        key_id = leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
    except (InvalidArgument, x509.ExtensionNotFound):
        return ""
    serial = leaf.serial_number.to_bytes(leaf.serial_number.bit_length() // 8 + 1, signed=True)
    return f"{b64encode(key_id).decode()}.{b64encode(serial).decode()}" if key_id else ""


def _fetch_authorization(acme: client.ClientV2, url: str) -> messages.AuthorizationResource:
    return messages.AuthorizationResource(uri=url, body=messages.Authorization.from_json(_post(acme, url, None).json()))


def list_dns_challenges(account: AcmeAccount, order: str) -> list[DnsChallenge]:
    """Return the DNS-01 challenges that were pending when the order was placed. This sends no request."""
    key = _load_jwk(account.key)
    return [
        DnsChallenge(
            hostname=_authorized_name(authz),
            name=challenge.chall.validation_domain_name(authz.body.identifier.value),
            value=challenge.chall.validation(key),
            allows_http=_find_challenge(authz, challenges.HTTP01) is not None,
        )
        for authz in messages.OrderResource.json_loads(order).authorizations
        if authz.body.status == messages.STATUS_PENDING and (challenge := _find_challenge(authz, challenges.DNS01))
    ]


def complete_acme_order(account: AcmeAccount, order: str, dns: Mapping[str, str], http: Mapping[str, str]) -> str:
    """Complete the order's challenges and return the certificate chain.

    The hostnames in `dns` use DNS-01. The others use HTTP-01, which every node answers automatically. The values of `dns` and `http`
    are remarks for the message of a failure.
    """
    with _open_client(account) as acme:
        resource = messages.OrderResource.json_loads(order)
        selected = {
            name: _find_challenge(authz, challenges.DNS01 if name in dns else challenges.HTTP01)
            for authz in _poll_authorizations(acme, resource)
            if _is_unanswered(authz)
            for name in [_authorized_name(authz)]
        }
        if unsolvable := [name for name, challenge in selected.items() if challenge is None]:
            hint = "set a DNS provider with `shoal web update --dns`"
            reasons = (f"the CA offers no HTTP-01 challenge for {name}: {http.get(name, hint)}" for name in unsolvable)
            raise AcmeError("; ".join(reasons), unsolvable)
        for challenge in filter(None, selected.values()):
            acme.answer_challenge(challenge, challenge.response(acme.net.key))
        try:
            resource = acme.poll_authorizations(resource, datetime.now() + VALIDATION_TIMEOUT)
        except (errors.ValidationError, errors.TimeoutError):
            if error := _find_validation_error(_poll_authorizations(acme, resource), dns, http):
                raise error from None
        return _download_certificate(acme, resource)


def _download_certificate(acme: client.ClientV2, order: messages.OrderResource) -> str:
    """Finalize the order unless an earlier attempt has, and wait for its certificate chain."""
    current = messages.Order.from_json(_post(acme, order.uri, None).json())
    if current.status == messages.STATUS_READY:
        acme.begin_finalization(order)

    try:
        return str(acme.poll_finalization(order, datetime.now() + ISSUANCE_TIMEOUT).fullchain_pem)
    except errors.TimeoutError:
        expires = current.expires or order.body.expires  # an order that 0.8.0 has placed may have neither
        if expires is None or expires <= datetime.now(UTC):
            raise AcmeError("the order expired before the CA issued the certificate") from None
        raise AcmeProcessingError("the CA has accepted the order, but has not issued the certificate yet") from None


def _is_unanswered(authz: messages.AuthorizationResource) -> bool:
    """Return whether the authorization awaits a response. The previous leader may have sent one."""
    is_processing = any(challenge.status == messages.STATUS_PROCESSING for challenge in authz.body.challenges)
    return authz.body.status == messages.STATUS_PENDING and not is_processing


def _poll_authorizations(acme: client.ClientV2, order: messages.OrderResource) -> list[messages.AuthorizationResource]:
    return [authz for authz, _ in map(acme.poll, order.authorizations)]


def _authorized_name(authz: messages.AuthorizationResource) -> str:
    return f"{'*.' if authz.body.wildcard else ''}{authz.body.identifier.value}"


def _find_challenge(
    authz: messages.AuthorizationResource, kind: type[challenges.Challenge]
) -> messages.ChallengeBody | None:
    return next((challenge for challenge in authz.body.challenges if isinstance(challenge.chall, kind)), None)


def _find_validation_error(
    authorizations: Sequence[messages.AuthorizationResource], dns: Mapping[str, str], http: Mapping[str, str]
) -> AcmeError | None:
    failures = {}
    for authz in authorizations:
        if authz.body.status != messages.STATUS_VALID:
            name = _authorized_name(authz)
            problems = (
                str(each.error.detail or each.error) for each in authz.body.challenges if each.error is not None
            )
            failures[name] = f"ACME challenge failed for {name}: {next(problems, 'validation timed out')}"
            if name in http:
                failures[name] += f" (HTTP-01 was used because {http[name]})"
            elif dns.get(name):
                failures[name] += f" ({dns[name]})"
    if not failures:
        return None
    failed_challenge = DNS_01 if failures.keys() <= dns.keys() else HTTP_01
    return AcmeError("; ".join(failures.values()), [*failures], failed_challenge=failed_challenge)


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
