"""Tests routes on a cluster with its own DNS server: doctor's reachability checks, and certificate orders that span a leader change."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from examples.lab.hosts import Host
from examples.lab.layout import OUTSIDE, LabError
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.pebble import Pebble, pebble
from tests.harness.services import WEB

pytestmark = pytest.mark.long

ROUTES_PATH = "/shoal/v1/cluster/web"
DNS_HOOK_PATH = "etc/proof"
DNS_HOOK_SCRIPT = """#!/bin/sh
if [ -e "/etc/hold-$1" ]; then
    : >/etc/held
    while [ -e "/etc/hold-$1" ]; do sleep 0.1; done
fi
[ "$1" = add ] && path=set-txt || path=clear-txt
exec curl -sSf -d "{\\"host\\":\\"$2.\\",\\"value\\":\\"$3\\"}" "$SERVER/$path"
"""
NAT_ROUTER_RULES = """table ip router {{
    chain in {{ type nat hook prerouting priority -100; ip daddr {} tcp dport {{ 80, 443 }} dnat to {}; }}
    chain out {{ type nat hook postrouting priority 100; ct status dnat masquerade; }}
}}"""
BLOCK_HTTPS_RULES = (
    "table inet wall { chain in { type filter hook input priority 0; tcp dport 443 reject with tcp reset; }; }"
)


@pytest.fixture(scope="module")
def cluster_lab() -> Iterator[ClusterLab]:
    with lab(managers=3, workers=2) as running_lab:
        yield running_lab


@pytest.fixture(scope="module")
def ca(cluster_lab: ClusterLab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pebble]:
    """Run Pebble and its DNS server on the lab's bridge. All hosts use that server, which resolves every name to the first worker."""
    bridge = ("nsenter", f"--net=/proc/{cluster_lab.rack.require_init().pid}/ns/net", "--")
    directory = tmp_path_factory.mktemp("pebble")
    with pebble(directory, prefix=bridge, address=OUTSIDE, dns=53) as server:
        server.configure_dns("set-default-ipv4", ip=cluster_lab.workers[0].ip)
        for host in cluster_lab.hosts:
            (host.root / "etc/resolv.conf").write_text(f"nameserver {OUTSIDE}\noptions timeout:1 attempts:1\n")
            (host.root / DNS_HOOK_PATH).write_text(DNS_HOOK_SCRIPT)
            (host.root / DNS_HOOK_PATH).chmod(0o755)
        settings, roots = directory / "settings", directory / "roots.pem"
        settings.write_text(f"SERVER={server.dns_management_url}\nwait=0\n")
        roots.write_text(server.roots)
        acme = ("--acme", server.directory, "--acme-roots", str(roots))
        cluster_lab.managers[0].shoal("web", "update", *acme, "--dns", f"/{DNS_HOOK_PATH}", "--dns-file", str(settings))
        yield server


@pytest.fixture(autouse=True)
def remove_services(cluster_lab: ClusterLab) -> Iterator[None]:
    """Remove a test's services afterwards, so that the next test's address is the only one."""
    yield
    cluster_lab.cluster.ask("service", "rm", *cluster_lab.cluster.ask("service", "ls", "--quiet").split())


def create_web_service(cluster_lab: ClusterLab, name: str) -> None:
    """Create a service NAME with a route for NAME.example.com."""
    args = ("service", "create", "--detach", "--name", name, "--web", f"{name}.example.com:80", "busybox", *WEB)
    cluster_lab.managers[0].shoal(*args)


def route_status(cluster_lab: ClusterLab, name: str) -> dict[str, Any]:
    """Return the service's route as `shoal web ls` reports it."""
    routes = cluster_lab.cluster.first(lambda host: call_host_api(host, ROUTES_PATH))
    return next(entry for entry in routes if entry["Service"] == name)


def wait_for_certificate(cluster_lab: ClusterLab, name: str) -> None:
    cluster_lab.cluster.until(lambda: route_status(cluster_lab, name)["Until"], f"{name} has a certificate", timeout=90)


