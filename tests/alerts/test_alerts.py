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
def made() -> Iterator[ClusterLab]:
    with lab(3, 1) as formed:
        yield formed


@pytest.fixture(scope="module")
def watch(made: ClusterLab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    nodes = {host.name: lambda host=host: Path(host.url.removeprefix("unix://")) for host in made.hosts}
    with prometheus(tmp_path_factory.mktemp("prometheus"), {"shoal": nodes}) as started:
        until(lambda: len(started.ask("query?query=up==1")["result"]) == 4, "all nodes are scraped")
        until(lambda: not started.firing(), "no alert is firing")
        yield started


def test_alerts_fire_for_missing_and_failing_tasks(made: ClusterLab, watch: Prometheus) -> None:
    manager = made.host("manager1")
    manager.docker(
        "service", "create", "--detach", "--name", "lacks", "--constraint", "node.labels.no==such", "busybox"
    )
    manager.docker("service", "create", "--detach", "--name", "fails", "--restart-delay", "0s", "busybox", "false")
    watch.until_fires("ShoalServiceLacksTasks", service="lacks")
    watch.until_fires("ShoalTasksFailing", service="fails")
    manager.docker("service", "rm", "lacks", "fails")


def test_alerts_fire_for_failed_job_and_missing_autoscale_metric(made: ClusterLab, watch: Prometheus) -> None:
    manager, create = made.host("manager1"), ("service", "create", "--detach", "--no-resolve-image")
    manager.shoal(*create, "--name", "backup", "--schedule", "*/5 * * * * *", "busybox", "false")
    rule = "max=2,url=http://localhost/length,per-task=1"
    manager.shoal(*create, "--name", "mail", "--autoscale", rule, "--stop-signal", "KILL", "busybox", "sleep", "100000")
    watch.until_fires("ShoalJobFailed", service="backup")
    manager.shoal("service", "update", "--detach", "--args", "true", "backup")
    until(
        lambda: all(one["alertname"] != "ShoalJobFailed" for one in watch.firing()),
        "a successful run resolves the alert",
        timeout=90,
    )
    watch.until_fires("ShoalLoadUnknown", service="mail")
    manager.docker("service", "rm", "backup", "mail")


def test_alerts_fire_for_external_network_changes(made: ClusterLab, watch: Prometheus) -> None:
    worker = made.host("worker1")

    def flush_bridge_addresses() -> None:
        worker.run("ip", "address", "flush", "dev", "shoal0")
        repair_network(worker)

    watch.until_fires("ShoalNetworkChangedByOthers", flush_bridge_addresses, instance="worker1")
    chain = "add table ip filter { chain FORWARD { type filter hook forward priority 0; policy drop; }; }"
    worker.run("nft", chain)
    watch.until_fires("ShoalNetworkDiffers", lambda: repair_network(worker), instance="worker1")
    worker.run("nft", "delete table ip filter")


def repair_network(host: Host) -> None:
    """Run the network doctor with --repair, ignoring its exit code of 1 when it finds a problem."""
    with suppress(LabError):
        host.shoal("network", "doctor", "--repair")


def test_alert_fires_for_full_disk(made: ClusterLab, watch: Prometheus) -> None:
    worker = made.host("worker1")
    worker.fill()
    watch.until_fires("ShoalDiskNearlyFull", instance="worker1")
    worker.unfill()


def test_alert_fires_for_expiring_certificate(tmp_path: Path) -> None:
    authority = CertificateAuthority(tmp_path / "ca")
    certificate, _ = authority.issue("server", use="server", days=(40, 10))
    with daemon("--tls-cert", str(certificate)) as alone:
        folder = tmp_path / "prometheus"
        folder.mkdir()
        with prometheus(folder, {"shoal-alone": {"alone": lambda: alone.socket}}) as watch:
            watch.until_fires("ShoalCertificateEnds", instance="alone", certificate="server")


def test_alert_fires_for_overdue_backup(made: ClusterLab, watch: Prometheus, tmp_path: Path) -> None:
    manager = made.host("manager1")
    mount = "type=volume,source=data,target=/data,volume-label=shoal.backup=nowhere every=1m"
    manager.docker("service", "create", "--detach", "--name", "db", "--mount", mount, "busybox", "sleep", "100000")
    watch.until_fires("ShoalBackupLate", volume="data")
    manager.docker("service", "rm", "db")


def test_alerts_fire_for_high_latency_between_managers(made: ClusterLab, watch: Prometheus) -> None:
    manager = made.host("manager1")
    manager.docker("network", "create", "--driver", "overlay", "app")
    made.delay("managers", "managers", 300)
    command = ("service", "create", "--detach", "--network", "app", "--replicas", "0")
    with ThreadPoolExecutor(8) as pool:
        created = [
            pool.submit(manager.docker, *command, "--name", f"s{number}", "busybox")
            for number in range(BACKLOG_SERVICES)
        ]
        watch.until_fires("ShoalCommitsSlow")
        watch.until_fires("ShoalLeaderBehind", loop="allocator")
        made.heal()
        for one in created:
            one.result()
    for number in range(BACKLOG_SERVICES):
        call_host_api(manager, f"/services/s{number}", method="DELETE")


@pytest.fixture
def restore_hosts(made: ClusterLab, watch: Prometheus) -> Iterator[None]:
    """Reconnect and start all hosts afterwards, and wait until Prometheus scrapes them again."""
    yield
    made.heal()
    for host in made.hosts:
        host.start()
    made.cluster.until_ready(timeout=120)
    until(lambda: len(watch.ask("query?query=up==1")["result"]) == len(made.hosts), "all nodes are scraped")


@pytest.mark.usefixtures("restore_hosts")
def test_nodes_that_are_cut_off_or_gone(made: ClusterLab, watch: Prometheus) -> None:
    made.cut("worker1")
    watch.until_fires("ShoalWorkerWithoutSession", instance="worker1")
    watch.until_fires("ShoalNodeDown", node="worker1")
    made.host("manager3").kill()
    watch.until_fires("ShoalNotAnswering", instance="manager3")
    watch.until_fires("ShoalManagerUnreachable")
    made.host("manager2").kill()
    watch.until_fires("ShoalNoLeader", job="shoal")


def test_every_alert_rule_has_a_test() -> None:
    rules = [rule["alert"] for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]
    assert {*re.findall(r'"(Shoal\w+)"', Path(__file__).read_text())} == {*rules}
