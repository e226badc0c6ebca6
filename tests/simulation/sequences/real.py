"""Runs the CLI as a process against three managers in the lab."""

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Any, NamedTuple

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from examples.lab.hosts import Host, LabError
from tests.harness.git_server import GitServer, git_server
from tests.harness.lab import ClusterLab, lab
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import IMAGE_COUNT, REPOSITORY, Container
from tests.simulation.sequences.target import BACKUP_TARGET, COMMAND_TIMEOUT, Disturbance, Result

ELECTION_TIMEOUT = 60  # seconds
APPLICATION = r"""#!/bin/sh
trap 'exit 0' TERM
pause() { sleep "$1" & wait $!; }
role=$(echo "$APP" | cut -d'|' -f2) fault=$(echo "$APP" | cut -d'|' -f5)
mkdir -p /tmp/www; rm -f /tmp/healthy
echo "$APP|$IMAGE|$(cat /run/secrets/key 2>&-)|$(cat /etc/app.conf 2>&-)" >/tmp/www/index.html
case $fault in
    crash) pause 1; echo "$role cannot start"; exit 1 ;;
    slow) pause 10 ;;
    hang) pause 9999 ;;
esac
[ "$role" != migrate ] || { pause 1; exit 0; }
[ "$role" = worker ] || httpd -p 80 -h /tmp/www
[ "$fault" = unhealthy ] || touch /tmp/healthy
[ "$role" = db ] || pause 9999
read -r id </proc/sys/kernel/random/uuid
while :; do echo "$id" >>/data/writers; pause 0.5; done
"""


class _RunningContainer(NamedTuple):
    host: Host
    id: str
    container: Container