def wait_for_doctor_findings(cluster_lab: ClusterLab, *findings: tuple[str, str]) -> None:
    """Wait until the doctor's findings about routes equal the given (node, text) pairs."""

    def has_findings() -> bool:
        lines = cluster_lab.managers[0].shoal("doctor", "--format", "{{json .}}").splitlines()
        return [(entry["Node"], entry["Text"]) for entry in map(json.loads, lines) if entry["Topic"] == "web"] == [
            *findings
        ]

    cluster_lab.cluster.until(has_findings, f"the doctor reports {findings}", timeout=60)


def wait_for_route_errors(cluster_lab: ClusterLab, *errors: str) -> None:
    """Wait until the manager that ran the doctor lists exactly these errors for the route."""
    first = cluster_lab.managers[0]
    cluster_lab.cluster.until(
        lambda: call_host_api(first, ROUTES_PATH)[0]["Troubles"] == [*errors], f"the route's errors are {errors}"
    )


def test_doctor_checks_that_hostnames_reach_cluster(cluster_lab: ClusterLab, ca: Pebble) -> None:
    name = "shop.example.com"
    create_web_service(cluster_lab, "shop")
    wait_for_certificate(cluster_lab, "shop")
    wait_for_doctor_findings(cluster_lab)

    ca.configure_dns("add-a", host=f"{name}.", addresses=[OUTSIDE])
    error = f"{name}: resolves to {OUTSIDE}, but port 80 does not respond (Connection refused)"
    wait_for_doctor_findings(cluster_lab, ("", error))
    wait_for_route_errors(cluster_lab, error)

    cluster_lab.outside("sysctl", "-qw", "net.ipv4.ip_forward=1")
    # emulates a NAT router in front of the nodes
    cluster_lab.outside("nft", NAT_ROUTER_RULES.format(OUTSIDE, cluster_lab.workers[1].ip))
    wait_for_route_errors(cluster_lab)
    wait_for_doctor_findings(cluster_lab)

    worker = cluster_lab.workers[0]
    worker.run("nft", BLOCK_HTTPS_RULES)
    text = "the proxy on this node is unreachable: port 443 does not respond (Connection refused)"
    try:
        wait_for_doctor_findings(cluster_lab, (worker.name, text))
    finally:
        worker.run("nft", "delete table inet wall")


@pytest.mark.parametrize("step", ["add", "remove"])
def test_new_leader_resumes_acme_order_of_previous_leader(cluster_lab: ClusterLab, ca: Pebble, step: str) -> None:
    """The first leader dies either before it completes the DNS challenge or after the CA has issued the certificate."""
    before = ca.log.read_text()
    for host in cluster_lab.managers:
        (host.root / f"etc/hold-{step}").touch()
        (host.root / "etc/held").unlink(missing_ok=True)
    create_web_service(cluster_lab, step)
    cluster_lab.cluster.until(
        lambda: managers_blocked_in_hook(cluster_lab, step), "the leader is blocked in the DNS hook", timeout=60
    )
    leader = managers_blocked_in_hook(cluster_lab, step)[0]
    leader.kill()
    others = [host for host in cluster_lab.managers if host is not leader]
    for host in others:
        (host.root / f"etc/hold-{step}").unlink()
    wait_for_certificate(cluster_lab, step)
    log = ca.log.read_text().removeprefix(before)
    assert [log.count(message) for message in ("Added order", "Issued certificate")] == [1, 1]
    leader.start()
    (leader.root / f"etc/hold-{step}").unlink()  # it may become leader again
    cluster_lab.cluster.until_ready()


def managers_blocked_in_hook(cluster_lab: ClusterLab, name: str) -> list[Host]:
    """Return the managers that are blocked in the DNS hook. Raises LabError with the route's status if there are none."""
    if blocked := [host for host in cluster_lab.managers if (host.root / "etc/held").exists()]:
        return blocked
    raise LabError(str(route_status(cluster_lab, name)))
