"""Runs in the virtual machine of test_power_cut.py, and drives the replica stores on ext4 and in a volume pool."""

import asyncio
import hashlib
import json
import os
import sys
import tempfile
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path

from worker.storage.replication.child_client import ReplicationHelperPool
from worker.storage.replication.manifest import FileManifestEntry
from worker.storage.replication.replica_store import ReplicaMetadata, ReplicaSyncCommit, VolumeReplicaStore
from worker.storage.replication.steps import (
    CreatePathStep,
    ReplicationSegmentWriter,
    SetMetadataStep,
    WriteFileDataStep,
)
from worker.volumes.pool import creation
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.mounting import mount_volume_pool
from worker.volumes.pool.resizing import resize_pool_file
from worker.volumes.pool.space import measure_pool_space

PLAIN = VolumePoolLayout(Path("/var/lib/plain"))
POOL = VolumePoolLayout(Path("/var/lib/pool"))


def create_resized_pool() -> None:
    """Create the pool, and make it grow and return space, so that the power cut tests those changes too."""
    PLAIN.mount_point.mkdir(parents=True)
    POOL.root.mkdir()
    creation.prepare_volume_pool(POOL, None)
    creation.commit_volume_pool(POOL)
    mount_volume_pool(POOL)
    with (POOL.mount_point / "large").open("wb") as file:
        for _ in range(4):
            size = os.fstat(file.fileno()).st_size
            os.posix_fallocate(file.fileno(), size, measure_pool_space(POOL).pool_free * 3 // 4)
            resize_pool_file(POOL)
        file.truncate(0)
    unallocated = measure_pool_space(POOL).unallocated
    resize_pool_file(POOL)
    assert measure_pool_space(POOL).unallocated > unallocated


def build_segment(files: dict[str, bytes]) -> bytes:
    with tempfile.TemporaryDirectory() as directory:
        writer = ReplicationSegmentWriter(Path(directory), lambda _: None)
        for name, content in files.items():
            entry = FileManifestEntry(name.encode(), 0o100644, size=len(content))
            writer.add(CreatePathStep(entry))
            writer.add(WriteFileDataStep(entry.path, 0, len(content)), memoryview(content))
            writer.add(SetMetadataStep(entry))
        writer.flush()
        return Path(directory, "1").read_bytes()


async def receive_sync(store: VolumeReplicaStore, snapshot: str) -> None:
    segment = build_segment({"table": os.urandom(1 << 20), snapshot: os.urandom(5000)})

    async def chunks() -> AsyncIterator[bytes]:
        yield segment

    await store.prepare_for_sync("db")
    await store.add_segment("db", snapshot, 1, len(segment), chunks())
    metadata = ReplicaMetadata(id=snapshot, epoch=1, taken_at=datetime.now(UTC))
    await store.commit("db", snapshot, ReplicaSyncCommit(metadata=metadata, passes=[1]))


def describe_replica(store: VolumeReplicaStore) -> dict[str, str]:
    metadata = store.get("db")
    digests = {file.name: hashlib.sha256(file.read_bytes()).hexdigest() for file in store.data_dir("db").glob("*")}
    return {"snapshot": metadata.id if metadata else "", **digests}


async def main(snapshot: str) -> dict[str, list[object]]:
    """Report each replica as it was found, and as it was acknowledged after a new sync."""
    if not POOL.has_pool():
        create_resized_pool()
    mount_volume_pool(POOL)

    report: dict[str, list[object]] = {"found": [], "acknowledged": [], "unflushed": []}
    for layout in (PLAIN, POOL):  # in the other order, syncing ext4 would flush the pool file too
        store = VolumeReplicaStore(layout.mount_point / ".copies", ReplicationHelperPool())
        await store.load()
        await store.recover("db")
        report["found"].append(describe_replica(store))
        report["unflushed"] += [
            file.name for file in layout.mount_point.glob("unflushed-*") if b"x" in file.read_bytes()
        ]
        await receive_sync(store, snapshot)
        report["acknowledged"].append(describe_replica(store))
        (layout.mount_point / f"unflushed-{snapshot}").write_bytes(b"x" * 5000)
    return report


if __name__ == "__main__":
    json.dump(asyncio.run(main(sys.argv[1])), sys.stdout)
