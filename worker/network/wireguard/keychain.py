"""Stores this node's keyring in memory and in the state directory, so that it survives a daemon restart but never reaches the disk."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog

from common.fs.durable import write_file_atomically
from common.model import WireGuard
from worker.network.wireguard import keys
from worker.network.wireguard.keys import WireGuardKeyring

log = structlog.get_logger()


class WireGuardKeyringStore:
    """Owns this node's keyring. `node_id` returns the current node ID, and `on_change` is called after every change."""

    def __init__(self, file: Path, node_id: Callable[[], str], on_change: Callable[[], None]) -> None:
        self._file = file
        self._node_id = node_id
        self._on_change = on_change
        self._ring: WireGuardKeyring | None = None
        self._rotation_count = -1  # count passed to `rotate` before a keyring exists

    @property
    def ring(self) -> WireGuardKeyring:
        """Return the keyring, creating it on first use so that a standalone node never has to import `cryptography`."""
        return self._load() or self._save(
            WireGuardKeyring(
                node_id=self._node_id(),
                current=keys.make_key_pair(_random_key_bytes()),
                activated_at=_now(),
                rotation_count=self._rotation_count,
            )
        )

    def record_keys_sent(self, description: WireGuard | None) -> None:
        if ring := self._load():
            self._save(keys.mark_next_key_announced(ring, description, _now()))

    def rotate(self, count: int) -> None:
        """Start a rotation if `count`, the total number of rotations that users have requested, has changed."""
        if ring := self._load():
            self._save(keys.rotate_key_if_requested(ring, count, _random_key_bytes))
        else:
            self._rotation_count = count

    def advance_rotation(self, rank: int) -> None:
        if ring := self._load():
            self._save(keys.advance_key_rotation(ring, _now(), rank, _random_key_bytes))

    def seconds_until_due(self, rank: int) -> float:
        return max(0.0, keys.next_key_rotation_time(ring, rank) - _now()) if (ring := self._load()) else math.inf

    def _load(self) -> WireGuardKeyring | None:
        """Return the stored keyring if it belongs to the current node ID. Keys are not reused after leaving a cluster."""
        if self._ring is None:
            with suppress(OSError, msgspec.MsgspecError):
                self._ring = msgspec.json.decode(self._file.read_bytes(), type=WireGuardKeyring)
        return self._ring if self._ring and self._ring.node_id == self._node_id() else None

    def _save(self, ring: WireGuardKeyring) -> WireGuardKeyring:
        if ring != self._ring:
            self._ring, self._rotation_count = ring, -1
            try:
                self._file.parent.mkdir(parents=True, exist_ok=True)
                write_file_atomically(self._file, msgspec.json.encode(ring), durable=False)
            except OSError as error:
                log.error("failed to save WireGuard keys", error=str(error))
            self._on_change()
        return ring


def _random_key_bytes() -> bytes:
    return os.urandom(32)


def _now() -> float:
    """Return monotonic seconds that keep advancing during suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)
