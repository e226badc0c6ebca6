"""Tests the dashboard's domain with nodes of the last release that lacks it."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.layout import LabError
from tests.harness.dashboard_domain import HOSTNAME, lab_dashboard_domain, memory_contains, read_key_line
from tests.harness.release import VersionedHost, VersionedLab, booted_lab
from tests.harness.wait import until

pytestmark = [pytest.mark.long, pytest.mark.slow]

RELEASE = "7591a162"  # 0.7.0


@pytest.fixture
def lab() -> Iterator[VersionedLab]:
    with booted_lab(managers=1, workers=1) as instance:
        for host in instance.hosts:
            host.start()
        instance.cluster.form()
        yield instance


def restart_with_release(host: VersionedHost) -> None:
    host.stop()
    host.install(RELEASE)
    host.start()


def test_downgraded_manager_does_not_send_the_key_to_a_worker(lab: VersionedLab, tmp_path: Path) -> None:
    manager, worker = lab.hosts
    with lab_dashboard_domain(lab, tmp_path) as client:
        key_line = read_key_line(manager)
        restart_with_release(manager)
        until(
            lambda: "Connection refused" in try_curl(worker), "the worker has applied the older manager's assignments"
        )
        assert not client.is_served()
        assert not memory_contains(worker, key_line)


def try_curl(host: VersionedHost) -> str:
    return host.run("sh", "-c", "curl -v http://127.0.0.1/ 2>&1; true")


def test_older_node_prevents_the_domain_and_cannot_join_later(lab: VersionedLab) -> None:
    manager, worker = lab.hosts
    manager.shoal("web", "update", "--acme", "https://127.0.0.1:9/directory")
    restart_with_release(worker)
    until(lambda: "0.7.0" in manager.docker("node", "inspect", worker.name), "the worker has reported its release")
    with pytest.raises(LabError, match="needs all nodes upgraded"):
        manager.shoal("cluster", "dashboard", "enable", HOSTNAME)

    worker.docker("swarm", "leave")
    manager.docker("node", "rm", "--force", worker.name)
    manager.shoal("cluster", "dashboard", "enable", HOSTNAME)
    for role in ("worker", "manager"):
        token = manager.docker("swarm", "join-token", "--quiet", role).strip()
        with pytest.raises(LabError, match="does not support the dashboard's domain"):
            worker.docker("swarm", "join", "--token", token, manager.ip)
