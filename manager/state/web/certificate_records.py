"""Creates certificate records, from scratch or from some names of another."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from common.ids import random_object_id
from common.model import EPOCH, WebCertificate, WebCertificateSpec
from manager.state.vault import Vault


def new_certificate(names: list[str]) -> WebCertificate:
    return WebCertificate(id=random_object_id(), spec=WebCertificateSpec(name=names[0], names=names))


def split_certificate(
    certificate: WebCertificate, names: Collection[str], vault: Vault
) -> tuple[WebCertificate, WebCertificate]:
    """Return the certificate without `names`, and a new one for `names` with the same chain and key."""
    kept = [name for name in certificate.spec.names if name not in names]
    new = new_certificate([name for name in certificate.spec.names if name in names])
    key = certificate.sealed_key and vault.seal(new.id, vault.unseal(certificate.id, certificate.sealed_key))
    remainder = replace(
        certificate,
        spec=WebCertificateSpec(name=kept[0], names=kept),
        order=b"",
        dns_records=[record for record in certificate.dns_records if record.hostname not in names],
    )
    split = replace(
        certificate,
        id=new.id,
        version=new.version,
        spec=new.spec,
        sealed_key=key,
        order=b"",
        ordered_at=EPOCH,
        dns_records=[record for record in certificate.dns_records if record.hostname in names],
    )
    return remainder, split
