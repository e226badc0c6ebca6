"""Tests the warnings about addresses, and the manual's procedure to enlarge the ingress network, on two lab hosts."""

import re
import sys
from collections.abc import Iterator
from functools import partial

import pytest

from common.protocol.checkup import CHECKUP_PATH
from examples.lab.host import REPO, Host
from tests.harness.lab import ClusterLab, call_host_api
from tests.harness.lab import lab as create_lab
from tests.harness.services import WEB

CREATE_SERVICE = ("service", "create", "--detach", "--no-resolve-image", "--stop-signal", "KILL")


@pytest.fixture(scope="module")
def lab() -> Iterator[ClusterLab]:
    with create_lab(managers=1, workers=1) as cluster:
        yield cluster


def run_script(lab: ClusterLab, host: Host, script: str) -> str:
    """Run shell commands against the host's daemon, and return both output streams."""
    setup = f"export PATH={sys.prefix}/bin:$PATH SHOAL_HOST={host.url}; exec 2>&1"
    return lab.outside("sh", "-ec", f"{setup}\n{script}")


def wait_until_served(lab: ClusterLab) -> None:
    for host in lab.hosts:
        for url in ("https://shop.internal", "http://shop.internal:8080"):
            curl = ("curl", "-fsk", "--max-time", "5", "--noproxy", "*", "--connect-to", f"::{host.ip}:", url)
            lab.cluster.until(partial(lab.outside, *curl), f"{host.name} serves {url}")


def test_documented_procedure_enlarges_a_full_ingress_network(lab: ClusterLab) -> None:
    manager = lab.managers[0]
    manager.docker("network", "rm", "ingress", stdin="y\n")
    manager.docker("network", "create", "-d", "overlay", "--ingress", "--subnet", "10.83.0.0/28", "ingress")
    route = ("--label", "shoal.web=shop.internal", "--label", "shoal.web.port=80")
    placement = ("--constraint", f"node.hostname=={lab.hosts[-1].name}")
    manager.docker(*CREATE_SERVICE, "--name", "shop", *route, *placement, "busybox", *WEB)
    manager.docker(*CREATE_SERVICE, "--name", "api", "-p", "8080:80", "--mode", "global", "busybox", *WEB)
    manager.docker(*CREATE_SERVICE, "--name", "idle", "-p", "8081:80", "--replicas", "0", "busybox", *WEB)
    wait_until_served(lab)
    manager.docker("service", "scale", "--detach", "shop=9")
    list_tasks = partial(manager.docker, "service", "ps", "--no-trunc", "shop")
    lab.cluster.until(lambda: "no available addresses" in list_tasks(), "the network is full")
    assert "network ingress uses 16 of its 16 addresses" in run_script(lab, manager, "shoal doctor || true")

    manual = (REPO / "docs/reference/networks.md").read_text()
    (procedure,) = re.findall(r"### The ingress network.*?```sh\n(.*?)```", manual, re.DOTALL)
    run_script(lab, manager, procedure)

    assert call_host_api(manager, "/networks/ingress")["IPAM"]["Config"][0]["Subnet"] == "10.83.224.0/19"
    lab.cluster.until_running("shop", 9)
    wait_until_served(lab)
    for host in lab.hosts:
        assert "10.83.0.0/28" not in host.run("ip", "route")
    manager.docker("service", "rm", "shop", "api", "idle")


def test_doctor_warns_about_a_nearly_full_local_network(lab: ClusterLab) -> None:
    manager = lab.managers[0]
    reserved = (f"--aux-address=host{number}=172.30.0.{number}" for number in range(2, 6))
    manager.docker("network", "create", "--subnet", "172.30.0.0/29", *reserved, "tiny")
    assert "network tiny uses 7 of its 8 addresses" in run_script(lab, manager, "shoal doctor || true")


def test_join_warns_about_a_route_that_overlaps_the_ingress_network(lab: ClusterLab) -> None:
    manager, worker = lab.hosts
    token = manager.docker("swarm", "join-token", "-q", "worker").strip()
    worker.docker("swarm", "leave")
    worker.run("ip", "route", "add", "10.83.0.0/16", "via", manager.ip)
    try:
        output = run_script(lab, worker, f"shoal swarm join --token {token} {manager.ip}:2377")
        assert "WARNING: host subnet 10.83.0.0/16 overlaps subnet" in output

        request = {"DataPathNodes": [call_host_api(worker, "/info")["Swarm"]["NodeID"]]}  # as `cluster add` sends
        report = call_host_api(manager, CHECKUP_PATH, method="POST", body=request)
        assert any("host subnet 10.83.0.0/16 overlaps" in finding["text"] for finding in report["findings"])
    finally:
        worker.run("ip", "route", "del", "10.83.0.0/16")
