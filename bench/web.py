"""Measures requests to a service's route, compared with a manually configured HAProxy in front of the same tasks.

It covers keep-alive connections, a new TLS connection per request, and 100 KB responses. The tasks also run HAProxy, which
generates the responses. GET and POST requests are also compared with the previous release, by rate and by the proxy's CPU time.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from bench.client import ApiClient, poll_until
from bench.daemons import run_shoald
from bench.figure import BenchResult, interleaved_medians
from tests.harness.daemon import Daemon
from tests.harness.daemon import daemon as create_daemon
from tests.harness.images import busybox_archive
from tests.harness.release import PREVIOUS_RELEASE, install_release
from worker.proxy.local_ca import make_placeholder_certificate

ROUNDS = 11
TASKS = 2
REQUESTS = 2000  # per round of a comparison between releases
HOST, SHOAL_PORT, BASELINE_PORT = "shop.internal", 443, 8443
LARGE_BODY_SIZE = 100_000  # bytes
_DEFAULTS_CONFIG = """defaults
  mode http
  timeout connect 3s
  timeout client 1m
  timeout server 1m
"""
_TASK_CONFIG = f"""global
  maxconn 1000
  tune.bufsize {2 * LARGE_BODY_SIZE}
{_DEFAULTS_CONFIG}
frontend task
  bind :8000
  http-request return status 200 content-type text/plain file /bench/large if {{ path /large }}
  http-request return status 200 content-type text/plain string small
"""
_PROXY_CONFIG = f"""global
  maxconn 1000
  ssl-default-bind-options ssl-min-ver TLSv1.2 no-tls-tickets
{_DEFAULTS_CONFIG}
frontend web
  bind :{BASELINE_PORT} ssl crt shop.pem alpn h2,http/1.1
  option forwardfor
  http-request set-header X-Forwarded-Proto https
  use_backend shop if {{ hdr(host) -i {HOST} }}

backend shop
"""


def main() -> Iterator[BenchResult]:
    with run_shoald() as (peer, daemon):
        directory = _deploy_site(peer.client, daemon)
        with _run_baseline_proxy(daemon, directory, _task_addresses(peer.client)):
            poll_until(lambda: is_serving(daemon, BASELINE_PORT))
            yield _compare_rates(daemon, "web_kept_per_s", "-k", "-c8", "-n2000")
            yield _compare_rates(daemon, "web_one_client_per_s", "-k", "-c1", "-n300")
            yield _compare_rates(daemon, "web_new_per_s", "-c8", "-n60")
            yield _compare_rates(daemon, "web_100_kb_per_s", "-k", "-c8", "-n400", path="large")

        with run_source_tree(install_release(PREVIOUS_RELEASE) / "source") as (client, previous):
            _deploy_site(client, previous)
            yield from _compare_releases(daemon, previous, "web_get")
            yield from _compare_releases(daemon, previous, "web_post", "-p", str(directory / "form"))


def _deploy_site(client: ApiClient, daemon: Daemon) -> Path:
    """Start the service, wait until its route responds, and return the directory with its files."""
    directory = daemon.directory / "bench"
    directory.mkdir()
    (directory / "large").write_bytes(b"x" * LARGE_BODY_SIZE)
    (directory / "form").write_text("order=1")
    (directory / "task.cfg").write_text(_TASK_CONFIG)

    client.post("/services/create", service_spec(directory))
    poll_until(lambda: len(_task_addresses(client)) == TASKS)
    poll_until(lambda: is_serving(daemon, SHOAL_PORT))
    return directory


@contextmanager
def run_source_tree(source: Path) -> Iterator[tuple[ApiClient, Daemon]]:
    """Run the daemon of a source tree, with the tasks' image."""
    with create_daemon(start=False, new=True) as daemon:
        daemon.start(env={"PYTHONPATH": str(source)}, through=("env", f"--chdir={source}"))
        with closing(ApiClient(daemon.socket)) as client:
            client.load_image(busybox_archive())
            yield client, daemon


