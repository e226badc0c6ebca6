"""Tests that someone learns of an unavailable store: the surviving managers send one alert, and the heartbeats stop."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.harness.cluster import daemon_cluster
from tests.harness.daemon import REPO, Daemon
from tests.harness.etcd import etcd
from tests.harness.file_search import files_containing
from tests.harness.letterbox import NotificationSink
from tests.harness.wait import until

pytestmark = [pytest.mark.long, pytest.mark.slow]


@contextmanager
def run_receivers(manager: Daemon, directory: Path) -> Iterator[NotificationSink]:
    """Add a webhook and a heartbeat receiver. Yield once the second heartbeat has arrived."""
    sink = NotificationSink(directory)
    command = manager.inside(sys.executable, "-m", "tests.harness.letterbox", str(directory))
    with subprocess.Popen(command, cwd=REPO) as server:
        try:
            until((directory / "ports").exists, "the receiver is listening")
            url = f"http://127.0.0.1:{json.loads((directory / 'ports').read_text())[0]}"
            manager.shoal("notify", "add", "ops", f"{url}/alerts", "--only", "quorum")
            manager.shoal("notify", "add", "alive", f"{url}/the-secret-path", "--as", "heartbeat")
            until(lambda: count_heartbeats(sink) == 2, "the heartbeat is repeated", timeout=90, every=0.5)
            yield sink
        finally:
            server.terminate()


def count_heartbeats(sink: NotificationSink) -> int:
    return sum("heartbeat" in message for message in sink.messages())


def list_outage_titles(sink: NotificationSink) -> list[str]:
    bodies = [message["body"] for message in sink.messages() if "body" in message]
    alerts = [alert for body in bodies for alert in (*body["Faults"], *body["Healed"])]
    return [alert.get("End") or alert["Text"] for alert in alerts if alert.get("About") == "store"]


def test_lost_quorum_causes_one_alert_and_stops_the_heartbeats(tmp_path: Path) -> None:
    with daemon_cluster(4) as cluster, run_receivers(cluster[0], tmp_path) as sink:
        lost = cluster.daemons[2:]
        for manager in lost:
            manager.kill()
        until(lambda: list_outage_titles(sink), "the alert is sent", timeout=180, every=0.5)
        assert count_heartbeats(sink) == 2

        for manager in lost:
            manager.start()
        until(lambda: len(list_outage_titles(sink)) > 1, "the resolution is sent", timeout=180, every=0.5)
        alert, resolution = list_outage_titles(sink)
        assert alert.startswith("the managers have lost their quorum")
        assert resolution.startswith("the store is available again")
        assert count_heartbeats(sink) > 2
        assert not files_containing(cluster[0].directory, b"the-secret-path")


def test_stopped_etcd_causes_an_alert_and_stops_the_heartbeats(tmp_path: Path) -> None:
    with daemon_cluster(1) as cluster, etcd(1, inside=cluster[0].inside()) as server:
        result = cluster[0].shoal("cluster", "migrate", "--to", server.store)
        assert result.returncode == 0, result.stderr
        cluster.until_nodes(cluster[0], 1, managers=1)

        with run_receivers(cluster[0], tmp_path) as sink:
            server.kill()
            (alert,) = until(lambda: list_outage_titles(sink), "the alert is sent", timeout=180, every=0.5)
            assert "etcd" in alert
            assert count_heartbeats(sink) == 2
