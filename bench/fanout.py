"""Measures a concurrent pull of a 200 MB image to five hosts over 200 Mbit/s links, compared with a single host.

The upstream docker-registry has the same link, so without peer-to-peer sharing the pull would take five times as long. All hosts
share this machine's CPUs, so per-byte cost dominates on a slow machine; `taskset -c 0 bench/run fanout` simulates one.
"""

from __future__ import annotations

import hashlib
import os
import time
from collections.abc import Sequence

from bench.figure import BenchResult
from examples.lab.hosts import Host, Lab
from examples.lab.layout import BRIDGE, OUTSIDE
from tests.harness.images import layer
from tests.harness.lab import lab
from tests.harness.upstream import UPSTREAM, Upstream, upstream
from worker.runtime.cgroup_stats import read_cgroup_usage

HOSTS, RATE, BYTES, LAYERS, ROUNDS = 5, "200mbit", 200_000_000, 4, 2


def main() -> list[BenchResult]:
    with lab(3, HOSTS - 3, "--insecure-registries", OUTSIDE, disk=2 << 30) as testbed, upstream(testbed) as registry:
        _limit_links(testbed)
        rounds = [_measure_round(testbed, registry, number) for number in range(ROUNDS)]
    alone, all_hosts, read, work = (min(values) for values in zip(*rounds, strict=True))
    return [
        BenchResult(name="five_hosts", value=all_hosts, unit="s", peer="one host alone", peer_value=alone),
        BenchResult(name="five_hosts_read_upstream", value=read, unit="MB", peer="size", peer_value=BYTES / 1e6),
        BenchResult(
            name="five_hosts_cpu_per_gb",
            value=work / (HOSTS * BYTES / 1e9),
            unit="s",
            peer="two SHA-256 digests",
            peer_value=_measure_digests(),
        ),
    ]


def _measure_digests() -> float:
    """Return the CPU seconds per GB for a layer's two digests, of the blob and of its tar. Every pull must compute both."""
    data, started_at = bytes(BYTES // LAYERS), time.process_time()
    for _ in range(2 * LAYERS):
        hashlib.sha256(data)
    return (time.process_time() - started_at) / (BYTES / 1e9)


def _limit_links(testbed: Lab) -> None:
    """Rate-limit each host's link in both directions, and the registry's."""
    for port in (BRIDGE, *(host.name for host in testbed.hosts)):
        testbed.outside("tc", *_rate_limit_args(port))
    for host in testbed.hosts:
        host.run("tc", *_rate_limit_args("eth0"))


def _rate_limit_args(device: str) -> Sequence[str]:
    return ("qdisc", "replace", "dev", device, "root", "tbf", "rate", RATE, "burst", "512kb", "latency", "100ms")


def _measure_round(testbed: Lab, registry: Upstream, number: int) -> tuple[float, float, float, float]:
    """Return the seconds for one host and for all hosts, and the upstream MB read and CPU seconds of the latter."""
    times, read, work = [], 0.0, 0.0
    for hosts in (testbed.hosts[-1:], testbed.hosts):
        name = f"round{number}:{len(hosts)}"
        registry.push(name, [layer({f"f{n}": os.urandom(BYTES // LAYERS)}) for n in range(LAYERS)])
        started_at, before = time.perf_counter(), _cpu_seconds(hosts)
        testbed.each(lambda host, name=name: _pull(host, name), hosts)  # type: ignore[misc]
        times.append(time.perf_counter() - started_at)
        read, work = registry.bytes() / 1e6, _cpu_seconds(hosts) - before
        testbed.each(lambda host, name=name: host.docker("rmi", f"{UPSTREAM}/{name}"), hosts)  # type: ignore[misc]
    return times[0], times[1], read, work


def _cpu_seconds(hosts: Sequence[Host]) -> float:
    """Return the CPU seconds that the hosts' processes have used so far."""
    return sum(read_cgroup_usage(host.group.cgroup).cpu for host in hosts) / 1e9


def _pull(host: Host, name: str) -> None:
    host.docker("pull", "--quiet", f"{UPSTREAM}/{name}")
