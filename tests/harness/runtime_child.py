"""Creates, starts, execs in, kills and deletes the container "c" in a loop until the process is killed.

Usage: python -m tests.harness.runtime_child DIRECTORY RUNTIME
"""

import asyncio
import signal
import sys
from pathlib import Path

from common.settings import DaemonSettings
from worker.runtime.base import ContainerLaunchSpec, ExecSpec
from worker.runtime.conmon import ConmonRuntime


async def main(directory: Path, runtime_name: str) -> None:
    bundle = directory / "bundles/c"
    runtime = ConmonRuntime(DaemonSettings(root=directory / "root", state=directory / "state", runtime=runtime_name))
    await runtime.start_up()
    print("go", flush=True)  # noqa: T201
    process = {"user": {"uid": 0, "gid": 0}, "args": ["true"], "env": ["PATH=/bin"], "cwd": "/"}
    while True:
        await runtime.create(
            ContainerLaunchSpec(id="c", bundle=bundle, log=bundle / "log", log_max_size=1000, log_max_files=3)
        )
        await runtime.start("c")
        handle = await runtime.exec("c", ExecSpec(id="e", process=process))
        if handle.streams:
            handle.streams.close()
        await handle.wait()
        await runtime.kill("c", signal.SIGKILL)
        await runtime.wait("c")
        await runtime.delete("c")


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), sys.argv[2]))
