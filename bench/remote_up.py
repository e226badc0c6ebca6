"""Measures `shoal up` over a link with a round trip of 100 ms and an uplink of 10 Mbit/s, for a project of 30 MB in 3,700 files.

It reports the upload for a one-line edit, the sequential requests of an unchanged deploy, and the time until an edit is served, compared
with Docker Compose over SSH with ControlMaster. The cost of 50,000 unchanged files is also measured without the link, which hides it.
"""

from __future__ import annotations

import json
import os
import random
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from bench.build_clients import BuildClients, build_clients, comparison_ms, has_plugin
from bench.daemons import IMAGE, USER_ENV, run_dockerd
from bench.figure import BenchResult, interleaved_medians
from bench.project_files import ROUND_TRIP, UPLINK_RATE, deploy_baseline, measure_unchanged_up
from examples.lab.host import Host
from tests.harness.lab import lab
from tests.harness.link import link_to
from tests.harness.plugins import PLUGINS
from tests.harness.servers import Laptop, start_sshd
from tests.harness.wait import until

FILE_COUNT = 3_700
PROJECT_SIZE = 30_000_000  # bytes
MOUNTED_FILE_COUNT = 50_000
ROUNDS = 3
_CONTEXT_PROBES = 1  # a context selects its manager with one more request than -H needs
_DISK_SIZE = 8 << 30  # bytes; only what is used takes memory
_WEB = {"build": ".", "command": "httpd -f -p 80 -h /app/src", "stop_signal": "SIGKILL", "ports": ["8080:80"]}
_IDLE = {"command": "sleep 3600", "stop_signal": "SIGKILL"}
_BUILT_SERVICES = {"web": _WEB, "worker": {**_IDLE, "build": "."}}


def main() -> Iterator[BenchResult]:
    # Lab hosts have their own /dev/shm, which is where the clients keep their projects.
    with lab(1, 0, new=True, disk=_DISK_SIZE) as cluster_lab:
        host = cluster_lab.hosts[0]
        yield from _measure_built_project(host)
        yield _measure_mounted_project(host)
        yield _measure_edit_until_live(host, Laptop(cluster_lab))
        with build_clients() as baseline:
            deploy_baseline(host, baseline)
            yield from measure_unchanged_up(host, baseline, MOUNTED_FILE_COUNT, "rw")