def _compare_releases(current: Daemon, previous: Daemon, name: str, *options: str) -> Iterator[BenchResult]:
    options = ("-k", "-c8", f"-n{REQUESTS}", *options)
    for suffix, unit, measure in (("per_s", "1/s", request_rate), ("cpu_us", "µs", _cpu_per_request)):
        measurements = (partial(measure, daemon, SHOAL_PORT, "", *options) for daemon in (current, previous))
        ours, theirs = interleaved_medians(ROUNDS, *measurements)
        yield BenchResult(name=f"{name}_{suffix}", value=ours, unit=unit, peer=PREVIOUS_RELEASE, peer_value=theirs)


def _cpu_per_request(daemon: Daemon, port: int, path: str, *options: str) -> float:
    """Return the proxy's CPU time per request, in microseconds."""
    before = proxy_cpu_nanoseconds(daemon)
    request_rate(daemon, port, path, *options)
    return (proxy_cpu_nanoseconds(daemon) - before) / 1000 / REQUESTS


def proxy_cpu_nanoseconds(daemon: Daemon) -> int:
    pids = (socket.stem for socket in daemon.state.glob("web/[0-9]*.sock"))
    threads = (file for pid in pids for file in Path("/proc", pid).glob("task/*/schedstat"))
    return sum(int(file.read_text().split()[0]) for file in threads)


def _compare_rates(daemon: Daemon, name: str, *options: str, path: str = "") -> BenchResult:
    ours, theirs = interleaved_medians(
        ROUNDS, *(lambda port=port: request_rate(daemon, port, path, *options) for port in (SHOAL_PORT, BASELINE_PORT))
    )
    return BenchResult(name=name, value=ours, unit="1/s", peer="haproxy by hand", peer_value=theirs)


def request_rate(daemon: Daemon, port: int, path: str, *options: str) -> float:
    """Return the responses per second. Raises RuntimeError if any request fails."""
    command = daemon.inside("ab", "-q", *options, "-H", f"Host: {HOST}", f"https://127.0.0.1:{port}/{path}")
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    rate = re.search(r"Requests per second: +([\d.]+)", output)
    if not rate or "Non-2xx" in output or not re.search(r"Failed requests: +0\n", output):
        raise RuntimeError(output)
    return float(rate[1])


def is_serving(daemon: Daemon, port: int) -> bool:
    url = f"https://{HOST}:{port}/"
    command = daemon.inside("curl", "-sk", "--connect-to", "::127.0.0.1:", "-H", f"Host: {HOST}", url)
    return subprocess.run(command, capture_output=True, check=False).stdout == b"small"


@contextmanager
def _run_baseline_proxy(daemon: Daemon, directory: Path, addresses: list[str]) -> Iterator[None]:
    (directory / "shop.pem").write_bytes(make_placeholder_certificate(HOST))
    servers = (f"  server task{number} {address}:8000\n" for number, address in enumerate(addresses))
    (directory / "proxy.cfg").write_text(_PROXY_CONFIG + "".join(servers))
    command = daemon.inside("haproxy", "-f", "proxy.cfg")
    # Use a separate session, like Shoal's proxy, because the kernel shares CPU time among sessions.
    with subprocess.Popen(command, cwd=directory, stderr=subprocess.DEVNULL, start_new_session=True) as proxy:
        try:
            yield
        finally:
            proxy.kill()


def _task_addresses(client: ApiClient) -> list[str]:
    """Return the running tasks' addresses on the network through which nodes route to them."""
    running = [task for task in client.get("/tasks") if task["Status"]["State"] == "running"]
    return [task["NetworksAttachments"][0]["Addresses"][0].partition("/")[0] for task in running]


def service_spec(directory: Path) -> dict[str, Any]:
    """Return a service whose tasks run this machine's HAProxy through bind mounts."""
    places = {"/usr": "/usr", "/lib": "/usr/lib", "/lib64": "/usr/lib64", "/bench": str(directory)}
    mounts = [{"Type": "bind", "Target": to, "Source": at, "ReadOnly": True} for to, at in places.items()]
    command = ["/usr/sbin/haproxy", "-f", "/bench/task.cfg"]
    return {
        "Name": "shop",
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox:latest", "Command": command, "Mounts": mounts}},
        "Mode": {"Replicated": {"Replicas": TASKS}},
        "Web": [{"Host": HOST, "Port": 8000}],
    }
