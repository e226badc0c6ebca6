"""Fakes an external CA: an HTTPS server that implements cfssl's `sign` endpoint with a user-supplied root."""

import ipaddress
import ssl
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from tests.harness.root_certificates import CertificatePair
from tests.harness.serving import serving

_PEM = serialization.Encoding.PEM
_KINDS = {"O": NameOID.ORGANIZATION_NAME, "OU": NameOID.ORGANIZATIONAL_UNIT_NAME}


class FakeCfssl:
    """Signs certificate requests and records them in `requests`.

    `overrides` replaces request fields, `error_message` makes requests fail, and `certificate_suffix` is appended to the certificate.
    `profiles` maps profile names to extended key usages. `lifetime` and `issues_ca` set the lifetime and CA flag of issued
    certificates.
    """

    def __init__(self, root: CertificatePair) -> None:
        self._root = x509.load_pem_x509_certificate(root.certificate.encode())
        self._key: Any = serialization.load_pem_private_key(root.key.encode(), None)
        self.requests: list[dict[str, Any]] = []
        self.error_message = ""
        self.certificate_suffix = ""
        self.overrides: dict[str, Any] = {}
        self.url = ""
        self.profiles: dict[str, list[x509.ObjectIdentifier]] = {}
        self.lifetime = timedelta(days=7)
        self.issues_ca = False

    async def sign(self, request: web.Request) -> web.Response:
        body = {**await request.json(), **self.overrides}
        self.requests.append(body)
        if self.error_message:
            errors = [{"code": 5200, "message": self.error_message}]
            return web.json_response({"success": False, "result": None, "errors": errors, "messages": []}, status=400)
        csr = x509.load_pem_x509_csr(body["certificate_request"].encode())
        names = [(NameOID.COMMON_NAME, body["subject"]["CN"])]
        names += [(_KINDS[kind], text) for part in body["subject"]["names"] for kind, text in part.items()]
        subject = x509.Name([x509.NameAttribute(kind, text) for kind, text in names])
        hosts = [x509.DNSName(host) for host in body["hosts"]]
        certificate = self._issue(subject, csr.public_key(), hosts, self.profiles.get(body.get("profile", "")))
        result = {"certificate": certificate + self.certificate_suffix}
        return web.json_response({"success": True, "result": result, "errors": [], "messages": []})

    def _issue(
        self, subject: x509.Name, key: Any, hosts: list[Any], usages: list[x509.ObjectIdentifier] | None = None
    ) -> str:
        now = datetime.now(UTC)
        builder = x509.CertificateBuilder().subject_name(subject).issuer_name(self._root.subject).public_key(key)
        builder = builder.serial_number(x509.random_serial_number())
        builder = builder.not_valid_before(now - timedelta(minutes=5)).not_valid_after(now + self.lifetime)
        builder = builder.add_extension(x509.SubjectAlternativeName(hosts), critical=False)
        builder = builder.add_extension(x509.BasicConstraints(ca=self.issues_ca, path_length=None), critical=True)
        if usages:
            builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        return builder.sign(self._key, hashes.SHA256()).public_bytes(_PEM).decode()

    def server_context(self) -> ssl.SSLContext:
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "ca server")])
        certificate = self._issue(name, key.public_key(), [x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
        private = key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        with tempfile.NamedTemporaryFile("w") as file:
            file.write(private + certificate)
            file.flush()
            context.load_cert_chain(Path(file.name))
        return context


@asynccontextmanager
async def cfssl(root: CertificatePair) -> AsyncIterator[FakeCfssl]:
    server = FakeCfssl(root)
    app = web.Application()
    app.router.add_post("/api/v1/cfssl/sign", server.sign)
    async with serving(app, tls=server.server_context()) as address:
        server.url = f"https://{address}/api/v1/cfssl/sign"
        yield server
