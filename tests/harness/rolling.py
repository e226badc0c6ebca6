"""Runs rolling updates of a service under load through all lab hosts, and counts successful and failed requests.

python -m tests.harness.rolling --requests 20000  # stop-first and start-first; needs root, takes minutes
"""

import argparse
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers
from tests.harness.load import load

PORT = 8084
# Responds with its version. On SIGTERM it briefly finishes in-flight requests, then exits.
GRACEFUL_WEB_COMMAND = (
    "sh", "-c", 'trap "sleep .1; exit" TERM; mkdir /www; echo $V >/www/index.html; httpd -f -p 80 -h /www & wait; wait',
)  # fmt: skip
HEALTH_FLAGS = ("--health-cmd", "wget -qO- http://127.0.0.1/", "--health-interval", "10s")
HEALTH_FLAGS += ("--health-start-period", "30s", "--health-start-interval", "500ms")  # frequent only until healthy


@contextmanager
def web_service(lab: ClusterLab, count: int, *flags: str) -> Iterator[None]:
    """Run version 1 of the service `web`, published on PORT."""
    args = ("service", "create", "--detach", "--no-resolve-image", "--name", "web", "--replicas", str(count))
    lab.cluster.ask(
        *args, "--publish", f"{PORT}:80", "--env", "V=1", *HEALTH_FLAGS, *flags, "busybox", *GRACEFUL_WEB_COMMAND
    )
    try:
        lab.cluster.until_running("web", count)
        for host in lab.hosts:
            address = f"http://{host.ip}:{PORT}/"
            lab.cluster.until(lambda address=address: lab.outside("curl", "-sf", address), f"{host.name} responds")  # type: ignore[misc]
        yield
    finally:
        lab.cluster.ask("service", "rm", "web")
        lab.cluster.until(
            lambda: not any(service_containers(host, "web") for host in lab.hosts),
            "the service's containers are removed",
        )


def update_to_version(lab: ClusterLab, version: int, order: str) -> None:
    """Update the service to `version` and wait until the update completes."""
    args = ("service", "update", "--detach", "--no-resolve-image", "--update-order", order)
    lab.cluster.ask(*args, "--update-monitor", "100ms", "--env-add", f"V={version}", "web")

    def completed() -> bool:
        service = call_host_api(lab.managers[0], "/services/web")
        settings = service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
        return settings == [f"V={version}"] and (service.get("UpdateStatus") or {}).get("State") == "completed"

    lab.cluster.until(completed, f"the update to version {version} is completed", timeout=90)


def run_rolling_updates(
    lab: ClusterLab, order: str, requests: int, *flags: str, updates: int = 2, replicas: int = 4
) -> dict[str, int]:
    """Update the service at least `updates` times and until `requests` requests were made. Return counts by response or failure."""
    with web_service(lab, replicas, *flags):
        with load(lab, PORT) as results:
            version = 2
            while version < 2 + updates or results.count < requests:
                update_to_version(lab, version, order)
                version += 1
        return results.responses


def print_line(line: str) -> None:
    sys.stdout.write(f"{line}\n")


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.harness.rolling", description=__doc__)
    parser.add_argument("--requests", type=int, default=20_000, help="minimum number of requests for each update order")
    parser.add_argument("--managers", type=int, default=3, help="number of managers among the three hosts")
    args = parser.parse_args()
    failed = 0
    with lab(managers=args.managers, workers=3 - args.managers) as cluster_lab:
        for order in ("stop-first", "start-first"):
            responses = run_rolling_updates(cluster_lab, order, args.requests)
            total = Counter(responses).total()
            failures = {text: count for text, count in responses.items() if not text.startswith("ok")}
            failed += sum(failures.values())
            print_line(
                f"{order}: {total} requests, {len(responses) - len(failures)} versions, {sum(failures.values())} failed"
            )
            for text, count in failures.items():
                print_line(f"  {count} × {text}")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
