"""Keeps the promises that were offered to a primary across restarts of its daemon, in a file next to the deadline file."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import msgspec
import structlog

from common.errors import Unavailable
from common.fs.durable import write_file_atomically

OFFER_FILE = "offers"

log = structlog.get_logger()


class HeldOffer(msgspec.Struct, frozen=True):
    """Records that a node does not promote its replica of volume `name` before `expires_at`, in CLOCK_BOOTTIME seconds."""

    node_id: str
    name: str
    epoch: int
    expires_at: float


class StoredOffers(msgspec.Struct, frozen=True):
    boot: str
    offers: list[HeldOffer]


class OfferFile:
    """Stores offers for the boot with ID `boot`. Their times mean nothing after another one, so no write needs to be durable."""

    def __init__(self, directory: Path, boot: str) -> None:
        self._path = directory / OFFER_FILE
        self._boot = boot

    def load(self) -> Sequence[HeldOffer]:
        try:
            stored = msgspec.json.decode(self._path.read_bytes(), type=StoredOffers)
        except (OSError, msgspec.MsgspecError):
            return ()
        return stored.offers if stored.boot == self._boot else ()

    def save(self, offers: Sequence[HeldOffer]) -> None:
        """Replace the stored offers if possible. Without them, the next daemon fences its tasks early, never late."""
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_file_atomically(self._path, msgspec.json.encode(StoredOffers(self._boot, [*offers])), durable=False)
        except OSError as error:
            log.warning("failed to store offered promises, a restart of the daemon will end them", error=str(error))

    def delete(self) -> None:
        """Delete all offers, which works on a full disk. Raises Unavailable."""
        try:
            if self._path.exists():
                self._path.unlink()
        except OSError as error:
            raise Unavailable(f"failed to delete the offered promises in {self._path}: {error.strerror}") from None
