"""Tests the volume pool on real file systems: creation, migration, interruptions and resizing."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from common.disk_settings import DiskAmount
from common.errors import Conflict, NoSpace, Unavailable
from shoal import data_format
from shoal.install.volume_pool import plan_volume_pool
from tests.harness.filesystems import MIB, blank_disk, fill_filesystem, mounted_filesystem, require_filesystem
from tests.harness.release import install_release
from tests.harness.wait import until
from tests.unit.worker.storage.replication.replica_pair import describe_tree
from worker.api.diagnostics.checks import check_volume_pool
from worker.disk.pressure import DiskPressureMonitor
from worker.storage.replication.reflink import supports_reflink
from worker.volumes.pool import creation, devices, mounting
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.mounting import mount_volume_pool
from worker.volumes.pool.projects import has_inherited_project
from worker.volumes.pool.resizing import allocate_outside_ballast, resize_pool_file
from worker.volumes.pool.space import free_bytes, measure_filesystem, measure_pool_space, measure_root_filesystem


@pytest.fixture
def layout(tmp_path: Path) -> Iterator[VolumePoolLayout]:
    """Provide a root directory on ext4 that has one volume and no pool."""
    require_filesystem("xfs")
    with mounted_filesystem(tmp_path, "ext4", 2048 * MIB) as host:
        layout = VolumePoolLayout(host / "shoal")
        data = data_dir(layout)
        data.mkdir(parents=True)
        (data / "table").write_bytes(os.urandom(MIB))
        os.chown(data / "table", 999, 999)
        os.setxattr(data / "table", "user.kind", b"heap")
        (data / "hard").hardlink_to(data / "table")
        (data / "soft").symlink_to("/nowhere")
        yield layout
        if layout.mount_point.is_mount():
            unmount_everywhere(layout)


def data_dir(layout: VolumePoolLayout) -> Path:
    return layout.mount_point / "db/_data"


def create_pool(layout: VolumePoolLayout, choice: str = "file") -> None:
    plan = plan_volume_pool(layout.root, choice)
    assert plan is not None
    plan.create()


def unmount_everywhere(layout: VolumePoolLayout) -> None:
    """Unmount the pool, also in the mount namespaces that concurrent tests have copied from this one."""
    devices.unmount_pool(layout.mount_point)
    shutil.rmtree(layout.mount_point)  # the kernel detaches other namespaces' mounts on a deleted directory


def remount(layout: VolumePoolLayout) -> None:
    unmount_everywhere(layout)
    mount_volume_pool(layout)


def allocate(file: Path, size: int) -> None:
    file.touch()
    devices.allocate_range(file, file.stat().st_size, size)


def has_writable_holes(layout: VolumePoolLayout) -> bool:
    allocated = layout.image.stat().st_blocks
    allocate_outside_ballast(layout.image, layout.ballast_dir)
    return layout.image.stat().st_blocks > allocated


def test_volumes_move_into_the_pool_and_older_releases_are_locked_out(layout: VolumePoolLayout) -> None:
    before = describe_tree(data_dir(layout))
    create_pool(layout)
    remount(layout)
    assert describe_tree(data_dir(layout)) == before
    assert supports_reflink(layout.mount_point)
    assert {*os.listdir(layout.root)} == {"format.json", "lock", "volume-pool.img", "volumes"}
    assert plan_volume_pool(layout.root, "file") is None

    data_format.check_data_format(layout.root)
    assert json.loads((layout.root / "format.json").read_text())["format"] == 2


@pytest.mark.parametrize("is_committed", [False, True])
def test_interrupted_migration_keeps_the_data(layout: VolumePoolLayout, is_committed: bool) -> None:
    before = describe_tree(data_dir(layout))
    creation.prepare_volume_pool(layout, None)
    if is_committed:
        creation.commit_volume_pool(layout)
    else:
        layout.new_mount_point.mkdir()
        devices.mount_image(layout.new_image, layout.new_mount_point)

    creation.discard_unfinished_pool(layout)
    mount_volume_pool(layout)
    assert describe_tree(data_dir(layout)) == before
    assert layout.mount_point.is_mount() == is_committed
    assert {*os.listdir(layout.root)} - {"volume-pool.img"} == {"volumes"}


def test_migration_is_refused_without_space_for_the_copy(layout: VolumePoolLayout) -> None:
    allocate(data_dir(layout) / "large", 1000 * MIB)
    with pytest.raises(NoSpace, match="the volume pool needs"):
        create_pool(layout)
    assert os.listdir(layout.root) == ["volumes"]


def test_migration_is_refused_while_another_namespace_mounts_a_volume(layout: VolumePoolLayout) -> None:
    script = 'mount --bind "$0" /mnt && echo ready && cat'
    command = ["unshare", "--mount", "sh", "-c", script, str(data_dir(layout))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as container:
        assert container.stdout is not None
        assert container.stdout.readline() == b"ready\n"
        with pytest.raises(Conflict, match=r"while containers use them \(db\)"):
            create_pool(layout)


def test_pool_grows_returns_its_space_and_grows_again(layout: VolumePoolLayout) -> None:
    before = describe_tree(data_dir(layout))
    create_pool(layout)
    assert layout.image.stat().st_blocks * 512 < 1500 * MIB
    assert free_bytes(measure_filesystem(data_dir(layout))) > 1500 * MIB

    large = layout.mount_point / "large"
    for count in (14, 15):
        for _ in range(count):
            allocate(large, 100 * MIB)
            resize_pool_file(layout)
        assert not has_writable_holes(layout)
        assert measure_pool_space(layout).host_free > 140 * MIB

        os.truncate(large, 0)
        resize_pool_file(layout)
        assert measure_pool_space(layout).host_free > 400 * MIB
        remount(layout)
        assert describe_tree(data_dir(layout)) == before

    unmount_everywhere(layout)
    devices.run_tool("xfs_repair", "-n", "-f", layout.image)


def test_pool_is_mounted_again_while_another_namespace_still_holds_it(layout: VolumePoolLayout) -> None:
    create_pool(layout)
    command = ["unshare", "--mount", "sh", "-c", "echo ready && cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"ready\n"
        (data_dir(layout) / "new").write_text("not flushed")
        devices.unmount_pool(layout.mount_point)
        (held_device,) = devices.find_loop_devices(layout.image)

        mount_volume_pool(layout)
        assert devices.find_loop_devices(layout.image) == [held_device], "a second device would corrupt the pool"
        assert (data_dir(layout) / "new").read_text() == "not flushed"

        unmount_everywhere(layout)
        until(lambda: not devices.find_loop_devices(layout.image), "the loop device is detached")


def test_trimmed_pool_accepts_writes_while_the_root_file_system_is_full(layout: VolumePoolLayout) -> None:
    create_pool(layout)
    subprocess.run(["fstrim", layout.mount_point], capture_output=True, check=False)
    assert not has_writable_holes(layout)

    fill_filesystem(layout.root / "logs")
    content = os.urandom(20 * MIB)
    (data_dir(layout) / "new").write_bytes(content)
    remount(layout)
    assert (data_dir(layout) / "new").read_bytes() == content


def test_deleted_ballast_is_replaced(layout: VolumePoolLayout) -> None:
    create_pool(layout)
    devices.run_tool("rm", "-r", layout.ballast_dir)
    remount(layout)
    resize_pool_file(layout)
    assert not has_writable_holes(layout)
    assert measure_pool_space(layout).host_free > 400 * MIB


def test_pool_extends_to_an_enlarged_disk_when_it_is_mounted(layout: VolumePoolLayout) -> None:
    devices.format_image(layout.image, 400 * MIB)
    devices.allocate_range(layout.image, 0, 400 * MIB)
    mount_volume_pool(layout)
    resize_pool_file(layout)
    assert free_bytes(measure_filesystem(layout.mount_point)) > 1400 * MIB
    assert not has_writable_holes(layout)


def test_damaged_pool_is_an_error_instead_of_empty_volumes(layout: VolumePoolLayout) -> None:
    layout.image.write_bytes(bytes(MIB))
    with pytest.raises(Unavailable, match="cannot mount the volume pool"):
        mount_volume_pool(layout)


def test_df_in_the_pool_stays_below_90_percent_while_the_disk_has_space(layout: VolumePoolLayout) -> None:
    create_pool(layout)
    while measure_pool_space(layout).growth_limit:
        usage = shutil.disk_usage(data_dir(layout))
        assert usage.free > usage.total / 10
        assert usage.free > free_bytes(measure_filesystem(data_dir(layout))) - usage.total / 4
        allocate(data_dir(layout) / "large", 50 * MIB)
        resize_pool_file(layout)
    assert (data_dir(layout) / "large").stat().st_size > 1300 * MIB


def test_migrated_directories_and_ballast_are_assigned_to_the_quota(layout: VolumePoolLayout) -> None:
    (data_dir(layout) / "base").mkdir()
    create_pool(layout)
    assert has_inherited_project(data_dir(layout))
    assert has_inherited_project(data_dir(layout) / "base")
    assert not has_inherited_project(layout.mount_point)
    assert devices.run_tool("xfs_io", "-c", "lsproj", next(layout.ballast_dir.iterdir())) == "projid = 1"
    (data_dir(layout) / "table").rename(data_dir(layout) / "base/table")


def test_root_file_system_gets_the_space_that_it_is_reported_to_have(layout: VolumePoolLayout) -> None:
    create_pool(layout)
    reported = free_bytes(measure_root_filesystem(layout.root))
    assert reported > 1400 * MIB
    for _ in range(reported // (50 * MIB)):
        allocate(layout.root / "images", 50 * MIB)
        resize_pool_file(layout)
    assert not has_writable_holes(layout)


def test_failed_pool_is_mounted_again_once_nothing_uses_it(layout: VolumePoolLayout) -> None:
    def is_mounted_again() -> bool:
        with suppress(Unavailable):  # a concurrent test's mount namespace may hold the pool for a while
            mount_volume_pool(layout)
        return not layout.has_failed() and data_dir(layout).exists()

    before = describe_tree(data_dir(layout))
    create_pool(layout)
    with (data_dir(layout) / "table").open("rb"):
        devices.run_tool("xfs_io", "-x", "-c", "shutdown", layout.mount_point)
        with pytest.raises(Unavailable, match="reboot this server"):
            mount_volume_pool(layout)
    devices.run_tool("umount", layout.mount_point)
    layout.mount_point.rmdir()  # as in unmount_everywhere
    until(is_mounted_again, "the pool works")
    assert describe_tree(data_dir(layout)) == before


def test_damaged_pool_is_repaired_by_the_suggested_command(layout: VolumePoolLayout) -> None:
    before = describe_tree(data_dir(layout))
    create_pool(layout)
    unmount_everywhere(layout)
    until(lambda: not devices.find_loop_devices(layout.image), "the loop device is detached")
    with layout.image.open("r+b") as image:
        image.write(bytes(512))
    with pytest.raises(Unavailable, match=f"xfs_repair -f {layout.image}"):
        mount_volume_pool(layout)

    devices.run_tool("xfs_repair", "-f", layout.image)
    mount_volume_pool(layout)
    assert describe_tree(data_dir(layout)) == before


def test_missing_disk_is_an_error(layout: VolumePoolLayout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mounting, "DISK_WAIT_TIMEOUT", 0)
    layout.uuid_file.write_text("6f1d1c0e-0000-4000-8000-000000000000")
    with pytest.raises(Unavailable, match="no disk has the UUID"):
        mount_volume_pool(layout)


def test_spare_disk_becomes_a_monitored_pool_after_an_interruption(layout: VolumePoolLayout, tmp_path: Path) -> None:
    before = describe_tree(data_dir(layout))
    with blank_disk(tmp_path / "disk", 400 * MIB) as disk:
        creation.prepare_volume_pool(layout, disk)
        create_pool(layout, str(disk))
        remount(layout)
        assert describe_tree(data_dir(layout)) == before
        assert plan_volume_pool(layout.root, str(disk)) is None
        assert not DiskPressureMonitor(layout.root, DiskAmount(percentage=5), []).has_pressure

        fill_filesystem(data_dir(layout) / "large")
        assert DiskPressureMonitor(layout.root, DiskAmount(percentage=5), []).has_pressure
        assert "0.0% free space" in next(check_volume_pool(layout)).text


@pytest.mark.parametrize("content", ["ext4", "unknown format"])
def test_disk_with_data_is_never_formatted(layout: VolumePoolLayout, tmp_path: Path, content: str) -> None:
    with blank_disk(tmp_path / "disk", 400 * MIB) as disk:
        plan = plan_volume_pool(layout.root, str(disk))
        assert plan is not None
        if content == "ext4":
            devices.run_tool("mkfs.ext4", "-q", disk)
        else:
            disk.write_bytes(bytes(MIB) + b"rows")
        with pytest.raises(Conflict, match=rf"contains data \({content}\)"):
            plan.create()
        assert not layout.has_pool()


def test_pool_that_release_0_2_0_created_is_mounted(layout: VolumePoolLayout) -> None:
    before = describe_tree(data_dir(layout))
    script = (
        "import pathlib, sys; from shoal.install.volume_pool import plan_volume_pool;"
        "plan_volume_pool(pathlib.Path(sys.argv[1]), 'file').create()"
    )
    subprocess.run([sys.executable, "-c", script, layout.root], cwd=install_release("457761a4") / "source", check=True)
    stamp = layout.root / "format.json"
    assert json.loads(stamp.read_text()) == {"format": 2, "shoal": "0.2.0"}

    data_format.check_data_format(layout.root)
    remount(layout)

    assert describe_tree(data_dir(layout)) == before
    assert json.loads(stamp.read_text())["format"] == 2

    resize_pool_file(layout)
    usage = shutil.disk_usage(data_dir(layout))
    assert usage.used < usage.total * 0.35
