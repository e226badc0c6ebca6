"""Provides the tasks, streams and errors that the tests of volume replication share."""

from collections.abc import AsyncIterator
from pathlib import Path

from common.model import ContainerSpec, Task, TaskSpec, TaskState
from common.model.shared import Mount


def make_writer(*sources: str, read_only: str = "") -> Task:
    mounts = [Mount(type="volume", source=name, target=f"/{name}", read_only=name == read_only) for name in sources]
    spec = TaskSpec(container_spec=ContainerSpec(mounts=mounts))
    return Task(id="-".join(sources), slot=1, spec=spec, desired_state=TaskState.RUNNING)


async def stream_file(segment: Path) -> AsyncIterator[bytes]:
    yield segment.read_bytes()


class SimulatedCrash(Exception):
    pass
