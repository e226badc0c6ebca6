"""Measures the CPU time of an idle node: with one project against Docker Engine, and with routed stacks against an earlier release.

Both sides idle during the same interval, so that they see the same load. Every process of a node counts, except the containers.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from bench.client import ApiClient
from bench.daemons import IMAGE, run_dockerd
from bench.figure import BenchResult
from common.compose.names import COMPOSE_MODE_LABEL
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.release import install_release
from tests.harness.wait import until

RELEASE = "4744f510"  # version 0.4.0
ROUTED_STACKS = 50
SETTLING_SECONDS = 110  # nodes scan a task's ports often for its first 90 seconds
OBSERVED_SECONDS = 120  # includes one of the later scans
_COMPOSE = REPO / ".venv/docker/cli-plugins/docker-compose"
_WEB_SERVICE = {"image": IMAGE, "pull_policy": "never", "command": ["httpd", "-f"], "stop_signal": "SIGKILL"}
_PROJECT = {
    "name": "shop",
    "services": {
        "web": {**_WEB_SERVICE, "ports": ["8000:80"]},
        "db": {**_WEB_SERVICE, "volumes": ["data:/data"]},
    },
    "volumes": {"data": {}},
}


def main() -> Iterator[BenchResult]:
    yield measure_development_node()
    yield measure_routed_stacks()


def measure_development_node() -> BenchResult:
    with run_source_tree(REPO, "--dev", "--registry", "localhost:5000") as ours, run_dockerd() as theirs:
        with TemporaryDirectory(prefix="shoal-idle-") as directory:
            file = Path(directory, "compose.json")
            file.write_text(json.dumps(_PROJECT))
            run(sys.executable, "-m", "shoal", "-H", ours.url, "up", "-d", "-f", str(file))
            if theirs:
                run("env", f"DOCKER_HOST={theirs.url}", str(_COMPOSE), "-f", str(file), "up", "-d")

        if theirs is None:
            [own] = _observe(_main_pid(ours))
            return BenchResult(name="idle_cpu_development", value=own, unit="ms/s")
        own, peer = _observe(_main_pid(ours), theirs.main_pid)
    return BenchResult(name="idle_cpu_development", value=own, unit="ms/s", peer="docker", peer_value=peer)


def measure_routed_stacks() -> BenchResult:
    with run_source_tree(REPO) as ours, run_source_tree(install_release(RELEASE) / "source") as released:
        assert released.call_api("/version") != ours.call_api("/version"), "the release runs the current code"
        deploy_routed_stacks(ours)
        deploy_routed_stacks(released)
        own, peer = _observe(_main_pid(ours), _main_pid(released))
    return BenchResult(name=f"idle_cpu_{ROUTED_STACKS}_stacks", value=own, unit="ms/s", peer=RELEASE, peer_value=peer)


@contextmanager
def run_source_tree(source: Path, *flags: str) -> Iterator[Daemon]:
    with daemon(*flags, start=False, new=True) as node:
        node.start(through=("env", "-C", str(source), f"PYTHONPATH={source}"))
        client = ApiClient(node.socket)
        client.load_image(busybox_archive())
        client.close()
        yield node


def deploy_routed_stacks(node: Daemon) -> None:
    for number in range(ROUTED_STACKS):
        service: dict[str, Any] = {**_WEB_SERVICE, "x-shoal": {"web": f"site{number}.localhost:80"}}
        service["deploy"] = {"labels": {COMPOSE_MODE_LABEL: "true"}}  # as `shoal up` sends it
        body = {"Project": {"services": {"web": service}}}
        node.call_api(f"/shoal/v1/cluster/stacks/site{number}", "POST", body=body)
    until(lambda: len(node.call_api("/containers/json")) == ROUTED_STACKS, "all stacks run", timeout=600)


def _main_pid(node: Daemon) -> int:
    assert node.process is not None
    return node.process.pid


def _observe(*daemon_pids: int) -> list[float]:
    """Return the CPU milliseconds per second of each daemon's node."""
    time.sleep(SETTLING_SECONDS)
    before = [read_cpu_seconds(pid) for pid in daemon_pids]
    time.sleep(OBSERVED_SECONDS)
    after = [read_cpu_seconds(pid) for pid in daemon_pids]

    used = (sum(end.values()) - sum(start.values()) for start, end in zip(before, after, strict=True))
    return [1000 * seconds / OBSERVED_SECONDS for seconds in used]


def read_cpu_seconds(daemon_pid: int) -> dict[int, float]:
    """Return the CPU time of each process in the daemon's network namespace, including its exited children."""
    namespace = os.readlink(f"/proc/{daemon_pid}/ns/net")
    seconds = {}
    for directory in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if os.readlink(directory / "ns/net") == namespace:
                seconds[int(directory.name)] = _read_process_cpu_seconds(int(directory.name))
    return seconds


def _read_process_cpu_seconds(pid: int) -> float:
    cpu_clock = (~pid << 3) | 2  # as clock_getcpuclockid(3) computes it; /proc has only whole ticks
    child_ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    return time.clock_gettime(cpu_clock) + sum(map(int, child_ticks)) / os.sysconf("SC_CLK_TCK")