def _write_project(directory: Path, stack: str, services: dict[str, Any]) -> None:
    chance = random.Random(1)
    for number in range(FILE_COUNT):
        path = directory / f"src/package-{number // 20}/{chance.randbytes(6).hex()}.py"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(chance.randbytes(chance.randrange(PROJECT_SIZE // FILE_COUNT)).hex())
    (directory / "app.conf").write_text("debug = false\n")
    (directory / "Dockerfile").write_text(f"FROM {IMAGE}\nCOPY . /app\n")
    (directory / "compose.yaml").write_text(json.dumps({"name": stack, "services": services}))
    _edit(directory)


def _edit(directory: Path) -> str:
    version = os.urandom(8).hex()
    (directory / "src/index.html").write_text(version)
    return version


def _measure_upload(name: str, host: Host, client: BuildClients) -> BenchResult:
    _edit(client.project_dir)
    with link_to(host.url, client.project_dir.with_name("link.sock"), round_trip=ROUND_TRIP, rate=UPLINK_RATE) as link:
        client.time_shoal(link.url, "up", "--wait")
    return BenchResult(name=f"{name}_sent", value=link.sent_bytes / 1000, unit="kB")


def _measure_built_project(host: Host) -> Iterator[BenchResult]:
    services = {**_BUILT_SERVICES, "web": {**_WEB, "volumes": ["./app.conf:/app.conf:ro"]}}
    with build_clients() as client, build_clients() as clone:
        _write_project(client.project_dir, "built", services)
        client.time_shoal(host.url, "up", "--wait")
        yield _measure_upload("edit", host, client)
        shutil.copytree(client.project_dir, clone.project_dir, copy_function=shutil.copy, dirs_exist_ok=True)
        yield _measure_upload("edit_in_fresh_clone", host, clone)

        with link_to(host.url, clone.project_dir.with_name("link.sock"), round_trip=ROUND_TRIP) as link:
            clone.time_shoal(link.url, "up", "-d")
        yield BenchResult(
            name="unchanged_sequential_requests", value=link.sequential_requests + _CONTEXT_PROBES, unit=""
        )
        yield BenchResult(name="unchanged_requests", value=len(link.requests) + _CONTEXT_PROBES, unit="")
        clone.time_shoal(host.url, "down")


def _measure_mounted_project(host: Host) -> BenchResult:
    service = {**_IDLE, "image": IMAGE, "pull_policy": "never", "volumes": ["./src:/src"]}
    with build_clients() as client:
        _write_project(client.project_dir, "mounted", {"web": service})
        client.time_shoal(host.url, "up", "--wait")
        result = _measure_upload("edit_in_mounted_directory", host, client)
        client.time_shoal(host.url, "down")
    return result


def _measure_edit_until_live(host: Host, laptop: Laptop) -> BenchResult:
    assert host.shoald is not None
    with ExitStack() as stack:
        client = stack.enter_context(build_clients())
        _write_project(client.project_dir, "live", _BUILT_SERVICES)
        compose_file = str(client.project_dir / "compose.yaml")
        sockets = Path(stack.enter_context(TemporaryDirectory(dir="/var/tmp")))  # lab hosts share /var/tmp
        stack.enter_context(_serve_slow_ssh(host, laptop, sockets))

        up = laptop.shoal_command("-H", "ssh://root@server", "up", "-d", "-f", compose_file)
        edits = [partial(_time_edit, client.project_dir, up, host.shoald.pid)]
        if has_plugin("compose") and (peer := stack.enter_context(run_dockerd())):
            stack.enter_context(link_to(peer.url, sockets / "docker.sock"))
            (laptop.directory / "docker").mkdir()
            (laptop.directory / "docker/cli-plugins").symlink_to(PLUGINS)
            docker = ("env", f"DOCKER_HOST=ssh://root@server{sockets}/docker.sock", "docker")
            up = laptop.command(*docker, "compose", "-f", compose_file, "up", "-d", "--build")
            edits.append(partial(_time_edit, client.project_dir, up, peer.main_pid))

        for edit in edits:  # the first deploy uploads everything
            edit()
        ours, *theirs = interleaved_medians(ROUNDS, *edits)
        client.time_shoal(host.url, "down")
    return comparison_ms("edit_until_live_ms", ours, "compose over SSH", theirs)


@contextmanager
def _serve_slow_ssh(host: Host, laptop: Laptop, sockets: Path) -> Iterator[None]:
    """Route the laptop's logins over the link to the host's sshd."""
    start_sshd(host, laptop)
    with link_to(
        partial(_connect_to_sshd, host), sockets / "ssh.sock", round_trip=ROUND_TRIP, rate=UPLINK_RATE
    ) as link:
        proxy = shlex.join([sys.executable, "-m", "shoal", "-H", link.url, "system", "dial-stdio"])
        with laptop.ssh_config.open("a") as config:
            config.write(f"ProxyCommand {proxy}\nControlMaster auto\nControlPath {sockets}/login\nControlPersist 600\n")
        yield


@contextmanager
def _connect_to_sshd(host: Host) -> Iterator[socket.socket]:
    near, far = socket.socketpair()
    with far:
        process = subprocess.Popen(
            host.command("busybox", "nc", "127.0.0.1", "22"), stdin=far.fileno(), stdout=far.fileno()
        )
    with process, near:
        yield near


def _time_edit(directory: Path, up: list[str], daemon_pid: int) -> float:
    """Edit the page, run `up`, and return the milliseconds until the daemon's published port serves the edit."""
    version = _edit(directory)
    fetch = ["nsenter", f"--target={daemon_pid}", "--net", "curl", "-sm1", "--noproxy", "*", "http://127.0.0.1:8080"]
    started_at = time.perf_counter()
    with ThreadPoolExecutor(1) as pool:
        deploy = pool.submit(subprocess.run, up, env=USER_ENV, stdin=subprocess.DEVNULL, capture_output=True, text=True)

        def is_live() -> bool:
            if deploy.done() and deploy.result().returncode:
                raise RuntimeError(f"{shlex.join(up)} failed:\n{deploy.result().stderr[-2000:]}")
            return subprocess.run(fetch, capture_output=True, text=True, check=False).stdout == version

        until(is_live, "the edit is served", timeout=300, every=0.1)
        return (time.perf_counter() - started_at) * 1000
