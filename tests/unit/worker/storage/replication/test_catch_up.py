"""A replica that received its backlog from a changing volume is exact after the sync that it joins."""

import random
import shutil
from pathlib import Path
from tempfile import mkdtemp

import pytest

from tests.unit.worker.storage.replication.replica_pair import (
    ReplicaPair,
    apply_spool_files,
    describe_tree,
    skip_timestamp_slack,
)
from tests.unit.worker.storage.replication.test_scanner import mutate_randomly
from worker.runtime.syscalls import open_directory
from worker.storage.replication.index import open_volume_index
from worker.storage.replication.scan_session import VolumeScanSession
from worker.storage.replication.steps import ReplicationSegmentWriter


def send_backlog(pair: ReplicaPair, sent_index: Path | None) -> Path:
    """Run one round for the replica "other", and return the index of what it has received."""
    scratch = Path(mkdtemp(dir=pair.workdir))
    shutil.copyfile(pair.workdir / "index", scratch / "index")
    segments: list[Path] = []
    writer = ReplicationSegmentWriter(scratch, lambda number: segments.append(scratch / str(number)))
    with open_directory(pair.source) as root_fd, open_volume_index(scratch / "index") as index:
        session = VolumeScanSession(root_fd, index, writer, None, "round", flushes=False, backlog_only=True)
        session.set_replicas({"other": "sent" if sent_index else pair.snapshots["other"]}, {}, ())
        if sent_index:
            index.import_index("sent", sent_index)
        session.run_pass(None, lambda: None, is_frozen=False)
    apply_spool_files(pair.workdir / "other", segments)
    return scratch / "index"


def check_random_catch_ups(pair: ReplicaPair, rng: random.Random, count: int) -> None:
    def mutate_source() -> None:
        for _ in range(rng.randrange(12)):
            mutate_randomly(pair.source, rng)

    def sync_both() -> None:
        (segments,) = pair.scan_passes(replicas=["copy", "other"])
        for name in ("copy", "other"):
            apply_spool_files(pair.workdir / name, segments)
            assert describe_tree(pair.workdir / name) == describe_tree(pair.source)

    (pair.workdir / "other").mkdir()
    sync_both()
    for number in range(count):
        sent_index = None
        for _ in range(rng.randint(1, 3)):
            mutate_source()
            pair.sync()
            mutate_source()
            sent_index = send_backlog(pair, sent_index)
        mutate_source()

        assert sent_index is not None
        pair.snapshots["other"] = f"joined{number}"
        with open_volume_index(pair.workdir / "index") as index:
            index.retain_snapshots(pair.snapshots, ())
            index.import_index(pair.snapshots["other"], sent_index)
        sync_both()


@pytest.mark.parametrize("seed", range(3))
def test_replica_is_exact_after_random_changes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    skip_timestamp_slack(monkeypatch)
    check_random_catch_ups(ReplicaPair(tmp_path), random.Random(seed), 5)
