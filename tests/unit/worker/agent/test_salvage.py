"""Tests the mounts of a task that runs on set-aside data, and the lifetime of its copies."""

import asyncio
import os
import socket
import stat
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.errors import Conflict, NoSpace, NotFound, Unavailable
from common.model import Task
from common.model.salvage import SalvageMount, SalvagePlan
from common.model.shared import Mount
from common.settings import DaemonSettings
from worker.agent.volumes import salvage
from worker.agent.volumes.salvage import SALVAGE_TASK_LABEL, SalvageVolumes
from worker.host.events import EventBus
from worker.volumes.base import INNER_VOLUMES_LABEL
from worker.volumes.local import LocalVolumeStore

ASIDE = "data.before-2"
DATA = SalvageMount(target="/data", volume="data", copy_of=ASIDE)


class Node:
    def __init__(self, root: Path) -> None:
        self.volumes = LocalVolumeStore(DaemonSettings(root=root), EventBus())
        self.is_job_active = True
        self.salvage = SalvageVolumes(self.volumes, lambda _: self.is_job_active)

    def directory(self, name: str) -> Path:
        return Path(self.volumes.get(name).mountpoint)

    async def prepare(self, *others: SalvageMount, read_only: bool = False) -> list[Mount]:
        plan = SalvagePlan(mounts=(DATA, *others))
        task = Task(id="task", service_id="job", salvage=plan)
        empty = [Mount(type="volume", target=each.target, read_only=read_only) for each in plan.mounts]
        async with self.salvage.prepare(task, empty) as mounts:
            return mounts


@pytest.fixture
async def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    monkeypatch.setattr(salvage, "available_replica_space", lambda _: 1 << 30)
    node = Node(tmp_path / "root")
    await node.volumes.load_and_recover()
    await node.volumes.create(ASIDE, labels={INNER_VOLUMES_LABEL: ""})
    (node.directory(ASIDE) / "row").write_text("lost")
    node.directory(ASIDE).chmod(0o700)
    return node


async def test_task_gets_one_private_copy_of_each_volume(node: Node) -> None:
    data, part = await node.prepare(replace(DATA, target="/part", subpath="part"))
    copy = node.directory(data.source)
    assert (part.source, part.volume_options.subpath) == (data.source, "part")
    assert (copy / "row").read_text() == "lost"
    assert stat.S_IMODE(copy.stat().st_mode) == 0o700
    assert node.volumes.includes_inner_volumes(data.source)

    (copy / "row").write_text("changed")
    await node.salvage.remove("task")
    assert [*node.volumes.names()] == [ASIDE]
    assert (node.directory(ASIDE) / "row").read_text() == "lost"


@pytest.mark.parametrize("has_reflinks", [False, True])
async def test_only_a_full_copy_needs_space(node: Node, monkeypatch: pytest.MonkeyPatch, has_reflinks: bool) -> None:
    monkeypatch.setattr(salvage, "available_replica_space", lambda _: 3)
    monkeypatch.setattr(salvage, "supports_reflink", lambda _: has_reflinks)
    if has_reflinks:
        assert await node.prepare()
    else:
        with pytest.raises(NoSpace, match="needs 4B, but its node has only 3B"):
            await node.prepare()
        assert [*node.volumes.names()] == [ASIDE]


async def test_copy_stops_at_the_reserve(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    measurements = iter([1 << 30])
    monkeypatch.setattr(salvage, "available_replica_space", lambda _: next(measurements, 0))
    with pytest.raises(NoSpace, match="has reached the disk's reserve"):
        await node.prepare()
    assert [*node.volumes.names()] == [ASIDE]


async def test_copy_stops_when_its_job_is_removed(node: Node) -> None:
    node.is_job_active = False
    with pytest.raises(Unavailable, match="shut down while"):
        await node.prepare()
    assert [*node.volumes.names()] == [ASIDE]


async def test_missing_original_leaves_no_volume(node: Node) -> None:
    await node.volumes.remove(ASIDE)
    with pytest.raises(NotFound):
        await node.prepare()
    assert not node.volumes.names()


async def test_original_is_held_only_while_it_is_copied(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    started = asyncio.Event()
    finished = asyncio.Event()

    async def copy_slowly(*_: object) -> None:
        started.set()
        await finished.wait()

    monkeypatch.setattr(salvage, "copy_directory", copy_slowly)
    preparing = asyncio.create_task(node.prepare())
    await started.wait()
    with pytest.raises(Conflict):
        await node.volumes.remove(ASIDE)
    with pytest.raises(Conflict):
        await node.volumes.discard(ASIDE)

    finished.set()
    await preparing
    assert not node.volumes.containers_using(ASIDE)


@pytest.mark.parametrize("has_container", [False, True])
async def test_next_daemon_removes_only_its_own_copies(node: Node, tmp_path: Path, has_container: bool) -> None:
    (copy,) = await node.prepare()
    await node.volumes.create("restored", labels={SALVAGE_TASK_LABEL: "task"})

    node = Node(tmp_path / "root")
    await node.volumes.load_and_recover()
    await node.salvage.recover(["task"] if has_container else [])
    assert (copy.source in node.volumes.names()) == has_container
    await node.salvage.remove("task")
    assert {*node.volumes.names()} == {ASIDE, "restored"}


@pytest.mark.parametrize(
    ("path", "read_only", "expected"),
    [
        ("conf/db.conf", False, "read-only"),
        ("conf", True, "read-only"),
        ("conf", False, "empty"),
        ("run", True, "empty"),
        ("pipes", True, "empty"),
        ("run/inner/socket", True, "absent"),
        ("missing", True, "absent"),
    ],
)
async def test_host_path_is_shared_only_for_reading_files(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str, read_only: bool, expected: str
) -> None:
    monkeypatch.setattr(salvage, "can_hold_data", lambda _: True)  # wherever the temporary directory is
    monkeypatch.chdir(tmp_path)
    for directory in ("conf", "run/inner", "pipes"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "conf/db.conf").touch()
    os.mkfifo("pipes/pipe")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("run/inner/socket")

    source = str(tmp_path / path)
    _, *others = await node.prepare(SalvageMount(target="/other", host_path=source), read_only=read_only)
    outcomes = {"read-only": [("bind", source, True)], "empty": [("volume", "", read_only)], "absent": []}
    assert [(mount.type, mount.source, mount.read_only) for mount in others] == outcomes[expected]


async def test_writable_volume_that_was_not_set_aside_is_empty(node: Node) -> None:
    await node.volumes.create("uploads")
    _, uploads = await node.prepare(SalvageMount(target="/uploads", volume="uploads"))
    assert uploads.anonymous
