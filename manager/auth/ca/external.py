"""Requests certificates from an external CA that speaks the cfssl protocol, over TLS pinned to its root certificate.

Each request is one JSON POST. The response is untrusted, so its key, names and chain are all verified.
"""

from __future__ import annotations

from collections.abc import Sequence

import aiohttp
import msgspec

from common.aio.bounded_reads import read_bounded
from common.errors import ShoalError, Unavailable
from common.identity.tls import PeerIdentity, pinned_roots_tls_context
from common.model.node import ExternalCA
from common.net.error_messages import describe_request_error
from common.net.outbound import MAX_RESPONSE_BYTES, outbound_request
from common.protocol.users_api import USER_OU

REQUEST_TIMEOUT = 10.0  # seconds
CLIENT_PROFILE = "client"


class _SignResult(msgspec.Struct):
    certificate: str = ""


class _SignError(msgspec.Struct):
    code: int = 0
    message: str = ""


class _SignResponse(msgspec.Struct):
    success: bool = False
    result: _SignResult | None = None
    errors: list[_SignError] | None = None


async def sign_with_external_ca(
    cas: Sequence[ExternalCA], root: str, csr: str, node: PeerIdentity, names: Sequence[str] = ()
) -> str:
    """Return the PEM certificate from the first CA that signs the CSR. Raises Unavailable with the error of every CA."""
    reasons = []
    for ca in cas:
        try:
            chain = await _post_sign_request(ca, root, encode_sign_request(csr, node, names))
            _verify_issued_certificate(chain, root, csr, node, names)
            return chain
        except (aiohttp.ClientError, OSError, TimeoutError, msgspec.DecodeError) as error:
            reasons.append(f"{ca.url}: {describe_request_error(error)}")
        except ShoalError as error:
            reasons.append(f"{ca.url}: {error.message}")
    raise Unavailable(f"failed to get a certificate for node {node.node_id} from an external CA: {'; '.join(reasons)}")


def encode_sign_request(csr: str, node: PeerIdentity, names: Sequence[str] = ()) -> bytes:
    """Encode a cfssl sign request. User certificates use `CLIENT_PROFILE`, or the CA's default if it lacks that profile."""
    from manager.auth.ca.certificates import certificate_ou_for_role, node_certificate_dns_names

    subject = {"CN": node.node_id, "names": [{"O": node.cluster_id, "OU": certificate_ou_for_role(node.role)}]}
    body = {"certificate_request": csr, "subject": subject, "hosts": [*node_certificate_dns_names(node), *names]}
    return msgspec.json.encode(body | ({"profile": CLIENT_PROFILE} if node.role == USER_OU else {}))


async def _post_sign_request(ca: ExternalCA, root: str, data: bytes) -> str:
    tls, headers = pinned_roots_tls_context(ca.ca_cert or root), {"Content-Type": "application/json"}
    async with outbound_request(
        "POST", ca.url, timeout=REQUEST_TIMEOUT, tls=tls, data=data, headers=headers
    ) as response:
        body = msgspec.json.decode(
            await read_bounded(response.content, MAX_RESPONSE_BYTES, "the response"), type=_SignResponse
        )
    if not body.success or body.result is None:
        raise Unavailable("; ".join(error.message for error in body.errors or []) or f"status {response.status}")
    return body.result.certificate.strip() + "\n"


def _verify_issued_certificate(chain: str, root: str, csr: str, node: PeerIdentity, names: Sequence[str]) -> None:
    from manager.auth.ca.certificates import (
        allows_server_auth,
        certificate_identity,
        has_exact_alt_names,
        is_usable_leaf_certificate,
        matches_csr,
        node_certificate_dns_names,
        verify_certificate_chain,
    )

    if not matches_csr(chain, csr):
        raise Unavailable("issued certificate does not match the requested key")
    if certificate_identity(chain) != node:
        raise Unavailable(
            f"issued certificate is for {certificate_identity(chain)}, not {node}: the external CA must preserve the requested subject"
        )
    if not has_exact_alt_names(chain, expected := [*node_certificate_dns_names(node), *names]):
        raise Unavailable(
            f"issued certificate must have exactly the hostnames {', '.join(expected)}: the external CA must preserve the requested names"
        )
    if not is_usable_leaf_certificate(chain):
        raise Unavailable(
            "issued certificate is expired or is a CA certificate: the external CA must issue valid leaf certificates"
        )
    if node.role == USER_OU and allows_server_auth(chain):
        raise Unavailable(
            f"issued user certificate must not allow server authentication: add a profile {CLIENT_PROFILE!r} with "
            "only the usage 'client auth' to the external CA, or use --token"
        )
    verify_certificate_chain(chain, root)
