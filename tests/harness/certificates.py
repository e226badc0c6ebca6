"""Provides a test CA that writes CA, server and client certificates as PEM files in one directory."""

import ipaddress
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

_KEY_USAGES = {"server": [ExtendedKeyUsageOID.SERVER_AUTH], "client": [ExtendedKeyUsageOID.CLIENT_AUTH]}
_KEY_USAGES["both"] = _KEY_USAGES["server"] + _KEY_USAGES["client"]


class CertificateAuthority:
    """Writes ca.pem on creation. `issue()` writes NAME.pem and NAME-key.pem next to it."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True)
        self.directory = folder
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = _name("test CA")
        builder = _builder(self._name, self._key.public_key()).issuer_name(self._name)
        ca = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        self.file = self._write("ca.pem", ca.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))

    def issue(
        self,
        name: str,
        *,
        use: str,
        address: str = "127.0.0.1",
        host: str = "",
        unit: str = "",
        days: tuple[int, int] = (1, 1),
    ) -> tuple[Path, Path]:
        """Issue a certificate and return the paths of the certificate and its key.

        `use` is server, client or both. A server certificate is for `host` if given, otherwise for `address`. `unit` is the
        subject's OU. `days` is the validity period, as days before and after now.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        builder = _builder(_name(name, unit), key.public_key(), days).issuer_name(self._name)
        builder = builder.add_extension(x509.ExtendedKeyUsage(_KEY_USAGES[use]), critical=False)
        if use != "client":
            names = x509.SubjectAlternativeName(
                [x509.DNSName(host) if host else x509.IPAddress(ipaddress.ip_address(address))]
            )
            builder = builder.add_extension(names, critical=False)
        signed = builder.sign(self._key, hashes.SHA256())
        pem = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        certificate = self._write(f"{name}.pem", signed.public_bytes(serialization.Encoding.PEM))
        return certificate, self._write(f"{name}-key.pem", pem)

    def _write(self, name: str, data: bytes) -> Path:
        path = self.directory / name
        path.write_bytes(data)
        return path


def _name(text: str, unit: str = "") -> x509.Name:
    units = [x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, unit)] if unit else []
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text), *units])


def _builder(
    subject: x509.Name, key: ec.EllipticCurvePublicKey, days: tuple[int, int] = (1, 1)
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=days[0]))
        .not_valid_after(now + timedelta(days=days[1]))
    )


def self_signed_with_openssl(directory: Path, name: str, alt_name: str) -> tuple[Path, Path]:
    """Create a self-signed certificate and key with openssl, as users do, without the extensions that strict verification requires.

    `alt_name` is a subjectAltName in openssl's syntax: DNS:name or IP:address.
    """
    certificate, key = directory / f"{name}.crt", directory / f"{name}.key"
    kind = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "9")
    names = ("-subj", f"/CN={name}", "-addext", f"subjectAltName={alt_name}")
    command = ["openssl", "req", "-x509", *kind, *names, "-keyout", key, "-out", certificate]
    subprocess.run(command, check=True, capture_output=True)
    return certificate, key
