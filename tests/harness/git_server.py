"""Runs `git daemon` on a lab's bridge, where it outlives the failures of the hosts."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from examples.lab.hosts import Lab
from examples.lab.layout import OUTSIDE
from tests.harness.git_repository import GitRepository
from tests.harness.machine import run
from tests.harness.wait import until


class RemoteRepository(GitRepository):
    """Adds a bare repository on the server to a working copy."""

    def __init__(self, server: "GitServer", name: str) -> None:
        super().__init__(server.directory / name)
        self._server = server
        self.url = f"git://{OUTSIDE}/remote/{name}.git"
        run("git", "init", "-q", "--bare", "-b", "main", f"{server.directory}/remote/{name}.git")

    def push(self, files: dict[str, str], subject: str = "change") -> str:
        commit = self.commit(files, subject)
        run(*self._server.on_bridge, "git", "-C", str(self.directory), "push", "-q", self.url, "main")
        return commit


class GitServer:
    def __init__(self, lab: Lab) -> None:
        self.directory: Path = lab.folder.path / "git"
        self.on_bridge = ("nsenter", f"--net=/proc/{lab.rack.require_init().pid}/ns/net", "--")
        self._repositories: dict[str, RemoteRepository] = {}

    def repository(self, name: str) -> RemoteRepository:
        if name not in self._repositories:
            self._repositories[name] = RemoteRepository(self, name)
        return self._repositories[name]


@contextmanager
def git_server(lab: Lab) -> Iterator[GitServer]:
    server = GitServer(lab)
    server.directory.mkdir()
    options = (f"--listen={OUTSIDE}", f"--base-path={server.directory}", "--export-all", "--enable=receive-pack")
    # The PID namespace also ends the connections of hosts that lost power.
    command = (*server.on_bridge, "unshare", "--pid", "--kill-child", "git", "daemon", *options)
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            until(lambda: ":9418" in run(*server.on_bridge, "ss", "-ltn"), "the Git server is listening")
            yield server
        finally:
            process.kill()
