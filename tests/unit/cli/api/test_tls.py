"""Tests the client over TCP with mutual TLS, including attached streams."""

import datetime
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from cli.api.address import TlsConfig
from cli.api.client import DaemonClient
from cli.api.errors import ConnectError
from cli.endpoint import ConnectionOptions, parse_daemon_address, resolve_daemon_endpoint
from cli.terminal.pump import AttachStreamPump
from tests.unit.cli.fake import frame, json_response


def make_certificate(directory: Path) -> TlsConfig:
    """Create one self-signed certificate that serves as CA, server and client certificate."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "localhost")])
    now = datetime.datetime.now(datetime.UTC)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(now - datetime.timedelta(days=1))
        .not_valid_after(now + datetime.timedelta(days=1))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (directory / "cert.pem").write_bytes(certificate.public_bytes(pem))
    (directory / "key.pem").write_bytes(private)
    return TlsConfig(str(directory / "cert.pem"), str(directory / "cert.pem"), str(directory / "key.pem"))


@contextmanager
def tls_server(tls: TlsConfig, reply: bytes, *, waits_for_input: bool = False) -> Iterator[str]:
    """Accept one connection, and send `reply` if the client certificate is valid."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tls.cert, tls.key)
    context.load_verify_locations(tls.ca)
    context.verify_mode = ssl.CERT_REQUIRED
    listener = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        plain, _ = listener.accept()
        try:
            with context.wrap_socket(plain, server_side=True) as connection:
                connection.recv(65536)
                connection.sendall(reply)
                if waits_for_input:
                    connection.recv(1)
        except OSError:
            plain.close()

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield f"tcp://localhost:{listener.getsockname()[1]}"
    finally:
        thread.join(5)
        listener.close()


def test_request_succeeds_with_mutual_tls(tmp_path: Path) -> None:
    tls = make_certificate(tmp_path)
    with tls_server(tls, json_response({"Version": "1"})) as url:
        assert DaemonClient(parse_daemon_address(url, tls)).get("/version") == {"Version": "1"}


def test_attached_streams_work_over_tls(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    tls = make_certificate(tmp_path)
    frames = b"".join(frame(1, b"x" * 9000) for _ in range(20))
    with tls_server(tls, b"HTTP/1.1 101 UPGRADED\r\n\r\n" + frames) as url:
        AttachStreamPump(DaemonClient(parse_daemon_address(url, tls)).hijack("/attach"), multiplexed=True).run()
    assert len(capfd.readouterr().out) == 180_000


def test_untrusted_server_and_plaintext_client_both_fail(tmp_path: Path) -> None:
    (tmp_path / "other").mkdir()
    tls, other = make_certificate(tmp_path), make_certificate(tmp_path / "other")
    with tls_server(tls, b"") as url, pytest.raises(ConnectError, match="TLS connection to localhost failed"):
        DaemonClient(parse_daemon_address(url, TlsConfig(other.ca, tls.cert, tls.key))).get("/version")
    with (
        tls_server(tls, b"") as url,
        pytest.raises(ConnectError, match=r"invalid HTTP response|lost connection|closed"),
    ):
        DaemonClient(parse_daemon_address(url)).get("/version")


def test_missing_certificate_file_is_reported(tmp_path: Path) -> None:
    tls = make_certificate(tmp_path)
    with tls_server(tls, b"") as url, pytest.raises(ConnectError, match="Check --tlscacert"):
        DaemonClient(parse_daemon_address(url, TlsConfig(tls.ca, "/nonexistent", tls.key))).get("/version")


def test_output_in_the_tls_record_of_the_head_is_relayed_without_further_traffic(tmp_path: Path) -> None:
    tls = make_certificate(tmp_path)
    screen, keyboard = socket.socketpair()  # types what it is shown, for which the server waits
    with screen, keyboard, tls_server(tls, b"HTTP/1.1 101 UPGRADED\r\n\r\n$", waits_for_input=True) as url:
        connection = DaemonClient(parse_daemon_address(url, tls)).hijack("/attach")
        typed: list[bytes] = []
        AttachStreamPump(connection, stdin=keyboard, stdout=screen, on_input=typed.append, multiplexed=False).run()
    assert typed == [b"$"]


@pytest.mark.parametrize(
    ("token", "has_ca", "hint"),
    [
        ("secret", False, "No CA certificate was found"),
        ("secret", True, "has lost its line breaks"),
        ("", True, "SHOAL_TOKEN is empty"),
    ],
)
def test_mistake_in_a_ci_job_is_named(tmp_path: Path, token: str, has_ca: bool, hint: str) -> None:
    tls = make_certificate(tmp_path)
    if has_ca:
        (tmp_path / "ca.pem").write_text(Path(tls.ca).read_text().replace("\n", " "))
    with tls_server(tls, b"") as url:
        env = {"SHOAL_HOST": url, "SHOAL_TOKEN": token, "SHOAL_CERT_PATH": str(tmp_path)}
        with pytest.raises(ConnectError, match=hint):
            DaemonClient(resolve_daemon_endpoint(ConnectionOptions(), env)).get("/version")
