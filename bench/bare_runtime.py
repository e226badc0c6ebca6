"""Runs conmon and crun directly on a bundle that the daemon created, as the lower bound for container start time."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from bench.daemons import IMAGE, BenchDaemon
from worker.runtime import hybrid_cgroups


class BorrowedBundle:
    """Borrows the root file system, network namespace and config.json of a running container."""

    def __init__(self, ours: BenchDaemon, state: Path) -> None:
        self._daemon = ours
        self._state = state
        self._directory = state / "bare"
        self._runtime = shutil.which("crun") or "crun"
        self._config: dict[str, Any] = {}
        self._template_id = ""

    def __enter__(self) -> BorrowedBundle:
        made = self._daemon.client.post("/containers/create", {"Image": IMAGE, "Cmd": ["sleep", "1000"]})
        self._template_id = made["Id"]
        self._daemon.client.post(f"/containers/{self._template_id}/start")
        self._config = json.loads((self._state / "containers" / self._template_id / "config.json").read_text())
        return self

    def __exit__(self, *_: object) -> None:
        self._daemon.client.delete(f"/containers/{self._template_id}?force=1")
        shutil.rmtree(self._directory, ignore_errors=True)

    def time_create_start(self, count: int = 1) -> float:
        """Return the milliseconds to start `count` containers concurrently. They are removed afterward."""
        ids = [self._copy_bundle() for _ in range(count)]
        taken = asyncio.run(self._time_starts(ids))
        for id in ids:
            self._crun("delete", "--force", id)
        return taken * 1000

    def _copy_bundle(self) -> str:
        id = uuid.uuid4().hex * 2
        directory = self._directory / id
        directory.mkdir(parents=True)
        cgroup = Path(self._config["linux"]["cgroupsPath"]).parent / id
        config = {**self._config, "linux": {**self._config["linux"], "cgroupsPath": str(cgroup)}}
        (directory / "config.json").write_text(json.dumps(config))
        return id

    async def _time_starts(self, ids: list[str]) -> float:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(len(ids)))
        started_at = time.perf_counter()
        await asyncio.gather(*map(self._create_start, ids))
        return time.perf_counter() - started_at

    async def _create_start(self, id: str) -> None:
        async with AsyncExitStack() as stack:
            before = (
                await stack.enter_async_context(hybrid_cgroups.hide_cgroup_v2_controllers())
                if hybrid_cgroups.needs_hybrid_cgroup_workaround()
                else []
            )
            await asyncio.to_thread(self._start_with_conmon, id, self._directory / id, [*before, self._runtime])

    def _start_with_conmon(self, id: str, directory: Path, program: list[str]) -> None:
        """Start conmon, wait for it to report the container's pid, and start the container."""
        read, write = os.pipe()
        command = ["conmon", "--api-version", "1", "--cid", id, "--cuuid", id, "--name", id, "--full-attach"]
        command += ["--runtime", program[0], "--bundle", str(directory), "--socket-dir-path", str(directory)]
        command += [
            "--exit-dir",
            str(directory),
            "--persist-dir",
            str(directory),
            "--container-pidfile",
            str(directory / "pid"),
        ]
        command += ["--log-path", f"k8s-file:{directory}/log", "--no-sync-log"]
        for argument in (*program[1:], *self._global_args):
            command += ["--runtime-arg", argument]
        environment = {"PATH": os.environ["PATH"], "_OCI_SYNCPIPE": str(write)}
        subprocess.run(command, env=environment, pass_fds=[write], check=True)
        os.close(write)
        with open(read) as sync:
            answer = json.loads(sync.readline())
        if answer.get("data", -1) <= 0:
            raise RuntimeError(f"crun create failed: {answer}")
        self._crun("start", id)

    def _crun(self, *arguments: str) -> None:
        subprocess.run([self._runtime, *self._global_args, *arguments], check=True)

    @property
    def _global_args(self) -> list[str]:
        return [f"--root={self._directory}/crun", "--cgroup-manager=cgroupfs"]
