"""Runs a real shoald in a separate network namespace, connected to an outside network, for integration tests and benchmarks.

    outside namespace (198.18.N.1) ── veth ── daemon's namespace (198.18.N.2)

Data is stored on tmpfs, because many small files are slow on the root disk.
"""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from examples.lab.processes import read_log_tail
from tests.harness import api, warm
from tests.harness.machine import Snapshot, mounts_below, processes_of, run, snapshot
from tests.harness.wait import until
from worker.runtime.cgroups import Cgroup

REPO = Path(__file__).resolve().parents[2]
TMPFS_DIR = Path("/dev/shm")
_DAEMON_ENVIRONMENT = {
    "RES_OPTIONS": "timeout:1 attempts:1",
    "SHOAL_MIN_FREE_DISK": "0",  # tests must not depend on how full this machine is
}


class Daemon:
    """Controls one shoald process. Create it with `daemon()`.

    `directory` holds the root, state and log, and `netns` and `outside` name the namespaces. The `beside` argument shares another
    daemon's namespaces. The process is forked from a preloaded interpreter (tests/harness/warm.py) unless `new` is set, which starts
    it as users do, for tests of startup, shutdown and process layout.
    """

    def __init__(self, name: str, folder: Path, *flags: str, beside: Daemon | None = None, new: bool = False) -> None:
        self.name = name
        self.directory = folder
        self.root = folder / "root"
        self.state = folder / "state"
        self.log = folder / "shoald.log"
        self.socket = self.state / "shoal.sock"
        self.shares_netns = beside is not None
        self.new = new
        host = beside.name if beside else name
        self.netns = f"sh-{host}"
        self.outside = f"sh-{host}-out"
        self.flags = flags
        self.process: subprocess.Popen[bytes] | None = None
        number = int(host, 16) % 250
        self.address, self.outside_address = f"198.18.{number}.2", f"198.18.{number}.1"

    @property
    def url(self) -> str:
        return f"unix://{self.socket}"

    def inside(self, *command: str) -> list[str]:
        """Return the command line that runs `command` in the daemon's network namespace."""
        return ["nsenter", f"--net=/run/netns/{self.netns}", "--", *command]

    def create_namespaces(self) -> None:
        inside, outside = self.netns, self.outside
        link = f"link add eth0 netns {inside} type veth peer name eth0 netns {outside}"
        _ip(f"netns add {inside}", f"netns add {outside}", link)
        up = "link set lo up", "link set eth0 up"
        _ip(f"addr add {self.outside_address}/24 dev eth0", *up, netns=outside)
        route = f"route add default via {self.outside_address}"
        _ip(f"addr add {self.address}/24 dev eth0", *up, route, netns=inside)

    def start(self, *, wait: bool = True, env: dict[str, str] | None = None, through: Sequence[str] = ()) -> None:
        """Start the daemon. `through` is a wrapper command for a daemon created with `new`."""
        command = self.inside(
            *through, sys.executable, "-m", "shoal", "daemon", "--root", str(self.root), "--state", str(self.state)
        )
        if not any(flag.startswith("--registry") for flag in self.flags):
            command += ["--registry", "off"]  # leave the port free for test registries
        popen = subprocess.Popen if self.new or env else warm.Popen  # `env` may affect the interpreter
        with open(self.log, "ab") as log:
            self.process = popen(
                [*command, *self.flags],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=REPO,
                env={**os.environ, "PYTHONPATH": str(REPO), **_DAEMON_ENVIRONMENT, **(env or {})},
                start_new_session=True,
            )
        if wait:
            until(self.is_responding, lambda: f"{self.name} responds; last log lines:\n{self.tail()}")

    def is_responding(self) -> bool:
        assert self.process is not None
        assert self.process.poll() is None, f"shoald exited with code {self.process.returncode}:\n{self.tail()}"
        with socket.socket(socket.AF_UNIX) as client, suppress(OSError):
            client.settimeout(1)
            client.connect(str(self.socket))
            client.sendall(b"GET /_ping HTTP/1.0\r\n\r\n")
            return b" 200 " in client.recv(64)
        return False

    def manager_pid(self) -> int | None:
        """Return the PID of the manager process, identified by the settings file in its command line."""
        pattern = f"manager\0{self.state}/settings.json\0".encode()
        for file in Path("/proc").glob("[0-9]*/cmdline"):
            with suppress(OSError):
                if pattern in file.read_bytes():
                    return int(file.parent.name)
        return None

    def tail(self, lines: int = 40) -> str:
        return read_log_tail(self.log, lines)

    def stop(self) -> int:
        """Send SIGTERM, wait and return the exit code."""
        assert self.process is not None
        self.process.terminate()
        return self.process.wait(30)

    def kill(self) -> None:
        """Simulate a crash with SIGKILL."""
        assert self.process is not None
        self.process.send_signal(signal.SIGKILL)
        self.process.wait(30)

    def curl(self, path: str, *options: str, check: bool = True) -> str:
        """Return the response text regardless of status. `options` are passed to curl."""
        if not options and check:
            return api.request_raw(self.socket, path)[1].decode(errors="replace")
        return run("curl", "-sS", "--unix-socket", str(self.socket), *options, f"http://d{path}", check=check)

    def call_api(self, path: str, method: str = "GET", *, body: object = None, **query: Any) -> Any:
        """Call the API directly and return the decoded JSON, for polling and setup."""
        return api.request_json(self.socket, path, method=method, body=body, **query)

    def status(self, path: str, method: str = "POST", *, body: object = None) -> int:
        """Return the HTTP status of a request, including error statuses."""
        return api.request_raw(self.socket, path, method=method, body=body)[0]

    def launch(self, name: str, *command: str, **host_config: Any) -> str:
        """Start a busybox container for test setup, like `docker run -d`, and return its ID. `host_config` is the HostConfig."""
        body = {"Image": "busybox", "Cmd": command, "HostConfig": host_config}
        id: str = self.call_api("/containers/create", "POST", body=body, name=name)["Id"]
        self.call_api(f"/containers/{id}/start", "POST")
        return id

    def remove_containers(self, *names: str) -> None:
        """Remove containers for test cleanup, like `docker rm -f -v`."""
        for name in names:
            self.call_api(f"/containers/{name}", "DELETE", force="1", v="1")

    def remove_all_containers(self) -> None:
        """Remove all containers, tolerating those that disappear concurrently."""
        for container in self.call_api("/containers/json", all="1"):
            self.status(f"/containers/{container['Id']}?force=1&v=1", "DELETE")

    def api_error(self, path: str, method: str = "GET", **query: Any) -> str:
        """Return the API's error message for a request, or "" if it succeeds."""
        try:
            self.call_api(path, method, **query)
        except AssertionError as error:
            return str(error)
        return ""

    def docker(self, *arguments: str, check: bool = True, stdin: str | None = None, timeout: float = 120) -> str:
        """Run the docker CLI against this daemon and return its standard output."""
        return run("docker", "-H", self.url, *arguments, check=check, stdin=stdin, timeout=timeout)

    def docker_result(self, *arguments: str, stdin: str | None = None) -> subprocess.CompletedProcess[str]:
        """Run the docker CLI and return the exit code and both output streams."""
        return subprocess.run(
            ["docker", "-H", self.url, *arguments],
            capture_output=True,
            text=True,
            input=stdin,
            timeout=120,
            check=False,
        )

    def shoal(self, *arguments: str, stdin: str | None = None) -> subprocess.CompletedProcess[str]:
        """Run the shoal CLI against this daemon."""
        command = [sys.executable, "-m", "shoal", "-H", self.url, *arguments]
        stdin_mode = subprocess.DEVNULL if stdin is None else subprocess.PIPE
        with warm.Popen(
            command, stdin=stdin_mode, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=REPO
        ) as process:
            try:
                out, errors = process.communicate(stdin, timeout=120)
            except BaseException:
                process.kill()
                raise
        return subprocess.CompletedProcess(command, process.returncode, out, errors)

    def client(self, **options: Any) -> Any:
        """Return a docker-py client."""
        import docker

        client = docker.DockerClient(base_url=self.url, timeout=120, **options)
        client.api.trust_env = False  # proxy lookup is a third of a request's cost
        return client

    def snapshot(self) -> Snapshot:
        from common.settings import DaemonSettings

        cgroup = DaemonSettings(root=self.root, state=self.state).cgroup_root
        return snapshot([self.root, self.state], self.netns, cgroup)

    def remove(self) -> None:
        """Stop the daemon and everything it started, and delete its namespaces and directories."""
        if self.process is not None and self.process.poll() is None:
            with suppress(OSError, AssertionError):
                self.remove_all_containers()
            self.process.terminate()
            try:
                self.process.wait(30)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait(10)
        self._clean_up_leftovers()
        self._remove_cgroups()
        if not self.shares_netns:
            _ip(f"netns del {self.netns}", f"netns del {self.outside}", check=False)
        shutil.rmtree(self.directory, ignore_errors=True)

    def _clean_up_leftovers(self) -> None:
        """Kill the container monitors and processes that a failed test left behind, and remove their mounts."""
        directories = [self.root, self.state]
        for line in processes_of(directories):
            pid = int(line.split()[0])
            for child in run("ps", "-o", "pid=", "--ppid", str(pid), check=False).split():
                _kill(int(child))
            _kill(pid)
        for mount_point in sorted(mounts_below(directories), reverse=True):
            run("umount", "-l", mount_point, check=False)

    def _remove_cgroups(self) -> None:
        """Remove the cgroups of the containers that outlived the daemon, once their killed processes have exited."""
        from common.settings import DaemonSettings

        top = Cgroup(DaemonSettings(root=self.root, state=self.state).former_cgroup_root)  # also holds `cgroup_root`
        with suppress(AssertionError):  # a busy cgroup must not prevent the rest of the cleanup
            until(top.try_remove, "the daemon's cgroups are removed", timeout=5)