class LabCluster:
    now = staticmethod(time.monotonic)
    wait = staticmethod(time.sleep)

    def __init__(self, cluster_lab: ClusterLab, git: GitServer) -> None:
        self._git = git
        self._lab = cluster_lab
        self._first = cluster_lab.hosts[0]
        self._seen: dict[str, Container] = {}  # by container ID
        self._taken: set[str] = set()
        self.nodes = [host.name for host in cluster_lab.hosts]

    def get(self, path: str, host: Host | None = None) -> Any:
        url = (host or self._first).url
        client = DaemonClient(Endpoint(url, path=url.removeprefix("unix://")), timeout=ELECTION_TIMEOUT)
        deadline = self.now() + ELECTION_TIMEOUT
        while True:
            try:
                return client.get(path)
            except CliError as error:
                if isinstance(error, ApiError) and error.status == 404:
                    return None
                require(self.now() < deadline, "api-responds", error.message)
            self.wait(1)

    def run_command(self, directory: Path, arguments: Sequence[str], disturbance: Disturbance | None) -> Result:
        settings = ["--default-signal=INT", "SHOAL_CONFIG=../config", "DOCKER_CONFIG=../config"]
        command = ["env", *settings, sys.executable, "-m", "shoal", "-H", self._first.url, *arguments]
        with (
            TemporaryFile("a+") as output,
            subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as process,
        ):
            try:
                if disturbance:
                    self._disturb(process, output.fileno(), disturbance)
                code = process.wait(COMMAND_TIMEOUT)
            except subprocess.TimeoutExpired:
                code = None
            finally:
                process.kill()
            output.seek(0)
            return Result(code, output.read())

    def _disturb(self, process: subprocess.Popen, output: int, disturbance: Disturbance) -> None:
        """Count the time from the command's first output, so that it does not depend on how long Python takes to start."""
        while process.poll() is None and not os.fstat(output).st_size:
            self.wait(0.05)
        with suppress(subprocess.TimeoutExpired):
            process.wait(disturbance.after)
        if callable(disturbance.action):
            disturbance.action()
        else:
            process.send_signal(signal.Signals[f"SIG{disturbance.action}"])

    def _find_running(self, stack: str, role: str = "") -> Iterator[_RunningContainer]:
        for host in self._lab.hosts:
            for listed in self.get("/containers/json", host):
                container = self._identify(host, listed["Id"])
                if container and container.stack == stack and role in ("", container.role):
                    yield _RunningContainer(host, listed["Id"], container)

    def _identify(self, host: Host, id: str) -> Container | None:
        if id not in self._seen:
            with suppress(OSError, TypeError):  # it is starting or exiting
                pid = self.get(f"/containers/{id}/json", host)["State"]["Pid"]
                page = (host.root / f"proc/{pid}/root/tmp/www/index.html").read_text()
                self._seen[id] = Container(*page.strip().split("|"))
        return self._seen.get(id)

    def containers(self, stack: str) -> list[Container]:
        return [running.container for running in self._find_running(stack)]

    def take_started(self, stack: str) -> list[Container]:
        ids = {id for id, container in self._seen.items() if container.stack == stack} - self._taken
        self._taken |= ids
        return [self._seen[id] for id in ids]

    def responds(self, address: str) -> bool:
        ip = self._first.ip
        request = [f"http://{ip}:{address}/"] if address.isdecimal() else ["-H", f"Host: {address}", f"http://{ip}/"]
        with suppress(LabError):
            return "|web|" in self._lab.outside("curl", "-sm", "4", "--noproxy", "*", *request)
        return False

    def read_project_file(self, stack: str) -> None:
        return None

    def take_state_changes(self) -> list:
        return []

    def take_outages(self) -> dict:
        return {}

    def insert_row(self, stack: str, row: str) -> tuple[str, set[str]] | None:
        script = f"test -e /tmp/healthy && cd /data && echo {row} >>rows && cat rows && echo = && uniq writers"
        for host, id, container in self._find_running(stack, "db"):
            with suppress(LabError):
                rows, _, writers = host.docker("exec", id, "sh", "-c", script).partition("=")
                turns = writers.split()
                require(len(turns) == len(set(turns)), "one-writer", turns)
                return f"{stack}_{container.volume}", set(rows.split())
        return None

    def push(self, stack: str, files: dict[str, str]) -> str:
        repository = self._git.repository(stack)
        repository.push(files)
        return repository.url

    def crash(self, stack: str, role: str) -> None:
        if running := next(self._find_running(stack, role), None):
            with suppress(LabError):  # it has just exited
                running.host.docker("kill", running.id)

    def kill_leader(self) -> None:
        self._lab.cluster.leader().kill_daemon("manager")
        self._wait_for_nodes()

    def reboot(self, node: str, seconds: float) -> None:
        host = self._lab.host(node)
        host.kill()
        self.wait(seconds)
        host.start()
        self._wait_for_nodes()

    def shut_down(self, node: str, seconds: float) -> None:
        host = self._lab.host(node)
        host.shut_down()
        self.wait(seconds)
        host.start()
        self._wait_for_nodes()

    def _wait_for_nodes(self) -> None:
        for host in self._lab.hosts:
            self.get("/nodes", host)
        self._lab.cluster.until_ready()


def _push_images(cluster_lab: ClusterLab, root: Path) -> None:
    for name in ("bin", "etc", "tmp"):
        (root / name).mkdir(parents=True)
    shutil.copy(shutil.which("busybox"), root / "bin")
    subprocess.run(["chroot", root, "/bin/busybox", "--install", "-s", "/bin"], check=True)
    (root / "bin/app").write_text(APPLICATION)
    (root / "bin/app").chmod(0o755)
    archive = shutil.make_archive(str(root), "tar", root)

    host = cluster_lab.hosts[0]
    for number in range(IMAGE_COUNT):
        name = f"{REPOSITORY}:{number}"
        host.docker("import", "-c", f"ENV PATH=/bin IMAGE={number}", "-c", 'CMD ["app"]', archive, name)
        cluster_lab.cluster.until(lambda name=name: host.docker("push", "-q", name), "the registry accepts an image")


@contextmanager
def lab_cluster() -> Iterator[LabCluster]:
    with lab(managers=3, workers=0) as cluster_lab, git_server(cluster_lab) as git:
        with TemporaryDirectory() as directory:
            _push_images(cluster_lab, Path(directory) / "image")
        first, *others = cluster_lab.hosts
        first.shoal("volume", "target", "add", BACKUP_TARGET, f"nodes:{','.join(host.name for host in others)}")
        yield LabCluster(cluster_lab, git)
