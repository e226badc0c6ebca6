"""Records what the application, its visitors and `shoal status` do during a disturbance. All times are monotonic.

Processes are read from /proc, because a daemon may be stalled or wrong.
"""

import http.client
import json
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from common.settings import DEFAULT_STATE
from examples.lab.host import Host
from examples.lab.layout import LabError
from examples.lab.processes import Process
from tests.databases.life.disturbances.site import DisturbedSite, identify_service, route_hostname
from worker.network.kernel.namespaces import run_in_netns
from worker.runtime.markers import SUSPENDED_MARKER

SAMPLE_INTERVAL = 0.25  # seconds
VISIT_INTERVAL = 0.5  # seconds
VISIT_TIMEOUT = 3  # seconds; the proxy tries another task after 2.5
STATUS_INTERVAL = 2  # seconds


class Instance(NamedTuple):
    """A task's application process. A web server counts only once it has finished starting."""

    service: str
    host: Host
    process: Process


class Sample(NamedTuple):
    at: float  # when it was complete
    instances: frozenset[Instance]
    is_frozen: bool  # whether fencing has paused a task


class StatusReport(NamedTuple):
    started_at: float
    ended_at: float
    working: frozenset[str]  # the services for which it reports no problem
    is_stack_working: bool
    is_missing: bool = False  # whether the command failed without a report
    is_last_known: bool = False  # whether it says that the store is unavailable, and shows the last known state


Visits = dict[tuple[str, Host], list[float]]  # the times of successful requests, by service and entry server


@contextmanager
def _repeating(actions: Sequence[Callable[[], object]], interval: float) -> Iterator[None]:
    """Repeat each action in a thread of its own. Raises an action's error on exit."""
    stopping = threading.Event()

    def repeat(action: Callable[[], object]) -> None:
        action()
        while not stopping.wait(interval):
            action()

    with ThreadPoolExecutor(max_workers=len(actions) or 1) as pool:
        threads = [pool.submit(repeat, action) for action in actions]
        try:
            yield
        finally:
            stopping.set()
    for thread in threads:
        thread.result()


# -- processes


@contextmanager
def record_samples(site: DisturbedSite) -> Iterator[list[Sample]]:
    """Yield a growing list, whose first sample precedes the block."""
    samples = [_take_sample(site)]
    with _repeating([lambda: samples.append(_take_sample(site))], SAMPLE_INTERVAL):
        yield samples


def _take_sample(site: DisturbedSite) -> Sample:
    instances = frozenset(instance for host in site.members for instance in _find_instances(host))
    is_frozen = any(_has_frozen_task(host) for host in site.members)
    return Sample(time.monotonic(), instances, is_frozen)


def _find_instances(host: Host) -> list[Instance]:
    """Return the oldest matching process of each container, because a server's children have the same command line."""
    processes = filter(None, map(Process.from_pid, host.group.pids()))
    by_container: dict[int, Instance] = {}
    for process in sorted(processes, key=lambda process: (process.started, process.pid)):
        if service := identify_service(process.cmdline()):
            with suppress(OSError):  # it has just exited
                by_container.setdefault(process.namespace_inode("pid"), Instance(service, host, process))
    return [*by_container.values()]


def _has_frozen_task(host: Host) -> bool:
    try:
        bundles = host.root / DEFAULT_STATE.lstrip("/") / "containers"
        return any(bundles.glob(f"*/{SUSPENDED_MARKER}"))
    except (LabError, OSError):  # the host is off
        return False


# -- visitors


@contextmanager
def record_visits(site: DisturbedSite, entries: Sequence[Host]) -> Iterator[Visits]:
    """Request each stateless service from outside the cluster, through each of these servers."""
    visits: Visits = {(service, host): [] for service in site.stateless_services for host in entries}
    namespace = Path(f"/proc/{site.lab.rack.require_init().pid}/ns/net")

    def visit(service: str, host: Host) -> None:
        if _is_served(namespace, service, host):
            visits[service, host].append(time.monotonic())

    with _repeating([partial(visit, *key) for key in visits], VISIT_INTERVAL):
        yield visits


def _is_served(namespace: Path, service: str, host: Host) -> bool:
    with run_in_netns(namespace, socket.socket) as client:
        client.settimeout(VISIT_TIMEOUT)
        try:
            client.connect((host.ip, 80))
            client.sendall(f"GET / HTTP/1.0\r\nHost: {route_hostname(service)}\r\n\r\n".encode())
            with http.client.HTTPResponse(client) as response:
                response.begin()
                return response.status == http.HTTPStatus.OK
        except (OSError, http.client.HTTPException):
            return False


# -- status


@contextmanager
def record_status(site: DisturbedSite, hosts: Sequence[Host]) -> Iterator[list[StatusReport]]:
    """Run `shoal status` for the stack on each of these servers."""
    reports: list[StatusReport] = []

    def poll(host: Host) -> None:
        reports.append(_read_status(site, host))

    with _repeating([partial(poll, host) for host in hosts], STATUS_INTERVAL):
        yield reports


def _read_status(site: DisturbedSite, host: Host) -> StatusReport:
    started_at = time.monotonic()
    exit_code, output = site.run_status(host)
    status = json.loads(output) if output else {"Services": [], "Problems": []}
    return StatusReport(
        started_at,
        time.monotonic(),
        working=frozenset(service["Name"] for service in status["Services"] if service["Level"] == "ok"),
        is_stack_working=exit_code == 0,
        is_missing=not output,
        is_last_known=any(problem["Check"] == "store" for problem in status["Problems"]),
    )
