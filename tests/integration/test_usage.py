"""What services used stays known: over starts of the managers, and by whichever of them is asked."""

import json
import shutil
from collections.abc import Iterator
from typing import Any

import pytest

from tests.harness.cluster import PATIENT, Team, team
from tests.harness.daemon import Daemon
from tests.harness.wait import until

PATH = "/shoal/v1/cluster/usage/history"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Team]:
    with team(2, 0, *PATIENT) as made:
        made.load()
        yield made


def points(daemon: Daemon) -> list[Any]:
    """Of the service; none while a manager does not answer."""
    found = {} if daemon.refusal(PATH) else daemon.ask(PATH)
    return found["Services"][0]["Points"] if found and not found["Missing"] else []


def test_all_managers_know_what_a_service_used(cluster: Team) -> None:
    first, second = cluster.daemons
    spec = {"ContainerSpec": {"Image": "busybox", "Command": ["sleep", "100000"]}}
    first.ask("/services/create", "POST", body={"Name": "web", "TaskTemplate": spec, "Mode": {"Global": {}}})
    running = {"service": ["web"], "desired-state": ["running"]}
    until(lambda: [t["Status"]["State"] for t in first.ask("/tasks", filters=running)] == ["running"] * 2, "both run")
    for one in cluster.daemons:  # a node tells soon after its start, and then every 5 minutes
        one.stop()
        shutil.rmtree(one.root / "usage", ignore_errors=True)
    for one in cluster.daemons:
        one.start()
    until(lambda: points(first) and all(node["Points"] for node in first.ask(PATH)["Nodes"]), "both told", every=0.2)
    whole = until(lambda: points(second), "both answer")
    assert sum(point[3] for point in whole) > 0

    for one in cluster.daemons:
        one.stop()
    assert [file for one in cluster.daemons for file in (one.root / "usage").iterdir()]  # a node tells either manager
    for one in cluster.daemons:
        one.start()
    until(lambda: points(first) == points(second) != [], "it is as before", every=0.2)
    shown = first.shoal("stats", "--since", "1h", "web", "--json")
    assert [json.loads(shown.stdout)["Name"], shown.stderr] == ["web", ""]
    (full, _) = map(json.loads, first.shoal("node", "stats", "--json").stdout.splitlines())
    assert full["DiskPerc"].endswith("%")
    assert "CPU PEAK" in first.shoal("stats", "--since", "1h", "--nodes").stdout
    second.stop()
    assert first.ask(PATH)["Missing"]
    second.start()
    cluster.until_nodes(first, 2, managers=2)
