"""Starts and then updates 1,000 routed services on 100 simulated nodes, with the default ingress network.

The manager's CPU time and peak memory are compared with those for a tenth of the services.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from bench.client import ApiClient, poll_until
from bench.figure import BenchResult
from bench.hollow import WAIT_TIMEOUT, run_hollow_cluster
from bench.hollow_workers import LISTENING_PORT


class RoutedRun(NamedTuple):
    running: int
    start_cpu: float
    update_cpu: float
    manager_mb: float


def main(nodes: int = 100, tasks: int = 1000) -> list[BenchResult]:
    """Each service has one task."""
    small = _measure(nodes, tasks // 10)
    large = _measure(nodes, tasks)

    def compare(name: str, unit: str, value: float, peer_value: float) -> BenchResult:
        return BenchResult(name=name, value=value, unit=unit, peer=f"{small.running} services", peer_value=peer_value)

    return [
        BenchResult(name="routed_services_running", value=large.running, unit=""),
        compare("routed_start_cpu_s", "s", large.start_cpu, small.start_cpu),
        compare("routed_update_cpu_s", "s", large.update_cpu, small.update_cpu),
        compare("routed_manager_mb", "MB", large.manager_mb, small.manager_mb),
    ]


def _measure(nodes: int, count: int) -> RoutedRun:
    names = [f"site{number}" for number in range(count)]
    with run_hollow_cluster(nodes) as cluster:
        client = cluster.client
        connected_cpu = cluster.manager_cpu_seconds()

        for name in names:
            client.post("/services/create", _service_spec(name, release=1))
        poll_until(lambda: cluster.count_started() >= count, WAIT_TIMEOUT)
        poll_until(lambda: cluster.count_running() == count, WAIT_TIMEOUT)
        started_cpu = cluster.manager_cpu_seconds()

        for name in names:
            update_service(client, _service_spec(name, release=2))
        poll_until(lambda: cluster.count_started() >= 2 * count, WAIT_TIMEOUT)
        for name in names:
            wait_for_update(client, name)
        poll_until(lambda: cluster.count_running() == count, WAIT_TIMEOUT)
        updated_cpu = cluster.manager_cpu_seconds()

        return RoutedRun(
            running=cluster.count_running(),
            start_cpu=started_cpu - connected_cpu,
            update_cpu=updated_cpu - started_cpu,
            manager_mb=cluster.manager_peak_mb(),
        )


def update_service(client: ApiClient, spec: dict[str, Any]) -> None:
    """Replace the service's spec, and retry if a control loop has changed the service meanwhile."""
    path = f"/services/{spec['Name']}"

    def try_update() -> bool:
        try:
            client.post(f"{path}/update?version={client.get(path)['Version']['Index']}", spec)
        except RuntimeError as error:
            if "out of sequence" not in str(error):
                raise
            return False
        return True

    poll_until(try_update)


def wait_for_update(client: ApiClient, name: str) -> None:
    poll_until(lambda: client.get(f"/services/{name}").get("UpdateStatus", {}).get("State") == "completed")


def _service_spec(name: str, *, release: int) -> dict[str, Any]:
    return {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox:latest", "Env": [f"RELEASE={release}"]}},
        "UpdateConfig": {"Order": "start-first"},  # needs the most addresses
        "Web": [{"Host": f"{name}.internal", "Port": LISTENING_PORT}],
    }
