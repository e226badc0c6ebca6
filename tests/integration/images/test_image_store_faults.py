"""Tests the image store under faults: a full disk, and SIGKILL at random moments."""

import os
import random
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from common.errors import NoSpace
from common.model.container import ContainerConfig
from tests.harness import warm
from tests.harness.daemon import REPO
from tests.harness.image_store import image_store, leftover_temp_files, load, stream_chunks, unmount_and_remove
from tests.harness.images import archive, layer
from worker.images.overlay import mounts_below
from worker.runtime.syscalls import mount

SEED = 20240611
KILL_ATTEMPTS = 12
_TMPFS = Path("/dev/shm")


@pytest.fixture
def small_disk() -> Iterator[Path]:
    """Mount a 24 MiB ext4 file system."""
    directory = Path(tempfile.mkdtemp(prefix="shoal-disk-", dir=_TMPFS))
    image, mount_point = directory / "disk", directory / "mounted"
    mount_point.mkdir()
    image.write_bytes(b"")
    os.truncate(image, 24 << 20)
    subprocess.run(["mkfs.ext4", "-q", "-m", "0", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, mount_point], check=True)
    yield mount_point
    subprocess.run(["umount", "-l", mount_point], check=True)
    image.unlink()
    mount_point.rmdir()
    directory.rmdir()


async def test_full_disk_fails_cleanly_and_store_recovers(small_disk: Path) -> None:
    noise = random.Random(SEED).randbytes
    async with image_store(small_disk / "root") as store:
        await load(store, archive([layer({"a": b"small"})], ["small"]))
        with pytest.raises(NoSpace, match="no space left"):
            await load(store, archive([layer({"big": noise(30 << 20)})], ["big"]))
        with pytest.raises(NoSpace):
            await load(store, archive([layer({f"f{n}": noise(1 << 20) for n in range(12)})], ["many"]))
        assert not leftover_temp_files(store)
        assert [stored.id for stored in store.components.catalog] == [store.resolve("small").id]
        await store.create_writable_layer("c", store.resolve("small"))
        root = await store.mount_rootfs("c")
        filler = root / "filler"
        with pytest.raises(OSError, match="No space left"):
            filler.write_bytes(noise(30 << 20))
        with pytest.raises(NoSpace):
            await store.commit("c", ContainerConfig(), tag="full")
        with pytest.raises(NoSpace):
            await store.import_tar(stream_chunks(layer({"x": noise(4 << 20)})), reference=None)
        assert not leftover_temp_files(store)
        filler.unlink()
        assert (await store.commit("c", ContainerConfig(), tag="again")).layers
        await store.remove_writable_layer("c")
    assert mounts_below(small_disk) == []


@pytest.mark.slow
async def test_store_is_consistent_after_kills_at_random_moments() -> None:
    """After any interrupted operation, a restart finds only complete images and no unreferenced data."""
    rng = random.Random(SEED)
    root = Path(tempfile.mkdtemp(prefix="shoal-kill-", dir=_TMPFS))
    try:
        for attempt in range(KILL_ATTEMPTS):
            _run_and_kill(root, rng.uniform(0.05, 1.2))
            async with image_store(root) as store:
                note = f"seed {SEED}, attempt {attempt}"
                assert not leftover_temp_files(store), note
                for record in list(store.components.roots.records()):
                    rootfs = await store.mount_rootfs(record.container)
                    assert (rootfs / "top").exists(), note
                    await store.remove_writable_layer(record.container)
                assert mounts_below(root) == [], note
                referenced = {chain for stored in store.components.catalog for chain in stored.chains}
                await store.components.garbage.collect()
                assert {stored_layer.chain for stored_layer in store.components.layers.all()} == referenced, note
                links = {link.name for link in store.components.layout.links.iterdir()}
                assert links == {stored_layer.link for stored_layer in store.components.layers.all()} | {"init"}, note
    finally:
        unmount_and_remove(root)


async def test_temporary_mount_left_by_a_crash_is_removed() -> None:
    root = Path(tempfile.mkdtemp(prefix="shoal-trial-", dir=_TMPFS))
    try:
        async with image_store(root) as store:
            temp_dir = store.components.layout.create_temp_layer_dir()
            merged = temp_dir / "merged"
            merged.mkdir(parents=True)
            mount("trial", str(merged), "tmpfs", 0, "")
        async with image_store(root):
            assert not temp_dir.exists()
            assert mounts_below(root) == []
    finally:
        unmount_and_remove(root)


async def test_complete_layer_left_in_temporary_directory_is_removed() -> None:
    root = Path(tempfile.mkdtemp(prefix="shoal-unnamed-", dir=_TMPFS))
    try:
        async with image_store(root) as store:
            await load(store, archive([layer({"top": b"x"})], ["app"]))
            [stored_layer] = store.components.layers.all()
            temp_dir = store.components.layout.create_temp_layer_dir()
            record = store.components.layout.layer_dir(stored_layer.chain) / "layer.json"
            (temp_dir / "layer.json").write_bytes(
                record.read_bytes().replace(stored_layer.chain.encode(), b"sha256:" + b"0" * 64)
            )
        async with image_store(root) as store:
            assert not temp_dir.exists()
            assert [remaining.chain for remaining in store.components.layers.all()] == [stored_layer.chain]
    finally:
        unmount_and_remove(root)


def _run_and_kill(root: Path, seconds: float) -> None:
    command = [sys.executable, "-m", "tests.harness.image_worker", str(root)]
    process = warm.Popen(command, stdout=subprocess.PIPE, cwd=REPO, env={**os.environ, "PYTHONPATH": str(REPO)})
    assert process.stdout is not None
    assert process.stdout.readline() == b"up\n"
    try:
        process.wait(seconds)
        raise AssertionError(f"the worker exited unexpectedly with code {process.returncode}")
    except subprocess.TimeoutExpired:
        process.send_signal(signal.SIGKILL)
        process.wait(10)
    process.stdout.close()
