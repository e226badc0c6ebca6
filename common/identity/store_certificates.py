"""Keeps the etcd certificates that `cluster create` or `cluster add` gave this node. Certificates in its settings take precedence."""

from __future__ import annotations

import shutil
from pathlib import Path

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.fs.durable import fsync_directory, write_file_atomically
from common.fs.textfiles import read_pem
from common.net.store_api import StoreCertificates
from common.settings import DaemonSettings

_DIRECTORY = Path("swarm") / "etcd"


def with_store_certificates(settings: DaemonSettings) -> DaemonSettings:
    """Return settings that name the certificate files in effect."""
    if settings.store_ca:
        return settings

    def find(name: str) -> str:
        path = settings.root / _DIRECTORY / name
        return str(path) if path.exists() else ""

    return replace(settings, store_ca=find("ca.pem"), store_cert=find("cert.pem"), store_key=find("key.pem"))


def load_store_certificates(settings: DaemonSettings) -> StoreCertificates:
    """Read the certificates in effect. Raises InvalidArgument."""
    settings = with_store_certificates(settings)
    paths = (settings.store_ca, settings.store_cert, settings.store_key)
    try:
        return StoreCertificates(*(path and read_pem(path) for path in paths))
    except OSError as error:
        raise InvalidArgument(f"failed to load the etcd certificates: {error}") from None


def save_store_certificates(root: Path, certificates: StoreCertificates) -> None:
    directory = root / _DIRECTORY
    directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    fsync_directory(directory.parent)
    for name, text in (("key.pem", certificates.key), ("cert.pem", certificates.cert), ("ca.pem", certificates.ca)):
        if text:
            write_file_atomically(directory / name, text.encode(), mode=0o600)
        else:
            (directory / name).unlink(missing_ok=True)


def remove_store_certificates(root: Path) -> None:
    shutil.rmtree(root / _DIRECTORY, ignore_errors=True)
