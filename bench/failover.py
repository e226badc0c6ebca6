"""Measures recovery time in a lab cluster of three managers and two workers, with default settings.

The leader is lost through a power cut (silently, since its link is removed first) or a SIGKILL of its manager process, and the
time runs until another manager acknowledges a service create. The peer is an etcd cluster on the same hosts, whose leader is lost
in the same power cut. A worker is lost through a power cut, and the time runs until its tasks run elsewhere, and until the proxy
has responded to requests that were sent just after the cut.
"""

from __future__ import annotations

import http.client
import os
import random
import re
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

from bench.client import ApiClient, poll_until
from bench.figure import BenchResult
from bench.lab_etcd import LabEtcd, connect_from_bridge
from examples.lab.host import Host
from tests.harness.api import UnixHttpConnection
from tests.harness.lab import ClusterLab, lab

POWER_CUT_ROUNDS, KILL_ROUNDS, WORKER_ROUNDS = 9, 5, 3
LOAD_DURATION, BUSY_LOOPS_PER_CPU = 20, 4  # seconds, processes
REPLICAS = 2  # one on each worker
CLIENTS = 4  # of each kind; enough for some to be routed to the lost task
HOSTNAME = "shop.internal"
SLEEP = ["sleep", "100000"]
_REQUEST_TIMEOUT = 10.0  # seconds; a proxy figure of this value means that a request got no response
_TASK_CONFIG = """global
  maxconn 100
frontend task
  mode http
  timeout client 1m
  bind :8000
  http-request return status 200
"""
_service_counter = count(1)


def main() -> Iterator[BenchResult]:
    with lab(managers=3, workers=2) as testbed:
        etcd = LabEtcd(testbed)
        etcd.start(*testbed.managers)
        ours, theirs = zip(*(time_leader_power_cut(testbed, etcd) for _ in range(POWER_CUT_ROUNDS)), strict=True)
        for name, pick in (("leader_power_cut", statistics.median), ("leader_power_cut_worst", max)):
            yield BenchResult(name=name, value=pick(ours), unit="s", peer="etcd", peer_value=pick(theirs))
        yield count_elections_under_load(testbed, etcd)

        kills = [time_leader_kill(testbed) for _ in range(KILL_ROUNDS)]
        yield BenchResult(name="leader_killed", value=statistics.median(kills), unit="s")
        yield BenchResult(name="leader_killed_worst", value=max(kills), unit="s")

        moved, new, kept = zip(*(time_worker_power_cut(testbed) for _ in range(WORKER_ROUNDS)), strict=True)
        yield BenchResult(name="worker_power_cut", value=statistics.median(moved), unit="s")
        yield BenchResult(name="proxy_retry_new_client_worst", value=max(new), unit="s")
        yield BenchResult(name="proxy_retry_kept_client_worst", value=max(kept), unit="s")


def _time_recoveries(fail: Callable[[], None], *waits: Callable[[], object]) -> list[float]:
    """Call `fail`, run `waits` concurrently, and return the seconds from the failure until each one has returned."""

    def time_wait(wait: Callable[[], object]) -> float:
        wait()
        return time.monotonic() - started

    time.sleep(random.uniform(0.5, 1))  # so that the failure falls anywhere between two heartbeats
    started = time.monotonic()
    fail()
    with ThreadPoolExecutor(len(waits)) as threads:
        return list(threads.map(time_wait, waits))


# -- managers


def time_leader_power_cut(testbed: ClusterLab, etcd: LabEtcd) -> list[float]:
    """Return the seconds until Shoal and etcd acknowledge the next write. Both clusters are restored before returning."""
    leader, other = _leader_and_follower(testbed)
    etcd.move_leader(leader)
    taken = _time_recoveries(leader.kill, partial(_create_service, other), partial(etcd.write, other))
    leader.start()
    etcd.start(leader)
    testbed.cluster.until_ready()
    return taken


def time_leader_kill(testbed: ClusterLab) -> float:
    """Return the seconds until the next write is acknowledged. The cluster is restored before returning."""
    leader, other = _leader_and_follower(testbed)
    [taken] = _time_recoveries(partial(leader.kill_daemon, "manager"), partial(_create_service, other))
    testbed.cluster.until_ready()
    return taken


def count_elections_under_load(testbed: ClusterLab, etcd: LabEtcd) -> BenchResult:
    """Count the terms that start while busy loops on the managers' hosts compete with them for the CPUs."""
    first = testbed.managers[0]
    ours, theirs = _raft_term(first), etcd.term(first)
    hosts = random.choices(testbed.managers, k=BUSY_LOOPS_PER_CPU * (os.cpu_count() or 1))
    busy_loop = ("timeout", str(LOAD_DURATION), "sh", "-c", "while :; do :; done")
    for process in [subprocess.Popen(host.command(*busy_loop)) for host in hosts]:
        process.wait()
    ours, theirs = _raft_term(first) - ours, etcd.term(first) - theirs
    return BenchResult(name="elections_under_cpu_load", value=ours, unit="terms", peer="etcd", peer_value=theirs)


