"""Seeds a Raft log with the state of another log, after a migration or a restore.

Every manager independently writes the same snapshot and initial configuration. Incarnations are derived from the migration token, so
all members know them in advance. A member that later loses its disk gets a new incarnation as usual.
"""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from common.fs.durable import fsync_directory, write_file_atomically
from manager.store.raft.core import HardState, RaftMemberConfig, RaftReady, RaftSnapshot
from manager.store.raft.storage import RaftStorage

INITIAL_TERM = 1


def seed_raft_log(
    directory: Path,
    member: str,
    members: Mapping[str, str],
    token: str,
    index: int,
    state: bytes,
    keys: Sequence[bytes] = (),
) -> None:
    """Create the log of `member`, replacing any older one. `members` maps the initial voters to their addresses. Idempotent."""
    incarnations = {id: _derive_incarnation(token, id) for id in members}
    if _read_incarnation(directory) == incarnations[member]:
        return
    staging = directory.with_name(f"{directory.name}.{token}")
    shutil.rmtree(staging, ignore_errors=True)
    staging.mkdir(parents=True)
    write_file_atomically(staging / "birth", incarnations[member].encode())
    config = RaftMemberConfig(frozenset(members), addresses=dict(members), incarnations=incarnations)
    _write_initial_snapshot(staging, keys, RaftSnapshot(index, INITIAL_TERM, config, state))
    shutil.rmtree(directory, ignore_errors=True)
    staging.rename(directory)
    fsync_directory(directory.parent)


def staged_raft_log_path(directory: Path, key: bytes) -> Path:
    """Return the staging directory for a log encrypted with `key`. See `activate_staged_raft_log`."""
    return directory.with_name(f"{directory.name}.{hashlib.sha256(key).hexdigest()[:16]}")


def activate_staged_raft_log(directory: Path, keys: Sequence[bytes]) -> None:
    """Replace the log in `directory` with the one staged for these keys, if there is one."""
    staged = staged_raft_log_path(directory, keys[0]) if keys else None
    if staged is not None and staged.exists():
        shutil.rmtree(directory, ignore_errors=True)
        staged.rename(directory)
        fsync_directory(directory.parent)


def remove_staged_raft_logs(directory: Path) -> None:
    for path in directory.parent.glob(f"{directory.name}.*"):
        shutil.rmtree(path, ignore_errors=True)


def _write_initial_snapshot(directory: Path, keys: Sequence[bytes], snapshot: RaftSnapshot) -> None:
    storage = RaftStorage(directory, keys)
    try:
        storage.lock_directory()
        storage.load(RaftMemberConfig())
        hard_state = HardState(INITIAL_TERM, commit=snapshot.index)
        storage.save(RaftReady([], True, hard_state, snapshot, [], [], [], [], []))
    finally:
        storage.close()


def _derive_incarnation(token: str, member: str) -> str:
    return hashlib.sha256(f"{token} {member}".encode()).hexdigest()[:16]


def _read_incarnation(directory: Path) -> str:
    path = directory / "birth"
    return path.read_text() if path.exists() else ""
