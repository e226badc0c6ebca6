"""Checks that `shoal doctor` reports real failures on a manager and a worker, most severe first."""

import json
from typing import Any

from tests.harness.cluster import daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.machine import run
from tests.harness.wait import until
from tests.harness.warm import without_network_repair

LEVELS = ("error", "warning", "unknown", "repaired")
DROP_FORWARD_RULES = "{ chain FORWARD { type filter hook forward priority 0; policy drop; }; }"


def doctor(node: Daemon, *flags: str) -> tuple[int, list[dict[str, Any]]]:
    result = node.shoal("doctor", "--json", *flags)
    assert result.stderr == ""
    return result.returncode, [json.loads(line) for line in result.stdout.splitlines()]


def error_topics(node: Daemon) -> set[str]:
    code, findings = doctor(node)
    order = [LEVELS.index(finding["Level"]) for finding in findings]
    assert order == sorted(order)
    topics = {finding["Topic"] for finding in findings if finding["Level"] == "error"}
    assert code == (1 if topics else 0)
    return topics


def test_doctor_reports_and_repairs_failures_on_manager_and_worker() -> None:
    with without_network_repair(), daemon_cluster(1, 1) as cluster:
        manager, worker = cluster.daemons
        until(lambda: error_topics(manager) == set(), "the new cluster reports no errors", every=0.5)
        assert error_topics(worker) == set()
        assert "Checked 2 nodes" in manager.shoal("doctor").stdout

        assert worker.shoal("node", "ok-to-stop", "self").returncode == 1  # not a manager
        assert manager.shoal("node", "ok-to-stop", cluster.node_id(worker)).stdout.endswith(" is safe to stop.\n")
        assert "quorum" in manager.shoal("node", "ok-to-stop", "self", "--json").stdout

        run(*worker.inside("nft", f"add table ip filter {DROP_FORWARD_RULES}"))
        assert error_topics(manager) == error_topics(worker) == {"firewall"}
        run(*worker.inside("nft", "delete table ip filter"))

        run(*worker.inside("sysctl", "net.ipv4.ip_forward=0"))  # both nodes share this namespace
        assert error_topics(manager) == {"forwarding"}
        code, findings = doctor(worker, "--repair")
        assert [finding["Topic"] for finding in findings if finding["Level"] == "repaired"] == ["forwarding"]
        assert code == 0
        assert [finding["Text"] for finding in findings if finding["Topic"] == "managers"] == [
            "only this node was checked: a worker can only repair itself: run this on a manager to repair all nodes"
        ]
        assert doctor(manager, "--repair")[0] == 0

        worker.kill()
        until(lambda: error_topics(manager) == {"nodes"}, "the worker is reported as down", every=0.5)
        worker.start()
        manager.kill()
        assert error_topics(worker) == {"managers"}