def _leader_and_follower(testbed: ClusterLab) -> tuple[Host, Host]:
    leader = testbed.cluster.leader()
    return leader, random.choice([manager for manager in testbed.managers if manager.name != leader.name])


def _api_socket(host: Host) -> Path:
    return Path(host.url.removeprefix("unix://"))


def _raft_term(manager: Host) -> int:
    with closing(UnixHttpConnection(_api_socket(manager), _REQUEST_TIMEOUT)) as connection:
        connection.request("GET", "/metrics")
        [term] = re.findall(rb"^shoal_raft_term (\d+)", connection.getresponse().read(), re.MULTILINE)
    return int(term)


def _create_service(manager: Host) -> None:
    """Retry until this manager acknowledges a new service with no replicas."""
    task = {"ContainerSpec": {"Image": "busybox:latest", "Command": SLEEP}}
    spec = {"Name": f"next{next(_service_counter)}", "TaskTemplate": task, "Mode": {"Replicated": {"Replicas": 0}}}
    while True:
        try:
            with closing(ApiClient(_api_socket(manager), timeout=_REQUEST_TIMEOUT)) as client:
                client.post("/services/create", spec)
            return
        except (OSError, RuntimeError, http.client.HTTPException) as error:
            if "already" in str(error):  # an earlier attempt was committed after all
                return
        time.sleep(0.01)


# -- workers


def time_worker_power_cut(testbed: ClusterLab) -> tuple[float, float, float]:
    """Return the seconds until a lost worker's task runs elsewhere, and the slowest response to new and to keep-alive clients."""
    cluster, proxy, victim = testbed.cluster, testbed.managers[0], testbed.workers[0]
    for worker in testbed.workers:
        (worker.root / "etc/task.cfg").write_text(_TASK_CONFIG)
    with closing(ApiClient(_api_socket(proxy))) as client:
        client.post("/services/create", _web_service_spec())
    cluster.until_running("web", REPLICAS)
    assert victim.name in {task.host for task in cluster.running("web")}, f"{victim.name} runs no task"
    connect = partial(connect_from_bridge, testbed, proxy.ip, 80, _REQUEST_TIMEOUT)
    poll_until(lambda: _is_serving(connect), 60)
    time.sleep(1)  # until the proxy has both tasks
    with ExitStack() as stack:
        new, kept = ([stack.enter_context(closing(connect())) for _ in range(CLIENTS)] for _ in range(2))
        for connection in kept * 3:  # leaves idle connections to both tasks in the proxy's pool
            _get(connection)
        moved, *responses = _time_recoveries(
            victim.kill,
            partial(cluster.until_running, "web", REPLICAS, without=[victim]),
            *(partial(_get_or_time_out, connection) for connection in new + kept),
        )
    victim.start()
    cluster.until_ready()
    cluster.ask("service", "rm", "web")
    return moved, max(responses[:CLIENTS]), max(responses[CLIENTS:])


def _get(connection: http.client.HTTPConnection) -> None:
    """Request the route. Raises ConnectionError unless the status is 200."""
    connection.request("GET", "/", headers={"Host": HOSTNAME})
    response = connection.getresponse()
    response.read()
    if response.status != 200:
        raise ConnectionError(f"the proxy responded with status {response.status}")


def _get_or_time_out(connection: http.client.HTTPConnection) -> None:
    with suppress(TimeoutError):
        _get(connection)


def _is_serving(connect: Callable[[], http.client.HTTPConnection]) -> bool:
    with suppress(OSError), closing(connect()) as connection:
        _get(connection)
        return True
    return False


def _web_service_spec() -> dict[str, Any]:
    """Return a service whose tasks run this machine's HAProxy, since busybox's web server does not keep connections alive."""
    places = {"/usr": "/usr", "/lib": "/usr/lib", "/lib64": "/usr/lib64", "/task.cfg": "/etc/task.cfg"}
    mounts = [{"Type": "bind", "Target": to, "Source": at, "ReadOnly": True} for to, at in places.items()]
    command = ["/usr/sbin/haproxy", "-f", "/task.cfg"]
    container = {"Image": "busybox:latest", "Command": command, "Mounts": mounts, "StopSignal": "KILL"}
    return {
        "Name": "web",
        "TaskTemplate": {"ContainerSpec": container, "Placement": {"Constraints": ["node.role==worker"]}},
        "Mode": {"Replicated": {"Replicas": REPLICAS}},
        "Web": [{"Host": HOSTNAME, "Port": 8000, "TLS": "off"}],
    }
