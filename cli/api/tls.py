"""Starts TLS on a connection to the daemon, and explains why a handshake failed."""

from __future__ import annotations

import socket
import ssl

from cli.api.address import Endpoint, TlsConfig
from cli.api.connection import suggest_after_rotation
from cli.api.errors import ConnectError
from common.net import tls_trust


def wrap_tls(sock: socket.socket, endpoint: Endpoint, tls: TlsConfig) -> socket.socket:
    try:
        return tls_context(tls).wrap_socket(sock, server_hostname=endpoint.host)
    except (ssl.SSLError, OSError) as error:
        sock.close()
        fix = _suggest_domain_fix(tls, error) if endpoint.is_domain else _suggest_tls_fix(tls, error)
        raise ConnectError(f"TLS connection to {endpoint.host} failed: {error}. {fix}") from None


def _suggest_domain_fix(tls: TlsConfig, error: OSError) -> str:
    if tls.ca and isinstance(error, ssl.SSLCertVerificationError):
        return f"Only {tls.ca} is trusted: for a public certificate, omit --tlscacert, SHOAL_CERT_PATH and the context's ca"
    return (
        "Check the domain, its certificate and the managers' quorum with `shoal cluster dashboard status` on a manager"
    )


def _suggest_tls_fix(tls: TlsConfig, error: OSError) -> str:
    if tls.ca and getattr(error, "reason", "") == "NO_CERTIFICATE_OR_CRL_FOUND":
        return (
            f"{tls.ca} is empty or has lost its line breaks: save the output of `shoal swarm ca` unchanged, "
            'and quote a variable that holds it, as in echo "$SHOAL_CA"'
        )
    if not tls.ca and isinstance(error, ssl.SSLCertVerificationError):
        return (
            "No CA certificate was found: save the output of `shoal swarm ca` as ca.pem in the directory "
            "SHOAL_CERT_PATH, or pass it with --tlscacert"
        )
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"Check --tlscacert, --tlscert and --tlskey. {suggest_after_rotation(tls)}"
    return "Check --tlscacert, --tlscert and --tlskey"


def tls_context(tls: TlsConfig) -> ssl.SSLContext:
    """Create the client's TLS context. Raises OSError or ssl.SSLError."""
    context = tls_trust.create_tls_client_context(tls.ca)
    if not tls.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if tls.cert:
        context.load_cert_chain(tls.cert, tls.key or None)
    return context
