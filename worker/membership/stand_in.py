"""The stand-in: a second certificate, by which a manager's node goes on as a worker while its keys are locked.

It lies in the state folder, which is memory: so it outlives the daemon, as the node's containers do, and goes with the machine's
power, as they do. Managers take it for a session and little else (manager/ca/guard.py).
"""

from __future__ import annotations

from pathlib import Path

import msgspec
from msgspec.structs import replace

from common.durable import write_file
from common.identity import Identity, Keys


class StandInCertificate(msgspec.Struct, frozen=True):
    """`beside` is the node's certificate for which it stands in: a new one needs another stand-in. `key` is its own. All PEM."""

    beside: str = ""
    certificate: str = ""
    key: str = ""


class StandInFile:
    def __init__(self, state: Path) -> None:
        self._path = state / "stand-in.json"

    def load(self) -> StandInCertificate:
        """An empty one where there is none."""
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=StandInCertificate)
        except (OSError, msgspec.DecodeError):
            return StandInCertificate()

    def save(self, made: StandInCertificate) -> None:
        write_file(self._path, msgspec.json.encode(made), durable=False)

    def remove(self) -> None:
        self._path.unlink(missing_ok=True)

    def effective_identity(self, identity: Identity) -> Identity:
        """What the node proves itself by: of a locked one its stand-in, where there is one."""
        if identity.keys is not None or not identity.certificate:
            return identity
        found = self.load()
        if found.beside != identity.certificate:
            return identity
        return replace(identity, certificate=found.certificate, keys=Keys(tls=found.key))
