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
    return {(sample.name, *sample.labels.values()): sample.value for one in families for sample in one.samples}


def scrape(of: Daemon) -> Samples:
    return parse_samples(of.curl("/metrics"))


def scrape_over_tls(asked: str, by: Daemon, folder: Path) -> subprocess.CompletedProcess[str]:
    """Scrape the manager at address `asked`, using the node certificate of `by`."""
    identity = json.loads((by.root / "swarm" / "identity.json").read_text())
    (folder / "roots.pem").write_text(identity["roots"])
    (folder / "own.pem").write_text(identity["keys"]["tls"] + identity["certificate"])
    host, port = asked.split(":")
    options = ("--cacert", f"{folder}/roots.pem", "--cert", f"{folder}/own.pem")
    place = ("--resolve", f"shoal-manager:{port}:{host}", f"https://shoal-manager:{port}/shoal/v1/metrics")
    return subprocess.run(by.inside("curl", "-sS", *options, *place), capture_output=True, text=True, check=False)


@pytest.mark.slow
def test_managers_and_workers_export_metrics(tmp_path: Path) -> None:
    with daemon_cluster(2, 1) as made:
        leader, worker = made.leader(made[0]), made[2]
        other = next(one for one in made.daemons[:2] if one is not leader)
        for one in made.daemons:
            one.docker("load", "-i", str(busybox_archive()))
        services = Services(leader)
        services.create("web", "--replicas", "4", "--constraint", f"node.id=={made.node_id(worker)}")
        services.until_running("web", 4)
        led, followed = scrape(leader), scrape(other)
        assert (led["shoal_leader",], followed["shoal_leader",]) == (1, 0)
        assert (led["shoal_raft_leads",], followed["shoal_raft_leads",]) == (1, 0)
        assert led["shoal_raft_term",] == followed["shoal_raft_term",] >= 1
        assert (led["shoal_tasks", "running"], led["shoal_tasks", "pending"]) == (4, 0)
        assert (led["shoal_nodes", "ready"], led["shoal_nodes", "down"]) == (3, 0)
        assert (led["shoal_service_tasks_wanted", "web"], led["shoal_service_tasks_running", "web"]) == (4, 4)
        assert led["shoal_service_tasks_healthy", "web"] == 4
        assert led["shoal_service_tasks_failed_total", "web"] == 0
        assert (led["shoal_managers", "reachable"], led["shoal_managers", "unreachable"]) == (2, 0)
        assert led["shoal_objects", "service"] == 1
        assert led["shoal_raft_commit_index",] >= led["shoal_raft_applied_index",] > 0
        assert led["shoal_commit_seconds_count",] > 0
        assert led["shoal_loop_seconds_count", "scheduler"] > 0
        assert led["shoal_loop_backlog", "scheduler"] == 0
        assert ("shoal_loop_backlog", "scheduler") not in followed
        assert led["shoal_raft_messages_total", "sent"] > 0
        assert led["shoal_raft_log_bytes",] > 0
        assert led["shoal_sessions",] + followed["shoal_sessions",] == 3
        assert led["shoal_worker_manager_up",] == led["shoal_worker_session_up",] == 1
        assert led["shoal_manager_resident_memory_bytes",] > 1 << 20
        own = scrape(worker)
        assert own["shoal_worker_containers", "running"] == 4
        assert own["shoal_worker_actions_total", "start", "done"] == 4
        for slot in range(1, 5):
            assert own["shoal_container_memory_bytes", f"web.{slot}", "web"] > 0
            assert own["shoal_container_cpu_seconds_total", f"web.{slot}", "web"] > 0
            assert own["shoal_container_receive_bytes_total", f"web.{slot}", "web"] >= 0
            assert own["shoal_container_read_bytes_total", f"web.{slot}", "web"] >= 0
            assert own["shoal_container_write_bytes_total", f"web.{slot}", "web"] >= 0
            assert own["shoal_container_restarts_total", f"web.{slot}", "web"] == 0
        assert own["shoal_worker_certificate_not_after_seconds", "node"] > time.time() + 80 * 86400
        assert own["shoal_worker_session_up",] == own["shoal_worker_images",] == 1
        assert not [name for name, *_ in own if name.startswith("shoal_raft") or name == "shoal_worker_manager_up"]
        address = made.address(leader)
        assert parse_samples(scrape_over_tls(address, other, tmp_path).stdout)["shoal_leader",] == 1
        assert "this operation requires the manager role" in scrape_over_tls(address, worker, tmp_path).stdout
        other.kill()
        until(lambda: scrape(leader).get(("shoal_raft_has_leader",)) == 0, "metrics without a quorum")
        services.close()


def test_metrics_over_tcp_require_a_client_certificate(tmp_path: Path) -> None:
    authority = CertificateAuthority(tmp_path / "ca")
    authority.issue("server", use="server")
    certificate, key = authority.issue("client", use="client")
    folder = authority.folder
    files = [f"--tls-ca={authority.file}", f"--tls-cert={folder}/server.pem", f"--tls-key={folder}/server-key.pem"]
    with daemon(start=False) as made:
        made.flags = ("--hosts", made.url, "--hosts", "tcp://127.0.0.1:2376", *files)
        made.start()
        asking = made.inside("curl", "-sS", "--cacert", str(authority.file), "https://127.0.0.1:2376/metrics")
        refused = subprocess.run(asking, capture_output=True, text=True, check=False)
        assert (refused.returncode != 0, refused.stdout) == (True, "")
        known = [*asking, "--cert", str(certificate), "--key", str(key)]
        until(lambda: made.docker("node", "ls", "-q").strip(), "the manager responds")
        found = parse_samples(subprocess.run(known, capture_output=True, text=True, check=True).stdout)
        assert found["shoal_leader",] == 1
        certificate, key = authority.issue("prometheus", use="client", unit="shoal-metrics")
        scraping = [*asking, "--cert", str(certificate), "--key", str(key)]
        assert "shoal_leader" in subprocess.run(scraping, capture_output=True, text=True, check=True).stdout
        for path in ("info", "v1.41/containers/json", "volumes/metrics", "metrics/../info"):
            scraping[scraping.index(next(word for word in scraping if word.startswith("https:")))] = (
                f"https://127.0.0.1:2376/{path}"
            )
            answer = subprocess.run([*scraping, "--path-as-is"], capture_output=True, text=True, check=True).stdout
            assert "client certificate with OU=shoal-metrics only allows GET /metrics" in answer, path
        lines = [json.loads(line) for line in made.log.read_text().splitlines() if line.startswith("{")]
        node = made.docker("info", "-f", "{{.Swarm.NodeID}}").strip()
        assert {line["component"] for line in lines if line.get("node") == node} == {"shoald", "manager"}
