"""Runs the Docker Engine that packaging/peer unpacks, in the same kind of namespaces and directories as a test's shoald."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from common.settings import DaemonSettings
from tests.harness.daemon import REPO, TMPFS_DIR, Daemon
from tests.harness.wait import until

PROGRAMS = REPO / ".venv/peer"


class DockerEngine(Daemon):
    def start(self, *, wait: bool = True, env: dict[str, str] | None = None, through: Sequence[str] = ()) -> None:
        assert PROGRAMS.exists(), "Docker Engine is missing: run `packaging/peer`"
        config = self.directory / "daemon.json"
        config.write_text("{}")
        self.state.mkdir(exist_ok=True)
        cgroup = DaemonSettings(root=self.root, state=self.state).former_cgroup_root  # which `remove` deletes

        command = [*through, "dockerd", "--config-file", str(config), "--host", self.url, *self.flags]
        command += ["--data-root", str(self.root), "--exec-root", str(self.state), "--pidfile", str(self.state / "pid")]
        command += ["--exec-opt", "native.cgroupdriver=cgroupfs", "--cgroup-parent", str(cgroup)]
        environment = {**os.environ, **(env or {})}
        environment["PATH"] = os.pathsep.join([str(PROGRAMS), environment["PATH"]])
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                self.inside(*command),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
                start_new_session=True,
            )
        if wait:
            until(self.is_responding, lambda: f"dockerd responds; last log lines:\n{self.tail()}")


@contextmanager
def docker_engine(*flags: str) -> Iterator[DockerEngine]:
    """Yield an engine that has not been started, and remove everything on exit."""
    name = os.urandom(3).hex()
    directory = TMPFS_DIR / f"shoal-{name}"
    directory.mkdir()
    engine = DockerEngine(name, directory, *flags)
    try:
        engine.create_namespaces()
        yield engine
    finally:
        engine.remove()
