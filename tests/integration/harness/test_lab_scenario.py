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

pytestmark = pytest.mark.long


@pytest.fixture
def lab_cluster(tmp_path: Path) -> Iterator[ClusterLab]:
    with lab(managers=3, workers=1) as cluster:
        publish_hello_image(tmp_path / "base.tar", *cluster.hosts)
        yield cluster


def run_scenario(lab_cluster: ClusterLab) -> None:
    scenario = Scenario(lab_cluster.cluster)
    scenario.run()
    assert len(scenario.timings) == 5
    assert all(seconds < 60 for seconds in scenario.timings.values())
    assert not {SERVICE, SECOND_SERVICE} & set(
        lab_cluster.cluster.ask("service", "ls", "--format", "{{.Name}}").split()
    )
    for host in lab_cluster.hosts:
        until(lambda target=host: target.docker("ps", "-aq") == "", f"{host.name} has no containers left")


def test_cluster_recovers_from_losing_leader_and_worker(lab_cluster: ClusterLab) -> None:
    run_scenario(lab_cluster)


def test_etcd_backed_cluster_recovers_from_losing_leader_and_worker(lab_cluster: ClusterLab) -> None:
    inside = ["nsenter", f"--target={lab_cluster.rack.require_init().pid}", "--net", "--"]
    with etcd(3, inside=inside, address=OUTSIDE) as server:
        lab_cluster.managers[0].shoal("cluster", "migrate", "--to", server.store)
        lab_cluster.cluster.until_ready()
        run_scenario(lab_cluster)
