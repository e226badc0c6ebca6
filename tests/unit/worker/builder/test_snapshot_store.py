"""Loading and updating the build cache's snapshot records."""

from pathlib import Path
from types import SimpleNamespace

from worker.builder.layout import BuildDirectoryLayout
from worker.builder.snapshot import LayerStack
from worker.builder.snapshot_store import BuildSnapshotStore
from worker.images.layers import LayerStore
from worker.images.layout import ImageStorageLayout


def test_record_torn_by_a_power_loss_is_skipped(tmp_path: Path) -> None:
    images = ImageStorageLayout(tmp_path)
    layout = BuildDirectoryLayout(images)
    (layout.snapshots / "torn").mkdir(parents=True)
    (layout.snapshots / "torn" / "snapshot.json").touch()
    store = BuildSnapshotStore(layout, LayerStore(images))
    store.load()
    assert "torn" not in store


async def test_measurement_of_a_moved_directory_does_not_replace_the_size_of_its_layer(tmp_path: Path) -> None:
    layout = BuildDirectoryLayout(ImageStorageLayout(tmp_path))
    layout.create_dirs()
    store = BuildSnapshotStore(layout, {"chain": SimpleNamespace(size=100)})
    snapshot = store.commit(None, "key", LayerStack(), "RUN")
    store.record_layer(snapshot.id, "chain")

    await store.flush({snapshot.id: 0})

    assert store[snapshot.id].size == 100
