"""Runs containers from busybox bundles directly on the OCI runtime, without the engine, image store or networking."""

import atexit
import io
import json
import os
import shutil
import tarfile
import tempfile
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing, asynccontextmanager
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from common.settings import DaemonSettings
from tests.harness.images import busybox_layer
from worker.runtime.base import ContainerLaunchSpec, ExecSpec, LogLine, StdioStreams
from worker.runtime.conmon import ConmonRuntime

RUNTIMES = [pytest.param(name, marks=pytest.mark.needs(name)) for name in ("crun", "runc")]

_TMPFS = Path("/dev/shm")
_NAMESPACES = ("pid", "ipc", "uts", "mount", "network", "cgroup")
_MOUNTS = (
    {"destination": "/proc", "type": "proc", "source": "proc"},
    {"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": ["mode=755", "size=64k"]},
    {"destination": "/dev/pts", "type": "devpts", "source": "devpts", "options": ["newinstance", "ptmxmode=0666"]},
)


class RuntimeHarness:
    """Holds a runtime with private directories, and tracks the containers created in it."""

    def __init__(self, folder: Path, runtime: str, **settings: Any) -> None:
        self.directory = folder
        # The default parent is a short hash of the root, which another test's daemon can share.
        settings.setdefault("cgroup_parent", f"/{folder.name}")
        self.settings = DaemonSettings(root=folder / "root", state=folder / "state", runtime=runtime, **settings)
        self.runtime = ConmonRuntime(self.settings)
        self._container_ids: list[str] = []

    def bundle(self, id: str) -> Path:
        return self.directory / "bundles" / id

    def log(self, id: str) -> Path:
        return self.bundle(id) / "log"

    def config(self, id: str, args: Sequence[str], tty: bool = False) -> dict[str, Any]:
        """Return a minimal config.json for tests to adjust."""
        return {
            "ociVersion": "1.0.2",
            "process": {
                "terminal": tty,
                "user": {"uid": 0, "gid": 0},
                "args": list(args),
                "env": ["PATH=/bin"],
                "cwd": "/",
            },
            "root": {"path": str(_rootfs())},
            "mounts": list(_MOUNTS),
            "linux": {
                "namespaces": [{"type": kind} for kind in _NAMESPACES],
                "resources": {},
                "cgroupsPath": f"{self.settings.cgroup_root}/{id}",
            },
        }

    async def create(
        self,
        id: str,
        *args: str,
        tty: bool = False,
        change: Callable[[dict[str, Any]], object] = lambda _: None,
        **launch: Any,
    ) -> int:
        """Create a container that runs `args`; `change` edits its config."""
        bundle = self.bundle(id)
        bundle.mkdir(parents=True, exist_ok=True)
        config = self.config(id, args, tty)
        change(config)
        (bundle / "config.json").write_text(json.dumps(config))
        self._container_ids.append(id)
        return await self.runtime.create(ContainerLaunchSpec(id=id, bundle=bundle, tty=tty, log=self.log(id), **launch))

    async def run(self, id: str, *args: str, **options: Any) -> int:
        """Create and start."""
        pid = await self.create(id, *args, **options)
        await self.runtime.start(id)
        return pid

    def exec_spec(self, id: str, *args: str, tty: bool = False, stdin: bool = False) -> ExecSpec:
        process = self.config("", args, tty)["process"]
        return ExecSpec(id=id, process=process, tty=tty, stdin=stdin)

    async def lines(self, id: str, **options: Any) -> list[bytes]:
        return [line.data async for line in self.read_log(id, **options)]

    async def read_log(self, id: str, **options: Any) -> AsyncGenerator[LogLine, None]:
        async with aclosing(self.runtime.log(id, self.log(id)).read_batches(**options)) as batches:
            async for batch in batches:
                for line in batch:
                    yield line

    async def remove_all(self) -> None:
        for id in self._container_ids:
            await self.runtime.recover(id, self.bundle(id))
            await self.runtime.delete(id, force=True)
        await self.runtime.close()


@asynccontextmanager
async def runtime_harness(runtime: str = "crun", **settings: Any) -> AsyncIterator[RuntimeHarness]:
    """Yield a started runtime on tmpfs, and remove all its containers on exit."""
    directory = _TMPFS / f"shoal-runtime-{os.urandom(6).hex()}"
    directory.mkdir()
    (directory / "state").mkdir()
    harness = RuntimeHarness(directory, runtime, **settings)
    try:
        await harness.runtime.start_up()
        try:
            yield harness
        finally:
            await harness.remove_all()
    finally:
        shutil.rmtree(directory)


@cache
def _rootfs() -> Path:
    """Return a shared busybox root file system, which is deleted when this process exits."""
    directory = Path(tempfile.mkdtemp(prefix="shoal-rootfs-", dir=_TMPFS))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    directory.chmod(0o755)
    with tarfile.open(fileobj=io.BytesIO(busybox_layer())) as tar:
        tar.extraction_filter = lambda member, _: member  # Debian 12's Python has no `filter` argument
        tar.extractall(directory)
    return directory


async def read_all(streams: StdioStreams) -> dict[int, bytes]:
    """Read until EOF and return the data per stream."""
    output = {1: b"", 2: b""}
    while (chunk := await streams.read()) is not None:
        output[chunk[0]] += chunk[1]
    return output
