"""This node's keyring where it is kept: in memory and, for the next daemon of this boot, below the state folder, which no disk keeps."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog

from common.durable import write_file
from common.model import WireGuard
from worker.network.wireguard import keys
from worker.network.wireguard.keys import Keyring

log = structlog.get_logger()


class Keychain:
    """`node_id`: of this node in its cluster; `changed` is called after each change."""

    def __init__(self, file: Path, node_id: Callable[[], str], changed: Callable[[], None]) -> None:
        self._file = file
        self._node_id = node_id
        self._changed = changed
        self._ring: Keyring | None = None
        self._asked = -1  # what `rotate` has heard while there is no ring

    @property
    def ring(self) -> Keyring:
        """Made when it is first asked for: a node that is alone has none, and does without the library for keys."""
        return self._own() or self._keep(
            Keyring(node_id=self._node_id(), current=keys.key(_random()), since=_now(), asked=self._asked)
        )

    def told(self, description: WireGuard | None) -> None:
        """The managers were sent this."""
        if ring := self._own():
            self._keep(keys.told(ring, description, _now()))

    def rotate(self, asked: int) -> None:
        """How often users have asked for new keys by now."""
        if ring := self._own():
            self._keep(keys.rotate(ring, asked, _random))
        else:
            self._asked = asked

    def step(self, rank: int) -> None:
        """Do what is due."""
        if ring := self._own():
            self._keep(keys.step(ring, _now(), rank, _random))

    def wait(self, rank: int) -> float:
        """Seconds until something is due."""
        return max(0.0, keys.due(ring, rank) - _now()) if (ring := self._own()) else math.inf

    def _own(self) -> Keyring | None:
        """Who leaves a cluster takes no key along."""
        if self._ring is None:
            with suppress(OSError, msgspec.MsgspecError):
                self._ring = msgspec.json.decode(self._file.read_bytes(), type=Keyring)
        return self._ring if self._ring and self._ring.node_id == self._node_id() else None

    def _keep(self, ring: Keyring) -> Keyring:
        if ring != self._ring:
            self._ring, self._asked = ring, -1
            try:
                self._file.parent.mkdir(parents=True, exist_ok=True)
                write_file(self._file, msgspec.json.encode(ring), durable=False)
            except OSError as error:
                log.error("this node's WireGuard key is not kept for its next daemon", error=str(error))
            self._changed()
        return ring


def _random() -> bytes:
    return os.urandom(32)


def _now() -> float:
    """Seconds that go on through suspension and do not jump."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)
