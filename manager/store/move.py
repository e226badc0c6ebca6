"""Defines the entry that migrates the cluster state to another log.

That entry is the last one to take effect in the old log. Every replica that applies it has the same state, which becomes the new
log's first snapshot. manager/recovery/migration/ switches the manager over.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from common.errors import Unavailable


class StoreMigration(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a migration. `store` and `prefix` match the settings of the same names, and `token` identifies the migration.

    `number` exceeds every earlier revision and migration number. For Raft, `members` maps the initial voters to their addresses.
    """

    store: str
    prefix: str = ""
    token: str
    number: int
    members: dict[str, str] = {}


class StoreLogRetired(Unavailable):
    """Raised when a change is rejected because the cluster state has migrated to another log."""

    def __init__(self, move: StoreMigration) -> None:
        super().__init__(f"cluster state is migrating to {move.store}: try again shortly")
        self.move = move


class StoreMoved(Exception):
    """Signals that this log ended at entry `index`, and that the state has moved to the store that `move` describes.

    `encode` produces the new log's first snapshot and may run in another thread.
    """

    def __init__(self, move: StoreMigration, index: int, encode: Callable[[], bytes]) -> None:
        super().__init__(f"cluster state has migrated to {move.store}")
        self.move = move
        self.index = index
        self.encode = encode
