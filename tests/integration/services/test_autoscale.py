"""Tests autoscaling of services on CPU usage and custom metrics."""

from pathlib import Path
from typing import Any

import pytest

from tests.harness.daemon import Daemon
from tests.harness.services import FAST_RESTART_FLAGS, Services
from tests.harness.wait import until

pytestmark = pytest.mark.long

BUSY = "while :; do [ -e /load/on ] || sleep 1; done"


def inspect_service(shoald: Daemon, name: str = "web") -> dict[str, Any]:
    service: dict[str, Any] = shoald.call_api(f"/services/{name}")
    return service


def replica_count(shoald: Daemon, name: str = "web") -> int:
    count: int = inspect_service(shoald, name)["Spec"]["Mode"]["Replicated"]["Replicas"]
    return count


def test_custom_metric_scales_service_from_and_to_zero(shoald: Daemon, services: Services, tmp_path: Path) -> None:
    (tmp_path / "length").write_text("95\n")
    (tmp_path / "metrics").write_text('jobs{kind="a"} 3\njobs{kind="b"} 4\n')
    shoald.docker("network", "create", "-d", "overlay", "work")
    flags = ("--network", "work", "--mount", f"type=bind,source={tmp_path},target=/www")
    serve = ("httpd", "-f", "-p", "80", "-h", "/www")
    services.create("queue", *flags, command=serve)
    create = ("service", "create", "--detach", *FAST_RESTART_FLAGS, *flags)
    rule = "min=0,max=4,url=http://queue/length,per-task=20,down-after=0s"
    shoald.shoal(*create, "--name", "mail", "--replicas", "0", "--autoscale", rule, "busybox", "sleep", "100000")
    task_rule = "max=9,url=http://localhost/metrics,metric=jobs,per-task=4"
    shoald.shoal(*create, "--name", "worker", "--autoscale", task_rule, "busybox", *serve)
    until(
        lambda: replica_count(shoald, "mail") == 4, "the service scales up with the queue length", timeout=90, every=0.2
    )
    until(
        lambda: replica_count(shoald, "worker") > 1,
        "the service scales up with its tasks' metric",
        timeout=90,
        every=0.2,
    )
    assert inspect_service(shoald, "worker")["Scaling"]["Why"] == "jobs at 7 per task, target 4"
    (tmp_path / "length").write_text("0\n")
    until(lambda: replica_count(shoald, "mail") == 0, "the service scales to zero", timeout=90, every=0.2)
    (tmp_path / "length").write_text("many\n")
    error = "http://queue/length: 'many' is not a number"
    until(
        lambda: inspect_service(shoald, "mail")["Scaling"].get("Trouble") == error,
        "the error is reported",
        timeout=90,
        every=0.2,
    )
    assert error in shoald.shoal("service", "ps", "mail").stderr
    (tmp_path / "length").write_text("3\n")
    until(lambda: replica_count(shoald, "mail") == 1, "the service scales up from zero", timeout=90, every=0.2)
    services.remove_all()
    shoald.docker("network", "rm", "work")


def test_service_scales_up_and_down_with_cpu_load(shoald: Daemon, services: Services, tmp_path: Path) -> None:
    (tmp_path / "on").touch()
    rule = ("--autoscale", "max=3,cpu=100%,down-after=1s", "--reserve-cpu", "0.02", "--detach", *FAST_RESTART_FLAGS)
    mount = ("--mount", f"type=bind,source={tmp_path},target=/load")
    health = ("--health-cmd", "true", "--health-interval", "1s")  # without one, CPU usage counts only after a minute
    shoald.shoal("service", "create", "--name", "web", *rule, *mount, *health, "busybox", "sh", "-c", BUSY)
    until(lambda: replica_count(shoald) == 3, "the service scales up", timeout=90, every=0.2)
    assert "CPU at" in inspect_service(shoald)["Scaling"]["Why"]
    (tmp_path / "on").unlink()
    until(lambda: replica_count(shoald) == 1, "the service scales down", timeout=90, every=0.2)