def _ip(*commands: str, netns: str = "", check: bool = True) -> None:
    """Run `ip` commands in one batch, because starting a process costs more than a command."""
    netns_flags = ("-n", netns) if netns else ()
    run("ip", *netns_flags, "-force", "-batch", "-", stdin="\n".join(commands) + "\n", check=check)


def _kill(pid: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def _have_same_ingress_pool(first: Daemon, second: Daemon) -> bool:
    """Return whether the daemons' ingress subnets would collide. They derive from the root, and match for one pair in 256."""
    from common.settings import DaemonSettings

    _, first_pool, _ = DaemonSettings(root=first.root).overlay_address_pools
    _, second_pool, _ = DaemonSettings(root=second.root).overlay_address_pools
    return first_pool == second_pool


@contextmanager
def daemon(
    *flags: str, start: bool = True, beside: Daemon | None = None, disk: Path = TMPFS_DIR, new: bool = False
) -> Iterator[Daemon]:
    """Start a daemon with its directories on `disk`, and remove everything on exit.

    It gets new namespaces unless it shares those of the daemon passed as `beside`.
    """
    while True:
        name = os.urandom(3).hex()
        shoald = Daemon(name, disk / f"shoal-{name}", *flags, beside=beside, new=new)
        if beside is None or not _have_same_ingress_pool(shoald, beside):
            break

    shoald.directory.mkdir()
    try:
        if not shoald.shares_netns:
            shoald.create_namespaces()
        if start:
            shoald.start()
        yield shoald
    finally:
        shoald.remove()
