"""Triggers every alerting rule in a real Prometheus by causing its failure on real nodes."""

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
import yaml

from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.harness.certificates import CertificateAuthority
from tests.harness.daemon import daemon
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.prometheus import RULES, Prometheus, prometheus
from tests.harness.wait import until

BACKLOG_SERVICES = 300  # over 100 services must wait for addresses for 30 seconds


@pytest.fixture(scope="module")
def cluster_lab() -> Iterator[ClusterLab]:
    with lab(3, 1) as running_lab:
        yield running_lab


@pytest.fixture(scope="module")
def monitor(cluster_lab: ClusterLab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    nodes = {host.name: lambda host=host: Path(host.url.removeprefix("unix://")) for host in cluster_lab.hosts}
    with prometheus(tmp_path_factory.mktemp("prometheus"), {"shoal": nodes}) as server:
        until(lambda: len(server.call_api("query?query=up==1")["result"]) == 4, "all nodes are scraped")
        until(lambda: not server.firing(), "no alert is firing")
        yield server


def test_alerts_fire_for_missing_and_failing_tasks(cluster_lab: ClusterLab, monitor: Prometheus) -> None:
    manager = cluster_lab.host("manager1")
    manager.docker(
        "service", "create", "--detach", "--name", "lacks", "--constraint", "node.labels.no==such", "busybox"
    )
    # Without a delay, all failures before the backoff could precede the first scrape.
    manager.docker("service", "create", "--detach", "--name", "fails", "--restart-delay", "2s", "busybox", "false")
    monitor.until_fires("ShoalServiceLacksTasks", service="lacks")
    monitor.until_fires("ShoalTasksFailing", service="fails")
    manager.docker("service", "rm", "lacks", "fails")


def test_alerts_fire_for_failed_job_and_missing_autoscale_metric(cluster_lab: ClusterLab, monitor: Prometheus) -> None:
    manager, create = cluster_lab.host("manager1"), ("service", "create", "--detach", "--no-resolve-image")
    manager.shoal(*create, "--name", "backup", "--schedule", "*/5 * * * * *", "busybox", "false")
    rule = "max=2,url=http://localhost/length,per-task=1"
    manager.shoal(*create, "--name", "mail", "--autoscale", rule, "--stop-signal", "KILL", "busybox", "sleep", "100000")
    monitor.until_fires("ShoalJobFailed", service="backup")
    manager.shoal("service", "update", "--detach", "--args", "true", "backup")
    until(
        lambda: all(alert["alertname"] != "ShoalJobFailed" for alert in monitor.firing()),
        "a successful run resolves the alert",
        timeout=90,
    )
    monitor.until_fires("ShoalLoadUnknown", service="mail")
    manager.docker("service", "rm", "backup", "mail")


def test_alerts_fire_for_external_network_changes(cluster_lab: ClusterLab, monitor: Prometheus) -> None:
    worker = cluster_lab.host("worker1")

    def flush_bridge_addresses() -> None:
        worker.run("ip", "address", "flush", "dev", "shoal0")
        repair_network(worker)

    monitor.until_fires("ShoalNetworkChangedByOthers", flush_bridge_addresses, instance="worker1")
    chain = "add table ip filter { chain FORWARD { type filter hook forward priority 0; policy drop; }; }"
    worker.run("nft", chain)
    monitor.until_fires("ShoalNetworkDiffers", lambda: repair_network(worker), instance="worker1")
    worker.run("nft", "delete table ip filter")


def repair_network(host: Host) -> None:
    """Run the network doctor with --repair, ignoring its exit code of 1 when it finds a problem."""
    with suppress(LabError):
        host.shoal("network", "doctor", "--repair")


def test_alert_fires_for_full_disk(cluster_lab: ClusterLab, monitor: Prometheus) -> None:
    worker = cluster_lab.host("worker1")
    worker.fill()
    monitor.until_fires("ShoalDiskNearlyFull", instance="worker1")
    monitor.until_fires("ShoalDiskPressure", instance="worker1")
    worker.unfill()


def test_alert_fires_for_expiring_certificate(tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path / "ca")
    certificate, _ = ca.issue("server", use="server", days=(40, 10))
    with daemon("--tls-cert", str(certificate)) as standalone:
        directory = tmp_path / "prometheus"
        directory.mkdir()
        with prometheus(directory, {"shoal-alone": {"alone": lambda: standalone.socket}}) as monitor:
            monitor.until_fires("ShoalCertificateEnds", instance="alone", certificate="server")


def test_alert_fires_for_overdue_backup(cluster_lab: ClusterLab, monitor: Prometheus, tmp_path: Path) -> None:
    manager = cluster_lab.host("manager1")
    mount = "type=volume,source=data,target=/data,volume-label=shoal.backup=nowhere every=1m"
    manager.docker("service", "create", "--detach", "--name", "db", "--mount", mount, "busybox", "sleep", "100000")
    monitor.until_fires("ShoalBackupLate", volume="data")
    manager.docker("service", "rm", "db")


def test_alerts_fire_for_high_latency_between_managers(cluster_lab: ClusterLab, monitor: Prometheus) -> None:
    manager = cluster_lab.host("manager1")
    manager.docker("network", "create", "--driver", "overlay", "app")
    cluster_lab.delay("managers", "managers", 300)
    command = ("service", "create", "--detach", "--network", "app", "--replicas", "0")
    with ThreadPoolExecutor(8) as pool:
        futures = [
            pool.submit(manager.docker, *command, "--name", f"s{number}", "busybox")
            for number in range(BACKLOG_SERVICES)
        ]
        monitor.until_fires("ShoalCommitsSlow")
        monitor.until_fires("ShoalLeaderBehind", loop="allocator")
        cluster_lab.heal()
        for future in futures:
            future.result()
    for number in range(BACKLOG_SERVICES):
        call_host_api(manager, f"/services/s{number}", method="DELETE")


@pytest.fixture
def restore_hosts(cluster_lab: ClusterLab, monitor: Prometheus) -> Iterator[None]:
    """Reconnect and start all hosts afterwards, and wait until Prometheus scrapes them again."""
    yield
    cluster_lab.heal()
    for host in cluster_lab.hosts:
        host.start()
    cluster_lab.cluster.until_ready(timeout=120)
    until(
        lambda: len(monitor.call_api("query?query=up==1")["result"]) == len(cluster_lab.hosts), "all nodes are scraped"
    )


@pytest.mark.usefixtures("restore_hosts")
def test_alerts_fire_for_a_failover_and_a_lagging_replica(cluster_lab: ClusterLab, monitor: Prometheus) -> None:
    manager = cluster_lab.host("manager1")
    mount = "type=volume,source=rows,target=/data,volume-label=shoal.copies=1,volume-label=shoal.failover_after=30s"
    only_workers = "node.role==worker"
    create = ("service", "create", "--name", "rows", "--constraint", only_workers, "--mount", mount)
    manager.docker(*create, "busybox", "sleep", "100000")
    manager.docker("service", "update", "--detach", "--constraint-rm", only_workers, "rows")
    until(lambda: "ago)" in manager.shoal("volume", "ls", "--cluster"), "the volume has a replica", timeout=120)
    worker = cluster_lab.host("worker1")
    failing_hook = f"{mount},volume-label=shoal.pre_copy=false"
    manager.docker("service", "update", "--detach", "--mount-add", failing_hook, "rows")
    until(
        lambda: any(alert["alertname"] == "ShoalReplicationLagging" for alert in monitor.firing()),
        "syncs fail",
        timeout=400,
    )
    worker.kill()
    monitor.until_fires("ShoalVolumeDataLost", volume="rows")
    manager.shoal("volume", "ack", "rows")
    manager.docker("service", "rm", "rows")


@pytest.mark.usefixtures("restore_hosts")
def test_nodes_that_are_cut_off_or_gone(cluster_lab: ClusterLab, monitor: Prometheus) -> None:
    cluster_lab.cut("worker1")
    monitor.until_fires("ShoalWorkerWithoutSession", instance="worker1")
    monitor.until_fires("ShoalNodeDown", node="worker1")
    cluster_lab.host("manager3").kill()
    monitor.until_fires("ShoalNotAnswering", instance="manager3")
    monitor.until_fires("ShoalManagerUnreachable")
    cluster_lab.host("manager2").kill()
    monitor.until_fires("ShoalNoLeader", job="shoal")


def test_every_alert_rule_has_a_test() -> None:
    rules = [rule["alert"] for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]
    assert {*re.findall(r'"(Shoal\w+)"', Path(__file__).read_text())} == {*rules}
