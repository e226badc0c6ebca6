"""Tests the metrics of real nodes, scraped as Prometheus does."""

import json
import subprocess
import time
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families as parse

from tests.harness.certificates import CertificateAuthority
from tests.harness.cluster import daemon_cluster
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.services import Services
from tests.harness.wait import until

Samples = dict[tuple[str, ...], float]


def parse_samples(text: str) -> Samples:
    """Parse `text` into a map from (name, label values…) to value, and assert that no metric family is repeated."""
    families = [*parse(text)]
    assert len({family.name for family in families}) == len(families)
    return {(sample.name, *sample.labels.values()): sample.value for metric in families for sample in metric.samples}


def scrape(node: Daemon) -> Samples:
    return parse_samples(node.curl("/metrics"))


def scrape_over_tls(address: str, client: Daemon, directory: Path) -> subprocess.CompletedProcess[str]:
    """Scrape the manager at address `address`, using the node certificate of `client`."""
    identity = json.loads((client.root / "swarm" / "identity.json").read_text())
    (directory / "roots.pem").write_text(identity["roots"])
    (directory / "own.pem").write_text(identity["keys"]["tls"] + identity["certificate"])
    host, port = address.split(":")
    options = ("--cacert", f"{directory}/roots.pem", "--cert", f"{directory}/own.pem")
    target = ("--resolve", f"shoal-manager:{port}:{host}", f"https://shoal-manager:{port}/shoal/v1/metrics")
    return subprocess.run(client.inside("curl", "-sS", *options, *target), capture_output=True, text=True, check=False)


@pytest.mark.slow
def test_managers_and_workers_export_metrics(tmp_path: Path) -> None:
    with daemon_cluster(2, 1) as cluster:
        leader, worker = cluster.leader(cluster[0]), cluster[2]
        other = next(node for node in cluster.daemons[:2] if node is not leader)
        for node in cluster.daemons:
            node.docker("load", "-i", str(busybox_archive()))
        services = Services(leader)
        services.create("web", "--replicas", "4", "--constraint", f"node.id=={cluster.node_id(worker)}")
        services.until_running("web", 4)
        leader_metrics, follower_metrics = scrape(leader), scrape(other)
        assert (leader_metrics["shoal_leader",], follower_metrics["shoal_leader",]) == (1, 0)
        assert (leader_metrics["shoal_raft_leads",], follower_metrics["shoal_raft_leads",]) == (1, 0)
        assert leader_metrics["shoal_raft_term",] == follower_metrics["shoal_raft_term",] >= 1
        assert (leader_metrics["shoal_tasks", "running"], leader_metrics["shoal_tasks", "pending"]) == (4, 0)
        assert (leader_metrics["shoal_nodes", "ready"], leader_metrics["shoal_nodes", "down"]) == (3, 0)
        assert (
            leader_metrics["shoal_service_tasks_wanted", "web"],
            leader_metrics["shoal_service_tasks_running", "web"],
        ) == (4, 4)
        assert leader_metrics["shoal_service_tasks_healthy", "web"] == 4
        assert leader_metrics["shoal_service_tasks_failed_total", "web"] == 0
        assert (leader_metrics["shoal_managers", "reachable"], leader_metrics["shoal_managers", "unreachable"]) == (
            2,
            0,
        )
        assert leader_metrics["shoal_objects", "service"] == 1
        assert leader_metrics["shoal_raft_commit_index",] >= leader_metrics["shoal_raft_applied_index",] > 0
        assert leader_metrics["shoal_commit_seconds_count",] > 0
        assert leader_metrics["shoal_loop_seconds_count", "scheduler"] > 0
        assert leader_metrics["shoal_loop_backlog", "scheduler"] == 0
        assert ("shoal_loop_backlog", "scheduler") not in follower_metrics
        assert leader_metrics["shoal_raft_messages_total", "sent"] > 0
        assert leader_metrics["shoal_raft_log_bytes",] > 0
        assert leader_metrics["shoal_sessions",] + follower_metrics["shoal_sessions",] == 3
        assert leader_metrics["shoal_worker_manager_up",] == leader_metrics["shoal_worker_session_up",] == 1
        assert leader_metrics["shoal_manager_resident_memory_bytes",] > 1 << 20
        worker_metrics = scrape(worker)
        assert worker_metrics["shoal_worker_containers", "running"] == 4
        assert worker_metrics["shoal_worker_actions_total", "start", "done"] == 4
        for slot in range(1, 5):
            assert worker_metrics["shoal_container_memory_bytes", f"web.{slot}", "web"] > 0
            assert worker_metrics["shoal_container_cpu_seconds_total", f"web.{slot}", "web"] > 0
            assert worker_metrics["shoal_container_receive_bytes_total", f"web.{slot}", "web"] >= 0
            assert worker_metrics["shoal_container_read_bytes_total", f"web.{slot}", "web"] >= 0
            assert worker_metrics["shoal_container_write_bytes_total", f"web.{slot}", "web"] >= 0
            assert worker_metrics["shoal_container_restarts_total", f"web.{slot}", "web"] == 0
        assert worker_metrics["shoal_worker_certificate_not_after_seconds", "node"] > time.time() + 80 * 86400
        assert worker_metrics["shoal_worker_session_up",] == worker_metrics["shoal_worker_images",] == 1
        assert not [
            name for name, *_ in worker_metrics if name.startswith("shoal_raft") or name == "shoal_worker_manager_up"
        ]
        address = cluster.address(leader)
        assert parse_samples(scrape_over_tls(address, other, tmp_path).stdout)["shoal_leader",] == 1
        assert "this operation requires the manager role" in scrape_over_tls(address, worker, tmp_path).stdout
        other.kill()
        until(lambda: scrape(leader).get(("shoal_raft_has_leader",)) == 0, "metrics without a quorum")
        services.close()


