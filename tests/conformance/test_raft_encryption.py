"""Tests encryption of the Raft log at rest: confidentiality, crash recovery and key rotation."""

import os
import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from common.errors import ShoalError
from manager.store.raft.core import RaftMemberConfig, RaftSnapshot
from manager.store.raft.encryption import RaftLogKeyring, key_id
from manager.store.raft.log import RaftLog
from manager.store.raft.node import RaftOptions
from manager.store.raft.snapshots import RaftSnapshotFiles
from tests.harness.logs import Recorder
from tests.harness.wait import eventually

OLD, NEW, OTHER = b"o" * 32, b"n" * 32, b"x" * 32
SECRET = b"nobody may read this"


def make_log(directory: Path, *keys: bytes, every: int = 1000) -> RaftLog:
    return RaftLog(directory, "one", options=RaftOptions(tick=0.01, snapshot_every=every, keep=3), keys=keys)


async def run_and_propose(log: RaftLog, *entries: bytes) -> Recorder:
    machine = Recorder()
    async with log.run(machine):
        for entry in entries:
            await log.propose(entry)
    return machine


def read_all_files(directory: Path) -> bytes:
    """Return the concatenated contents of all files, skipping any that are deleted during the scan."""
    contents = b""
    for path in sorted(directory.rglob("*.*")):
        with suppress(FileNotFoundError):
            contents += path.read_bytes()
    return contents


def last_segment(directory: Path) -> Path:
    return sorted((directory / "wal").glob("*.wal"))[-1]


@pytest.mark.parametrize("every", [5, 1000])
async def test_no_plaintext_is_written_to_disk(tmp_path: Path, every: int) -> None:
    await run_and_propose(make_log(tmp_path, NEW, every=every), *[SECRET] * 12)
    assert SECRET not in read_all_files(tmp_path)
    assert (await run_and_propose(make_log(tmp_path, NEW))).data == [SECRET] * 12


async def test_identical_entries_have_different_ciphertext(tmp_path: Path) -> None:
    """Ciphertext repeats neither within a segment nor between two identically written logs."""
    for directory in ("a", "b"):
        await run_and_propose(make_log(tmp_path / directory, NEW), *[bytes(64)] * 3)
    for path in (last_segment(tmp_path / "a"), last_segment(tmp_path / "b")):
        blocks = [path.read_bytes()[offset : offset + 16] for offset in range(path.stat().st_size - 16)]
        assert len(set(blocks)) == len(blocks)
    assert last_segment(tmp_path / "a").read_bytes() != last_segment(tmp_path / "b").read_bytes()


@pytest.mark.parametrize("keys", [(OTHER,), ()])
async def test_wrong_key_gives_clear_error(tmp_path: Path, keys: tuple[bytes, ...]) -> None:
    await run_and_propose(make_log(tmp_path, NEW), b"a")
    with pytest.raises(ShoalError, match=r"is encrypted with a key that this manager does not have: restore the key"):
        await run_and_propose(make_log(tmp_path, *keys))


async def test_torn_tail_is_truncated_at_any_offset(tmp_path: Path) -> None:
    intact = tmp_path / "whole"
    await run_and_propose(make_log(intact, NEW), b"a", b"b")
    before = last_segment(intact).stat().st_size
    await run_and_propose(make_log(intact, NEW), b"the last one")
    for cut in range(before, last_segment(intact).stat().st_size, 7):
        torn = tmp_path / f"torn{cut}"
        shutil.copytree(intact, torn)
        os.truncate(last_segment(torn), cut)
        machine = await run_and_propose(make_log(torn, NEW), b"next")
        assert machine.data in ([b"a", b"b", b"next"], [b"a", b"b", b"the last one", b"next"])
        assert (await run_and_propose(make_log(torn, NEW))).applied == machine.applied


@pytest.mark.parametrize("size", [0, 3, 31])
async def test_log_recovers_from_torn_first_segment_header(tmp_path: Path, size: int) -> None:
    async with make_log(tmp_path, NEW).run(Recorder()):
        pass
    os.truncate(last_segment(tmp_path), size)
    machine = await run_and_propose(make_log(tmp_path, NEW), SECRET)
    assert (await run_and_propose(make_log(tmp_path, NEW))).data == machine.data == [SECRET]
    assert SECRET not in read_all_files(tmp_path)


