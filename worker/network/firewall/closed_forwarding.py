"""Stores for which IP versions a node does not route for its uplinks. All functions block.

The choice is made once, because after a reboot it is chance whether Shoal or another program, such as libvirt, turns forwarding on.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import msgspec

from common.fs.durable import write_file_atomically

IP_VERSIONS = frozenset({4, 6})


class ClosedForwarding(msgspec.Struct, frozen=True):
    """Lists the `closed` IP versions, and those of them whose forwarding Shoal has ever turned on. Only the latter are filtered.

    `shoald setup --close-forwarding` puts all versions in both.
    """

    closed: frozenset[int] = frozenset()
    turned_on: frozenset[int] = frozenset()


def _record_file(root: Path) -> Path:
    return root / "closed-forwarding.json"


def read_closed_forwarding(root: Path) -> ClosedForwarding:
    """Return the record. Nothing is closed on a node that 0.8.0 or earlier has installed."""
    try:
        return msgspec.json.decode(_record_file(root).read_bytes(), type=ClosedForwarding)
    except (FileNotFoundError, msgspec.DecodeError):
        return ClosedForwarding()


def close_forwarding(root: Path, versions: Iterable[int] = IP_VERSIONS) -> None:
    """Raises OSError."""
    record = read_closed_forwarding(root)
    _save(root, ClosedForwarding(record.closed.union(versions), record.turned_on))


def record_turned_on(root: Path, versions: frozenset[int]) -> None:
    """Raises OSError."""
    record = read_closed_forwarding(root)
    if added := (versions & record.closed) - record.turned_on:
        _save(root, ClosedForwarding(record.closed, record.turned_on | added))


def _save(root: Path, record: ClosedForwarding) -> None:
    write_file_atomically(_record_file(root), msgspec.json.encode(record))
