"""Third-party certificates are accepted on the same terms as in Docker and curl."""

import ssl
from pathlib import Path

from common.net import tls_trust
from tests.harness.certificates import self_signed_with_openssl


def test_private_ca_generated_by_openssl_is_trusted(tmp_path: Path) -> None:
    """The CA certificate lacks the extensions that strict verification requires."""
    ca, key = self_signed_with_openssl(tmp_path, "reg.test", "DNS:reg.test")
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(ca, key)
    perform_handshake(tls_trust.create_tls_client_context(ca), server, "reg.test")
    assert not tls_trust.system_tls_client_context().verify_flags & ssl.VERIFY_X509_STRICT


def perform_handshake(client: ssl.SSLContext, server: ssl.SSLContext, name: str) -> None:
    """Perform a TLS handshake in memory. Raises SSLCertVerificationError."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [client.wrap_bio(down, up, server_hostname=name), server.wrap_bio(up, down, server_side=True)]
    while ends:
        for end in [*ends]:
            try:
                end.do_handshake()
                ends.remove(end)
            except ssl.SSLWantReadError:
                continue
