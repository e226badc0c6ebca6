"""Measures `shoal up -d` of a project with mounted files, from a client whose files the daemon cannot see.

An unchanged deploy is compared with the same deploy without the mount, in time and in bytes sent. Peak memory during a large upload
is compared with a small upload.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from bench.build_clients import BuildClients, build_clients
from bench.context import generate_files
from bench.daemons import IMAGE, USER_ENV
from bench.figure import BenchResult, interleaved_medians
from examples.lab.host import Host
from tests.harness.lab import lab
from tests.harness.link import link_to

ROUNDS = 11
ROUND_TRIP = 0.1  # seconds
UPLINK_RATE = 10e6 / 8  # bytes per second
FILE_COUNTS = (5_000, 50_000)
SMALL_UPLOAD_MB = 20
LARGE_UPLOAD_MB = 800
MOUNT_MODES = ("ro", "rw")
DISK_SIZE = 8 << 30  # bytes; only what is used takes memory
# Runs a command and prints its peak memory in KiB. A direct child of the benchmark would inherit the benchmark's peak.
_PEAK_SCRIPT = """
import os, sys
_, status, usage = os.wait4(os.posix_spawn(sys.argv[1], sys.argv[1:], os.environ), 0)
print(usage.ru_maxrss)
sys.exit(status != 0)
"""


def main() -> Iterator[BenchResult]:
    # Lab hosts have their own /dev/shm, which is where the clients keep their projects.
    with lab(1, 0, new=True, disk=DISK_SIZE) as cluster_lab, build_clients() as baseline:
        host = cluster_lab.hosts[0]
        deploy_baseline(host, baseline)
        for mode in MOUNT_MODES:
            for count in FILE_COUNTS:
                yield from measure_unchanged_up(host, baseline, count, mode)
        yield from _measure_upload_memory(host)


def deploy_baseline(host: Host, baseline: BuildClients) -> None:
    write_compose_file(baseline, "baseline", [])
    baseline.time_shoal(host.url, "up", "--wait")


def write_compose_file(client: BuildClients, stack: str, volumes: list[str]) -> None:
    service = {"image": IMAGE, "pull_policy": "never", "command": "sleep 3600", "stop_signal": "SIGKILL"}
    project = {"name": stack, "services": {"app": {**service, "volumes": volumes}}}
    (client.project_dir / "compose.yaml").write_text(json.dumps(project))


def measure_unchanged_up(host: Host, baseline: BuildClients, count: int, mode: str) -> Iterator[BenchResult]:
    name = f"up_{count}_files_{mode}"
    with build_clients() as client:
        generate_files(client.project_dir, count)
        write_compose_file(client, name, [f"./node_modules:/files:{mode}"])
        client.time_shoal(host.url, "up", "--wait")
        listing = host.shoal("exec", f"{name}_app", "find", "/files", "-type", "f")
        if len(listing.splitlines()) != count:
            raise RuntimeError(f"the task of {name} has {len(listing.splitlines())} of {count} files")

        yield _compare_ups(f"{name}_ms", host.url, client, baseline)

        with link_to(
            host.url, client.project_dir.with_name("slow.sock"), round_trip=ROUND_TRIP, rate=UPLINK_RATE
        ) as link:
            yield _compare_ups(f"{name}_slow_link_ms", link.url, client, baseline)

        sent = _count_sent_bytes(host, client)
        baseline_sent = _count_sent_bytes(host, baseline)
        yield BenchResult(name=f"{name}_sent", value=sent, unit="bytes", peer="no mount", peer_value=baseline_sent)
        client.time_shoal(host.url, "down")


def _compare_ups(name: str, url: str, client: BuildClients, baseline: BuildClients) -> BenchResult:
    ups = [partial(each.time_shoal, url, "up", "-d") for each in (client, baseline)]
    with_files, without_files = interleaved_medians(ROUNDS, *ups)
    return BenchResult(name=name, value=with_files, unit="ms", peer="no mount", peer_value=without_files)


def _count_sent_bytes(host: Host, client: BuildClients) -> int:
    """Run `up -d` through a relay, and return the size of all its requests, including headers and the compose file."""
    with link_to(host.url, client.project_dir.with_name("relay.sock")) as link:
        client.time_shoal(link.url, "up", "-d")
    return link.sent_bytes


def _measure_upload_memory(host: Host) -> Iterator[BenchResult]:
    small = _peak_memory_mb(host, SMALL_UPLOAD_MB)
    large = _peak_memory_mb(host, LARGE_UPLOAD_MB)
    for process, peak in large.items():
        name = f"upload_{LARGE_UPLOAD_MB}mb_{process}_peak"
        yield BenchResult(name=name, value=peak, unit="MB", peer=f"{SMALL_UPLOAD_MB} MB", peer_value=small[process])


def _peak_memory_mb(host: Host, megabytes: int) -> dict[str, float]:
    """Deploy one incompressible file, and return the peak resident memory of the client, the daemon and the manager."""
    assert host.shoald is not None
    assert host.manager is not None
    servers = {"daemon": Path(f"/proc/{host.shoald.pid}"), "manager": Path(f"/proc/{host.manager.pid}")}
    with build_clients() as client:
        (client.project_dir / "assets").mkdir()
        with open(client.project_dir / "assets/video.bin", "wb") as file:
            file.writelines(os.urandom(1_000_000) for _ in range(megabytes))
        write_compose_file(client, f"upload{megabytes}", ["./assets:/assets:ro"])

        for process in servers.values():
            (process / "clear_refs").write_text("5")  # resets the peak
        shoal = str(Path(sys.executable).with_name("shoal"))
        up = [sys.executable, "-S", "-c", _PEAK_SCRIPT, shoal, "-H", host.url, "up", "--wait"]
        done = subprocess.run(up, cwd=client.project_dir, env=USER_ENV, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(f"the upload of {megabytes} MB failed:\n{done.stderr[-2000:]}")

        peaks_kib = {"client": int(done.stdout.split()[-1])}
        peaks_kib |= {name: _read_peak_kib(process) for name, process in servers.items()}
        client.time_shoal(host.url, "down")
    return {name: kib * 1024 / 1e6 for name, kib in peaks_kib.items()}


def _read_peak_kib(process: Path) -> int:
    status = (process / "status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0])
