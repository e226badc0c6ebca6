"""Measures what POST requests cost: the CPU time of the proxy and an `https` task, and conntrack entries with a plain HTTP task."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.client import poll_until
from bench.figure import BenchResult, interleaved_medians
from bench.web import HOST, SHOAL_PORT, is_serving, proxy_cpu_nanoseconds, request_rate, run_source_tree, service_spec
from tests.harness.daemon import Daemon
from tests.harness.release import install_release
from worker.proxy.local_ca import make_placeholder_certificate

REUSING_RELEASE = "4744f510"  # its POSTs reused connections, and could run twice
ROUNDS = 7
REQUESTS = 1000  # per round
POST_RATE = 500  # per second
DURATION = 30  # seconds
SMALL_SERVER_CONNTRACK_LIMIT = 7680  # the kernel's default with 1 GB of memory
_TASK_CONFIG = """global
  maxconn 1000
frontend task
  mode http
  timeout client 1m
  bind :8000
  bind :8443 ssl crt /bench/task.pem alpn http/1.1
  http-request return status 200 content-type text/plain string small
"""


class Site(NamedTuple):
    daemon: Daemon
    task_pid: int


def main() -> Iterator[BenchResult]:
    with _run_site(Path(__file__).parent.parent) as current:
        with _run_site(install_release(REUSING_RELEASE) / "source") as earlier:
            ours, theirs = interleaved_medians(ROUNDS, partial(_cpu_per_post, current), partial(_cpu_per_post, earlier))
        yield BenchResult(name="https_post_cpu_us", value=ours, unit="µs", peer=REUSING_RELEASE, peer_value=theirs)
        yield from _measure_conntrack(current)


@contextmanager
def _run_site(source: Path) -> Iterator[Site]:
    with run_source_tree(source) as (client, daemon):
        directory = daemon.directory / "bench"
        directory.mkdir()
        (directory / "form").write_text("order=1")
        (directory / "task.cfg").write_text(_TASK_CONFIG)
        (directory / "task.pem").write_bytes(make_placeholder_certificate(HOST))

        spec = service_spec(directory)
        spec["Mode"] = {"Replicated": {"Replicas": 1}}
        spec["Web"].append({"Host": HOST, "Path": "/secure", "Port": 8443, "Protocol": "https"})
        client.post("/services/create", spec)
        poll_until(lambda: is_serving(daemon, SHOAL_PORT))
        (task,) = client.get("/tasks")
        yield Site(daemon, task["Status"]["ContainerStatus"]["PID"])


def _post(site: Site, path: str, count: int) -> None:
    form = site.daemon.directory / "bench/form"
    request_rate(site.daemon, SHOAL_PORT, path, "-k", "-c4", f"-n{count}", "-p", str(form))


def _cpu_per_post(site: Site) -> float:
    """Return microseconds."""
    before = _cpu_nanoseconds(site)
    _post(site, "secure", REQUESTS)
    return (_cpu_nanoseconds(site) - before) / 1000 / REQUESTS


def _cpu_nanoseconds(site: Site) -> int:
    threads = Path(f"/proc/{site.task_pid}").glob("task/*/schedstat")
    return proxy_cpu_nanoseconds(site.daemon) + sum(int(file.read_text().split()[0]) for file in threads)


def _measure_conntrack(site: Site) -> Iterator[BenchResult]:
    """Count the unexpired entries after a steady load. The limit applies to each namespace, so report the fuller one."""
    started = time.monotonic()
    for second in range(DURATION):
        time.sleep(max(0, started + second - time.monotonic()))
        _post(site, "", POST_RATE)
    rate = POST_RATE * DURATION / (time.monotonic() - started)

    on_host = subprocess.check_output(site.daemon.inside("cat", "/proc/net/nf_conntrack"))
    in_task = Path(f"/proc/{site.task_pid}/net/nf_conntrack").read_bytes()
    entries = max(on_host.count(b"\n"), in_task.count(b"\n"))
    yield BenchResult(name="plain_post_per_s", value=rate, unit="1/s")
    yield BenchResult(
        name="plain_post_conntrack",
        value=entries,
        unit="entries",
        peer="limit",
        peer_value=SMALL_SERVER_CONNTRACK_LIMIT,
    )
