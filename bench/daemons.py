"""Starts the daemons under test, each in its own network namespace: Shoal, and Docker if it is installed."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from bench.client import ApiClient
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import run

IMAGE = "busybox:latest"
SWARM_INIT_REQUEST = {"ListenAddr": "127.0.0.1:2377", "AdvertiseAddr": "127.0.0.1"}
_TMPFS = Path("/dev/shm")
# Run clients as users do, without developer settings such as unbuffered output or disabled bytecode caching.
USER_ENV = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}


@dataclass
class BenchDaemon:
    """A running daemon, with its API client and the pid of its main process."""

    name: str
    socket: Path
    client: ApiClient
    main_pid: int

    def image_id(self) -> str:
        """Return the test image's id. Docker Swarm would try to pull a name, but uses an id as is."""
        return str(self.client.get(f"/images/{IMAGE}/json")["Id"])

    @property
    def url(self) -> str:
        return f"unix://{self.socket}"

    def ensure_swarm(self) -> None:
        """Initialize a single-node swarm on Docker. Shoal is already a cluster when it starts."""
        if self.name == "docker" and self.client.get("/info")["Swarm"]["LocalNodeState"] != "active":
            self.client.post("/swarm/init", SWARM_INIT_REQUEST)


@contextmanager
def run_shoald(*flags: str, disk: Path = _TMPFS, new: bool = False) -> Iterator[tuple[BenchDaemon, Daemon]]:
    """Run shoald. With `new`, start it as users do, instead of from the test process that has all modules preloaded."""
    with daemon(*flags, disk=disk, new=new) as ours:
        client = ApiClient(ours.socket)
        client.load_image(busybox_archive())
        assert ours.process is not None
        yield BenchDaemon("shoal", ours.socket, client, ours.process.pid), ours
        client.close()


@contextmanager
def run_dockerd(disk: Path = _TMPFS, shared_netns: str = "") -> Iterator[BenchDaemon | None]:
    """Run dockerd with private directories on `disk`, or yield None if it is not installed.

    It gets its own network namespace, or runs without networking in `shared_netns`.
    """
    if shutil.which("dockerd") is None:
        yield None
        return
    directory = disk / f"shoal-bench-{os.getpid()}"
    netns = shared_netns or f"bench-{os.getpid()}"
    directory.mkdir()
    if not shared_netns:
        run("ip", "netns", "add", netns)
        run("ip", "-n", netns, "link", "set", "lo", "up")
    process = _spawn_dockerd(
        directory, netns, *(("--bridge=none", "--iptables=false", "--ip6tables=false") if shared_netns else ())
    )
    try:
        peer = _wait_until_ready(directory, process)
        try:
            yield peer
        finally:
            _remove_containers(peer)
    finally:
        process.send_signal(signal.SIGTERM)
        process.wait(60)
        _clean_up(directory)
        if not shared_netns:
            run("ip", "netns", "del", netns, check=False)


def _spawn_dockerd(directory: Path, netns: str, *options: str) -> subprocess.Popen[bytes]:
    config = directory / "daemon.json"
    config.write_text("{}")
    command = ["nsenter", f"--net=/run/netns/{netns}", "--", "dockerd", "--config-file", str(config)]
    command += ["--data-root", str(directory / "data"), "--exec-root", str(directory / "exec")]
    command += ["--pidfile", str(directory / "pid"), "--host", f"unix://{directory}/docker.sock"]
    command += ["--storage-driver", "overlay2", "--exec-opt", "native.cgroupdriver=cgroupfs"]
    command += ["--cgroup-parent", f"/bench-{os.getpid()}", *options]
    with open(directory / "log", "wb") as log:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)


def _wait_until_ready(directory: Path, process: subprocess.Popen[bytes]) -> BenchDaemon:
    socket = directory / "docker.sock"
    deadline = time.monotonic() + 60
    while True:
        if process.poll() is not None or time.monotonic() > deadline:
            raise RuntimeError(f"dockerd failed to start:\n{(directory / 'log').read_text()[-2000:]}")
        try:
            client = ApiClient(socket)
            client.ping()
            break
        except OSError:
            time.sleep(0.1)
    client.load_image(busybox_archive())
    return BenchDaemon("docker", socket, client, process.pid)


def _remove_containers(peer: BenchDaemon) -> None:
    peer.client.close()  # an interruption may have left half a response on the connection
    for container in peer.client.get("/containers/json?all=1"):
        peer.client.delete(f"/containers/{container['Id']}?force=1&v=1")
    peer.client.close()


def _clean_up(directory: Path) -> None:
    """Remove dockerd's remaining mounts, its directory and its cgroups."""
    points = [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    for point in sorted((p for p in points if p.startswith(f"{directory}/")), reverse=True):
        run("umount", "-l", point, check=False)
    shutil.rmtree(directory, ignore_errors=True)
    for controller in (Path("/sys/fs/cgroup"), *Path("/sys/fs/cgroup").iterdir()):
        _remove_cgroups(controller / f"bench-{os.getpid()}")


def _remove_cgroups(directory: Path) -> None:
    if directory.is_dir():
        for path, _, _ in os.walk(directory, topdown=False):
            with suppress(OSError):
                os.rmdir(path)
