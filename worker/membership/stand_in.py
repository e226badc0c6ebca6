"""Stores the stand-in, a second certificate with which a locked manager node keeps operating as a worker.

It is kept in the state directory, which is in memory. Like the node's containers, it survives a daemon restart but not a reboot.
Managers accept it for a session and little else (manager/auth/ca/authorizer.py).
"""

from __future__ import annotations

from pathlib import Path

import msgspec
from msgspec.structs import replace

from common.fs.durable import write_file_atomically
from common.identity import NodeIdentity, NodeSecretKeys


class StandInCertificate(msgspec.Struct, frozen=True):
    """Holds a stand-in certificate and its key, in PEM. It is used only while the node's certificate is `node_certificate`."""

    node_certificate: str = msgspec.field(name="beside", default="")
    certificate: str = ""
    key: str = ""


class StandInCertificateFile:
    def __init__(self, state: Path) -> None:
        self._path = state / "stand-in.json"

    def load(self) -> StandInCertificate:
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=StandInCertificate)
        except (OSError, msgspec.DecodeError):
            return StandInCertificate()

    def save(self, stand_in: StandInCertificate) -> None:
        write_file_atomically(self._path, msgspec.json.encode(stand_in), durable=False)

    def remove(self) -> None:
        self._path.unlink(missing_ok=True)

    def effective_identity(self, identity: NodeIdentity) -> NodeIdentity:
        """Return the identity to present in TLS. A locked node presents its stand-in, if it has one."""
        if identity.keys is not None or not identity.certificate:
            return identity
        stand_in = self.load()
        if stand_in.node_certificate != identity.certificate:
            return identity
        return replace(identity, certificate=stand_in.certificate, keys=NodeSecretKeys(tls=stand_in.key))
