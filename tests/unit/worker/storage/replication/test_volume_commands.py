"""A volume's `before` and `behind` commands run only in the containers whose own task spec declares them."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from common.errors import Unavailable
from common.model import ContainerSpec, Task, TaskSpec, VolumePlacementSpec
from common.model.shared import Mount, VolumeOptions
from tests.harness.wait import eventually
from worker.engine.bundle.exec_spec import ExecRequest
from worker.engine.container.container import TASK_LABEL
from worker.storage.replication import quiesce

SPEC = VolumePlacementSpec(name="data-1", pre_copy=["dump"], post_copy=["clean"])


class FakeNode:
    """Holds the containers that write to the volume, and records the commands that run in them."""

    def __init__(self) -> None:
        self.tasks: dict[str, Task] = {}
        self.containers: list[Any] = []
        self.executed: list[tuple[str, str]] = []

    def add_container(self, name: str) -> None:
        record = SimpleNamespace(mounts=[SimpleNamespace(rw=True, type="volume", name=SPEC.name)])
        labels = {TASK_LABEL: name} if name in self.tasks else {}
        self.containers.append(SimpleNamespace(name=name, labels=labels, running=True, suspended=False, record=record))

    def add_task(self, name: str, source: str = SPEC.name, **commands: str) -> None:
        options = VolumeOptions(labels={f"shoal.{key}": command for key, command in commands.items()})
        mounts = [Mount(type="volume", source=source, target="/data", volume_options=options)]
        self.tasks[name] = Task(id=name, slot=1, spec=TaskSpec(container_spec=ContainerSpec(mounts=mounts)))
        self.add_container(name)

    async def execute(
        self, execs: object, container: Any, request: ExecRequest, timeout: float, **_options: bool
    ) -> str:
        self.executed.append((container.name, " ".join(request.cmd or ())))
        return ""

    async def copy_volume(self) -> None:
        volumes: Any = SimpleNamespace(get=lambda name: SimpleNamespace(mountpoint="/volumes/data"))
        containers: Any = SimpleNamespace(list=lambda: self.containers)
        execs: Any = None
        async with quiesce.VolumeQuiescer(volumes, containers, execs).copy_hooks(SPEC, self.tasks):
            self.executed.append(("", "copy"))


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> FakeNode:
    node = FakeNode()
    monkeypatch.setattr(quiesce, "run_container_command", node.execute)
    return node


@pytest.mark.parametrize("source", ["data-1", "data-{{.Task.Slot}}"])
async def test_commands_skip_containers_that_do_not_declare_them(node: FakeNode, source: str) -> None:
    node.add_task("db", source, before="dump", behind="clean")
    node.add_task("privileged")
    node.add_task("other-volume", "logs", before="dump", behind="clean")
    node.add_container("standalone")
    await node.copy_volume()
    assert node.executed == [("db", "dump"), ("", "copy"), ("db", "clean")]


async def test_each_container_runs_its_own_command(node: FakeNode) -> None:
    node.add_task("db", before="dump", behind="clean")
    node.add_task("privileged", before="sync")
    await node.copy_volume()
    assert node.executed == [("db", "dump"), ("privileged", "sync"), ("", "copy"), ("db", "clean")]


async def test_copy_fails_if_no_writer_declares_the_command(node: FakeNode) -> None:
    node.add_task("privileged")
    with pytest.raises(Unavailable, match=r"declares the hook shoal\.pre_copy: set that label on the mount"):
        await node.copy_volume()
    assert node.executed == []


async def test_volume_without_writers_is_copied_without_commands(node: FakeNode) -> None:
    await node.copy_volume()
    assert node.executed == [("", "copy")]


async def test_post_copy_waits_until_fencing_resumes_the_writer(node: FakeNode) -> None:
    node.add_task("db", before="lock", behind="unlock")
    [db] = node.containers
    db.suspended = True
    copy = asyncio.create_task(node.copy_volume())
    await eventually(lambda: ("", "copy") in node.executed, "the volume is copied")
    assert ("db", "unlock") not in node.executed

    db.suspended = False
    await copy
    assert node.executed[-1] == ("db", "unlock")