async def test_reordered_records_are_detected(tmp_path: Path) -> None:
    await run_and_propose(make_log(tmp_path, NEW), b"1", b"2", b"3")
    path = last_segment(tmp_path)
    records = path.read_bytes().split(b"SHW1")
    records[-1], records[-2] = records[-2], records[-1]
    path.write_bytes(b"SHW1".join(records))
    with pytest.raises(ShoalError, match=r"is corrupt at byte \d+"):
        await run_and_propose(make_log(tmp_path, NEW))


async def test_plaintext_log_is_encrypted_when_key_is_added(tmp_path: Path) -> None:
    await run_and_propose(make_log(tmp_path), SECRET, SECRET)
    assert SECRET in read_all_files(tmp_path)
    async with make_log(tmp_path, NEW).run(Recorder()):
        await eventually(lambda: SECRET not in read_all_files(tmp_path))
    assert (await run_and_propose(make_log(tmp_path, NEW))).data == [SECRET, SECRET]


async def test_key_rotation_reencrypts_everything(tmp_path: Path) -> None:
    await run_and_propose(make_log(tmp_path, OLD, every=5), *[b"old"] * 12)
    with pytest.raises(ShoalError, match="encrypted with a key"):
        await run_and_propose(make_log(tmp_path, NEW))
    async with make_log(tmp_path, NEW, OLD).run(Recorder()):
        await eventually(lambda: key_id(OLD) not in read_all_files(tmp_path))
    assert (await run_and_propose(make_log(tmp_path, NEW), b"newer")).data == [b"old"] * 12 + [b"newer"]


# -- snapshot files


def test_snapshot_round_trips_in_chunks(tmp_path: Path) -> None:
    for keys in ([], [NEW]):
        for size in (0, 1, 1 << 20, (5 << 20) + 17):
            files = RaftSnapshotFiles(tmp_path / f"{len(keys)}.{size}", RaftLogKeyring(keys))
            files.prepare_directory()
            snapshot = RaftSnapshot(7, 3, data=os.urandom(size))
            files.save(snapshot)
            assert files.load() == snapshot
            assert len(list(files.open()[1])) == -(-size // (1 << 20))


def test_snapshots_encrypted_with_old_key_are_deleted(tmp_path: Path) -> None:
    for keys, first, remaining in (([OLD], 1, [1, 2, 3]), ([NEW, OLD], 4, [4]), ([NEW, OLD], 5, [4, 5])):
        files = RaftSnapshotFiles(tmp_path, RaftLogKeyring(keys))
        files.load()
        files.retain_count = 2
        for index in range(first, remaining[-1] + 1):
            files.save(RaftSnapshot(index, 1))
            files.prune(index)
        assert sorted(int(path.stem, 16) for path in tmp_path.glob("*.snap")) == remaining


def test_snapshot_corruption_is_detected_at_every_byte(tmp_path: Path) -> None:
    for keys in ([], [NEW]):
        files = RaftSnapshotFiles(tmp_path, RaftLogKeyring(keys))
        files.save(RaftSnapshot(7, 3, data=b"some data"))
        path = tmp_path / f"{7:016x}.snap"
        intact = path.read_bytes()
        corrupted = [intact[:end] for end in range(len(intact))]
        corrupted += [
            intact[:offset] + bytes([intact[offset] ^ 1]) + intact[offset + 1 :] for offset in range(len(intact))
        ]
        for data in corrupted:
            path.write_bytes(data)
            with pytest.raises(ShoalError, match=r"corrupt|encrypted with a key"):
                files.load()


def test_legacy_snapshot_format_is_readable(tmp_path: Path) -> None:
    legacy_hex = (
        "53485331d10f662484a6636f6e66696783a961646472657373657380a86c6561726e65727390a6766f7465727391a36f6e65"
        "a464617461c4057374617465a5696e64657805a47465726d02"
    )
    (tmp_path / f"{5:016x}.snap").write_bytes(bytes.fromhex(legacy_hex))
    files = RaftSnapshotFiles(tmp_path, RaftLogKeyring([NEW]))
    assert files.load() == RaftSnapshot(5, 2, RaftMemberConfig(frozenset(["one"])), b"state")
    assert files.needs_rekey
