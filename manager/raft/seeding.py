"""A Raft log that begins with the state of another log: each manager that has that state makes its own member of the group.

They all write the same: one snapshot, and a first configuration that names them all. Incarnations follow from the move, so each
knows the others' before it met them; a disk that is lost later gets another one, as ever.
"""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from common.durable import sync_directory, write_file
from manager.raft.core import Config, HardState, Ready, Snapshot
from manager.raft.storage import Storage

INITIAL_TERM = 1


def seed_raft_log(
    folder: Path,
    member: str,
    members: Mapping[str, str],
    token: str,
    index: int,
    state: bytes,
    keys: Sequence[bytes] = (),
) -> None:
    """Make the log of `member` in `folder`, where another one would be of a former time. `members`: the first voters and
    where they listen. Does nothing where this was done before."""
    incarnations = {id: _derive_incarnation(token, id) for id in members}
    if _read_incarnation(folder) == incarnations[member]:
        return
    fresh = folder.with_name(f"{folder.name}.{token}")
    shutil.rmtree(fresh, ignore_errors=True)
    fresh.mkdir(parents=True)
    write_file(fresh / "birth", incarnations[member].encode())
    config = Config(frozenset(members), addresses=dict(members), incarnations=incarnations)
    _write_initial_snapshot(fresh, keys, Snapshot(index, INITIAL_TERM, config, state))
    shutil.rmtree(folder, ignore_errors=True)
    fresh.rename(folder)
    sync_directory(folder.parent)


def staged_log_path(folder: Path, key: bytes) -> Path:
    """Where a log waits that is sealed with `key`, until the member that has this key takes it on (`adopt`)."""
    return folder.with_name(f"{folder.name}.{hashlib.sha256(key).hexdigest()[:16]}")


def activate_staged_log(folder: Path, keys: Sequence[bytes]) -> None:
    """Take on the log that waits for these keys, in place of what is in `folder`; nothing where none waits."""
    waiting = staged_log_path(folder, keys[0]) if keys else None
    if waiting is not None and waiting.exists():
        shutil.rmtree(folder, ignore_errors=True)
        waiting.rename(folder)
        sync_directory(folder.parent)


def remove_staged_logs(folder: Path) -> None:
    """Logs that were made ready for a life that never began."""
    for path in folder.parent.glob(f"{folder.name}.*"):
        shutil.rmtree(path, ignore_errors=True)


def _write_initial_snapshot(folder: Path, keys: Sequence[bytes], snapshot: Snapshot) -> None:
    storage = Storage(folder, keys)
    try:
        storage.open()
        storage.load(Config())
        hard_state = HardState(INITIAL_TERM, commit=snapshot.index)
        storage.save(Ready([], True, hard_state, snapshot, [], [], [], [], []))
    finally:
        storage.close()


def _derive_incarnation(token: str, member: str) -> str:
    return hashlib.sha256(f"{token} {member}".encode()).hexdigest()[:16]


def _read_incarnation(folder: Path) -> str:
    path = folder / "birth"
    return path.read_text() if path.exists() else ""
