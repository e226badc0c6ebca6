"""Generates private keys and certificate signing requests for nodes and users. A key never leaves the machine that generated it."""

from __future__ import annotations


def generate_key_and_csr() -> tuple[str, str]:
    """Return a new private key and a CSR for it, both as PEM."""
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    key = ec.generate_private_key(ec.SECP256R1())
    plain = serialization.NoEncryption()
    text = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, plain).decode()
    return text, make_csr(text)


def make_csr(key: str) -> str:
    """Return a CSR for the private key. The subject is empty, because managers assign the name and role."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    private = serialization.load_pem_private_key(key.encode(), None)
    assert isinstance(private, ec.EllipticCurvePrivateKey)
    csr = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(private, hashes.SHA256())
    return csr.public_bytes(serialization.Encoding.PEM).decode()
