"""Runs the lab's failure scenario on a real cluster: the leader and a worker die without warning, and the cluster must recover."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.hello import publish_hello_image
from examples.lab.layout import OUTSIDE
from examples.lab.scenario import SECOND_SERVICE, SERVICE, Scenario
from tests.harness.etcd import etcd
from tests.harness.lab import ClusterLab, lab
from tests.harness.wait import until


@pytest.fixture
def made(tmp_path: Path) -> Iterator[ClusterLab]:
    with lab(managers=3, workers=1) as formed:
        publish_hello_image(tmp_path / "base.tar", *formed.hosts)
        yield formed


def run_scenario(made: ClusterLab) -> None:
    scenario = Scenario(made.cluster)
    scenario.run()
    assert len(scenario.timings) == 5
    assert all(seconds < 60 for seconds in scenario.timings.values())
    assert not {SERVICE, SECOND_SERVICE} & set(made.cluster.ask("service", "ls", "--format", "{{.Name}}").split())
    for host in made.hosts:
        until(lambda at=host: at.docker("ps", "-aq") == "", f"{host.name} has no containers left")


def test_cluster_recovers_from_losing_leader_and_worker(made: ClusterLab) -> None:
    run_scenario(made)


def test_etcd_backed_cluster_recovers_from_losing_leader_and_worker(made: ClusterLab) -> None:
    inside = ["nsenter", f"--target={made.rack.require_init().pid}", "--net", "--"]
    with etcd(3, inside=inside, address=OUTSIDE) as server:
        made.managers[0].shoal("cluster", "migrate", "--to", server.store)
        made.cluster.until_ready()
        run_scenario(made)
