"""Keys of nodes and users, and what asks for a certificate by one. They never leave the machine that made them."""

from __future__ import annotations


def generate_key_and_csr() -> tuple[str, str]:
    """A new private key and a CSR by it, both PEM."""
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    key = ec.generate_private_key(ec.SECP256R1())
    plain = serialization.NoEncryption()
    text = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, plain).decode()
    return text, make_csr(text)


def make_csr(key: str) -> str:
    """A CSR by the private key. Its subject is empty: what a node is called and may do is the managers' to say."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    private = serialization.load_pem_private_key(key.encode(), None)
    assert isinstance(private, ec.EllipticCurvePrivateKey)
    csr = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(private, hashes.SHA256())
    return csr.public_bytes(serialization.Encoding.PEM).decode()