def test_metrics_over_tcp_require_a_client_certificate(tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path / "ca")
    ca.issue("server", use="server")
    certificate, key = ca.issue("client", use="client")
    directory = ca.directory
    files = [f"--tls-ca={ca.file}", f"--tls-cert={directory}/server.pem", f"--tls-key={directory}/server-key.pem"]
    with daemon(start=False) as shoald:
        shoald.flags = ("--hosts", shoald.url, "--hosts", "tcp://127.0.0.1:2376", *files)
        shoald.start()
        curl = shoald.inside("curl", "-sS", "--cacert", str(ca.file), "https://127.0.0.1:2376/metrics")
        refused = subprocess.run(curl, capture_output=True, text=True, check=False)
        assert (refused.returncode != 0, refused.stdout) == (True, "")
        authenticated = [*curl, "--cert", str(certificate), "--key", str(key)]
        until(lambda: shoald.docker("node", "ls", "-q").strip(), "the manager responds")
        samples = parse_samples(subprocess.run(authenticated, capture_output=True, text=True, check=True).stdout)
        assert samples["shoal_leader",] == 1
        certificate, key = ca.issue("prometheus", use="client", unit="shoal-metrics")
        scraping = [*curl, "--cert", str(certificate), "--key", str(key)]
        assert "shoal_leader" in subprocess.run(scraping, capture_output=True, text=True, check=True).stdout
        for path in ("info", "v1.41/containers/json", "volumes/metrics", "metrics/../info"):
            scraping[scraping.index(next(word for word in scraping if word.startswith("https:")))] = (
                f"https://127.0.0.1:2376/{path}"
            )
            response = subprocess.run([*scraping, "--path-as-is"], capture_output=True, text=True, check=True).stdout
            assert "client certificate with OU=shoal-metrics only allows GET /metrics" in response, path
        lines = [json.loads(line) for line in shoald.log.read_text().splitlines() if line.startswith("{")]
        node = shoald.docker("info", "-f", "{{.Swarm.NodeID}}").strip()
        assert {line["component"] for line in lines if line.get("node") == node} == {"shoald", "manager"}
