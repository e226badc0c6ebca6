"""Loading the build cache's snapshot records."""

from pathlib import Path

from worker.builder.layout import BuildDirectoryLayout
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
